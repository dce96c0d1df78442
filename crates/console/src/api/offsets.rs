//! Sets a group's offsets: resets them, or commits what a caller has read.

use std::collections::BTreeMap;
use std::str::FromStr;
use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use serde::Deserialize;
use serde_json::{Value, json};
use tidelog_client::admin::{PartitionIndex, TopicName};
use tidelog_client::{ErrorCode, TopicPartition};
use tidelog_toolkit::admin::AdminExt as _;
use tidelog_toolkit::position::Position;
use tidelog_toolkit::reset::{Plan, Reset, ResetError, SkipLimit, Target, positions};
use tidelog_toolkit::verdict::counted;

use super::input::{Object, PathParts};
use super::records::TopicSource;
use super::{Answer, groups};
use crate::error::ApiError;
use crate::guard;
use crate::records::cursor;
use crate::sessions::Session;
use crate::state::Console;

/// Maximum size of a request, in bytes. It holds the plan for 10,000 partitions with offsets of
/// twelve digits.
const MAX_BYTES: usize = 320 * 1024;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Change {
    /// By default, every partition in which the group has a position.
    topic: Option<TopicName>,
    /// An offset, or a text as in `tidelog consume --from`.
    to: Option<Value>,
    shift_by: Option<i64>,
    /// A cursor of the topic.
    after: Option<String>,
    /// The plan of a preview.
    plan: Option<String>,
    /// A number, or `all`.
    allow_skip: Option<Value>,
    #[serde(default)]
    preview: bool,
}

/// The source of the new offsets.
enum Source<'a> {
    Target(Target),
    Cursor(&'a TopicName, &'a str),
    Plan(Plan),
}

/// Parses a number or a text.
fn parse<T: FromStr<Err = String>>(value: &Value) -> Result<T, ApiError> {
    let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    text.parse().map_err(ApiError::invalid)
}

impl Change {
    fn source(&self) -> Result<Source<'_>, ApiError> {
        match (&self.to, self.shift_by, &self.after, &self.plan, &self.topic) {
            (Some(to), None, None, None, _) => Ok(Source::Target(match parse(to)? {
                Position::Beginning => Target::Earliest,
                Position::End => Target::Latest,
                Position::Offset(offset) => Target::Offset(offset),
                Position::Time(ms) => Target::Time(ms),
            })),
            (None, Some(by), None, None, _) => Ok(Source::Target(Target::Shift(by))),
            (None, None, Some(after), None, Some(topic)) => Ok(Source::Cursor(topic, after)),
            (None, None, None, Some(plan), None) => plan.parse().map(Source::Plan).map_err(ApiError::invalid),
            _ => Err(ApiError::invalid(
                "specify exactly one of `to`, `shift_by`, `after` or `plan`; `after` also requires `topic`, \
                 and `plan` excludes it",
            )),
        }
    }
}

impl From<ResetError> for ApiError {
    fn from(error: ResetError) -> Self {
        match error {
            ResetError::Cluster(error) => error.into(),
            ResetError::Impossible(text) => Self::invalid(text),
            ResetError::Outdated(text) => Self::new(StatusCode::CONFLICT, ErrorCode::OffsetMismatch, text),
        }
    }
}

pub(super) async fn set(
    State(console): State<Arc<Console>>,
    session: Session,
    PathParts(name): PathParts<String>,
    Object(change): Object<Change, MAX_BYTES>,
) -> Answer {
    if !change.preview {
        guard::may_change(&console.settings)?;
    }
    let source = change.source()?;
    let limit: SkipLimit = change
        .allow_skip
        .as_ref()
        .map(parse)
        .transpose()?
        .unwrap_or_default();
    let _turn = session.limits.turns.take(&session.user, 1).await;
    // With named topics, the group need not exist yet.
    let names_topics = change.topic.is_some() || change.plan.is_some();
    let members = match groups::find(&session, &name).await {
        Ok(group) => group.members,
        Err(error) if error.status == StatusCode::NOT_FOUND && names_topics => Vec::new(),
        Err(error) => return Err(error),
    };
    if !change.preview && !members.is_empty() {
        let text = format!(
            "cannot reset offsets: group {name} has {}; stop its consumers first",
            counted(members.len() as u64, "member")
        );
        return Err(ApiError::new(
            StatusCode::CONFLICT,
            ErrorCode::NonEmptyGroup,
            text,
        ));
    }
    let reset = compute(&session, &name, change.topic.as_ref(), source).await?;
    if !change.preview {
        let offsets = reset.offsets(limit).map_err(|refused| {
            let text = format!("{refused}; to skip them, set `allow_skip` to their number, or to \"all\"");
            ApiError::new(StatusCode::CONFLICT, ErrorCode::PolicyViolation, text)
                .with_detail("skipped", refused.skipped)
        })?;
        session
            .change(async move |admin| admin.tools().commit_offsets_by_id(&name, offsets).await)
            .await?;
    }
    let rows = reset.partitions.iter().map(|(partition, new)| {
        json!({
            "topic": partition.topic,
            "partition": partition.partition,
            "before": new.known.committed,
            "committed": new.offset,
            "end": new.known.end,
            "lag": new.lag(),
            "skipped": new.skipped_count(),
            "note": new.note,
        })
    });
    let members: Vec<_> = members.iter().map(|member| &member.member_id).collect();
    Ok(Json(json!({
        "executed": !change.preview,
        "members": members,
        "skipped": reset.skipped(),
        "plan": reset.plan().to_string(),
        "partitions": rows.collect::<Vec<_>>(),
    })))
}

async fn compute(
    session: &Session,
    name: &str,
    topic: Option<&TopicName>,
    source: Source<'_>,
) -> Result<Reset, ApiError> {
    let admin = session.admin();
    let positions = positions(&admin, name).await?;
    Ok(match source {
        Source::Plan(plan) => Reset::as_planned(&admin, &positions, &plan).await?,
        Source::Cursor(topic, after) => {
            Reset::after_reading(&admin, &positions, &offsets_of(session, topic, after).await?).await?
        }
        Source::Target(target) => {
            let partitions: Vec<_> = match topic {
                Some(topic) => {
                    let count = session.topic(topic.as_str()).await?.partitions.len() as u32;
                    (0..count).map(|number| partition(topic, number)).collect()
                }
                None => positions.keys().cloned().collect(),
            };
            if partitions.is_empty() {
                return Err(ApiError::invalid(format!(
                    "group {name} has no committed offsets, so its topics are unknown; specify a topic with \
                     `topic`"
                )));
            }
            Reset::to(&admin, &positions, &partitions, target).await?
        }
    })
}

fn partition(topic: &TopicName, number: u32) -> TopicPartition {
    TopicPartition {
        topic: topic.clone(),
        partition: PartitionIndex(number),
    }
}

/// Returns the offsets that a cursor names.
async fn offsets_of(
    session: &Session,
    topic: &TopicName,
    after: &str,
) -> Result<BTreeMap<TopicPartition, u64>, ApiError> {
    let described = session.topic(topic.as_str()).await?;
    let mut cursor = cursor::decode(described.topic_id, after).map_err(ApiError::invalid)?;
    cursor.retain(|number, _| (*number as usize) < described.partitions.len());
    if cursor.is_empty() {
        return Err(ApiError::invalid(format!(
            "the cursor names no partition of topic {topic}"
        )));
    }
    let offsets = TopicSource::of(session, &described)?
        .offsets(cursor)
        .await?
        .into_iter();
    Ok(offsets
        .map(|(number, offset)| (partition(topic, number), offset))
        .collect())
}
