//! Arguments and results of the calls that manage queues.

use std::collections::BTreeMap;

use tidelog_types::QueueId;
use tidelog_types::setting::queue::DEAD_LETTER_TOPIC;

use crate::queue_types::{Hindrance, QueueRecord, RecordPosition};

/// A queue to create. It gets the records that are produced from then on, unless
/// `share.auto.offset.reset` is set.
///
/// ```
/// use tidelog_client::NewQueue;
///
/// let queue = NewQueue::new("payment", ["orders"])
///     .config("share.delivery.count.limit", "3")
///     .dead_letters("payment-dead");
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewQueue {
    pub(crate) name: String,
    pub(crate) topics: Vec<String>,
    pub(crate) configs: BTreeMap<String, String>,
    pub(crate) creates_dead_letters: bool,
}

impl NewQueue {
    /// Creates the settings for a queue on up to 100 existing topics. Without any, it works like
    /// [`with_own_topic`](Self::with_own_topic).
    pub fn new<S: Into<String>>(name: impl Into<String>, topics: impl IntoIterator<Item = S>) -> Self {
        Self {
            name: name.into(),
            topics: topics.into_iter().map(Into::into).collect(),
            configs: BTreeMap::new(),
            creates_dead_letters: false,
        }
    }

    /// Creates the settings for a job queue. It reads the topic of its own name, which is created
    /// with it if that is missing.
    pub fn with_own_topic(name: impl Into<String>) -> Self {
        Self::new(name, Vec::<String>::new())
    }

    /// Adds a config, by its name in `docs/using/queues.md`.
    #[must_use]
    pub fn config(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.configs.insert(name.into(), value.into());
        self
    }

    /// Copies dead records to `topic`. That topic and a queue of its name are created if they are
    /// missing.
    #[must_use]
    pub fn dead_letters(mut self, topic: impl Into<String>) -> Self {
        self.creates_dead_letters = true;
        self.config(DEAD_LETTER_TOPIC, topic)
    }
}

/// Changes to a queue's configs. Configs that are not named stay as they are.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct QueueChange {
    pub(crate) set: BTreeMap<String, String>,
    pub(crate) remove: Vec<String>,
    pub(crate) creates_dead_letters: bool,
}

impl QueueChange {
    /// Sets a config, by its name in `docs/using/queues.md`.
    #[must_use]
    pub fn set(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.set.insert(name.into(), value.into());
        self
    }

    /// Sets a config back to its default.
    #[must_use]
    pub fn remove(mut self, name: impl Into<String>) -> Self {
        self.remove.push(name.into());
        self
    }

    /// Works like [`NewQueue::dead_letters`].
    #[must_use]
    pub fn dead_letters(mut self, topic: impl Into<String>) -> Self {
        self.creates_dead_letters = true;
        self.set(DEAD_LETTER_TOPIC, topic)
    }
}

/// A queue's figures, over all its partitions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QueueSummary {
    /// The queue's name.
    pub name: String,
    /// The id of the queue. A queue that is created under the same name later has another id.
    pub queue_id: QueueId,
    /// The queue's topics, as far as this client may describe them.
    pub topics: Vec<String>,
    /// `None` if the coordinator did not respond; `hindrance` then gives the reason.
    pub counts: Option<QueueCounts>,
    /// Timestamp of the oldest record that is neither finished nor dead, in milliseconds since
    /// 1970. In a list it is up to 10 s out of date.
    pub oldest_timestamp_ms: Option<i64>,
    /// Number of polls and streams that wait or hold a lock.
    pub worker_count: u32,
    /// The first reason why the queue or one of its partitions is held up.
    pub hindrance: Option<Hindrance>,
    /// `None` if dead records stay in the queue.
    pub dead_letter_topic: Option<String>,
    /// Number of unfinished records in the queue that has the dead-letter topic's name. It includes
    /// those of other queues with that topic.
    pub dead_letters: Option<u64>,
    /// True if the topics' `retention.ms` waits for this queue.
    pub holds_retention: bool,
    /// The queue's activity since its coordinator last changed.
    pub totals: QueueTotals,
}

/// A queue's figures with its rates.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct QueueOverview {
    /// The figures over all partitions.
    pub summary: QueueSummary,
    /// The rates of the last 10 to 15 s. `None` if the coordinator did not respond, or is an older
    /// broker.
    pub rates: Option<QueueRates>,
    /// True if the queue's topic was created with it.
    pub has_own_topic: bool,
    /// The name of the policy that applies to the queue.
    pub policy: Option<String>,
    /// The name of the operator's policy that applies to it.
    pub operator_policy: Option<String>,
    /// The vhost in which an AMQP client declared the queue. Older brokers report none.
    pub vhost: Option<String>,
    /// True if the queue passes its messages on without any worker. It has a time to live and a
    /// dead-letter exchange, or belongs to a delayed exchange.
    pub is_timer: bool,
}

