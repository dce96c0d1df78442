//! Messages and acknowledgements, which polls and streams share.

use std::time::Duration;

use tidelog_api::v1;
use tidelog_record::HeaderView;
use tidelog_types::TopicName;

use super::{RefusalWithHint, accepted, malformed, unary};
use crate::connection::Channel;
use crate::error::{Error, Result};
use crate::queue_types::{
    Acknowledgement, Hindrance, Outcome, QueueMessage, QueueRecord, ReceiveOptions, ReceivedMessages,
    RecordPosition,
};

/// Brokers keep this much of a reason, so more is not sent.
const MAX_REASON_BYTES: usize = 256;

/// The acknowledgements of one request that failed, by their index in it.
pub(crate) type Failures = Vec<(usize, Error)>;

pub(crate) async fn receive(
    channel: Channel,
    queue: &str,
    options: ReceiveOptions,
    timeout: Duration,
) -> Result<ReceivedMessages> {
    let message = v1::ReceiveRequest {
        queue: queue.to_owned(),
        max_messages: options.max_messages,
        wait_ms: u32::try_from(options.wait.as_millis()).unwrap_or(u32::MAX),
        lock_ms: options.lock.map(millis),
        max_bytes: options.max_bytes,
        worker: options.worker,
    };
    let response = unary(channel, message, timeout).await?;
    accepted(response.error)?;
    Ok(ReceivedMessages {
        messages: messages(response.messages)?,
        hindrance: response.hindrance,
    })
}

pub(crate) async fn acknowledge(
    channel: Channel,
    queue: &str,
    all: Vec<Acknowledgement>,
    timeout: Duration,
) -> Result<Failures> {
    let message = v1::AcknowledgeRequest {
        queue: queue.to_owned(),
        acknowledgements: all.into_iter().map(acknowledgement).collect(),
    };
    let response = unary(channel, message, timeout).await?;
    accepted(response.error)?;
    Ok(failures(response.failures))
}

/// Saturates, so that the broker refuses a duration that is too long.
pub(super) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

pub(super) fn acknowledgement(one: Acknowledgement) -> v1::Acknowledgement {
    let (outcome, duration, mut reason) = match one.outcome {
        Outcome::Accept => (v1::Outcome::Accept, None, String::new()),
        Outcome::Release { delay, reason } => (v1::Outcome::Release, delay, reason),
        Outcome::Reject { reason } => (v1::Outcome::Reject, None, reason),
        Outcome::Renew { lock } => (v1::Outcome::Renew, lock, String::new()),
        Outcome::Unused => (v1::Outcome::Unused, None, String::new()),
    };
    reason.truncate(reason.floor_char_boundary(MAX_REASON_BYTES));
    v1::Acknowledgement {
        receipt: one.receipt,
        outcome: outcome.into(),
        duration_ms: duration.map(millis),
        reason,
    }
}

pub(super) fn failures(all: Vec<v1::FailedAcknowledgement>) -> Failures {
    let failure = |failure: v1::FailedAcknowledgement| {
        let refusal = RefusalWithHint::from(failure.error.unwrap_or_default());
        (failure.index as usize, refusal.error)
    };
    all.into_iter().map(failure).collect()
}

pub(super) fn hindrance(proto: v1::Hindrance) -> Option<Hindrance> {
    (!proto.kind.is_empty()).then_some(Hindrance {
        kind: proto.kind,
        message: proto.message,
    })
}

pub(super) fn messages(all: Vec<v1::QueueMessage>) -> Result<Vec<QueueMessage>> {
    let message = |proto: v1::QueueMessage| {
        let topic = proto.topic.parse().map_err(|_| malformed("topic name"))?;
        let content = proto.record.ok_or_else(|| malformed("record"))?;
        Ok(QueueMessage {
            receipt: proto.receipt,
            delivery: proto.delivery,
            lock: Duration::from_millis(proto.lock_ms),
            record: QueueRecord::from_message(topic, proto.partition, content),
        })
    };
    all.into_iter().map(message).collect()
}

impl QueueRecord {
    /// Converts a record that a response has.
    pub fn from_message(topic: TopicName, partition: u32, proto: v1::Record) -> Self {
        let headers = proto.headers.iter().map(|header| HeaderView {
            key: header.key.as_bytes(),
            value: header.value.as_deref(),
        });
        Self {
            topic,
            partition,
            offset: proto.offset,
            timestamp_ms: proto.timestamp_ms.unwrap_or_default(),
            key: proto.key,
            value: proto.value,
            headers: headers.collect(),
        }
    }
}

impl From<RecordPosition> for v1::RecordPosition {
    fn from(position: RecordPosition) -> Self {
        Self {
            topic: position.topic.map_or_default(Into::into),
            partition: position.partition,
            offset: position.offset,
        }
    }
}
