//! Finds the bindings and rules of a plan that the cluster has already.

use std::collections::BTreeSet;

use anyhow::Result;
use tidelog_client::admin::Argument;
use tidelog_client::admin::v1::list_bindings_request::End;
use tidelog_client::{Admin, ErrorCode, ExchangeBinding, QueueDeclaration};
use tidelog_cluster::routing::Vhost;
use tidelog_toolkit::admin::{AdminExt as _, ExchangesExt as _};
use tidelog_toolkit::exchanges::arguments_text;
use tidelog_types::setting::queue::QUEUE_TYPE;

use super::plan::{Inventory, KEEP, Plan, Step, Work};
use crate::commands::exchange::{bind, tables};
use crate::waiting;

/// Takes the work out of the steps that would change nothing.
pub(super) async fn mark(admin: &Admin, cluster: &Inventory, plan: &mut Plan) -> Result<()> {
    let (routing, mut rules) = (admin.exchanges("/"), Vec::new());
    if plan
        .steps
        .iter()
        .any(|step| matches!(step.work, Some(Work::Rules(_))))
    {
        rules = visible(admin.tools().list_acls(None).await)?;
    }
    let (mut sources, mut bindings) = (BTreeSet::new(), BTreeSet::new());
    for step in &mut plan.steps {
        let vhost = Vhost::new(step.subject.vhost.as_deref().unwrap_or_default());
        let queue = vhost.queue(&step.subject.name);
        if let Some(Work::Queue(wanted)) = &step.work
            && step.action == KEEP
            && let Some(reason) = conflict(admin, cluster, (&vhost, queue.as_str()), wanted).await?
        {
            *step = Step::omission(step.subject.clone(), reason);
        }
        let exists = match &step.work {
            Some(Work::Bind(binding)) => {
                let wanted = bind::listed(&vhost, binding.clone());
                if cluster.exchanges.contains_key(&wanted.source) && sources.insert(wanted.source.clone()) {
                    let found = visible(
                        routing
                            .tools()
                            .bindings(End::Exchange(wanted.source.clone()))
                            .await,
                    )?;
                    bindings.extend(found.iter().map(identity));
                }
                bindings.contains(&identity(&wanted))
            }
            Some(Work::Rules(wanted)) => wanted.iter().all(|rule| rules.contains(rule)),
            _ => false,
        };
        if exists {
            step.action = KEEP;
            step.work = Some(Work::Nothing);
        }
    }
    // The steps that need a queue which is now left out go with it.
    let steps = std::mem::replace(plan, Plan::new(None)).steps;
    for step in steps {
        plan.push(step);
    }
    Ok(())
}

/// Says why an existing queue is not the file's. Brokers let a classic queue pass for a quorum one,
/// but the policies for the one pass over the other.
async fn conflict(
    admin: &Admin,
    cluster: &Inventory,
    (vhost, queue): (&Vhost, &str),
    wanted: &QueueDeclaration,
) -> Result<Option<String>> {
    if let Some(other) = other_vhost(admin, vhost, queue).await? {
        return Ok(Some(format!(
            "its name here, {queue}, is that of a queue in vhost '{other}'; rename one, or pass --root-vhost"
        )));
    }
    if !cluster.is_level_six
        || wanted.arguments.get("x-queue-type") != Some(&Argument::Text("quorum".to_owned()))
    {
        return Ok(None);
    }
    let found = visible(
        admin
            .exchanges("/")
            .tools()
            .count_queues(&[queue.to_owned()])
            .await,
    )?;
    Ok(found.iter().any(|own| own.kind == "classic").then(|| {
        format!(
            "it exists as a classic queue; run `tidelog queue alter {queue} --config {QUEUE_TYPE}=quorum`"
        )
    }))
}

/// Returns the vhost in which an existing queue was declared, if that is not `vhost`.
async fn other_vhost(admin: &Admin, vhost: &Vhost, queue: &str) -> Result<Option<Vhost>> {
    if !queue.contains('.') {
        return Ok(None);
    }
    let found = admin.exchanges("/").tools().queue_use_page(queue, 1, None).await;
    let names = visible(found.map(|usage| vec![usage.vhost]))?;
    let mut declared = names
        .iter()
        .filter(|name| !name.is_empty())
        .map(|name| Vhost::new(name));
    Ok(declared.find(|other| other.prefix() != vhost.prefix()))
}

fn identity(binding: &ExchangeBinding) -> [String; 5] {
    let [name, kind] = tables::destination(&binding.destination);
    let arguments = arguments_text(&binding.arguments);
    [binding.source.clone(), name, kind, binding.key.clone(), arguments]
}

/// Treats a list that is denied, or whose subject was just deleted, as empty. Its steps then run.
fn visible<T>(result: tidelog_client::Result<Vec<T>>) -> Result<Vec<T>> {
    waiting::answered();
    let misses = [ErrorCode::ResourceNotFound, ErrorCode::GroupIdNotFound].map(Some);
    match result {
        Err(error) if error.is_denied() || misses.contains(&error.code()) => Ok(Vec::new()),
        result => Ok(result?),
    }
}