/// A queue's records per second during some time, by all protocols.
#[derive(Debug, Clone, Copy, PartialEq, Default)]
#[non_exhaustive]
pub struct QueueRates {
    /// The end of that time, in milliseconds since 1970.
    pub end_ms: i64,
    /// New records. For a filtered queue with a long backlog, it is an estimate.
    pub incoming: f64,
    /// Deliveries, including repeated ones.
    pub delivered: f64,
    /// Records that workers accepted.
    pub accepted: f64,
    /// Records that workers or operators released.
    pub released: f64,
    /// Records that were rejected, expired, or used up their attempts.
    pub dead: f64,
    /// Mean time that records waited for their first delivery, without their delays. `None` if
    /// there was no first delivery.
    pub mean_wait_ms: Option<u64>,
    /// Longest time that a record waited for its first delivery.
    pub max_wait_ms: Option<u64>,
}

/// Numbers of unfinished records, by state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct QueueCounts {
    /// Records that wait for a worker, including those that the queue has not looked at yet.
    pub available: u64,
    /// Records that a worker holds.
    pub acquired: u64,
    /// Records that wait for their time.
    pub delayed: u64,
    /// Dead records that are not copied to a dead-letter topic.
    pub dead: u64,
}

/// Numbers of records since the queue's coordinator last changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct QueueTotals {
    /// Deliveries, including repeated ones.
    pub deliveries: u64,
    /// Records that workers accepted.
    pub accepted: u64,
    /// Records that workers released.
    pub released: u64,
    /// Records that workers rejected.
    pub rejected: u64,
    /// Unfinished records that retention, a trim or compaction deleted, and dead ones that a full
    /// list dropped.
    pub lost: u64,
}

/// A queue with its partitions, workers and configs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QueueDescription {
    /// The figures over all partitions.
    pub summary: QueueSummary,
    /// The first 10,000 partitions that this client may describe.
    pub partitions: Vec<QueuePartition>,
    /// The first 100 workers, by name.
    pub workers: Vec<WorkerDescription>,
    /// Every config with its value. Empty without the right describe-configs.
    pub configs: Vec<QueueConfig>,
}

/// A queue's description with its rates, its owner and its related queues.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct QueueDetails {
    /// The counts, partitions, workers and configs.
    pub description: QueueDescription,
    /// The present rates, as in [`QueueOverview::rates`].
    pub rates: Option<QueueRates>,
    /// The rates of up to 10 minutes in steps of 5 s, the oldest first. They begin again when the
    /// queue's coordinator changes.
    pub history: Vec<QueueRates>,
    /// The user who last set the dead-letter topic. Dead records are copied only while that user
    /// has the rights to do so.
    pub owner: Option<String>,
    /// The queues whose dead letters this queue holds, or can get through their exchanges: the
    /// first 100 that this client may describe.
    pub source_queues: Vec<String>,
    /// True if the queue's topic was created with it.
    pub has_own_topic: bool,
    /// True if the queue's topic and its dead-letter queue were both created for it.
    pub has_own_dead_letters: bool,
    /// True if an SQS client has set the attribute `Policy`. It is only stored, and grants nothing.
    pub has_access_policy: bool,
    /// The records that were dropped since the queue's coordinator last changed, by reason, such as
    /// `expired` or `no_route`.
    pub dropped: BTreeMap<String, u64>,
    /// The records that the dead-letter topic or exchange has taken in that time.
    pub dead_lettered: u64,
    /// The name of the policy that applies to the queue.
    pub policy: Option<String>,
    /// The name of the operator's policy that applies to it.
    pub operator_policy: Option<String>,
    /// For each config whose value comes from a policy, the name of that policy.
    pub config_policies: BTreeMap<String, String>,
    /// `None` without a dead-letter exchange, and from older brokers.
    pub dead_letter_route: Option<DeadLetterRoute>,
    /// As in [`QueueOverview::is_timer`].
    pub is_timer: bool,
}

/// The stored queues that a queue's dead letters can reach through its exchange.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct DeadLetterRoute {
    /// The exchange, with its vhost's prefix. `None` if this client may not describe it.
    pub exchange: Option<String>,
    /// The first 20 queues that this client may describe, by name.
    pub queues: Vec<ParkingQueue>,
    /// Number of further queues.
    pub others: u64,
}

/// A queue behind a dead-letter exchange.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ParkingQueue {
    /// The queue's name.
    pub name: String,
    /// Number of its unfinished messages, wherever they come from. `None` if it is not known.
    pub messages: Option<u64>,
    /// Number of polls and streams that wait or hold a lock.
    pub worker_count: u32,
}

/// The topics and the dead-letter queue that were deleted with a queue.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct QueueDeletion {
    /// The deleted topics. They can be restored like any other.
    pub deleted_topics: Vec<String>,
    /// The queue's own topics that stay, because other queues or groups use them.
    pub kept_topics: Vec<String>,
    /// The deleted dead-letter queue.
    pub deleted_dead_letter_queue: Option<String>,
}

