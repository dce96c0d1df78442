//! Lists, describes and changes queues.

use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use serde::Deserialize;
use serde_json::{Value, json};
use tidelog_client::admin::v1;
use tidelog_client::admin::v1::QueueSummary;
use tidelog_toolkit::admin::{AdminExt as _, non_empty};
use tidelog_toolkit::queue::QueueOptions;
use tidelog_toolkit::queue::json::{ShownDescription, ShownQueue, ShownRates};

use super::response::for_queue;
use super::settings::QueueSettings;
use crate::api::Answer;
use crate::api::input::{ListQuery, Object, PathParts, Query};
use crate::api::vhosts::Vhosts;
use crate::error::ApiError;
use crate::guard::may_change;
use crate::history::Histories;
use crate::sessions::Session;
use crate::state::Console;
use crate::state::now_ms;

const SORT_KEYS: &[&str] = &[
    "name",
    "available",
    "acquired",
    "delayed",
    "dead",
    "age",
    "workers",
    "incoming",
    "accepted",
    "wait",
];

/// Returns the number of a queue's dead records, wherever they are kept.
pub(super) fn dead_of(queue: &QueueSummary) -> u64 {
    queue.counts.map_or(0, |counts| counts.dead) + queue.dead_letters.unwrap_or(0)
}

pub(in crate::api) async fn list(session: Session, mut query: Query) -> Answer {
    let vhost = query.take("vhost");
    let listing = query.listing(SORT_KEYS)?;
    let all = session.queues().await?;
    let vhosts = Vhosts::of(&all);
    let is_wanted = |queue: &&QueueSummary| {
        vhost
            .as_ref()
            .is_none_or(|vhost| vhosts.is_in(&queue.name, vhost))
    };
    Ok(Json(page_of(all.iter().filter(is_wanted), &listing)))
}

/// Lists the queues that read a topic.
pub(in crate::api) async fn of_topic(
    session: Session,
    PathParts(topic): PathParts<String>,
    query: Query,
) -> Answer {
    let listing = query.listing(SORT_KEYS)?;
    if !session.snapshot().await?.has_topic(&topic) {
        session.topic(&topic).await?;
    }
    let all = session.admin().tools().list_queues(Some(&topic)).await?;
    Ok(Json(page_of(all.iter(), &listing)))
}

fn page_of<'a>(all: impl Iterator<Item = &'a QueueSummary>, listing: &ListQuery) -> Value {
    let now_ms = now_ms();
    let figure = |queue: &&QueueSummary| {
        let rates = queue.rates.unwrap_or_default();
        let counts = queue.counts.unwrap_or_default();
        match listing.sort {
            "available" => counts.available as f64,
            "acquired" => counts.acquired as f64,
            "delayed" => counts.delayed as f64,
            "dead" => dead_of(queue) as f64,
            "age" => now_ms.saturating_sub(queue.oldest_timestamp_ms.unwrap_or(now_ms)) as f64,
            "incoming" => rates.incoming,
            "accepted" => rates.accepted,
            "wait" => rates.mean_wait_ms.unwrap_or(0) as f64,
            _ => queue.worker_count.into(),
        }
    };
    let (rows, total) = listing.apply(all, |queue| &queue.name, figure);
    let rows: Vec<_> = rows.into_iter().map(ShownQueue::from).collect();
    json!({"queues": rows, "total": total})
}

pub(in crate::api) async fn describe(
    session: Session,
    PathParts(name): PathParts<String>,
    query: Query,
) -> Answer {
    query.allow(&[])?;
    let details = for_queue(
        &session,
        &name,
        session.admin().tools().describe_queue(&name).await,
    )
    .await?;
    let history: Vec<_> = details.history.iter().copied().map(ShownRates::from).collect();
    let mut shown = json!(ShownDescription::new(&details));
    shown["history"] = json!(history);
    Ok(Json(shown))
}

pub(in crate::api) async fn history(
    session: Session,
    PathParts(name): PathParts<String>,
    query: Query,
) -> Answer {
    let (day, snapshot) = (query.is_day()?, session.snapshot().await?);
    if !session.queues().await?.iter().any(|queue| queue.name == name) {
        for_queue(
            &session,
            &name,
            session.admin().tools().describe_queue(&name).await,
        )
        .await?;
    }
    let backlog = Histories::lag(&session.admin(), &snapshot, name, day).await;
    Ok(Json(json!({ "backlog": backlog })))
}

pub(in crate::api) async fn create(session: Session, Object(mut settings): Object<QueueSettings>) -> Answer {
    let Some(name) = settings.name.take() else {
        return Err(ApiError::invalid("a new queue needs a `name`"));
    };
    if settings.topics.as_ref().is_some_and(Vec::is_empty) {
        return Err(ApiError::invalid(
            "the list `topics` is empty; name some topics in it, or omit it for a queue with its own topic",
        ));
    }
    let topics = settings.topics.take().unwrap_or_default();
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
        .change(async move |admin| admin.tools().alter_queue(&queue, change).await)
        .await;
    for_queue(&session, &name, result).await?;
    Ok(Json(json!({ "name": name })))
}

pub(in crate::api) async fn delete(
    session: Session,
    PathParts(name): PathParts<String>,
    query: Query,
) -> Answer {
    query.allow(&["with_own"])?;
    let (queue, with_own) = (name.clone(), query.get::<bool>("with_own")?.unwrap_or(false));
    let result = session
        .change(async move |admin| {
            if with_own {
                admin.tools().delete_queue_with_own(&queue).await
            } else {
                admin
                    .delete_queue(&queue)
                    .await
                    .map(|()| v1::DeleteQueueResponse::default())
            }
        })
        .await;
    let deletion = for_queue(&session, &name, result).await?;
    Ok(Json(json!({
        "name": name,
        "deleted_topics": deletion.deleted_topics,
        "kept_topics": deletion.kept_topics,
        "deleted_dead_letter_queue": non_empty(deletion.deleted_dead_letter_queue),
    })))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(in crate::api) struct LockHolder {
    worker: String,
}

pub(in crate::api) async fn free_locks(
    session: Session,
    PathParts(name): PathParts<String>,
    Object(LockHolder { worker }): Object<LockHolder>,
) -> Answer {
    let queue = name.clone();
    let result = session
        .change(async move |admin| admin.tools().free_locks(&queue, &worker).await)
        .await;
    let freed = for_queue(&session, &name, result).await?;
    Ok(Json(json!({"name": name, "freed": freed})))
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
        session
            .admin()
            .tools()
            .preview_purge(&name)
            .await
            .map_err(ApiError::from)
    } else {
        may_change(&console.settings)?;
        let queue = name.clone();
        session
            .change(async move |admin| admin.tools().purge_queue(&queue).await)
            .await
    };
    let purged = for_queue(&session, &name, result).await?;
    Ok(Json(json!({"name": name, "preview": preview, "purged": purged})))
}
