//! Turns policies into configs of the file's queues. They stay out of the declarations, because
//! clients go on declaring their queues without them.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use tidelog_cluster::FeatureLevel;

use super::expression::Matcher;
use super::file::{Definitions, Entity, Policy, Table};
use super::plan::{Plan, Step, Subject, Work};
use super::topology::declaration;

/// The keys for which the lowest value of all holds.
const LIMITS: [&str; 4] = ["consumer-timeout", "message-ttl", "max-length", "delivery-limit"];
/// The keys for which a queue's own argument holds.
const CHOICES: [&str; 4] = [
    "dead-letter-strategy",
    "dead-letter-exchange",
    "dead-letter-routing-key",
    "overflow",
];
/// The starts of the keys for replication and storage, which Tidelog always provides.
const HINTS: [&str; 5] = [
    "ha-",
    "queue-",
    "max-in-memory-",
    "target-group-size",
    "initial-cluster-size",
];

/// A policy with its pattern, if that can be evaluated.
type Candidate<'a> = (&'a Policy, Option<Matcher>);

pub(super) fn add(plan: &mut Plan, file: &Definitions) {
    let layers = [ranked(&file.operator_policies), ranked(&file.policies)];
    let mut in_force = BTreeSet::new();
    for queue in &file.queues {
        let chosen: Vec<_> = layers
            .iter()
            .filter_map(|layer| layer.iter().find(|one| may_apply(one, queue)))
            .collect();
        // Another policy in place of an unreadable one could drop messages that RabbitMQ keeps.
        if chosen.iter().any(|one| one.1.is_none()) {
            continue;
        }
        let policies: Vec<&Policy> = chosen.iter().map(|one| one.0).collect();
        in_force.extend(policies.iter().copied().map(subject_of));
        let subject = Subject::new("configs", &queue.vhost, &queue.name);
        match configs(queue, &policies) {
            Ok(set) if set.is_empty() => {}
            Ok(set) => plan.push(step(subject, set).after(Subject::new("queue", &queue.vhost, &queue.name))),
            Err(reason) => plan.omit(subject, reason),
        }
    }
    for (policy, matcher) in layers.iter().flatten() {
        let subject = subject_of(policy);
        let is_hint = |key: &str| HINTS.iter().any(|hint| key.starts_with(hint));
        let keys = policy
            .definition
            .keys()
            .map(String::as_str)
            .filter(|key| !is_hint(key));
        let (served, others): (Vec<&str>, Vec<&str>) =
            keys.partition(|key| LIMITS.contains(key) || CHOICES.contains(key));
        for key in others {
            plan.omit(subject.clone(), unserved(key));
        }
        if matcher.is_none() {
            let reason = "its pattern cannot be evaluated, so the queues that it may match get no policy; \
                          simplify the pattern";
            plan.omit(subject, reason);
        } else if !served.is_empty() && !in_force.contains(&subject) {
            let reason = "it applies to none of the file's queues; use `tidelog queue alter` for later ones";
            plan.omit(subject, reason);
        }
    }
}

fn subject_of(policy: &Policy) -> Subject {
    Subject::new("policy", &policy.vhost, &policy.name)
}

/// Sorts policies so that the first match is the only one in force.
fn ranked(policies: &[Policy]) -> Vec<Candidate<'_>> {
    let mut all: Vec<_> = policies
        .iter()
        .map(|one| (one, Matcher::new(&one.pattern)))
        .collect();
    all.sort_by_key(|one| Reverse(one.0.priority));
    all
}

fn may_apply((policy, matcher): &Candidate<'_>, queue: &Entity) -> bool {
    let target = policy.apply_to.as_deref().unwrap_or("all");
    policy.vhost == queue.vhost
        && (matches!(target, "all" | "queues") || target.starts_with(queue.queue_type()))
        && matcher
            .as_ref()
            .is_none_or(|matcher| matcher.matches(&queue.name))
}

/// Returns the configs in which a queue under these policies differs from its declaration.
fn configs(queue: &Entity, policies: &[&Policy]) -> Result<BTreeMap<String, String>, String> {
    let Ok(declared) = declaration(queue, &queue.arguments).map(|valid| valid.configs(FeatureLevel::NEWEST))
    else {
        return Ok(BTreeMap::new());
    };
    let governed = declaration(queue, &merged(queue, policies))
        .map_err(|refusal| format!("its policy cannot be applied: {}", refusal.message))?;
    let mut all = governed.configs(FeatureLevel::NEWEST);
    all.retain(|name, value| declared.get(name) != Some(&*value));
    Ok(all)
}

fn merged(queue: &Entity, policies: &[&Policy]) -> Table {
    // A negative limit means none.
    let size = |value: &Value| value.as_u64().unwrap_or(u64::MAX);
    let mut arguments = queue.arguments.clone();
    for (key, value) in policies.iter().flat_map(|policy| &policy.definition) {
        let is_limit = LIMITS.contains(&key.as_str());
        let fits = queue.queue_type() == "quorum"
            || !matches!(key.as_str(), "delivery-limit" | "dead-letter-strategy");
        if fits && (is_limit || CHOICES.contains(&key.as_str())) {
            let known = arguments
                .entry(format!("x-{key}"))
                .or_insert_with(|| value.clone());
            if is_limit && size(value) < size(known) {
                known.clone_from(value);
            }
        }
    }
    if !arguments.contains_key("x-dead-letter-exchange") {
        arguments.remove("x-dead-letter-routing-key");
    }
    arguments
}

fn step(subject: Subject, configs: BTreeMap<String, String>) -> Step {
    let words: Vec<_> = configs
        .iter()
        .map(|(name, value)| format!("{name}={value}"))
        .collect();
    Step::new(subject, "set", words.join(" "), Work::Configs(configs))
}

fn unserved(key: &str) -> String {
    let advice = match key {
        "alternate-exchange" => "; make it an argument of the exchanges, in the file and in their clients",
        "expires" => "; give the queues the argument x-expires, in the file and in their clients",
        "max-length-bytes" => "; use max-length",
        _ => "",
    };
    format!("its key {key} has no config here{advice}")
}
