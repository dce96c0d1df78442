//! The calls of the Queues service that manage queues.

use std::time::Duration;

use bytes::Bytes;
use tidelog_proto::v1;
use tidelog_types::QueueId;

use super::queue_messages::{client, hindrance, record};
use super::{accepted, malformed, next_page, request, status_error};
use crate::admin_types::queues::{
    DeadLetterPage, NewQueue, QueueChange, QueueConfig, QueueCounts, QueueDescription, QueuePartition,
    QueueSummary, QueueTotals, RecordState, RecordStatus, Redrive, RedriveCounts, RedriveStep,
    WorkerDescription,
};
use crate::connection::Channel;
use crate::error::Result;
use crate::queue_types::RecordPosition;

pub(crate) async fn create(channel: Channel, queue: NewQueue, id: QueueId, timeout: Duration) -> Result<()> {
    let message = v1::CreateQueueRequest {
        queue: queue.name,
        topics: queue.topics,
        configs: queue.configs,
        create_dead_letters: queue.creates_dead_letters,
        queue_id: Bytes::copy_from_slice(id.as_bytes()),
    };
    accepted(body(client(channel).create(request(message, timeout)).await)?.error)
}

pub(crate) async fn alter(
    channel: Channel,
    queue: &str,
    change: QueueChange,
    timeout: Duration,
) -> Result<()> {
    let message = v1::AlterQueueRequest {
        queue: queue.to_owned(),
        set: change.set,
        remove: change.remove,
        create_dead_letters: change.creates_dead_letters,
    };
    accepted(body(client(channel).alter(request(message, timeout)).await)?.error)
}

pub(crate) async fn describe(
    channel: Channel,
    queue: &str,
    timeout: Duration,
) -> Result<(QueueDescription, Option<String>)> {
    let queue = queue.to_owned();
    let message = v1::DescribeQueueRequest { queue };
    let response = body(client(channel).describe(request(message, timeout)).await)?;
    accepted(response.error)?;
    let partition = |proto: v1::QueuePartition| QueuePartition {
        topic: proto.topic,
        partition: proto.partition,
        start_offset: proto.start_offset,
        high_watermark: proto.high_watermark,
        counts: proto.counts.map(counts).unwrap_or_default(),
        hindrance: proto.hindrance.and_then(hindrance),
    };
    let worker = |proto: v1::QueueWorker| WorkerDescription {
        name: proto.name,
        sessions: proto.sessions,
        acquired: proto.acquired,
    };
    let config = |proto: v1::QueueConfig| QueueConfig {
        name: proto.name,
        value: proto.value,
        is_default: proto.is_default,
    };
    let queue = QueueDescription {
        summary: summary(response.queue.ok_or_else(|| malformed("queue"))?)?,
        partitions: response.partitions.into_iter().map(partition).collect(),
        workers: response.workers.into_iter().map(worker).collect(),
        configs: response.configs.into_iter().map(config).collect(),
    };
    Ok((queue, Some(response.owner).filter(|owner| !owner.is_empty())))
}

/// Returns one page of queues, and the token of the next.
pub(crate) async fn list(
    channel: Channel,
    topic: Option<&str>,
    token: String,
    timeout: Duration,
) -> Result<(Vec<QueueSummary>, String)> {
    let message = v1::ListQueuesRequest {
        page: next_page(token),
        topic: topic.unwrap_or_default().to_owned(),
    };
    let response = body(client(channel).list(request(message, timeout)).await)?;
    accepted(response.error)?;
    let queues = response.queues.into_iter().map(summary);
    Ok((queues.collect::<Result<_>>()?, response.next_token))
}

pub(crate) async fn inspect(
    channel: Channel,
    queue: &str,
    position: &RecordPosition,
    timeout: Duration,
) -> Result<RecordStatus> {
    let message = v1::InspectRequest {
        queue: queue.to_owned(),
        position: Some(position_request(position)),
    };
    let response = body(client(channel).inspect(request(message, timeout)).await)?;
    accepted(response.error)?;
    status(response.status.ok_or_else(|| malformed("record status"))?)
}

pub(crate) async fn dead_letters(
    channel: Channel,
    queue: &str,
    token: Option<&str>,
    timeout: Duration,
) -> Result<DeadLetterPage> {
    let message = v1::ListDeadLettersRequest {
        queue: queue.to_owned(),
        page: next_page(token.unwrap_or_default().to_owned()),
    };
    let response = body(client(channel).list_dead_letters(request(message, timeout)).await)?;
    accepted(response.error)?;
    let dead_letters = response.dead_letters.into_iter().map(status);
    Ok(DeadLetterPage {
        dead_letters: dead_letters.collect::<Result<_>>()?,
        next_token: unless_empty(response.next_token),
    })
}

