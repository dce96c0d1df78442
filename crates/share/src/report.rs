//! A coordinator's reports about a queue.

use std::fmt;
use std::ops::AddAssign;
use std::sync::Arc;
use std::time::Duration;

use tidelog_cluster::image::MetadataIndex;
use tidelog_types::{HindranceKind, Offset, TopicIdPartition, TopicName, plural};

use crate::drops::Drops;
use crate::ids::Place;
use crate::record::{DeadCause, Disposition};

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct QueueReport {
    pub partitions: Vec<PartitionReport>,
    /// Number of sessions that wait or hold a lock.
    pub worker_count: u32,
    /// The first hundred of them, summed up by name.
    pub workers: Vec<WorkerReport>,
    /// The number of records that consumers have room for.
    pub room: u64,
    /// True if a known record's time to live ends within half a minute.
    pub expires_soon: bool,
    /// True while `room` may lack that of consumers which are on their way.
    pub awaits_consumers: bool,
    /// Size of the available records beyond `room`. 0 unless the queue limits its bytes.
    pub waiting_bytes: u64,
    pub totals: Totals,
    /// The last seconds. `None` from an older coordinator.
    pub recent: Option<Period>,
    /// The coordinator's version of the metadata.
    pub metadata_index: MetadataIndex,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartitionReport {
    pub partition: TopicIdPartition,
    /// The lowest offset that is neither finished nor dead, and the first that is not scanned yet.
    /// `None` until the partition's start is stored.
    pub offsets: Option<(Offset, Offset)>,
    /// The records below this offset cannot be opened again.
    pub start: Offset,
    pub counts: Counts,
    pub entries: u32,
    pub hindrance: Option<Hindrance>,
    pub density: Density,
    /// True until the offset at which a changed filter begins is stored.
    pub is_filter_pending: bool,
}

/// The unfinished records of one partition of a queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Backlog {
    pub place: Place,
    pub counts: Counts,
    /// The first offset that is not scanned yet. `None` until the partition's start is stored.
    pub scanned_end: Option<Offset>,
    pub density: Density,
}

/// The share of the offsets that are not scanned yet which a queue is expected to take.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Density {
    pub records: u64,
    pub offsets: u64,
}

impl Density {
    pub const ALL: Self = Self {
        records: 1,
        offsets: 1,
    };
    pub const NONE: Self = Self {
        records: 0,
        offsets: 1,
    };

    /// Returns the expected number of records among so many offsets, rounded up.
    pub fn of(self, offsets: u64) -> u64 {
        let records = (u128::from(offsets) * u128::from(self.records)).div_ceil(self.offsets.max(1).into());
        records.min(offsets.into()) as u64
    }
}

/// Numbers of open records by state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Counts {
    pub available: u64,
    pub acquired: u64,
    pub delayed: u64,
    pub dead: u64,
}

impl AddAssign for Counts {
    fn add_assign(&mut self, more: Self) {
        self.available += more.available;
        self.acquired += more.acquired;
        self.delayed += more.delayed;
        self.dead += more.dead;
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WorkerReport {
    pub name: Arc<str>,
    pub sessions: u32,
    pub acquired: u64,
    /// True if a session asks for records and gets none, because of a suspect record (W4).
    pub is_drained: bool,
}

/// The numbers of records from which a queue's rates follow.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Flow {
    pub incoming: u64,
    pub deliveries: u64,
    pub accepted: u64,
    pub released: u64,
    /// Records that were rejected, have expired, or have used up their deliveries.
    pub dead: u64,
    /// First deliveries whose wait is known.
    pub waits: u64,
    /// The sum of those waits.
    pub wait_ms: u64,
    pub max_wait_ms: u64,
}

impl AddAssign for Flow {
    fn add_assign(&mut self, more: Self) {
        self.incoming += more.incoming;
        self.deliveries += more.deliveries;
        self.accepted += more.accepted;
        self.released += more.released;
        self.dead += more.dead;
        self.waits += more.waits;
        self.wait_ms = self.wait_ms.saturating_add(more.wait_ms);
        self.max_wait_ms = self.max_wait_ms.max(more.max_wait_ms);
    }
}

/// A queue's flow during some time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Period {
    /// Milliseconds since 1970.
    pub end_ms: i64,
    pub length: Duration,
    pub flow: Flow,
}

