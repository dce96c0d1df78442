//! The schemas of a topic.

use axum::Json;
use axum::response::Response;
use serde_json::json;
use tidelog_client::{SchemaFilter, SchemaId, SchemaKey, SchemaName};
use tidelog_toolkit::schemas::{ShownSchema, ShownVersion};

use super::Answer;
use super::input::{PathParts, Query};
use super::queues::response::with_records;
use crate::error::ApiError;
use crate::limits::transfer::THREAD_BYTES;
use crate::sessions::Session;

/// Maximum number of versions that are listed for a subject.
const MAX_VERSIONS: usize = 100;

/// Lists the newest versions of `TOPIC-key` and `TOPIC-value`.
pub(super) async fn of_topic(session: Session, PathParts(topic): PathParts<String>, query: Query) -> Answer {
    query.allow(&[])?;
    session.topic(&topic).await?;
    let (mut newest, mut total) = (Vec::new(), 0);
    for part in ["value", "key"] {
        let filter = SchemaFilter {
            prefix: format!("{topic}-{part}"),
            ..SchemaFilter::default()
        };
        let mut versions = session.admin().list_schemas(&filter).await?;
        versions.retain(|version| version.subject.as_str() == filter.prefix);
        total += versions.len();
        newest.extend(versions.into_iter().rev().take(MAX_VERSIONS));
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
        .schema(&SchemaName::Key(SchemaKey::Id(SchemaId(id))))
        .await?;
    resolved.references.clear();
    let bytes = resolved.schema.text.len();
    let write =
        move |out: &mut dyn std::io::Write| Ok(serde_json::to_writer(out, &ShownSchema::from(&resolved))?);
    Ok(with_records(bytes, async { claim }, write).await)
}
