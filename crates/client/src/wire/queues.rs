//! The calls of the Queues service that manage queues.

use std::time::Duration;

use bytes::Bytes;
use tidelog_api::v1;
use tidelog_types::{ErrorCode, QueueId};

use super::queue_messages::{hindrance, record};
use super::{accepted, malformed, next_page, unary};
use crate::admin_types::queues::{
    DeadLetterPage, DeadLetterRoute, NewQueue, ParkingQueue, PeekPage, PeekState, QueueChange, QueueConfig,
    QueueCounts, QueueDeletion, QueueDescription, QueueDetails, QueueOverview, QueuePartition, QueueRates,
    QueueSummary, QueueTotals, RecordState, RecordStatus, Redrive, RedriveCounts, RedriveStep,
    WorkerDescription,
};
use crate::connection::Channel;
use crate::error::{Error, ErrorKind, Result};
use crate::queue_types::RecordPosition;
use crate::record::Header;

pub(crate) async fn create(channel: Channel, queue: NewQueue, id: QueueId, timeout: Duration) -> Result<()> {
    let is_job_queue = queue.topics.is_empty();
    let message = v1::CreateQueueRequest {
        queue: queue.name.clone(),
        topics: queue.topics,
        configs: queue.configs,
        create_dead_letters: queue.creates_dead_letters,
        queue_id: Bytes::copy_from_slice(id.as_bytes()),
    };
    let response = unary(channel.clone(), message, timeout).await?;
    let Err(error) = accepted(response.error) else {
        return Ok(());
    };
    if is_job_queue && is_too_old(channel, &queue.name, &error, timeout).await {
        let text = "the broker is too old to create a queue together with its topic";
        return Err(Error::new(error.kind(), text)
            .with_advice("upgrade the broker, or create a topic and specify it"));
    }
    Err(error)
}

/// True if a request was refused as invalid by a broker that knows neither job queues nor lookups
/// by the id from SQS. Such a broker cannot locate a queue either.
async fn is_too_old(channel: Channel, queue: &str, error: &Error, timeout: Duration) -> bool {
    error.code() == Some(ErrorCode::InvalidRequest)
        && Box::pin(locate(channel, queue, None, timeout))
            .await
            .is_err_and(|probe| probe.kind() == ErrorKind::Unsupported)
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
    accepted(unary(channel, message, timeout).await?.error)
}

pub(crate) async fn describe(channel: Channel, queue: &str, timeout: Duration) -> Result<QueueDetails> {
    let queue = queue.to_owned();
    let message = v1::DescribeQueueRequest { queue };
    let response = unary(channel, message, timeout).await?;
    accepted(response.error)?;
    let partition = |proto: v1::QueuePartition| QueuePartition {
        topic: proto.topic,
        partition: proto.partition,
        start_offset: proto.start_offset,
        high_watermark: proto.high_watermark,
        counts: proto.counts.map_or_default(counts),
        hindrance: proto.hindrance.and_then(hindrance),
    };
    let worker = |proto: v1::QueueWorker| WorkerDescription {
        name: proto.name,
        sessions: proto.sessions,
        drained: proto.drained,
        acquired: proto.acquired,
    };
    let config = |proto: v1::QueueConfig| QueueConfig {
        name: proto.name,
        value: proto.value,
        is_default: proto.is_default,
    };
    let queue = overview(response.queue.ok_or_else(|| malformed("queue"))?)?;
    let governed = response.configs.iter().filter(|one| !one.policy.is_empty());
    let config_policies = governed
        .map(|one| (one.name.clone(), one.policy.clone()))
        .collect();
    let description = QueueDescription {
        summary: queue.summary,
        partitions: response.partitions.into_iter().map(partition).collect(),
        workers: response.workers.into_iter().map(worker).collect(),
        configs: response.configs.into_iter().map(config).collect(),
    };
    Ok(QueueDetails {
        description,
        rates: queue.rates,
        history: response.history.into_iter().map(rates).collect(),
        owner: unless_empty(response.owner),
        source_queues: response.source_queues,
        has_own_topic: queue.has_own_topic,
        has_own_dead_letters: response.has_own_dead_letters,
        has_access_policy: response.has_access_policy,
        dropped: response.dropped,
        dead_lettered: response.dead_lettered,
        policy: queue.policy,
        operator_policy: queue.operator_policy,
        config_policies,
        dead_letter_route: response.dead_letter_route.map(letter_route),
        is_timer: queue.is_timer,
    })
}

