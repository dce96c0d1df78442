//! One record: as JSON, its value as bytes, and which groups have read it.

use axum::Json;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use futures::future::join_all;
use serde_json::json;
use tidelog_client::ErrorCode;

use super::Answer;
use super::input::{PathParts, Query};
use super::records::{SingleRecord, whole};
use crate::error::ApiError;
use crate::sessions::Session;

/// Maximum number of groups whose offsets are looked up for one record.
const MAX_GROUPS: usize = 32;

/// A topic, a partition and an offset.
type Place = (String, u32, u64);

pub(super) async fn describe(
    session: Session,
    PathParts(place): PathParts<Place>,
    query: Query,
) -> Result<Response, ApiError> {
    query.allow(&[])?;
    let body = read(&session, place)
        .await?
        .json(&session, whole, Default::default())
        .await?;
    Ok(([(header::CONTENT_TYPE, "application/json")], body).into_response())
}

/// A browser must save these bytes, and never show them as a page of this origin.
pub(super) async fn value(
    session: Session,
    PathParts(place): PathParts<Place>,
    query: Query,
) -> Result<Response, ApiError> {
    query.allow(&[])?;
    let single = read(&session, place).await?;
    let record = &single.record;
    let name = format!(
        "attachment; filename=\"{}-{}-{}\"",
        record.topic, record.partition, record.offset
    );
    let Some(value) = &record.value else {
        return Ok(axum::http::StatusCode::NO_CONTENT.into_response());
    };
    Ok((
        [
            (header::CONTENT_TYPE, "application/octet-stream"),
            (header::CONTENT_DISPOSITION, &name),
            // Without it, a caller by HTTP/1.0 could not notice that the response broke off.
            (header::CONTENT_LENGTH, &value.len().to_string()),
        ],
        single.value(),
    )
        .into_response())
}

/// Judges by the committed offsets of the groups that read the topic.
pub(super) async fn groups(
    session: Session,
    PathParts((topic, partition, offset)): PathParts<Place>,
    query: Query,
) -> Answer {
    query.allow(&[])?;
    let end = super::records::partition(&session.topic(&topic).await?, partition)?.high_watermark;
    let (snapshot, admin, topic) = (session.snapshot().await?, &session.admin(), &topic);
    let mut readers: Vec<_> = snapshot.readers(topic).collect();
    readers.sort_by_key(|(_, lag)| std::cmp::Reverse(*lag));
    let mut lookups = Vec::new();
    for (group, _) in readers.iter().take(MAX_GROUPS) {
        lookups.push(async move {
            let commits = admin.group_offsets(&group.group_id).await.ok()?;
            // `end` is older than the commits, so it counts only if the coordinator agrees.
            let is_beyond = group
                .topics
                .iter()
                .any(|read| read.topic == *topic && read.beyond_end > 0);
            let has_read = commits.iter().any(|commit| {
                (commit.partition.topic.as_str(), commit.partition.partition.0) == (topic, partition)
                    && commit.offset > offset
                    && !(is_beyond && end.is_some_and(|end| commit.offset > end))
            });
            Some(json!({"name": group.group_id, "has_read": has_read}))
        });
    }
    let groups: Vec<_> = join_all(lookups).await.into_iter().flatten().collect();
    Ok(Json(json!({"groups": groups, "total": readers.len()})))
}

async fn read(session: &Session, (name, partition, offset): Place) -> Result<SingleRecord, ApiError> {
    let topic = session.topic(&name).await?;
    let bounds = super::records::partition(&topic, partition)?;
    let Some((start, end)) = bounds.log_start.zip(bounds.high_watermark) else {
        return Err(ApiError::unavailable(format!(
            "the leader of partition {partition} is unavailable"
        )));
    };
    let gone = |text| ApiError::not_found(ErrorCode::OffsetOutOfRange, text);
    if offset >= end {
        return Err(gone(format!(
            "offset {offset} has not been written yet; partition {partition} has end offset {end}"
        )));
    }
    if offset < start {
        let deleted = gone(format!(
            "offset {offset} was deleted; partition {partition} begins at offset {start}"
        ));
        return Err(if start < end {
            deleted.with_detail("start", start)
        } else {
            deleted
        });
    }
    let held_up = session.admin().held_up_partitions(&topic).await?;
    if let Some(stable) = held_up.get(&partition).filter(|stable| offset >= **stable) {
        return Err(gone(format!(
            "offset {offset} cannot be read yet; partition {partition} has an open transaction from offset {stable}"
        )));
    }
    let record = SingleRecord::read(session, &topic, (partition, offset)).await?;
    record.ok_or_else(|| {
        gone(format!(
            "the record at offset {offset} was removed by compaction, or aborted, or is the marker of a \
             transaction"
        ))
    })
}
