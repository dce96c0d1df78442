//! The records of `__share_group_state`. Each sets or removes the value of one key.

use std::num::NonZeroU64;
use std::sync::Arc;
use std::time::Duration;

use tidelog_cluster::image::MetadataIndex;
use tidelog_cluster::queue::QueueSettings;
use tidelog_coordinator::Now;
use tidelog_types::mutant::{self, Mutant};
use tidelog_types::{Actor, LeaderEpoch, Offset, PartitionIndex};

use crate::filters::Filters;
use crate::ids::{Grant, Place, SessionId, Span};
use crate::labels::Labels;
use crate::limits::CLOCK_SKEW_MS;

/// A change of one key of one partition of a queue.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Record {
    pub place: Place,
    pub change: Change,
}

/// The key within a partition, and its new value. `None` removes the key. A range of offsets has
/// its last offset as the key, so that finishing records in order rewrites one key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    Bounds(Option<Bounds>),
    Filters(Option<Filters>),
    Open(Offset, Option<Entry>),
    Finished(Offset, Option<FinishedEntry>),
}

/// The key of a [`Change`], in the order of a snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Key {
    Bounds,
    Filters,
    Open(Offset),
    Finished(Offset),
}

impl Change {
    /// Returns the first index at which the metadata can show that this value's queue, topic,
    /// filter or user is gone. Older metadata may just not have it yet.
    pub(crate) fn judged_from(&self) -> Option<MetadataIndex> {
        match self {
            Self::Bounds(Some(bounds)) => Some(bounds.known_at).max(bounds.timing.map(|own| own.known_at)),
            Self::Filters(Some(filters)) => Some(MetadataIndex(filters.known_at.0.saturating_add(1))),
            Self::Open(_, Some(entry)) => entry
                .state
                .actor
                .as_ref()
                .map(|actor| MetadataIndex(actor.known_at)),
            _ => None,
        }
    }

    pub const fn key(&self) -> Key {
        match self {
            Self::Bounds(_) => Key::Bounds,
            Self::Filters(_) => Key::Filters,
            Self::Open(last, _) => Key::Open(*last),
            Self::Finished(last, _) => Key::Finished(*last),
        }
    }
}

/// The part of a log that a queue has taken over. Entries outside it are void, and are removed
/// before the partition is used again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Bounds {
    pub start: Offset,
    /// The first offset that is not scanned yet.
    pub end: Offset,
    /// The epoch of the leader that reported `end`. `None` if an operator set it.
    pub leader_epoch: Option<LeaderEpoch>,
    /// A version of the metadata in which the queue has this partition. A coordinator whose
    /// metadata is older must not conclude that the queue is gone.
    pub known_at: MetadataIndex,
    /// `None` below feature level 6.
    pub timing: Option<TimeRule>,
}

/// The configs from which the entries have their times (W20).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TimeRule {
    pub delay: Duration,
    pub time_to_live: Option<Duration>,
    /// A version of the metadata that has them. A coordinator with an older one keeps them.
    pub known_at: MetadataIndex,
    /// The entries from this offset on still have their times from earlier configs.
    pub stale_from: Option<Offset>,
    /// True if one of those configs had a longer time to live.
    pub shortens: bool,
    /// Set until the queue has scanned the records that waited when a policy shortened their life.
    pub spared: Option<SparedRecords>,
}

/// The records that were appended before a policy's time to live, and keep the one that they had.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SparedRecords {
    /// Milliseconds since 1970.
    pub before_ms: i64,
    pub time_to_live: Option<Duration>,
}

impl TimeRule {
    pub(crate) const fn of(settings: &QueueSettings, known_at: MetadataIndex) -> Self {
        Self {
            delay: settings.delay,
            time_to_live: settings.time_to_live,
            known_at,
            stale_from: None,
            shortens: false,
            spared: None,
        }
    }

    pub(crate) fn is_outdated(self, settings: &QueueSettings, metadata: MetadataIndex) -> bool {
        metadata >= self.known_at
            && (self.delay, self.time_to_live) != (settings.delay, settings.time_to_live)
    }
}

/// Neighbouring open records in the same state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    pub first: Offset,
    pub state: State,
}

/// The state of an open record.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct State {
    pub visible: Visibility,
    /// The end of its time to live, in milliseconds since 1970.
    pub expires_at_ms: Option<i64>,
    pub labels: Labels,
    pub deliveries: u32,
    /// Number of the deliveries that a worker gave back itself, and so survived (W4). It stays 0
    /// below feature level 7.
    pub releases: u32,
    /// Time of the first delivery in milliseconds since 1970, or 0.
    pub first_delivery_ms: i64,
    /// The last hand-out. It stays after a release, so that repeating the release is no error.
    pub grant: Option<Grant>,
    /// The session that got the last hand-out, until it gives the record back. It stays after the
    /// lock has ended (W2).
    pub holder: Option<SessionId>,
    /// The holder's user.
    pub actor: Option<Arc<Actor>>,
    pub dead: Option<DeadCause>,
    pub duty: Duty,
    /// The reason that a worker last gave.
    pub reason: Option<Arc<str>>,
    /// It is not stored, so after a failover the record has its first place again.
    pub comeback: Option<Comeback>,
}

/// The place of a released record in a quorum queue (W17).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Comeback {
    /// The record waits for the first deliveries below this offset.
    pub(crate) behind: Offset,
    /// Counts the queue's releases.
    pub(crate) number: NonZeroU64,
}