fn letter_route(proto: v1::DeadLetterRoute) -> DeadLetterRoute {
    let queues = proto.queues.into_iter().map(|one| ParkingQueue {
        name: one.name,
        messages: one.messages,
        worker_count: one.worker_count,
    });
    DeadLetterRoute {
        exchange: unless_empty(proto.exchange),
        queues: queues.collect(),
        others: proto.others,
    }
}

/// Returns the token to send. Brokers that would ignore a parking queue refuse its first one.
fn letter_token(parking: Option<&str>, token: Option<&str>) -> String {
    token.or(parking.map(|_| "parked")).unwrap_or_default().to_owned()
}

/// Returns one page of queues, and the token of the next.
pub(crate) async fn list(
    channel: Channel,
    topic: Option<&str>,
    names_only: bool,
    token: String,
    timeout: Duration,
) -> Result<(Vec<QueueOverview>, String)> {
    let message = v1::ListQueuesRequest {
        page: next_page(token),
        topic: topic.unwrap_or_default().to_owned(),
        names_only,
    };
    let response = unary(channel, message, timeout).await?;
    accepted(response.error)?;
    let queues = response.queues.into_iter().map(overview);
    Ok((queues.collect::<Result<_>>()?, response.next_token))
}

pub(crate) async fn inspect(
    channel: Channel,
    queue: &str,
    position: &RecordPosition,
    sqs_message_id: &str,
    timeout: Duration,
) -> Result<RecordStatus> {
    let message = v1::InspectRequest {
        queue: queue.to_owned(),
        position: Some(position_request(position)),
        sqs_message_id: sqs_message_id.to_owned(),
    };
    let response = unary(channel.clone(), message, timeout).await?;
    if let Err(error) = accepted(response.error) {
        if !sqs_message_id.is_empty() && is_too_old(channel, queue, &error, timeout).await {
            let text = "the broker is too old to find a message by its MessageId";
            return Err(Error::new(error.kind(), text)
                .with_advice("upgrade the broker, or name the record by its position"));
        }
        return Err(error);
    }
    status(response.status.ok_or_else(|| malformed("record status"))?)
}

/// Returns a queue's topic, whether the queue has a filter, and the cluster's time. The filter must
/// take `headers`.
pub(crate) async fn locate(
    channel: Channel,
    queue: &str,
    headers: Option<&[Header]>,
    timeout: Duration,
) -> Result<(String, bool, Option<i64>)> {
    let header = |header: &Header| v1::Header {
        key: header.key.clone(),
        value: header.value.clone(),
    };
    let message = v1::LocateQueueRequest {
        queue: queue.to_owned(),
        sample: headers.map(|headers| v1::Record {
            headers: headers.iter().map(header).collect(),
            ..v1::Record::default()
        }),
    };
    let response = unary(channel, message, timeout).await?;
    accepted(response.error)?;
    Ok((response.topic, response.has_filter, response.now_ms))
}

pub(crate) async fn peek(
    channel: Channel,
    queue: &str,
    states: &[PeekState],
    token: Option<&str>,
    timeout: Duration,
) -> Result<PeekPage> {
    let number = |state: &PeekState| {
        i32::from(match state {
            PeekState::Available => v1::RecordState::Available,
            PeekState::Delayed => v1::RecordState::Delayed,
            PeekState::Acquired => v1::RecordState::Acquired,
        })
    };
    let message = v1::PeekRequest {
        queue: queue.to_owned(),
        page: next_page(token.unwrap_or_default().to_owned()),
        states: states.iter().map(number).collect(),
    };
    let response = unary(channel, message, timeout).await?;
    accepted(response.error)?;
    Ok(PeekPage {
        messages: response.messages.into_iter().map(status).collect::<Result<_>>()?,
        next_token: unless_empty(response.next_token),
    })
}

