//! The JSON forms of queues. Times are milliseconds since 1970, and what is unknown is null.

use std::collections::BTreeMap;

use serde::Serialize;
use tidelog_client::admin::QueueId;
use tidelog_client::admin::v1::{
    DeadLetterRoute, DescribeQueueResponse, Hindrance, QueueCounts, QueueRates, QueueSummary, RecordPosition,
    RecordState,
};
use tidelog_client::queue::QueueMessage;

use crate::admin::{QueueEntry, non_empty};
use crate::record_output::ShownRecord;
use crate::schemas::JsonParts;

#[derive(Debug, Serialize)]
pub struct ShownQueue<'a> {
    name: &'a str,
    queue_id: Option<QueueId>,
    topics: &'a [String],
    #[serde(flatten)]
    counts: ShownCounts,
    oldest_timestamp: Option<i64>,
    worker_count: u32,
    hindrance: Option<ShownHindrance<'a>>,
    dead_letter_topic: Option<&'a str>,
    dead_letters: Option<u64>,
    holds_retention: bool,
    totals: ShownTotals,
    rates: Option<ShownRates>,
    has_own_topic: bool,
}

/// Records per second, and the time until their first deliveries.
#[derive(Debug, Serialize)]
pub struct ShownRates {
    /// The end of the measured time.
    time: i64,
    incoming: f64,
    delivered: f64,
    accepted: f64,
    released: f64,
    dead: f64,
    mean_wait_ms: Option<u64>,
    max_wait_ms: Option<u64>,
}

#[derive(Debug, Serialize)]
struct ShownCounts {
    available: Option<u64>,
    acquired: Option<u64>,
    delayed: Option<u64>,
    dead: Option<u64>,
}

#[derive(Debug, Serialize)]
struct ShownTotals {
    deliveries: u64,
    accepted: u64,
    released: u64,
    rejected: u64,
    lost: u64,
}

#[derive(Debug, Serialize)]
pub struct ShownHindrance<'a> {
    kind: &'a str,
    message: &'a str,
}

/// The fields of [`ShownQueue`], with partitions, workers and configs.
#[derive(Debug, Serialize)]
pub struct ShownDescription<'a> {
    #[serde(flatten)]
    queue: ShownQueue<'a>,
    owner: Option<&'a str>,
    /// The queues whose dead letters this queue holds.
    source_queues: &'a [String],
    has_own_dead_letters: bool,
    has_access_policy: bool,
    dropped: &'a BTreeMap<String, u64>,
    dead_lettered: u64,
    dead_letter_route: Option<ShownRoute<'a>>,
    partitions: Vec<ShownPartition<'a>>,
    workers: Vec<ShownWorker<'a>>,
    /// The configs that the queue sets.
    configs: BTreeMap<&'a str, &'a str>,
    /// The other configs, with their defaults.
    default_configs: BTreeMap<&'a str, &'a str>,
    policy: Option<&'a str>,
    operator_policy: Option<&'a str>,
    /// For each config whose value comes from a policy, the name of that policy.
    config_policies: BTreeMap<&'a str, &'a str>,
}

#[derive(Debug, Serialize)]
struct ShownRoute<'a> {
    exchange: Option<&'a str>,
    queues: Vec<ShownParking<'a>>,
    others: u64,
}

#[derive(Debug, Serialize)]
struct ShownParking<'a> {
    name: &'a str,
    messages: Option<u64>,
    worker_count: u32,
}

#[derive(Debug, Serialize)]
struct ShownPartition<'a> {
    topic: &'a str,
    partition: u32,
    start: Option<u64>,
    end: Option<u64>,
    #[serde(flatten)]
    counts: ShownCounts,
    hindrance: Option<ShownHindrance<'a>>,
}

#[derive(Debug, Serialize)]
struct ShownWorker<'a> {
    name: &'a str,
    sessions: u32,
    acquired: u64,
    drained: bool,
}

/// The fields of a record, with those of its delivery.
#[derive(Debug, Serialize)]
pub struct ShownMessage<'a> {
    #[serde(flatten)]
    record: ShownRecord<'a>,
    receipt: &'a str,
    delivery: u32,
    locked_until: i64,
}

#[derive(Debug, Serialize)]
pub struct ShownStatus<'a> {
    #[serde(flatten)]
    position: ShownPosition<'a>,
    state: &'static str,
    deliveries: u32,
    first_delivery: Option<i64>,
    /// The end of the lock or delay, or the time at which the record was finished.
    time: Option<i64>,
    worker: Option<&'a str>,
    reason: Option<&'a str>,
    dead_letter: Option<ShownPosition<'a>>,
    waits_for: Option<u64>,
    record: Option<ShownRecord<'a>>,
    value_cut: bool,
}

#[derive(Debug, Serialize)]
struct ShownPosition<'a> {
    topic: Option<&'a str>,
    partition: u32,
    offset: u64,
}

/// Returns a state's name in JSON.
pub fn state_name(state: RecordState) -> &'static str {
    match state {
        RecordState::NotWritten => "not_written",
        RecordState::NotScanned => "not_scanned",
        RecordState::Available => "available",
        RecordState::Delayed => "delayed",
        RecordState::Acquired => "acquired",
        RecordState::Dead => "dead",
        RecordState::DeadLetter => "dead_letter",
        RecordState::Accepted => "accepted",
        RecordState::Discarded => "discarded",
        RecordState::Done => "done",
        RecordState::BeforeStart => "before_start",
        RecordState::Deleted => "deleted",
        RecordState::BehindKey => "behind_key",
        RecordState::FilteredOut => "filtered_out",
        RecordState::Unspecified => "unknown",
    }
}

