//! Shows where records are in queues, and redrives dead ones. Looking acquires nothing.

use std::io::Write;
use std::sync::Arc;
use std::time::Duration;

use super::response::decode;
use axum::Json;
use axum::extract::State;
use axum::response::Response;
use futures::future::join_all;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tidelog_client::Admin;
use tidelog_client::admin::v1::{RecordPosition, RecordState};
use tidelog_client::admin::{TopicName, v1};
use tidelog_toolkit::admin::{AdminExt as _, EntryPage, QueueEntry, non_empty};
use tidelog_toolkit::queue::json::{ShownStatus, state_name};
use tidelog_toolkit::queue::{peek_state, record_position};
use tidelog_toolkit::verdict::queues::FEATURE_LEVEL;
use tokio::time::Instant;

use super::response::{MAX_LIST_BYTES, bytes_of, for_queue, with_records};
use crate::api::input::{Object, PathParts, Query};
use crate::api::{Answer, records};
use crate::error::ApiError;
use crate::guard::may_change;
use crate::limits::transfer::THREAD_BYTES;
use crate::sessions::Session;
use crate::state::Console;

/// Time after which a request begins no further step. Its caller continues with `next`.
const BUDGET: Duration = Duration::from_secs(1);
/// Maximum number of queues that are asked about one record.
const MAX_QUEUES: usize = 32;

fn content_bytes(status: &QueueEntry) -> usize {
    status.record.as_ref().map_or(0, bytes_of)
}

#[derive(Serialize)]
struct MessagePage<'a> {
    messages: Vec<ShownStatus<'a>>,
    next: Option<&'a str>,
}

/// The messages that a list asks for.
enum Selection {
    /// No state means all three.
    Unfinished(Vec<RecordState>),
    Dead {
        reason: Option<String>,
        /// The parking queue.
        from: Option<String>,
    },
    SqsMessage(String),
}

impl Selection {
    fn of(query: &Query) -> Result<Self, ApiError> {
        query.allow(&["state", "reason", "from", "after", "sqs_message_id"])?;
        if let Some(id) = query.get::<String>("sqs_message_id")? {
            query
                .allow(&["sqs_message_id"])
                .map_err(|_| ApiError::invalid("sqs_message_id cannot be combined with other parameters"))?;
            return Ok(Self::SqsMessage(id));
        }
        let (state, reason) = (query.all("state").last(), query.get::<String>("reason")?);
        let from = query.get::<String>("from")?;
        if state == Some("dead") {
            return Ok(Self::Dead { reason, from });
        }
        if from.is_some() {
            return Err(ApiError::invalid(
                "only dead letters wait in another queue; add state=dead",
            ));
        }
        if reason.is_some() {
            return Err(ApiError::invalid(
                "only dead letters can be selected by reason; add state=dead",
            ));
        }
        let state = state.map(peek_state).transpose().map_err(|_| {
            ApiError::invalid("parameter state: expected available, delayed, acquired or dead")
        })?;
        Ok(Self::Unfinished(state.into_iter().collect()))
    }

    /// Returns a page of messages, and the token of the next page.
    async fn page(
        &self,
        admin: &Admin,
        queue: &str,
        token: Option<&str>,
    ) -> tidelog_client::Result<EntryPage> {
        Ok(match self {
            Self::Unfinished(states) => admin.tools().peek(queue, states, token).await?,
            Self::Dead { reason, from } => {
                let letters = admin.tools().dead_letters(queue).parked_in(from.as_deref());
                letters.with_reason(reason.as_deref()).page(token).await?
            }
            Self::SqsMessage(id) => (vec![admin.tools().inspect_sqs_message(queue, id).await?], None),
        })
    }
}

pub(in crate::api) async fn list(
    session: Session,
    PathParts(name): PathParts<String>,
    query: Query,
) -> Result<Response, ApiError> {
    let selection = Selection::of(&query)?;
    let mut token: Option<String> = query.get("after")?;
    // A page has at most 40 records, which brokers cut to less than 100 KiB.
    let claim = session.limits.downloads.take(&session.user, THREAD_BYTES).await;
    let began = Instant::now();
    let (messages, next) = loop {
        let page = selection.page(&session.admin(), &name, token.as_deref()).await;
        let (messages, next) = for_queue(&session, &name, page).await?;
        if !messages.is_empty() || next.is_none() || began.elapsed() > BUDGET {
            break (messages, next);
        }
        token = next;
    };
    let bytes: usize = messages.iter().map(content_bytes).sum();
    let (messages, json_bytes) = decode(&session, messages).await;
    let write = move |out: &mut dyn Write| {
        let shown = MessagePage {
            messages: messages
                .iter()
                .map(|(status, json)| ShownStatus::new(status, json))
                .collect(),
            next: next.as_deref(),
        };
        Ok(serde_json::to_writer(out, &shown)?)
    };
    Ok(with_records(bytes + json_bytes, async { claim }, write).await)
}

