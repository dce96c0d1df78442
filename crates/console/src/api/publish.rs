//! Publishes records: one JSON object, or several after each other.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, HttpBody};
use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use parking_lot::Mutex;
use serde::de::IgnoredAny;
use serde_json::json;
use tidelog_client::{Producer, Record};
use tidelog_toolkit::record_input::JsonRecord;
use tidelog_types::limits::MAX_MAX_MESSAGE_BYTES;
use tokio::time::Instant;

use super::input::{self, PathParts, Query};
use super::{ApiError, Console};
use crate::sessions::{CHANGE_TIMEOUT, Session};

/// Maximum size of a body in bytes, and its most records.
pub(super) const MAX_BODY_BYTES: usize = 16 * 1024 * 1024;
const MAX_RECORDS: usize = 10_000;
/// Time for which a topic is taken to exist.
const KNOWN_FOR: Duration = Duration::from_secs(5);

/// The producer of one login.
#[derive(Default)]
pub(crate) struct Publisher {
    producer: tokio::sync::Mutex<Option<Producer>>,
    /// Topics that were seen since that time. A producer would wait for an unknown one to appear.
    known: Mutex<Option<(Instant, HashSet<String>)>>,
}

impl Publisher {
    async fn producer_for(&self, session: &Session, topic: &str) -> Result<Producer, ApiError> {
        self.known
            .lock()
            .take_if(|(since, _)| since.elapsed() > KNOWN_FOR);
        if !self
            .known
            .lock()
            .as_ref()
            .is_some_and(|(_, known)| known.contains(topic))
        {
            session.topic(topic).await?;
            self.known
                .lock()
                .get_or_insert_with(|| (Instant::now(), HashSet::new()))
                .1
                .insert(topic.to_owned());
        }
        let mut slot = self.producer.lock().await;
        if let Some(producer) = &*slot {
            return Ok(producer.clone());
        }
        let builder = session
            .client
            .producer()
            .delivery_timeout(CHANGE_TIMEOUT)
            .request_timeout(CHANGE_TIMEOUT / 2);
        Ok(slot
            .insert(
                builder
                    .max_request_size(MAX_MAX_MESSAGE_BYTES as usize)
                    .build()
                    .await?,
            )
            .clone())
    }

    /// Starts afresh after a failure, which may have ended the producer or come from a deletion.
    async fn reset(&self) {
        *self.known.lock() = None;
        *self.producer.lock().await = None;
    }
}

/// Answers with one line for each record. The status is that of the first failure.
pub(super) async fn publish(
    State(console): State<Arc<Console>>,
    session: Session,
    PathParts(topic): PathParts<String>,
    query: Query,
    body: Body,
) -> Result<Response, ApiError> {
    query.allow(&[])?;
    let announced = body.size_hint().exact().unwrap_or(MAX_BODY_BYTES as u64);
    if announced > MAX_BODY_BYTES as u64 {
        return Err(input::too_large(MAX_BODY_BYTES));
    }
    let _room = console.publishing.acquire_many(announced as u32).await;
    let records = parse(&topic, &input::body(body, MAX_BODY_BYTES).await?)?;
    let producer = session.publisher.producer_for(&session, &topic).await?;
    let mut deliveries = Vec::with_capacity(records.len());
    for record in records {
        deliveries.push(producer.enqueue(record).await);
    }
    let (mut status, mut lines) = (None, Vec::new());
    for delivery in deliveries {
        let line = match async { delivery?.await }.await {
            Ok(stored) => {
                json!({"partition": stored.partition, "offset": stored.offset, "timestamp": stored.timestamp_ms})
            }
            Err(error) => {
                let error = ApiError::from(error);
                status.get_or_insert(error.status);
                error.to_json()
            }
        };
        lines.push(format!("{line}\n"));
    }
    if status.is_some() {
        session.publisher.reset().await;
    }
    let kind = if lines.len() == 1 {
        "application/json"
    } else {
        "application/x-ndjson"
    };
    Ok((
        status.unwrap_or(StatusCode::OK),
        [(header::CONTENT_TYPE, kind)],
        lines.concat(),
    )
        .into_response())
}

/// Reads all records before any is sent, so that a mistake publishes nothing.
fn parse(topic: &str, body: &[u8]) -> Result<Vec<Record>, ApiError> {
    let body = body.strip_prefix(b"\xef\xbb\xbf").unwrap_or(body);
    let (mut values, mut records, mut from) = (
        serde_json::Deserializer::from_slice(body).into_iter::<IgnoredAny>(),
        Vec::new(),
        0,
    );
    while let Some(value) = values.next() {
        let invalid = |why: String| {
            ApiError::invalid(format!(
                "record {}: {why}; nothing was published",
                records.len() + 1
            ))
        };
        value.map_err(|error| invalid(error.to_string()))?;
        let text = body[from..values.byte_offset()].trim_ascii_start();
        if !text.starts_with(b"{") {
            return Err(invalid(
                r#"write an object such as {"key":"ada","value":"paid"}, and several without a list"#
                    .to_owned(),
            ));
        }
        if records.len() == MAX_RECORDS {
            return Err(invalid(format!("a request holds at most {MAX_RECORDS}"))
                .with_status(StatusCode::PAYLOAD_TOO_LARGE));
        }
        let record = JsonRecord::parse(text).map_err(|error| invalid(error.why))?;
        records.push(record.to(topic));
        from = values.byte_offset();
    }
    if records.is_empty() {
        return Err(ApiError::invalid(
            r#"the body has no record; write {"value":"…"}"#,
        ));
    }
    Ok(records)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn body_is_a_series_of_objects() {
        let values = |body: &str| {
            parse("t", body.as_bytes())
                .map(|all| all.into_iter().map(|record| record.value).collect::<Vec<_>>())
                .ok()
        };
        assert_eq!(
            values("\u{feff}{\"value\":\"a\"}\r\n{\n\"value\": null\n}\n"),
            Some(vec![Some("a".into()), None])
        );
        for bad in [
            "",
            "[]",
            "[1]",
            "{\"value\":\"a\"} x",
            "{\"valeu\":\"a\"}",
            "{\"value\":{}}",
            &"[".repeat(100_000),
        ] {
            assert_eq!(values(bad), None, "{bad:.20}");
        }
    }
}
