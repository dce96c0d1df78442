//! Publishes records: one JSON object, or several after each other.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, HttpBody};
use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use parking_lot::Mutex;
use serde::de::IgnoredAny;
use serde_json::{Value, json};
use tidelog_client::{ErrorKind, Producer, Record};
use tidelog_toolkit::record_input::JsonRecord;
use tidelog_types::limits::MAX_MAX_MESSAGE_BYTES;
use tokio::time::{Instant, timeout_at};

use super::input::{self, PathParts, Query};
use super::{ApiError, Console, records};
use crate::sessions::{CHANGE_TIMEOUT, Session};

/// Maximum size of a body in bytes, and its most records.
pub(super) const MAX_BODY_BYTES: usize = 16 * 1024 * 1024;
const MAX_RECORDS: usize = 10_000;
/// Time for which a topic is taken to exist.
const KNOWN_FOR: Duration = Duration::from_secs(5);
/// Time after which every record has its line, because the HTTP listener allows 30 s.
const TIMEOUT: Duration = Duration::from_secs(25);

/// The producer of one login.
#[derive(Default)]
pub(crate) struct Publisher {
    producer: tokio::sync::Mutex<Option<Producer>>,
    /// The partition counts of topics that were seen since that time.
    known: Mutex<Option<(Instant, HashMap<String, usize>)>>,
}

impl Publisher {
    /// Fails unless a partition exists. A producer would wait for it, once for each record.
    async fn check(&self, session: &Session, topic: &str, partition: u32) -> Result<(), ApiError> {
        self.known
            .lock()
            .take_if(|(since, _)| since.elapsed() > KNOWN_FOR);
        let count = self
            .known
            .lock()
            .as_ref()
            .and_then(|(_, known)| known.get(topic).copied());
        if count.is_none_or(|count| count <= partition as usize) {
            let described = session.topic(topic).await?;
            records::partition(&described, partition)?;
            let mut known = self.known.lock();
            let (_, counts) = known.get_or_insert_with(|| (Instant::now(), HashMap::new()));
            counts.insert(described.name, described.partitions.len());
        }
        Ok(())
    }

    pub(crate) fn forget_topics(&self) {
        *self.known.lock() = None;
    }

    async fn producer(&self, session: &Session) -> Result<Producer, ApiError> {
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
        self.forget_topics();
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
    let deadline = Instant::now() + TIMEOUT;
    let announced = body.size_hint().exact().unwrap_or(MAX_BODY_BYTES as u64);
    if announced > MAX_BODY_BYTES as u64 {
        return Err(input::too_large(MAX_BODY_BYTES));
    }
    let _room = console.publishing.acquire_many(announced as u32).await;
    let records = parse(&topic, &input::body(body, MAX_BODY_BYTES).await?)?;
    let highest = records.iter().filter_map(|record| record.partition).max();
    session
        .publisher
        .check(&session, &topic, highest.unwrap_or(0))
        .await?;
    let producer = session.publisher.producer(&session).await?;
    let outcomes = send(&producer, records, deadline).await;
    let status = status(&outcomes);
    let line =
        |outcome: Result<Value, ApiError>| format!("{}\n", outcome.unwrap_or_else(|error| error.to_json()));
    let lines: Vec<_> = outcomes.into_iter().map(line).collect();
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

/// Returns each record's place or error, by the deadline.
async fn send(producer: &Producer, records: Vec<Record>, deadline: Instant) -> Vec<Result<Value, ApiError>> {
    let (mut deliveries, mut obstacle) = (Vec::with_capacity(records.len()), None);
    for record in records {
        if let Some(error) = &obstacle {
            deliveries.push(Err(ApiError::clone(error)));
            continue;
        }
        deliveries.push(match timeout_at(deadline, producer.enqueue(record)).await {
            Ok(Ok(delivery)) => Ok(delivery),
            Ok(Err(error)) if is_about_one_record(&error) => Err(error.into()),
            // The later records would each wait for the same failure.
            Ok(Err(error)) => Err(obstacle.insert(ApiError::from(error)).clone()),
            Err(_) => Err(obstacle
                .insert(ApiError::unavailable("the record was not sent in time"))
                .clone()),
        });
    }
    let mut outcomes = Vec::with_capacity(deliveries.len());
    for delivery in deliveries {
        let outcome = async {
            let stored = timeout_at(deadline, delivery?).await.map_err(|_| {
                ApiError::unavailable("the record was not acknowledged in time")
                    .with_status(StatusCode::GATEWAY_TIMEOUT)
                    .with_detail("maybe_written", true)
            })??;
            Ok(json!({
                "partition": stored.partition,
                "offset": stored.offset,
                "timestamp": stored.timestamp_ms,
            }))
        };
        outcomes.push(outcome.await);
    }
    outcomes
}

fn is_about_one_record(error: &tidelog_client::Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::InvalidArgument | ErrorKind::Refused(tidelog_client::ErrorCode::MessageTooLarge)
    )
}

/// Returns the first failure's status. 503 invites sending the whole body again, so it is given
/// only if nothing can have been stored.
fn status(outcomes: &[Result<Value, ApiError>]) -> Option<StatusCode> {
    let statuses = || {
        outcomes
            .iter()
            .map(|outcome| outcome.as_ref().err().map(|error| error.status))
    };
    let first = statuses().flatten().next()?;
    let any_stored = statuses().any(|status| matches!(status, None | Some(StatusCode::GATEWAY_TIMEOUT)));
    Some(if first == StatusCode::SERVICE_UNAVAILABLE && any_stored {
        StatusCode::GATEWAY_TIMEOUT
    } else {
        first
    })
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
        let record = JsonRecord::parse(text).map_err(|error| {
            let is_json = error.why.contains("expected a string");
            let hint = if is_json {
                " (JSON goes into a string, with \\\" for its quotes)"
            } else {
                ""
            };
            invalid(error.why + hint)
        })?;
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
    fn partly_stored_body_is_not_invited_again() {
        let (stored, unavailable) = (|| Ok(Value::Null), || Err(ApiError::unavailable("")));
        assert_eq!(status(&[stored()]), None);
        assert_eq!(
            status(&[unavailable(), unavailable()]),
            Some(StatusCode::SERVICE_UNAVAILABLE)
        );
        assert_eq!(
            status(&[unavailable(), stored()]),
            Some(StatusCode::GATEWAY_TIMEOUT)
        );
    }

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