/// A queue's state in one partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QueuePartition {
    /// The topic's name.
    pub topic: String,
    /// The partition, from 0.
    pub partition: u32,
    /// The lowest offset that is neither finished nor dead. `None` until the start is stored.
    pub start_offset: Option<u64>,
    /// The end of the readable log. `None` if the leader did not respond.
    pub high_watermark: Option<u64>,
    /// The partition's unfinished records.
    pub counts: QueueCounts,
    /// The reason why this partition is held up.
    pub hindrance: Option<Hindrance>,
}

/// The workers of one name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WorkerDescription {
    /// Empty for sessions from before the coordinator last changed.
    pub name: String,
    /// Number of their polls and streams.
    pub sessions: u32,
    /// Number of records that they hold.
    pub acquired: u64,
    /// True if it gets no further messages until it holds none.
    pub drained: bool,
}

/// One config of a queue.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QueueConfig {
    /// The config's name.
    pub name: String,
    /// The value; empty for none.
    pub value: String,
    /// True if the queue does not set the config.
    pub is_default: bool,
}

/// The state of one record in a queue, with its history.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecordStatus {
    /// The place of the original record.
    pub position: RecordPosition,
    /// The record's present state.
    pub state: RecordState,
    /// Number of deliveries. It is 0 if the details are forgotten.
    pub deliveries: u32,
    /// Time of the first delivery, in milliseconds since 1970.
    pub first_delivery_ms: Option<i64>,
    /// The end of the lock or delay, or the time at which the record was finished or died.
    pub time_ms: Option<i64>,
    /// The worker that holds the lock.
    pub worker: Option<String>,
    /// The reason why the record was last released, or is dead.
    pub reason: Option<String>,
    /// The place of the record's copy in the dead-letter topic.
    pub dead_letter: Option<RecordPosition>,
    /// With [`RecordState::BehindKey`]: the offset that the record waits for.
    pub waits_for: Option<u64>,
    /// `None` if the record is deleted or unreadable, or if this client may not read it.
    pub record: Option<QueueRecord>,
    /// True if the value was cut to 64 KiB, which happens only in lists.
    pub is_value_cut: bool,
}

/// The state of a record in a queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum RecordState {
    /// The partition has no such offset yet.
    NotWritten,
    /// The queue has not looked at the record yet.
    NotScanned,
    /// The record waits for a worker.
    Available,
    /// The record waits for its time.
    Delayed,
    /// A worker holds the record.
    Acquired,
    /// The record is dead, and still in the queue.
    Dead,
    /// The record is dead, and was copied to the dead-letter topic.
    DeadLetter,
    /// A worker accepted the record.
    Accepted,
    /// An operator discarded the dead record.
    Discarded,
    /// The record is finished, and the details are forgotten. A record that was accepted at its
    /// first delivery has this state.
    Done,
    /// The record lies before the queue's start, or was purged.
    BeforeStart,
    /// Retention or a trim has deleted the record.
    Deleted,
    /// The record waits for another with the same key.
    BehindKey,
    /// The record is not in the queue, and does not match its present filter.
    FilteredOut,
    /// A state that only newer clients know.
    Unknown,
}

/// A state by which [`Admin::peek`](crate::Admin::peek) selects messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum PeekState {
    /// The message waits for a worker, or for an older message of its key.
    Available,
    /// The message waits for its time.
    Delayed,
    /// A worker holds the message.
    Acquired,
}

/// One page of a queue's unfinished messages. It may be empty although more follow.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct PeekPage {
    /// At most 40 messages, by partition and offset. Workers may get them in another order.
    pub messages: Vec<RecordStatus>,
    /// The token of the next page, or `None` after the last.
    pub next_token: Option<String>,
}

/// One page of a queue's dead records. It may be empty although more follow.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeadLetterPage {
    /// At most 40 dead records.
    pub dead_letters: Vec<RecordStatus>,
    /// The token of the next page, or `None` after the last.
    pub next_token: Option<String>,
}

/// The dead records to redrive, and how. By default all get new attempts.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Redrive {
    /// The places of the original records, at most 1000. Empty means all that are dead at the
    /// first step.
    pub only: Vec<RecordPosition>,
    /// Discards the dead records instead.
    pub discard: bool,
    /// If an original is deleted, produces its dead letter to the original's topic. Every reader of
    /// that topic then sees it. It has no effect on a compacted topic.
    pub republish: bool,
    /// Only counts the records.
    pub preview: bool,
}

/// The records that a redrive, or one of its steps, has handled.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct RedriveCounts {
    /// Records that were redriven or discarded, or would be.
    pub changed: u64,
    /// Dead letters that stay, because their originals are deleted or purged.
    pub gone: u64,
    /// Dead letters that stay, because a worker of the dead-letter queue holds them or has delayed
    /// them.
    pub held: u64,
}

impl std::ops::AddAssign for RedriveCounts {
    fn add_assign(&mut self, other: Self) {
        self.changed += other.changed;
        self.gone += other.gone;
        self.held += other.held;
    }
}

/// The result of one step of a redrive.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RedriveStep {
    /// The records of this step.
    pub counts: RedriveCounts,
    /// The token of the next step, or `None` after the last.
    pub next_token: Option<String>,
}