pub(crate) async fn free_locks(
    channel: Channel,
    queue: &str,
    worker: &str,
    timeout: Duration,
) -> Result<u64> {
    let message = v1::FreeLocksRequest {
        queue: queue.to_owned(),
        worker: worker.to_owned(),
    };
    let response = unary(channel, message, timeout).await?;
    accepted(response.error)?;
    Ok(response.freed)
}

pub(crate) async fn dead_letters(
    channel: Channel,
    (queue, parking): (&str, Option<&str>),
    reason: &str,
    token: Option<&str>,
    timeout: Duration,
) -> Result<DeadLetterPage> {
    let message = v1::ListDeadLettersRequest {
        queue: queue.to_owned(),
        page: next_page(letter_token(parking, token)),
        reason: reason.to_owned(),
        parking_queue: parking.unwrap_or_default().to_owned(),
    };
    let response = unary(channel, message, timeout).await?;
    accepted(response.error)?;
    // Older brokers ignore the reason.
    let chosen = response
        .dead_letters
        .into_iter()
        .filter(|letter| letter.reason.contains(reason));
    Ok(DeadLetterPage {
        dead_letters: chosen.map(status).collect::<Result<_>>()?,
        next_token: unless_empty(response.next_token),
    })
}

pub(crate) async fn redrive(
    channel: Channel,
    (queue, parking): (&str, Option<&str>),
    (redrive, reason): (&Redrive, Option<&str>),
    token: Option<&str>,
    timeout: Duration,
) -> Result<RedriveStep> {
    let message = v1::RedriveRequest {
        queue: queue.to_owned(),
        only: redrive.only.iter().map(position_request).collect(),
        discard: redrive.discard,
        republish: redrive.republish,
        preview: redrive.preview,
        token: letter_token(parking, token),
        parking_queue: parking.unwrap_or_default().to_owned(),
    };
    let response = match reason {
        None => unary(channel, message, timeout).await,
        Some(reason) => {
            let message = v1::RedriveByReasonRequest {
                redrive: Some(message),
                reason: reason.to_owned(),
            };
            unary(channel, message, timeout).await
        }
    }?;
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
    let response = unary(channel, message, timeout).await?;
    accepted(response.error)?;
    Ok(response.purged)
}

pub(crate) async fn delete(
    channel: Channel,
    queue: &str,
    with_own: bool,
    timeout: Duration,
) -> Result<QueueDeletion> {
    let queue = queue.to_owned();
    let message = v1::DeleteQueueRequest { queue, with_own };
    let response = unary(channel, message, timeout).await?;
    accepted(response.error)?;
    Ok(QueueDeletion {
        deleted_topics: response.deleted_topics,
        kept_topics: response.kept_topics,
        deleted_dead_letter_queue: unless_empty(response.deleted_dead_letter_queue),
    })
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

fn rates(proto: v1::QueueRates) -> QueueRates {
    QueueRates {
        end_ms: proto.end_ms,
        incoming: proto.incoming,
        delivered: proto.delivered,
        accepted: proto.accepted,
        released: proto.released,
        dead: proto.dead,
        mean_wait_ms: proto.mean_wait_ms,
        max_wait_ms: proto.max_wait_ms,
    }
}

fn overview(proto: v1::QueueSummary) -> Result<QueueOverview> {
    Ok(QueueOverview {
        rates: proto.rates.map(rates),
        has_own_topic: proto.has_own_topic,
        policy: unless_empty(proto.policy.clone()),
        operator_policy: unless_empty(proto.operator_policy.clone()),
        vhost: unless_empty(proto.vhost.clone()),
        is_timer: proto.is_timer,
        summary: summary(proto)?,
    })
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
        topic: position.topic.clone().map_or_default(Into::into),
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
