//! Stored queues, and their AMQP consumers.

use std::sync::Arc;

use axum::http::StatusCode;
use axum::response::IntoResponse;
use futures::{StreamExt, TryStreamExt, stream};
use serde_json::{Value, json};
use tidelog_client::QueueDeclaration;
use tidelog_client::admin::v1::{QueueConsumer, VhostQueue};
use tidelog_toolkit::admin::{ExchangesExt as _, arguments_of, non_empty};
use tidelog_toolkit::definitions::{Names, ROOT};
use tidelog_toolkit::exchanges::{arguments_from_json, arguments_json};

use super::call::{Call, Fields, declared};
use super::error::{Answer, Error, optional};
use super::figures;
use super::listing::Render;
use super::node::node_name;
use crate::error::ApiError;

/// Number of queues whose consumers are asked for at once.
const CONCURRENCY: usize = 8;

/// Counts only the queues of the page, unless the order depends on the counts.
pub(super) async fn list(call: Call) -> Answer {
    let (_turn, topology) = call.topology().await?;
    let (session, listing, names) = (&call.session, &call.listing, Arc::new(topology.names));
    let same = Arc::clone(&names);
    let name = move |queue: &VhostQueue| same.place_of(queue).1.to_owned();
    let mut all = listing.filter(topology.queues, name).await;
    let broker = call.broker;
    let render: Render<VhostQueue> = Arc::new(move |queue| queue_json(&names, broker, queue));
    let has_figures = !call.flag("disable_stats")? || call.flag("enable_queue_totals")?;
    let counts_first = has_figures && listing.sorts_by(figures::FIELDS);
    if counts_first {
        all.rows = figures::count(session, all.rows).await?;
    }
    listing.cut(&mut all, &render).await?;
    if has_figures && !counts_first && (listing.shows(figures::FIELDS) || listing.shows("state")) {
        all.rows = figures::count(session, all.rows).await?;
        if call.flag("use_regex")? {
            all.rows.iter().try_for_each(check_counted)?;
        }
    }
    Ok(listing.send(session, all, render).await)
}

/// An autoscaler would take missing counts for an empty queue. It asks for one queue, or by a
/// regular expression.
fn check_counted(queue: &VhostQueue) -> Result<(), Error> {
    let name = &queue.name;
    let error = match queue.figures {
        Some(_) => return Ok(()),
        None if queue.unavailable => ApiError::unavailable(format!(
            "queue {name} cannot be counted now; retry, or see `tidelog queue describe`"
        )),
        None => ApiError::forbidden(&format!(
            "counting queue {name} also needs the right describe on its topics; ask an operator for it"
        )),
    };
    Err(error.into())
}

pub(super) async fn describe(call: Call) -> Answer {
    let _turn = call.session.limits.turns.take(&call.session.user, 1).await;
    let queue = find(&call).await?.ok_or_else(Error::missing)?;
    check_counted(&queue)?;
    let names = call.names();
    let mut shown = queue_json(&names, call.broker, &queue);
    if call.listing.shows("consumer_details") {
        let consumers = consumers_of(&call, &queue).await?;
        let place = names.place_of(&queue);
        shown["consumer_details"] = consumers.iter().map(|one| consumer_json(place, one)).collect();
    }
    call.show(shown)
}

pub(super) async fn declare(call: Call, fields: Fields) -> Answer {
    if fields.flag("exclusive")? {
        return Err(Error::invalid(
            "an exclusive queue belongs to a connection; declare it over AMQP",
        ));
    }
    let mut queue = QueueDeclaration::new(call.name());
    queue.durable = fields.flag("durable")?;
    queue.auto_delete = fields.flag("auto_delete")?;
    queue.arguments = arguments_from_json(&fields.table("arguments")?);
    let existed = matches!(find(&call).await, Ok(Some(_)));
    call.change(async move |routing| routing.declare_queue(&queue).await)
        .await?;
    Ok(declared(existed))
}

