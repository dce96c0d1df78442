//! Publishes records, to a topic or to the topic of a queue.

mod lines;
mod upload;

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use futures::future::Either;
use serde::Serialize;
use tidelog_client::admin::QueueRoute;
use tidelog_client::producer::{DeliveryFuture, OnceFuture};
use tidelog_client::{ErrorCode, ErrorKind, Producer, Record};
use tidelog_toolkit::schemas::Encoder;
use tokio::time::{Instant, timeout_at};

use self::lines::Lines;
use self::upload::{SMALL_BYTES, Upload};
use super::input::{PathParts, Query};
use super::queues::response::for_queue;
use super::records;
use crate::error::ApiError;
use crate::limits::transfer;
use crate::sessions::{CHANGE_TIMEOUT, Session};

/// Time after which every record has its line, because the HTTP listener allows 30 s.
const TIMEOUT: Duration = Duration::from_secs(25);
/// The part of that time within which the body must have come.
const UPLOAD_TIMEOUT: Duration = Duration::from_secs(23);
/// The text of the records that are parsed at a time, in bytes.
const PARSED_BYTES: usize = 256 * 1024;
/// The largest body whose records are appended at an expected offset, as one batch.
const MAX_CONDITIONAL_BYTES: usize = 1024 * 1024;

/// The place of a stored record.
#[derive(Default, Serialize)]
struct Receipt {
    /// Present if the record's message id was checked.
    #[serde(skip_serializing_if = "Option::is_none")]
    duplicate: Option<bool>,
    offset: u64,
    partition: u32,
    timestamp: i64,
}

enum Target {
    Topic(String),
    Queue(String),
}

type Outcome = Result<Receipt, ApiError>;
type Delivery = Result<Either<DeliveryFuture, OnceFuture>, ApiError>;

/// Fails unless a partition exists. A producer would wait for it, once for each record.
async fn check(session: &Session, topic: &str, partition: u32) -> Result<(), ApiError> {
    let count = session.publisher.partition_count(topic);
    if count.is_none_or(|count| count <= partition as usize) {
        let described = session.topic(topic).await?;
        records::partition(&described, partition)?;
        session.publisher.remember(described);
    }
    Ok(())
}