/// The service that a queue owes a dead record, by its configs at the record's death (W23).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Duty {
    #[default]
    None,
    /// The record goes to a dead-letter topic or exchange.
    Send,
    /// It also stays while no queue of that exchange takes it.
    Deliver,
    /// No queue of that exchange took it. It stays until a redrive, and is not sent again.
    Keep,
}

impl Duty {
    pub(crate) fn of(settings: &QueueSettings) -> Self {
        match (settings.awaits_route, settings.forwards_dead()) {
            (true, _) => Self::Deliver,
            (false, true) => Self::Send,
            (false, false) => Self::None,
        }
    }
}

/// Why a record gets no further delivery.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DeadCause {
    Rejected,
    DeliveryLimit,
    Expired,
    /// Newer records pushed it out of a queue with a maximum length.
    Overflow,
}

impl DeadCause {
    /// Returns the cause in words, for a record whose worker gave no reason.
    pub const fn text(self) -> &'static str {
        match self {
            Self::Rejected => "a worker rejected the record",
            Self::DeliveryLimit => "the record reached the queue's delivery limit",
            Self::Expired => "the record's time to live ended",
            Self::Overflow => "the queue exceeded its maximum length",
        }
    }
}

/// The time before which no worker gets a record, or at which it died. The default is in the past.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Visibility {
    /// Milliseconds since 1970, by the clock of the coordinator that set it.
    pub at_ms: i64,
    /// Length of the lock or delay in milliseconds. 0 for a time that a producer chose.
    pub wait_ms: u32,
    /// `at_ms` on the running coordinator's monotonic clock. It is not stored.
    pub monotonic: Duration,
}

impl Visibility {
    /// Returns the end of a lock or delay that begins now.
    pub(crate) fn after(wait: Duration, now: Now) -> Self {
        match u32::try_from(wait.as_millis()).unwrap_or(u32::MAX) {
            0 => Self::default(),
            wait_ms => Self {
                at_ms: now.wall_ms.saturating_add(wait_ms.into()),
                wait_ms,
                monotonic: now.monotonic + Duration::from_millis(wait_ms.into()),
            },
        }
    }

    /// Returns the end of a lock that ends now.
    pub(crate) const fn now(now: Now) -> Self {
        Self {
            at_ms: now.wall_ms,
            wait_ms: 0,
            monotonic: now.monotonic,
        }
    }

    /// Returns the time of a death in whole seconds, so that neighbours share an entry.
    pub(crate) fn of_death(now: Now) -> Self {
        Self {
            at_ms: now.wall_ms / 1000 * 1000,
            ..Self::default()
        }
    }

    /// Returns a time on the wall clock.
    pub(crate) fn at(at_ms: i64, now: Now) -> Self {
        if at_ms <= now.wall_ms {
            return Self::default();
        }
        Self {
            at_ms,
            wait_ms: 0,
            monotonic: monotonic_at(at_ms, now),
        }
    }

    /// Translates a stored time to this coordinator's clock. A lock or delay runs until its stored
    /// time plus the largest clock skew, but at most for its whole length (W6).
    pub(crate) fn resume(&mut self, now: Now) {
        self.monotonic = if mutant::is_on(Mutant::ForgetStoredTimes) {
            Duration::ZERO
        } else if self.wait_ms == 0 || mutant::is_on(Mutant::TrustStoredTime) {
            monotonic_at(self.at_ms, now)
        } else {
            let whole = now.monotonic + Duration::from_millis(self.wait_ms.into());
            whole.min(monotonic_at(self.at_ms.saturating_add(CLOCK_SKEW_MS), now))
        };
    }
}

/// Returns the monotonic time at which the wall clock will show `at_ms`, or zero if that is past.
pub(crate) fn monotonic_at(at_ms: i64, now: Now) -> Duration {
    match u64::try_from(at_ms.saturating_sub(now.wall_ms)) {
        Ok(left_ms @ 1..) => now.monotonic + Duration::from_millis(left_ms),
        _ => Duration::ZERO,
    }
}

/// How records ended that were delivered more than once, or were dead.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FinishedEntry {
    pub first: Offset,
    pub ending: Disposition,
    pub deliveries: u32,
    /// Milliseconds since 1970.
    pub at_ms: i64,
    pub reason: Option<Arc<str>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Disposition {
    Accepted,
    /// The record is a dead letter, at this place in the dead-letter topic.
    DeadLetter(PartitionIndex, Offset),
    /// The record went to the queues of the dead-letter exchange.
    Forwarded,
    /// The record was dead, and was removed without a copy.
    Discarded,
}

impl Entry {
    pub(crate) const fn span(&self, last: Offset) -> Span {
        Span::new(self.first, last)
    }
}

/// The reason of a record that was redriven after its partition had forgotten its death.
pub(crate) const REDRIVEN: &str = "redriven";

impl State {
    /// True if a worker holds a running lock.
    pub fn is_acquired(&self, now: Duration) -> bool {
        self.dead.is_none() && self.holder.is_some() && self.visible.monotonic > now
    }

    /// True if one of the first `deliveries` ended without an outcome: the lock or the session
    /// ended instead. The record may then be killing its workers (W4).
    pub(crate) const fn is_suspect_after(&self, deliveries: u32) -> bool {
        self.releases < deliveries
    }

    /// Returns why the record is dead, in its worker's words if there are any.
    pub fn dead_reason(&self) -> Option<Arc<str>> {
        let cause = self.dead?;
        let reason = self.reason.clone().filter(|own| &**own != REDRIVEN);
        Some(reason.unwrap_or_else(|| cause.text().into()))
    }
}
