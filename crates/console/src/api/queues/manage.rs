//! Lists, describes and changes queues.

use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use serde::Deserialize;
use serde_json::json;
use tidelog_client::QueueSummary;
use tidelog_toolkit::queue::QueueOptions;
use tidelog_toolkit::queue::json::{ShownDescription, ShownQueue};

use super::response::for_queue;
use super::settings::QueueSettings;
use crate::api::Answer;
use crate::api::input::{Object, PathParts, Query};
use crate::api::records::now_ms;
use crate::error::ApiError;
use crate::guard::may_change;
use crate::history::Histories;
use crate::sessions::Session;
use crate::state::Console;

/// Returns the number of a queue's dead records, wherever they are kept.
pub(super) fn dead_of(queue: &QueueSummary) -> u64 {
    queue.counts.map_or(0, |counts| counts.dead) + queue.dead_letters.unwrap_or(0)
}

pub(in crate::api) async fn list(session: Session, query: Query) -> Answer {
    let listing = query.listing(&[
        "name",
        "available",
        "acquired",
        "delayed",
        "dead",
        "age",
        "workers",
    ])?;
    let (all, now_ms) = (session.queues().await?, now_ms());
    let figure = |queue: &&QueueSummary| {
        let counts = queue.counts.unwrap_or_default();
        match listing.sort {
            "available" => counts.available as f64,
            "acquired" => counts.acquired as f64,
            "delayed" => counts.delayed as f64,
            "dead" => dead_of(queue) as f64,
            "age" => now_ms.saturating_sub(queue.oldest_timestamp_ms.unwrap_or(now_ms)) as f64,
            _ => queue.worker_count.into(),
        }
    };
    let (rows, total) = listing.apply(all.iter(), |queue| &queue.name, figure);
    let rows: Vec<_> = rows.into_iter().map(ShownQueue::from).collect();
    Ok(Json(json!({"queues": rows, "total": total})))
}

pub(in crate::api) async fn describe(
    session: Session,
    PathParts(name): PathParts<String>,
    query: Query,
) -> Answer {
    query.allow(&[])?;
    let (queue, owner) = for_queue(
        &session,
        &name,
        session.admin().describe_queue_and_owner(&name).await,
    )
    .await?;
    Ok(Json(json!(ShownDescription::new(&queue, owner.as_deref()))))
}

pub(in crate::api) async fn history(
    session: Session,
    PathParts(name): PathParts<String>,
    query: Query,
) -> Answer {
    let (day, snapshot) = (query.is_day()?, session.snapshot().await?);
    if !session.queues().await?.iter().any(|queue| queue.name == name) {
        for_queue(&session, &name, session.admin().describe_queue(&name).await).await?;
    }
    let backlog = Histories::lag(&session.admin(), &snapshot, name, day).await;
    Ok(Json(json!({ "backlog": backlog })))
}

pub(in crate::api) async fn create(session: Session, Object(mut settings): Object<QueueSettings>) -> Answer {
    let Some((name, topics)) = settings.name.take().zip(settings.topics.take()) else {
        return Err(ApiError::invalid(
            "a new queue needs a `name` and a list of `topics`",
        ));
    };
    let (options, _) = settings.into_options().map_err(ApiError::invalid)?;
    let queue = options.new_queue(&name, &topics).map_err(ApiError::invalid)?;
    let id = session
        .change(async move |admin| admin.create_queue(queue).await)
        .await?;
    Ok(Json(json!({"name": name, "queue_id": id})))
}

pub(in crate::api) async fn alter(
    session: Session,
    PathParts(name): PathParts<String>,
    Object(settings): Object<QueueSettings>,
) -> Answer {
    if settings.name.is_some() || settings.topics.is_some() {
        return Err(ApiError::invalid(
            "a queue's name and topics cannot be changed; create another queue",
        ));
    }
    let (options, reset) = settings.into_options().map_err(ApiError::invalid)?;
    if options == QueueOptions::default() && reset.is_empty() {
        return Err(ApiError::invalid(
            "the request changes nothing; specify `configs`, or a setting such as `lock`",
        ));
    }
    let (change, queue) = (options.change(&reset).map_err(ApiError::invalid)?, name.clone());
    let result = session
        .change(async move |admin| admin.alter_queue(&queue, change).await)
        .await;
    for_queue(&session, &name, result).await?;
    Ok(Json(json!({ "name": name })))
}

pub(in crate::api) async fn delete(
    session: Session,
    PathParts(name): PathParts<String>,
    query: Query,
) -> Answer {
    query.allow(&[])?;
    let queue = name.clone();
    let result = session
        .change(async move |admin| admin.delete_queue(&queue).await)
        .await;
    for_queue(&session, &name, result).await?;
    Ok(Json(json!({ "name": name })))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(in crate::api) struct Purge {
    #[serde(default)]
    preview: bool,
}

pub(in crate::api) async fn purge(
    State(console): State<Arc<Console>>,
    session: Session,
    PathParts(name): PathParts<String>,
    Object(Purge { preview }): Object<Purge>,
) -> Answer {
    let result = if preview {
        session.admin().preview_purge(&name).await.map_err(ApiError::from)
    } else {
        may_change(&console.settings)?;
        let queue = name.clone();
        session
            .change(async move |admin| admin.purge_queue(&queue).await)
            .await
    };
    let purged = for_queue(&session, &name, result).await?;
    Ok(Json(json!({"name": name, "preview": preview, "purged": purged})))
}