impl From<QueueRates> for ShownRates {
    fn from(rates: QueueRates) -> Self {
        Self {
            time: rates.end_ms,
            incoming: rates.incoming,
            delivered: rates.delivered,
            accepted: rates.accepted,
            released: rates.released,
            dead: rates.dead,
            mean_wait_ms: rates.mean_wait_ms,
            max_wait_ms: rates.max_wait_ms,
        }
    }
}

impl<'a> From<&'a QueueSummary> for ShownQueue<'a> {
    fn from(queue: &'a QueueSummary) -> Self {
        let totals = queue.totals.unwrap_or_default();
        Self {
            name: &queue.name,
            queue_id: queue.id(),
            topics: &queue.topics,
            counts: queue.counts.into(),
            oldest_timestamp: queue.oldest_timestamp_ms,
            worker_count: queue.worker_count,
            hindrance: queue.hindrance.as_ref().map(Into::into),
            dead_letter_topic: non_empty(&*queue.dead_letter_topic),
            dead_letters: queue.dead_letters,
            holds_retention: queue.holds_retention,
            totals: ShownTotals {
                deliveries: totals.deliveries,
                accepted: totals.accepted,
                released: totals.released,
                rejected: totals.rejected,
                lost: totals.lost,
            },
            rates: queue.rates.map(Into::into),
            has_own_topic: queue.has_own_topic,
        }
    }
}

impl From<Option<QueueCounts>> for ShownCounts {
    fn from(counts: Option<QueueCounts>) -> Self {
        Self {
            available: counts.map(|counts| counts.available),
            acquired: counts.map(|counts| counts.acquired),
            delayed: counts.map(|counts| counts.delayed),
            dead: counts.map(|counts| counts.dead),
        }
    }
}

impl<'a> From<&'a Hindrance> for ShownHindrance<'a> {
    fn from(hindrance: &'a Hindrance) -> Self {
        Self {
            kind: &hindrance.kind,
            message: &hindrance.message,
        }
    }
}

impl<'a> From<&'a DeadLetterRoute> for ShownRoute<'a> {
    fn from(route: &'a DeadLetterRoute) -> Self {
        let queues = route.queues.iter().map(|one| ShownParking {
            name: &one.name,
            messages: one.messages,
            worker_count: one.worker_count,
        });
        Self {
            exchange: non_empty(&*route.exchange),
            queues: queues.collect(),
            others: route.others,
        }
    }
}

impl<'a> ShownDescription<'a> {
    pub fn new(queue: &'a DescribeQueueResponse) -> Self {
        let summary = queue.summary();
        let partitions = queue.partitions.iter().map(|partition| ShownPartition {
            topic: &partition.topic,
            partition: partition.partition,
            start: partition.start_offset,
            end: partition.high_watermark,
            counts: summary
                .counts
                .and(Some(partition.counts.unwrap_or_default()))
                .into(),
            hindrance: partition.hindrance.as_ref().map(Into::into),
        });
        let workers = queue.workers.iter().map(|worker| ShownWorker {
            name: &worker.name,
            sessions: worker.sessions,
            acquired: worker.acquired,
            drained: worker.drained,
        });
        let configs = |is_default| {
            let some = queue
                .configs
                .iter()
                .filter(|config| config.is_default == is_default);
            some.map(|config| (config.name.as_str(), config.value.as_str()))
                .collect()
        };
        let governed = queue
            .configs
            .iter()
            .filter_map(|one| Some((&*one.name, non_empty(&*one.policy)?)));
        Self {
            queue: summary.into(),
            owner: non_empty(&*queue.owner),
            source_queues: &queue.source_queues,
            has_own_dead_letters: queue.has_own_dead_letters,
            has_access_policy: queue.has_access_policy,
            dropped: &queue.dropped,
            dead_lettered: queue.dead_lettered,
            dead_letter_route: queue.dead_letter_route.as_ref().map(Into::into),
            partitions: partitions.collect(),
            workers: workers.collect(),
            configs: configs(false),
            default_configs: configs(true),
            policy: non_empty(&*summary.policy),
            operator_policy: non_empty(&*summary.operator_policy),
            config_policies: governed.collect(),
        }
    }
}

impl<'a> ShownMessage<'a> {
    /// `received_ms` is the time at which the message arrived.
    pub fn new(message: &'a QueueMessage, json: &'a JsonParts, received_ms: i64) -> Self {
        Self {
            record: ShownRecord::from(&message.record).with(json),
            receipt: &message.receipt,
            delivery: message.delivery,
            locked_until: received_ms.saturating_add(message.lock.as_millis() as i64),
        }
    }
}

impl<'a> ShownStatus<'a> {
    pub fn new(status: &'a QueueEntry, json: &'a JsonParts) -> Self {
        Self {
            position: (&status.position).into(),
            state: state_name(status.state()),
            deliveries: status.deliveries,
            first_delivery: status.first_delivery_ms,
            time: status.time_ms,
            worker: non_empty(&*status.worker),
            reason: non_empty(&*status.reason),
            dead_letter: status.dead_letter.as_ref().map(Into::into),
            record: status
                .record
                .as_ref()
                .map(|record| ShownRecord::from(record).with(json)),
            waits_for: status.waits_for,
            value_cut: status.is_value_cut,
        }
    }
}

impl<'a> From<&'a RecordPosition> for ShownPosition<'a> {
    fn from(position: &'a RecordPosition) -> Self {
        Self {
            topic: non_empty(&*position.topic),
            partition: position.partition,
            offset: position.offset,
        }
    }
}
