//! The bodies of responses.

use std::borrow::Cow;
use std::convert::Infallible;

use axum::body::Body;
use serde::Serialize;
use serde_json::value::RawValue;
use tidelog_cluster::schemas::SchemaContent;
use tidelog_registry::{Version, with_base64_descriptor};
use tidelog_types::{SchemaFormat, SchemaGuid, SchemaId, SchemaReference, SchemaVersion, Subject};

/// A schema, with its place if it was asked for by one.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ShownSchema<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    subject: Option<&'a Subject>,
    #[serde(skip_serializing_if = "Option::is_none")]
    version: Option<SchemaVersion>,
    id: SchemaId,
    guid: SchemaGuid,
    schema_type: SchemaFormat,
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    references: &'a [SchemaReference],
    #[serde(skip_serializing_if = "Option::is_none")]
    metadata: Option<&'a RawValue>,
    pub(crate) schema: Cow<'a, str>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    deleted: bool,
}

impl<'a> ShownSchema<'a> {
    /// With `is_serialized`, a Protobuf schema is shown as its descriptor.
    pub(crate) fn new(id: SchemaId, content: &'a SchemaContent, is_serialized: bool) -> Self {
        Self {
            subject: None,
            version: None,
            id,
            guid: content.guid,
            schema_type: content.format,
            references: &content.references,
            metadata: content
                .metadata
                .as_deref()
                .and_then(|json| serde_json::from_str(json).ok()),
            schema: if is_serialized && !content.descriptor.is_empty() {
                with_base64_descriptor(&content.descriptor).into()
            } else {
                content.text.as_str().into()
            },
            deleted: false,
        }
    }

    pub(crate) fn of(version: &'a Version, is_serialized: bool) -> Self {
        Self {
            subject: Some(&version.subject),
            version: Some(version.version),
            deleted: version.is_deleted,
            ..Self::new(version.id, &version.content, is_serialized)
        }
    }
}

pub(crate) fn json(value: &impl Serialize) -> Body {
    serde_json::to_vec(value)
        .expect("the values have only texts as keys")
        .into()
}

/// Returns an array whose items are written while it is sent. One schema can be in many versions,
/// so the whole may be far larger than the registry.
pub(crate) fn streamed<T: Send + 'static>(
    items: Vec<T>,
    write: impl Fn(&T, &mut Vec<u8>) -> serde_json::Result<()> + Send + 'static,
) -> Body {
    const CHUNK_BYTES: usize = 64 * 1024;
    let (mut items, mut opening) = (items.into_iter().peekable(), Some(b'['));
    let chunks = std::iter::from_fn(move || {
        let mut chunk = vec![opening.take()?];
        while let Some(item) = items.next() {
            write(&item, &mut chunk).expect("the values have only texts as keys");
            if items.peek().is_some() {
                if chunk.len() >= CHUNK_BYTES {
                    opening = Some(b',');
                    return Some(chunk);
                }
                chunk.push(b',');
            }
        }
        chunk.push(b']');
        Some(chunk)
    });
    Body::from_stream(futures::stream::iter(chunks.map(Ok::<_, Infallible>)))
}

/// Returns an array of small items.
pub(crate) fn list<T: Serialize>(items: impl IntoIterator<Item = T>) -> Body {
    json(&items.into_iter().collect::<Vec<_>>())
}