pub(crate) async fn redrive(
    channel: Channel,
    queue: &str,
    redrive: &Redrive,
    token: Option<&str>,
    timeout: Duration,
) -> Result<RedriveStep> {
    let message = v1::RedriveRequest {
        queue: queue.to_owned(),
        only: redrive.only.iter().map(position_request).collect(),
        discard: redrive.discard,
        republish: redrive.republish,
        preview: redrive.preview,
        token: token.unwrap_or_default().to_owned(),
    };
    let response = body(client(channel).redrive(request(message, timeout)).await)?;
    accepted(response.error)?;
    Ok(RedriveStep {
        counts: RedriveCounts {
            changed: response.changed,
            gone: response.gone,
            held: response.held,
        },
        next_token: unless_empty(response.next_token),
    })
}

pub(crate) async fn purge(channel: Channel, queue: &str, preview: bool, timeout: Duration) -> Result<u64> {
    let queue = queue.to_owned();
    let message = v1::PurgeQueueRequest { queue, preview };
    let response = body(client(channel).purge(request(message, timeout)).await)?;
    accepted(response.error)?;
    Ok(response.purged)
}

pub(crate) async fn delete(channel: Channel, queue: &str, timeout: Duration) -> Result<()> {
    let queue = queue.to_owned();
    let message = v1::DeleteQueueRequest { queue };
    accepted(body(client(channel).delete(request(message, timeout)).await)?.error)
}

fn body<T>(result: Result<tonic::Response<T>, tonic::Status>) -> Result<T> {
    result
        .map(tonic::Response::into_inner)
        .map_err(|status| status_error(&status))
}

fn unless_empty(text: String) -> Option<String> {
    (!text.is_empty()).then_some(text)
}

fn counts(proto: v1::QueueCounts) -> QueueCounts {
    QueueCounts {
        available: proto.available,
        acquired: proto.acquired,
        delayed: proto.delayed,
        dead: proto.dead,
    }
}

fn summary(proto: v1::QueueSummary) -> Result<QueueSummary> {
    let totals = proto.totals.unwrap_or_default();
    Ok(QueueSummary {
        name: proto.name,
        queue_id: QueueId::from_slice(&proto.queue_id).ok_or_else(|| malformed("queue id"))?,
        topics: proto.topics,
        counts: proto.counts.map(counts),
        oldest_timestamp_ms: proto.oldest_timestamp_ms,
        worker_count: proto.worker_count,
        hindrance: proto.hindrance.and_then(hindrance),
        dead_letter_topic: unless_empty(proto.dead_letter_topic),
        dead_letters: proto.dead_letters,
        holds_retention: proto.holds_retention,
        totals: QueueTotals {
            deliveries: totals.deliveries,
            accepted: totals.accepted,
            released: totals.released,
            rejected: totals.rejected,
            lost: totals.lost,
        },
    })
}

fn position_request(position: &RecordPosition) -> v1::RecordPosition {
    v1::RecordPosition {
        topic: position.topic.clone().map(Into::into).unwrap_or_default(),
        partition: position.partition,
        offset: position.offset,
    }
}

fn position(proto: v1::RecordPosition) -> RecordPosition {
    RecordPosition {
        topic: proto.topic.parse().ok(),
        partition: proto.partition,
        offset: proto.offset,
    }
}

fn status(proto: v1::RecordStatus) -> Result<RecordStatus> {
    let state = state(proto.state());
    let place = position(proto.position.ok_or_else(|| malformed("record position"))?);
    let content = place.topic.clone().zip(proto.record).map(|(topic, mut content)| {
        // The content of a dead letter comes from its copy, which has another offset.
        content.offset = place.offset;
        record(topic, place.partition, content)
    });
    Ok(RecordStatus {
        position: place,
        state,
        deliveries: proto.deliveries,
        first_delivery_ms: proto.first_delivery_ms,
        time_ms: proto.time_ms,
        worker: unless_empty(proto.worker),
        reason: unless_empty(proto.reason),
        dead_letter: proto.dead_letter.map(position),
        waits_for: proto.waits_for,
        record: content,
        is_value_cut: proto.is_value_cut,
    })
}

fn state(proto: v1::RecordState) -> RecordState {
    match proto {
        v1::RecordState::Unspecified => RecordState::Unknown,
        v1::RecordState::NotWritten => RecordState::NotWritten,
        v1::RecordState::NotScanned => RecordState::NotScanned,
        v1::RecordState::Available => RecordState::Available,
        v1::RecordState::Delayed => RecordState::Delayed,
        v1::RecordState::Acquired => RecordState::Acquired,
        v1::RecordState::Dead => RecordState::Dead,
        v1::RecordState::DeadLetter => RecordState::DeadLetter,
        v1::RecordState::Accepted => RecordState::Accepted,
        v1::RecordState::Discarded => RecordState::Discarded,
        v1::RecordState::Done => RecordState::Done,
        v1::RecordState::BeforeStart => RecordState::BeforeStart,
        v1::RecordState::Deleted => RecordState::Deleted,
        v1::RecordState::BehindKey => RecordState::BehindKey,
        v1::RecordState::FilteredOut => RecordState::FilteredOut,
    }
}