pub(super) async fn to_topic(
    session: Session,
    PathParts(topic): PathParts<String>,
    query: Query,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, ApiError> {
    query.allow(&["expected_offset", "message"])?;
    publish(session, Target::Topic(topic), query, headers, body).await
}

pub(super) async fn to_queue(
    session: Session,
    PathParts(queue): PathParts<String>,
    query: Query,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, ApiError> {
    query.allow(&["message"])?;
    publish(session, Target::Queue(queue), query, headers, body).await
}

/// Answers with one line or element for each record. The status is that of the first failure.
async fn publish(
    session: Session,
    target: Target,
    query: Query,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, ApiError> {
    let expected: Option<u64> = query.get("expected_offset")?;
    let began = Instant::now();
    let (topic, route) = match target {
        Target::Topic(topic) => (topic, None),
        Target::Queue(queue) => {
            let route = session.admin().queue_route(&queue).await;
            let route = for_queue(&session, &queue, route).await?;
            (route.topic().to_owned(), Some(route))
        }
    };
    // A caller who may not even see the topic gets no room.
    check(&session, &topic, 0).await?;
    let upload = timeout_at(began + UPLOAD_TIMEOUT, Upload::receive(&session, &headers, body))
        .await
        .map_err(|_| ApiError::unavailable("reading the request body timed out; nothing was published"))??;
    let highest = upload.lines.highest_partition;
    if upload.lines.size_bytes() > SMALL_BYTES {
        // A large body is sent in steps, and the first must not go to a deleted topic of this name.
        session.publisher.remember(session.topic(&topic).await?);
    }
    check(&session, &topic, highest).await?;
    if upload.lines.has_json {
        let (message, lines): (Option<String>, _) = (query.get("message")?, Arc::clone(&upload.lines));
        let encoder = Encoder::of_topic(
            &session.admin(),
            &session.limits.schemas,
            &topic,
            message.as_deref(),
        )
        .await?;
        session.limits.parser.run(move |_| lines.encode(&encoder)).await?;
    }
    if let Some(route) = route {
        check_filter(&session, &route, &upload.lines, began + UPLOAD_TIMEOUT).await?;
    }
    let has_room = upload.claim.is_some();
    let sending = async move {
        let deadline = began + TIMEOUT;
        let attempt = || attempt(&session, &topic, &upload.lines, expected, deadline);
        let mut outcomes = attempt().await;
        if met_deleted_topic(&outcomes) {
            // The request names no topic id, so it means the topic that has the name now.
            session.publisher.reset().await;
            timeout_at(deadline, check(&session, &topic, highest))
                .await
                .map_err(|_| slow_lookup())??;
            outcomes = attempt().await;
        }
        Ok(respond(&outcomes?, upload))
    };
    if !has_room {
        return sending.await;
    }
    // The producer keeps the records even if their caller leaves, so the room must stay taken.
    tokio::spawn(sending)
        .await
        .map_err(|_| ApiError::unavailable("the console is stopping"))?
}

/// Fails unless the queue takes every record, so that a mistake publishes nothing.
async fn check_filter(
    session: &Session,
    route: &QueueRoute,
    lines: &Arc<Lines>,
    deadline: Instant,
) -> Result<(), ApiError> {
    let too_slow = || {
        ApiError::unavailable(
            "checking the queue's filter timed out, and nothing was sent; send fewer records at a time",
        )
    };
    let mut checked = 0;
    while checked < lines.count() {
        for record in parse(session, lines, checked, route.topic()).await {
            timeout_at(deadline, route.check(&record))
                .await
                .map_err(|_| too_slow())??;
            checked += 1;
        }
    }
    Ok(())
}

/// Sends all records once.
async fn attempt(
    session: &Session,
    topic: &str,
    lines: &Arc<Lines>,
    expected: Option<u64>,
    deadline: Instant,
) -> Result<Vec<Outcome>, ApiError> {
    let producer = session
        .publisher
        .producer(&session.client, CHANGE_TIMEOUT)
        .await?;
    let checks_ids = lines.has_ids
        && timeout_at(deadline, session.publisher.has_window(&producer, topic))
            .await
            .map_err(|_| slow_lookup())??;
    if let Some(expected) = expected {
        if checks_ids || lines.size_bytes() > MAX_CONDITIONAL_BYTES {
            return Err(ApiError::invalid(
                "`expected_offset` takes at most 1 MiB of records, and checks no message ids; nothing was published",
            ));
        }
        return send_at(
            &producer,
            parse_all(session, lines, topic).await,
            expected,
            deadline,
        )
        .await;
    }
    let outcomes = send(session, &producer, (topic, checks_ids), lines, deadline).await;
    if outcomes.iter().any(Result::is_err) {
        session.publisher.reset().await;
    }
    Ok(outcomes)
}

/// True if every record went to a topic that is deleted.
fn met_deleted_topic(outcomes: &Result<Vec<Outcome>, ApiError>) -> bool {
    outcomes.as_ref().map_or_else(is_deletion, |all| {
        all.iter().all(|one| one.as_ref().is_err_and(is_deletion))
    })
}

fn is_deletion(error: &ApiError) -> bool {
    error.code == ErrorCode::UnknownTopicId
}

fn slow_lookup() -> ApiError {
    ApiError::unavailable("looking up the topic timed out; nothing was published")
}

fn respond(outcomes: &[Outcome], Upload { lines, claim }: Upload) -> Response {
    let (kind, [first, between, last]) = match outcomes.len() {
        _ if lines.is_array => ("application/json", ["[", ",\n", "]\n"]),
        1 => ("application/json", ["", "", "\n"]),
        _ => ("application/x-ndjson", ["", "\n", "\n"]),
    };
    let text = |outcome: &Outcome| match outcome {
        Ok(receipt) => serde_json::to_string(receipt).expect("the value contains no text"),
        Err(error) => error.to_json().to_string(),
    };
    let texts: Vec<_> = outcomes.iter().map(text).collect();
    let text = [first, &texts.join(between), last].concat();
    let body = match claim {
        Some(mut claim) => {
            claim.shrink_to(text.len());
            transfer::of_parts(claim, vec![text.into()])
        }
        None => text.into(),
    };
    let status = status(outcomes).unwrap_or(StatusCode::OK);
    (status, [(header::CONTENT_TYPE, kind)], body).into_response()
}

/// Returns each record's place or error, by the deadline.
async fn send(
    session: &Session,
    producer: &Producer,
    (topic, checks_ids): (&str, bool),
    lines: &Arc<Lines>,
    deadline: Instant,
) -> Vec<Outcome> {
    let mut outcomes = Vec::with_capacity(lines.count());
    let (mut deliveries, mut obstacle, mut was_once) = (Vec::new(), None, false);
    let mut parsed = Vec::new().into_iter();
    for index in 0..lines.count() {
        if let Some(error) = &obstacle {
            deliveries.push(Err(ApiError::clone(error)));
            continue;
        }
        if parsed.len() == 0 {
            parsed = parse(session, lines, index, topic).await.into_iter();
        }
        let record = parsed.next().expect("at least one record is parsed");
        let is_once = checks_ids && record.id().is_some();
        if std::mem::replace(&mut was_once, is_once) != is_once {
            // The producer keeps no order between the two kinds of records.
            settle(std::mem::take(&mut deliveries), &mut outcomes, deadline).await;
            if let Some(Err(error)) = outcomes.last()
                && is_deletion(error)
            {
                // Later records would reach a new topic of this name before the refused ones.
                deliveries.push(Err(obstacle.insert(error.clone()).clone()));
                continue;
            }
        }
        let enqueuing = async {
            if is_once {
                producer.enqueue_once(record).await.map(Either::Right)
            } else {
                producer.enqueue(record).await.map(Either::Left)
            }
        };
        deliveries.push(match timeout_at(deadline, enqueuing).await {
            Ok(Ok(delivery)) => Ok(delivery),
            Ok(Err(error)) if is_about_one_record(&error) => Err(error.into()),
            // The later records would each wait for the same failure.
            Ok(Err(error)) => Err(obstacle.insert(ApiError::from(error)).clone()),
            Err(_) => Err(obstacle
                .insert(ApiError::unavailable(
                    "timed out before the record could be sent to a broker; try again",
                ))
                .clone()),
        });
    }
    settle(deliveries, &mut outcomes, deadline).await;
    outcomes
}

/// Adds the outcomes of these deliveries, by the deadline.
async fn settle(deliveries: Vec<Delivery>, outcomes: &mut Vec<Outcome>, deadline: Instant) {
    for delivery in deliveries {
        let outcome = async {
            let delivery = delivery?;
            let acknowledged = async {
                match delivery {
                    Either::Left(plain) => plain.await.map(|stored| (stored, None)),
                    Either::Right(once) => once.await.map(|sent| (sent.stored, Some(sent.is_duplicate))),
                }
            };
            let (stored, duplicate) = timeout_at(deadline, acknowledged)
                .await
                .map_err(|_| unacknowledged())??;
            Ok(Receipt {
                duplicate,
                offset: stored.offset,
                partition: stored.partition,
                timestamp: stored.timestamp_ms,
            })
        };
        outcomes.push(outcome.await);
    }
}

/// Stores all records from the offset `expected` on, or none.
async fn send_at(
    producer: &Producer,
    records: Vec<Record>,
    expected: u64,
    deadline: Instant,
) -> Result<Vec<Outcome>, ApiError> {
    let timestamps: Vec<_> = records
        .iter()
        .map(|record| record.timestamp_ms.unwrap_or_default())
        .collect();
    let first = timeout_at(deadline, producer.send_all_at(records, expected))
        .await
        .map_err(|_| unacknowledged())??;
    let receipts = timestamps
        .into_iter()
        .zip(first.offset..)
        .map(|(timestamp, offset)| Receipt {
            duplicate: None,
            offset,
            partition: first.partition,
            timestamp,
        });
    Ok(receipts.map(Ok).collect())
}

fn unacknowledged() -> ApiError {
    ApiError::unavailable(
        "timed out waiting for the broker to acknowledge the record; it may have been written, so a retry \
         may duplicate it",
    )
    .with_status(StatusCode::GATEWAY_TIMEOUT)
    .with_detail("maybe_written", true)
}

async fn parse_all(session: &Session, lines: &Arc<Lines>, topic: &str) -> Vec<Record> {
    let mut records = Vec::with_capacity(lines.count());
    while records.len() < lines.count() {
        records.extend(parse(session, lines, records.len(), topic).await);
    }
    records
}

/// Returns the next few records, each with a timestamp. Those of a large body are parsed on another
/// thread.
async fn parse(session: &Session, lines: &Arc<Lines>, from: usize, topic: &str) -> Vec<Record> {
    let mut records = if lines.size_bytes() <= SMALL_BYTES {
        lines.records(from, SMALL_BYTES, topic)
    } else {
        let (lines, topic) = (Arc::clone(lines), topic.to_owned());
        let parser = &session.limits.parser;
        parser
            .run(move |_| lines.records(from, PARSED_BYTES, &topic))
            .await
    };
    let now_ms = crate::state::now_ms() - session.clock_error_ms;
    for record in &mut records {
        record.timestamp_ms.get_or_insert(now_ms);
    }
    records
}

fn is_about_one_record(error: &tidelog_client::Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::InvalidArgument | ErrorKind::Refused(ErrorCode::MessageTooLarge)
    )
}

/// Returns the first failure's status. 503 invites sending the whole body again, so it is given
/// only if nothing can have been stored.
fn status(outcomes: &[Outcome]) -> Option<StatusCode> {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partly_stored_body_is_not_invited_again() {
        let (stored, unavailable) = (|| Ok(Receipt::default()), || Err(ApiError::unavailable("")));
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
}