/// Numbers of records since this coordinator began to serve.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Totals {
    pub flow: Flow,
    pub rejected: u64,
    /// Records that a dead-letter topic or exchange has taken.
    pub dead_lettered: u64,
    pub drops: Drops,
}

impl AddAssign for Totals {
    fn add_assign(&mut self, more: Self) {
        self.flow += more.flow;
        self.rejected += more.rejected;
        self.dead_lettered += more.dead_lettered;
        self.drops += more.drops;
    }
}

/// The reason why a queue is held up, or needs attention. A coordinator reports those up to
/// `DeadLettersStuck`, and the broker that serves a call finds the others.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Hindrance {
    TopicDeleted,
    NoLeader,
    /// The last scan or read failed with this error.
    Unreadable(Arc<str>),
    LockLimit(u32),
    ListFull(Counts),
    /// The queue has reached its share of the coordinator. The text names the largest holder.
    Crowded(Counts, Arc<str>),
    /// The last copy of dead records failed with this error.
    DeadLettersStuck(Arc<str>),
    /// A topic is deleted and cannot be restored.
    TopicLost,
    /// The leader of the partition with this name did not answer.
    SilentLeader(String),
    OpenTransaction,
    Throttled,
    /// A request failed with this error.
    Unavailable(Arc<str>),
    /// The dead-letter topic has so many records, and no reader.
    DeadLettersUnread(TopicName, u64),
    /// The queue copies to this topic without any user's rights.
    NoOwner(TopicName),
    /// Takes the place of `DeadLettersStuck` for a queue with a dead-letter exchange.
    ExchangeStuck(Arc<str>),
    /// Takes the place of `DeadLettersStuck` for a queue that no longer sends its letters (W23).
    NoLetterTarget,
    /// Takes the place of `NoOwner` for a queue with a dead-letter exchange.
    ExchangeWithoutOwner,
    /// The queue is deleted, and this hindrance keeps it from sending its last dead letters.
    Ending(Box<Self>),
    /// A hindrance of the partition with this name.
    InPartition(String, Box<Self>),
}

impl Hindrance {
    pub fn kind(&self) -> HindranceKind {
        match self {
            Self::TopicDeleted | Self::TopicLost => HindranceKind::TopicDeleted,
            Self::NoLeader => HindranceKind::NoLeader,
            Self::Unreadable(_) | Self::SilentLeader(_) => HindranceKind::Unreadable,
            Self::LockLimit(_) => HindranceKind::LockLimit,
            Self::ListFull(_) | Self::Crowded(..) => HindranceKind::ListFull,
            Self::DeadLettersStuck(_) | Self::ExchangeStuck(_) | Self::NoLetterTarget => {
                HindranceKind::DeadLettersStuck
            }
            Self::OpenTransaction => HindranceKind::OpenTransaction,
            Self::Throttled => HindranceKind::Throttled,
            Self::Unavailable(_) => HindranceKind::Unavailable,
            Self::DeadLettersUnread(..) => HindranceKind::DeadLettersUnread,
            Self::NoOwner(_) | Self::ExchangeWithoutOwner => HindranceKind::NoOwner,
            Self::InPartition(_, hindrance) | Self::Ending(hindrance) => hindrance.kind(),
        }
    }
}

