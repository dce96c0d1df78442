//! Subjects, their versions and their schemas. A request holds one page of the registry at a time.

use std::collections::VecDeque;

use axum::Json;
use axum::response::Response;
use serde_json::{Value, json};
use tidelog_client::ErrorCode;
use tidelog_client::admin::v1::SubjectVersion;
use tidelog_client::admin::{Route, SchemaId, SchemaValidation, Subject, v1};
use tidelog_toolkit::admin::{non_empty, page};
use tidelog_toolkit::schemas::{ShownSchema, ShownVersion};

use super::Answer;
use super::input::{MAX_ROWS, PathParts, Query};
use super::queues::response::with_records;
use crate::error::ApiError;
use crate::limits::transfer::THREAD_BYTES;
use crate::sessions::Session;
use crate::snapshot::Snapshot;

/// Maximum number of versions that are listed for each subject of a topic.
const MAX_VERSIONS: usize = 100;

/// Lists subjects by name. It stops counting at the first page that goes beyond the wanted rows.
pub(super) async fn subjects(session: Session, query: Query) -> Answer {
    query.allow(&["find", "skip", "limit"])?;
    let listing = query.listing(&["name"])?;
    let (admin, snapshot) = (session.admin(), session.snapshot().await?);
    let mut request = v1::ListSchemasRequest {
        latest_only: true,
        ..v1::ListSchemasRequest::default()
    };
    let (mut rows, mut total) = (Vec::new(), 0_usize);
    loop {
        let found = admin.call(Route::Any, request.clone()).await?;
        let next = non_empty(found.next_token);
        for latest in found
            .versions
            .iter()
            .filter(|one| listing.matches(one.subject.as_str()))
        {
            if listing.rows.contains(&total) {
                rows.push(summary(latest, &snapshot));
            }
            total += 1;
        }
        if next.is_none() || total > listing.rows.end {
            return Ok(Json(
                json!({"subjects": rows, "total": total, "more": next.is_some()}),
            ));
        }
        request.page = Some(page(0, next.as_deref()));
    }
}

pub(super) async fn subject(session: Session, PathParts(name): PathParts<String>, query: Query) -> Answer {
    query.allow(&[])?;
    let filter = v1::ListSchemasRequest {
        prefix: name,
        with_deleted: true,
        ..v1::ListSchemasRequest::default()
    };
    let snapshot = session.snapshot().await?;
    let (newest, total) = newest_versions(&session, &filter, MAX_ROWS).await?;
    let Some(latest) = newest.iter().find(|one| !one.deleted).or(newest.front()) else {
        let text = format!(
            "subject {} does not exist, or you may not describe its topic",
            filter.prefix
        );
        return Err(ApiError::not_found(ErrorCode::UnknownSubject, text));
    };
    let mut shown = summary(latest, &snapshot);
    shown["versions"] = json!(newest.iter().map(ShownVersion::from).collect::<Vec<_>>());
    shown["total"] = total.into();
    Ok(Json(shown))
}

fn summary(latest: &SubjectVersion, snapshot: &Snapshot) -> Value {
    let topic = latest
        .subject
        .parse::<Subject>()
        .ok()
        .and_then(|subject| Some(subject.topic()?.0.to_string()));
    json!({
        "name": latest.subject,
        "latest": ShownVersion::from(latest),
        "topic": topic.filter(|topic| snapshot.has_topic(topic)),
        "validation": latest.validation.parse::<SchemaValidation>().ok(),
    })
}

/// Returns up to `limit` versions of the subject whose whole name is the filter's prefix, newest
/// first. Also returns the number of all its versions.
async fn newest_versions(
    session: &Session,
    filter: &v1::ListSchemasRequest,
    limit: usize,
) -> Result<(VecDeque<SubjectVersion>, usize), ApiError> {
    let (mut newest, mut total, mut request) = (VecDeque::new(), 0, filter.clone());
    loop {
        let found = session.admin().call(Route::Any, request.clone()).await?;
        let next = non_empty(found.next_token);
        for version in found.versions {
            // Subjects with longer names come last.
            if version.subject != filter.prefix {
                return Ok((newest, total));
            }
            newest.push_front(version);
            newest.truncate(limit);
            total += 1;
        }
        if next.is_none() {
            return Ok((newest, total));
        }
        request.page = Some(page(0, next.as_deref()));
    }
}

/// Lists the newest versions of `TOPIC-key` and `TOPIC-value`.
pub(super) async fn of_topic(session: Session, PathParts(topic): PathParts<String>, query: Query) -> Answer {
    query.allow(&[])?;
    session.topic(&topic).await?;
    let (mut newest, mut total) = (Vec::new(), 0);
    for part in ["value", "key"] {
        let filter = v1::ListSchemasRequest {
            prefix: format!("{topic}-{part}"),
            ..v1::ListSchemasRequest::default()
        };
        let (versions, count) = newest_versions(&session, &filter, MAX_VERSIONS).await?;
        total += count;
        newest.extend(versions);
    }
    let versions: Vec<ShownVersion<'_>> = newest.iter().map(Into::into).collect();
    Ok(Json(json!({"versions": versions, "total": total})))
}

pub(super) async fn describe(
    session: Session,
    PathParts(id): PathParts<u32>,
    query: Query,
) -> Result<Response, ApiError> {
    query.allow(&[])?;
    let claim = session.limits.downloads.take(&session.user, THREAD_BYTES).await;
    let mut resolved = session
        .admin()
        .call(Route::Any, v1::GetSchemaRequest::from(SchemaId(id)))
        .await?;
    resolved.references.clear();
    let bytes = resolved.schema().text.len();
    let write =
        move |out: &mut dyn std::io::Write| Ok(serde_json::to_writer(out, &ShownSchema::from(&resolved))?);
    Ok(with_records(bytes, async { claim }, write).await)
}