pub(in crate::api) async fn inspect(
    session: Session,
    PathParts((name, partition, offset)): PathParts<(String, u32, u64)>,
    query: Query,
) -> Result<Response, ApiError> {
    query.allow(&["topic"])?;
    let position = RecordPosition {
        topic: query.get::<TopicName>("topic")?.map_or_default(Into::into),
        partition,
        offset,
    };
    let claim = session.limits.downloads.take(&session.user, THREAD_BYTES).await;
    let status = session.admin().tools().inspect_record(&name, &position).await;
    let status = for_queue(&session, &name, status).await?;
    let bytes = content_bytes(&status);
    let (one, json_bytes) = decode(&session, vec![status]).await;
    let write = move |out: &mut dyn Write| {
        Ok(serde_json::to_writer(
            out,
            &ShownStatus::new(&one[0].0, &one[0].1),
        )?)
    };
    Ok(with_records(bytes + json_bytes, async { claim }, write).await)
}

/// Returns a record's state in each queue of its topic.
pub(in crate::api) async fn of_record(
    session: Session,
    PathParts((name, partition, offset)): PathParts<(String, u32, u64)>,
    query: Query,
) -> Answer {
    query.allow(&[])?;
    records::partition(&session.topic(&name).await?, partition)?;
    if session.snapshot().await?.cluster.feature_level < FEATURE_LEVEL {
        return Ok(Json(json!({"queues": [], "total": 0})));
    }
    let position = &RecordPosition {
        topic: name.clone(),
        partition,
        offset,
    };
    // Each response of a broker brings the record's content.
    let _claim = session.limits.downloads.take(&session.user, THREAD_BYTES).await;
    let admin = &session.admin();
    let queues = admin.tools().list_queue_names(Some(&name)).await?;
    let mut lookups = Vec::new();
    for queue in queues.iter().take(MAX_QUEUES) {
        lookups.push(async move {
            let status = admin.tools().inspect_record(queue, position).await;
            json!({"name": queue, "state": status.map_or("unknown", |it| state_name(it.state()))})
        });
    }
    let states = join_all(lookups).await;
    Ok(Json(json!({"queues": states, "total": queues.len()})))
}

#[derive(Deserialize, Default)]
#[serde(default, deny_unknown_fields)]
pub(in crate::api) struct RedriveRequest {
    only: Option<Vec<String>>,
    reason: Option<String>,
    from: Option<String>,
    discard: bool,
    republish: bool,
    preview: bool,
    after: Option<String>,
}

impl RedriveRequest {
    fn to_redrive(&self) -> Result<v1::RedriveRequest, ApiError> {
        // A script whose selection came out empty must not discard everything.
        if self.only.as_ref().is_some_and(Vec::is_empty) {
            return Err(ApiError::invalid(
                "the list `only` is empty; name some dead letters in it, or omit it to select all",
            ));
        }
        if self.reason.as_ref().is_some_and(String::is_empty) {
            return Err(ApiError::invalid(
                "`reason` is empty; give a part of a reason, or omit it to select all",
            ));
        }
        if self.discard && self.republish {
            return Err(ApiError::invalid(
                "specify at most one of `discard` and `republish`",
            ));
        }
        let only = self.only.iter().flatten().map(|text| record_position(text));
        Ok(v1::RedriveRequest {
            only: only.collect::<Result<_, _>>().map_err(ApiError::invalid)?,
            discard: self.discard,
            republish: self.republish,
            preview: self.preview,
            ..Default::default()
        })
    }
}

pub(in crate::api) async fn redrive(
    State(console): State<Arc<Console>>,
    session: Session,
    PathParts(name): PathParts<String>,
    Object(request): Object<RedriveRequest, MAX_LIST_BYTES>,
) -> Answer {
    if !request.preview {
        may_change(&console.settings)?;
    }
    let (redrive, reason) = (request.to_redrive()?, request.reason.as_deref());
    let mut total = v1::RedriveResponse {
        next_token: request.after.unwrap_or_default(),
        ..Default::default()
    };
    let (began, mut is_first) = (Instant::now(), true);
    while is_first || (!total.next_token.is_empty() && began.elapsed() < BUDGET) {
        let (queue, redrive, so_far) = (&name, &redrive, &total);
        let from = request.from.as_deref();
        let run = |admin: Admin| async move {
            let letters = admin
                .tools()
                .dead_letters(queue)
                .parked_in(from)
                .with_reason(reason);
            letters.redrive_step(redrive, so_far).await
        };
        let step = if redrive.preview {
            run(session.admin()).await.map_err(ApiError::from)
        } else {
            session.change(run).await
        };
        // The caller learns of the finished steps, and meets the error when it continues.
        if step.is_err() && !is_first {
            break;
        }
        (total, is_first) = (for_queue(&session, &name, step).await?, false);
    }
    Ok(Json(json!({
        "name": name,
        "preview": request.preview,
        "changed": total.changed,
        "gone": total.gone,
        "held": total.held,
        "next": non_empty(total.next_token),
    })))
}