impl fmt::Display for Hindrance {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let advice = self.kind().usual_advice();
        match self {
            Self::TopicDeleted => write!(f, "the topic is deleted; {advice}"),
            Self::NoLeader => write!(f, "no broker is the leader; {advice}"),
            Self::Unreadable(error) => write!(f, "records cannot be read: {error}"),
            Self::LockLimit(limit) => write!(
                f,
                "workers have locked {limit} records, which is the limit; {advice}"
            ),
            Self::ListFull(counts) => write!(
                f,
                "the queue has too many unfinished records ({} waiting, {} delayed, {} dead, {} locked by \
                 workers) to look at newer ones; {advice}",
                counts.available, counts.delayed, counts.dead, counts.acquired
            ),
            Self::Crowded(_, largest) => write!(
                f,
                "newer records wait, because the queue has reached its share of its coordinator's runs of \
                 unfinished records: {largest}; {advice}"
            ),
            Self::DeadLettersStuck(error) => {
                write!(
                    f,
                    "dead records cannot be copied to the dead-letter topic, because {error}"
                )
            }
            Self::TopicLost => write!(
                f,
                "one of the queue's topics was deleted permanently; create that topic again, and the queue \
                 reads it from its start. If this stays, as for a queue of AMQP or SQS, delete the queue and \
                 create it again, with its bindings"
            ),
            Self::SilentLeader(partition) => write!(f, "the leader of {partition} did not answer; {advice}"),
            Self::OpenTransaction => write!(
                f,
                "records wait for an open transaction; if that lasts, see `tidelog transaction list`, also \
                 with --hanging"
            ),
            Self::Throttled => write!(
                f,
                "the user has exceeded its fetch quota; wait, or raise the quota"
            ),
            Self::Unavailable(error) => f.write_str(error),
            Self::DeadLettersUnread(topic, records) => write!(
                f,
                "its dead-letter topic {topic} has {}, and no queue or group reads it; to keep and redrive \
                 them, run `tidelog queue create {topic} --from beginning`",
                plural(*records, "record")
            ),
            Self::NoOwner(topic) => write!(
                f,
                "no rule can stop it from copying dead records to topic {topic}; {advice}"
            ),
            Self::ExchangeStuck(error) => write!(
                f,
                "dead records cannot be sent to the dead-letter exchange, because {error}"
            ),
            Self::NoLetterTarget => f.write_str(
                "dead letters wait, but the queue no longer has a dead-letter exchange or topic; set one \
                 again, or run `tidelog queue redrive`",
            ),
            Self::ExchangeWithoutOwner => f.write_str(
                "no rule can stop it from sending dead records to its dead-letter exchange; check that \
                 exchange's bindings, and run `tidelog queue take-over`",
            ),
            Self::Ending(hindrance) => write!(
                f,
                "it is deleted, and stays until its dead letters are sent, or dropped by \
                 `tidelog queue purge`: {hindrance}"
            ),
            Self::InPartition(partition, hindrance) => write!(f, "in partition {partition}, {hindrance}"),
        }
    }
}

/// Where one record is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecordReport {
    pub partition: TopicIdPartition,
    pub offset: Offset,
    pub phase: Phase,
    pub deliveries: u32,
    /// Milliseconds since 1970, or 0.
    pub first_delivery_ms: i64,
    /// The end of the lock or delay, or the time at which the record died or was finished, in
    /// milliseconds since 1970; otherwise 0.
    pub time_ms: i64,
    /// The name of the worker that holds the lock, if the coordinator knows it.
    pub worker: Option<Arc<str>>,
    pub reason: Option<Arc<str>>,
}

impl RecordReport {
    /// Returns a report without details.
    pub(crate) const fn bare(partition: TopicIdPartition, offset: Offset, phase: Phase) -> Self {
        Self {
            partition,
            offset,
            phase,
            deliveries: 0,
            first_delivery_ms: 0,
            time_ms: 0,
            worker: None,
            reason: None,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Phase {
    /// The offset lies before the queue's start, or was purged or deleted.
    BeforeStart,
    NotScanned,
    Available,
    /// The record waits for this one, which has the same key.
    Behind(Offset),
    Delayed,
    Acquired,
    Dead(DeadCause),
    /// The record is done. The details may be forgotten.
    Done(Option<Disposition>),
}
