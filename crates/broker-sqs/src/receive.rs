//! ReceiveMessage.

use std::time::Duration;

use futures::future::join_all;
use tidelog_broker::service::access::Operation;
use tidelog_broker::service::log::FetchPermit;
use tidelog_broker::service::queues::work::{Delivery, WorkerOptions};
use tidelog_broker::service::queues::{Demand, Message as QueueMessage, Origin};
use tidelog_share::report::Hindrance;
use tidelog_sqs::attributes::Attribute;
use tidelog_sqs::message::TRACE_HEADER;
use tidelog_sqs::names::ACCOUNT;
use tidelog_sqs::request::Receive;
use tidelog_sqs::response::Message;
use tidelog_sqs::{Error, ErrorKind};
use tidelog_types::{HindranceKind, MESSAGE_ID_HEADER};
use tokio::time::{Instant, sleep};

use crate::attributes;
use crate::call::{Call, Queue};
use crate::errors::refused;
use crate::identity::Identity;
use crate::records::{self, as_text};

/// Size of one response's records, in bytes. A first record is returned even if it is larger.
const MAX_BYTES: usize = 4 * 1024 * 1024;
/// Time for which a poll waits for an election. SDKs give up after a few quick attempts.
const PATIENCE: Duration = Duration::from_secs(5);
const RETRY_PAUSE: Duration = Duration::from_millis(200);
const FIRST_RECEIVE: &str = "ApproximateFirstReceiveTimestamp";

/// Returns messages, and the permit for their memory.
pub(crate) async fn receive(
    call: &Call<'_>,
    name: &str,
    request: &Receive,
) -> Result<(Vec<Message>, FetchPermit), Error> {
    let queue = call.find(Operation::Read, name)?;
    let polling = call
        .services
        .stop
        .run_until_cancelled(poll(call, &queue, request));
    let stopping = || {
        Error::new(
            ErrorKind::ServiceUnavailable,
            "this broker is stopping; retry at another",
        )
    };
    let delivery = polling.await.ok_or_else(stopping)??;
    let messages = delivery
        .messages
        .iter()
        .map(|one| message(call, &queue, one, request));
    Ok((join_all(messages).await, delivery.permit))
}

async fn poll(call: &Call<'_>, queue: &Queue, request: &Receive) -> Result<Delivery, Error> {
    let default_wait = || attributes::number(queue, Attribute::ReceiveMessageWaitTimeSeconds);
    let wait = Duration::from_secs(request.wait_seconds.map_or_else(default_wait, u64::from));
    let began = Instant::now();
    loop {
        let options = WorkerOptions {
            queue: queue.name().clone(),
            lock: request
                .visibility_seconds
                .map(|seconds| Duration::from_secs(seconds.into())),
            name: String::new(),
        };
        let demand = Demand {
            max_records: request.max_messages,
            max_bytes: MAX_BYTES,
            wait: wait.saturating_sub(began.elapsed()),
            keeps_key_together: queue.is_fifo(),
            ..Demand::default()
        };
        let result = call.queues().receive(&call.caller, options, demand).await;
        let result = result.map_err(refused).and_then(|delivery| {
            let error = delivery
                .hindrance
                .as_ref()
                .and_then(|hindrance| error_for(hindrance, wait));
            error.map_or(Ok(delivery), Err)
        });
        let may_pass = result
            .as_ref()
            .is_err_and(|error| error.kind == ErrorKind::ServiceUnavailable);
        if !may_pass || began.elapsed() >= wait.max(PATIENCE) || call.queues().check_current().is_err() {
            return result;
        }
        sleep(RETRY_PAUSE).await;
    }
}

/// Returns the error that stands for an empty answer, unless the queue works as it should.
fn error_for(hindrance: &Hindrance, wait: Duration) -> Option<Error> {
    let kind = match hindrance.kind() {
        HindranceKind::Throttled => ErrorKind::RequestThrottled,
        // AWS reports too many messages in flight only to a short poll.
        HindranceKind::LockLimit if wait.is_zero() => ErrorKind::OverLimit,
        HindranceKind::LockLimit
        | HindranceKind::ListFull
        | HindranceKind::DeadLettersStuck
        | HindranceKind::DeadLettersUnread
        | HindranceKind::NoOwner => return None,
        HindranceKind::TopicDeleted
        | HindranceKind::NoLeader
        | HindranceKind::Unreadable
        | HindranceKind::OpenTransaction
        | HindranceKind::Unavailable => ErrorKind::ServiceUnavailable,
    };
    Some(Error::new(kind, hindrance.to_string()))
}

async fn message(call: &Call<'_>, queue: &Queue, delivered: &QueueMessage, request: &Receive) -> Message {
    let (record, is_fifo) = (&delivered.record, queue.is_fifo());
    let wanted = &request.system_attributes;
    let mut first_ms = None;
    if wanted.includes(FIRST_RECEIVE) {
        first_ms = call.queues().first_delivery_ms(delivered).await;
    }
    let header = |name| as_text(record.header(name)?.as_bytes());
    let identity = Identity::of(&queue.image.lineage, delivered.receipt.partition, record.offset);
    let message_id = identity.received_id(record);
    // As at AWS, a dead letter's deduplication id is the id of its original.
    let id = header(MESSAGE_ID_HEADER).and_then(|id| id.rsplit(' ').next());
    let id = id.or(Origin::of(record).map(|_| message_id.as_str()));
    let source = Origin::of(record).and_then(|origin| queue.image.queues.get(&origin.place.queue));
    let source = source.filter(|source| call.caller.may_on_group(Operation::Describe, &source.name));
    let system = [
        ("SenderId", Some(ACCOUNT.to_owned())),
        (
            "SentTimestamp",
            Some(record.timestamp_ms.unwrap_or(0).to_string()),
        ),
        ("ApproximateReceiveCount", Some(delivered.delivery.to_string())),
        (
            FIRST_RECEIVE,
            Some(first_ms.unwrap_or_else(|| call.queues().now_ms()).to_string()),
        ),
        (
            "MessageGroupId",
            record.key.as_deref().and_then(as_text).map(str::to_owned),
        ),
        (
            "MessageDeduplicationId",
            id.filter(|_| is_fifo).map(str::to_owned),
        ),
        (
            "SequenceNumber",
            is_fifo.then(|| identity.sequence_number().to_string()),
        ),
        (TRACE_HEADER, header(records::TRACE).map(str::to_owned)),
        (
            "DeadLetterQueueSourceArn",
            source.map(|source| call.arn(source.name.as_str())),
        ),
    ];
    let system = system.into_iter().filter(|(name, _)| wanted.includes(name));
    let (body, attributes) = records::content_of(record, &request.message_attributes, is_fifo);
    Message {
        message_id,
        receipt_handle: delivered.receipt.to_string(),
        body,
        system_attributes: system.filter_map(|(name, value)| Some((name, value?))).collect(),
        attributes,
    }
}
