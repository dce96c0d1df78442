//! Plans policies. The highest priority comes first, and the lower ones wait for it: in its place,
//! they could drop messages that RabbitMQ keeps.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use tidelog_client::admin::v1::Policy;
use tidelog_cluster::routing::{self, PolicyId, Vhost};
use tidelog_toolkit::admin::{arguments_of, new_policy};
use tidelog_toolkit::exchanges::{arguments_from_json, arguments_text};
use tidelog_types::{ErrorCode, Refusal, plural};

use super::file::{self, Definitions};
use super::plan::{Inventory, KEEP, Plan, Step, Subject, Work};
use super::topology::scalars;

/// Stands in for a definition of which nothing is served. It has no effect, but the policy still
/// keeps lower ones off its queues.
const IDLE_KEY: (&str, &str) = ("queue-leader-locator", "balanced");

pub(super) fn add(plan: &mut Plan, file: &Definitions, cluster: &Inventory) {
    let own = file.queues.iter();
    let own: BTreeSet<_> = own
        .map(|one| Vhost::new(&one.vhost).queue(&one.name).to_string())
        .collect();
    let strangers: Vec<&str> = cluster.queues.difference(&own).map(String::as_str).collect();
    for (kind, layer) in [
        ("policy", &file.policies),
        ("operator-policy", &file.operator_policies),
    ] {
        let (mut ranked, mut higher) = (Vec::from_iter(layer), BTreeMap::new());
        ranked.sort_by_key(|one| Reverse(one.priority));
        for one in ranked {
            let subject = Subject::new(kind, &one.vhost, &one.name);
            for key in one.definition.keys().filter(|key| !routing::Policy::knows(key)) {
                let subject = Subject::new("policy-key", &one.vhost, &format!("{}:{key}", one.name));
                plan.omit(subject, "this key is not served");
            }
            let step = step(subject.clone(), one, cluster, &strangers)
                .unwrap_or_else(|refusal| Step::omission(subject.clone(), refusal.message));
            plan.push(
                higher
                    .insert(&one.vhost, subject)
                    .into_iter()
                    .fold(step, Step::after),
            );
        }
    }
}

/// `strangers` are the cluster's queues that the file does not have.
fn step(
    subject: Subject,
    one: &file::Policy,
    cluster: &Inventory,
    strangers: &[&str],
) -> Result<Step, Refusal> {
    let refuse =
        |text: &str, advice: &str| Err(Refusal::new(ErrorCode::InvalidConfig, text).with_advice(advice));
    if !cluster.is_level_six {
        return refuse("policies need feature level 6", "finish the cluster's upgrade");
    }
    let mut definition = one.definition.clone();
    definition.retain(|key, _| routing::Policy::knows(key));
    if definition.is_empty() {
        definition.insert(IDLE_KEY.0.to_owned(), IDLE_KEY.1.into());
    }
    let valid = routing::Policy {
        vhost: Vhost::new(&one.vhost),
        name: one.name.as_str().into(),
        is_operator: subject.kind != "policy",
        pattern: routing::Policy::pattern(&one.pattern)?,
        apply_to: one.apply_to.as_deref().unwrap_or_default().parse()?,
        priority: one.priority,
        definition: scalars(&definition),
    };
    valid.check()?;
    let mut wanted = new_policy(&one.name, &one.pattern, arguments_from_json(&definition));
    valid.apply_to.name().clone_into(&mut wanted.apply_to);
    (wanted.priority, wanted.operator) = (valid.priority, valid.is_operator);
    let mut detail = format!(
        "{} for /{}/",
        arguments_text(&arguments_of(&wanted.definition)),
        one.pattern
    );
    let id = |one: &Policy| PolicyId::new(&Vhost::new(&one.vhost), &one.name, one.operator);
    match cluster.policies.iter().find(|known| id(known) == valid.id()) {
        Some(known) if settings(known) == settings(&wanted) => {
            Ok(Step::new(subject, KEEP, detail, Work::Nothing))
        }
        Some(_) => refuse("it exists with other settings", "see `tidelog policy list`"),
        None => {
            let local = strangers
                .iter()
                .filter_map(|name| name.strip_prefix(valid.vhost.prefix()));
            let count = local.filter(|name| valid.pattern.matches(name)).count();
            if count > 0 {
                detail = format!(
                    "{detail}; it may also apply to {} of the cluster",
                    plural(count, "other queue")
                );
            }
            Ok(Step::new(subject, "set", detail, Work::Policy(wanted)))
        }
    }
}

fn settings(policy: &Policy) -> impl PartialEq {
    (
        &policy.pattern,
        &policy.apply_to,
        policy.priority,
        &policy.definition,
    )
}