pub(super) async fn delete(call: Call) -> Answer {
    let (if_unused, if_empty) = (call.flag("if-unused")?, call.flag("if-empty")?);
    let (name, existed) = (call.name().to_owned(), find(&call).await?.is_some());
    // A missing queue may be an exclusive one, and the cluster then gives that reason.
    call.change(async move |routing| routing.tools().delete_queue(&name, if_unused, if_empty).await)
        .await?;
    existed
        .then(|| StatusCode::NO_CONTENT.into_response())
        .ok_or_else(Error::missing)
}

pub(super) async fn purge(call: Call) -> Answer {
    let name = call.name().to_owned();
    match call
        .change(async move |routing| routing.tools().purge_queue(&name).await)
        .await
    {
        Err(error) if error.is_missing() => Err(Error::missing()),
        result => result.map(|()| StatusCode::NO_CONTENT.into_response()),
    }
}

pub(super) async fn consumers(call: Call) -> Answer {
    let (_turn, topology) = call.topology().await?;
    let (call, names) = (&call, topology.names);
    let lists = topology.queues.into_iter().map(|queue| async move {
        let (consumers, queue) = (consumers_of(call, &queue).await?, Arc::new(queue));
        let rows = consumers.into_iter().map(|one| (Arc::clone(&queue), one));
        Ok::<_, Error>(rows.collect::<Vec<_>>())
    });
    let rows = stream::iter(lists).buffered(CONCURRENCY).try_concat().await?;
    let render = move |(queue, one): &(Arc<VhostQueue>, _)| consumer_json(names.place_of(queue), one);
    call.listing.answer(&call.session, rows, render).await
}

async fn find(call: &Call) -> Result<Option<VhostQueue>, Error> {
    Ok(call
        .routing()
        .tools()
        .count_queues(&[call.name().to_owned()])
        .await?
        .pop())
}

/// Returns none if only a right on the cluster shows the queue.
async fn consumers_of(call: &Call, queue: &VhostQueue) -> Result<Vec<QueueConsumer>, Error> {
    if queue.consumer_count == 0 {
        return Ok(Vec::new());
    }
    match call
        .session
        .admin()
        .exchanges(ROOT)
        .tools()
        .queue_use(&queue.name)
        .await
    {
        Err(error) if error.is_denied() => Ok(Vec::new()),
        result => Ok(optional(result)?.unwrap_or_default().consumers),
    }
}

/// Every broker serves every queue, so its node is the one that was asked.
fn queue_json(names: &Names, broker: Option<u32>, queue: &VhostQueue) -> Value {
    let mut shown = json!(names.queue(queue));
    shown["type"] = json!(queue.kind);
    shown["node"] = json!(broker.map(node_name));
    shown["exclusive"] = json!(false);
    shown["state"] = json!(if queue.unavailable { "down" } else { "running" });
    shown["consumers"] = json!(queue.consumer_count);
    shown["effective_policy_definition"] = arguments_json(&arguments_of(&queue.policy_definition)).into();
    for (field, policy) in [
        ("policy", &queue.policy),
        ("operator_policy", &queue.operator_policy),
    ] {
        if let Some(name) = non_empty(policy) {
            shown[field] = json!(name);
        }
    }
    if queue.kind == "quorum" && !queue.configs_hidden {
        // NServiceBus checks for the number by which its policy means no limit.
        let wanted = shown["effective_policy_definition"]["delivery-limit"].as_u64();
        let limit = queue
            .delivery_limit
            .map(u64::from)
            .or(wanted.filter(|limit| *limit == 100_000));
        shown["delivery_limit"] = limit.map_or_else(|| json!("unlimited"), Value::from);
    }
    if let Some(figures) = &queue.figures {
        figures::add_counts(&mut shown, figures);
        figures::add_rates(&mut shown, figures);
    }
    shown
}

fn consumer_json((vhost, name): (&str, &str), one: &QueueConsumer) -> Value {
    json!({
        "queue": {"name": name, "vhost": vhost},
        "consumer_tag": one.tag,
        "exclusive": one.exclusive,
        "active": one.active,
        "activity_status": if one.active { "up" } else { "waiting" },
        "channel_details": {"node": node_name(one.broker_id), "user": one.user.as_deref().unwrap_or_default()},
    })
}
