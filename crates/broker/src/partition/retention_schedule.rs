//! The retention schedule and the counters of deleted bytes.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;
use tidelog_replica::retention::{ExpiredRange, Moment, Reason, RetentionSchedule};
use tidelog_types::TopicIdPartition;

use super::holds::RetentionHolds;

/// The partitions due for a retention check, and the bytes deleted since the broker started.
#[derive(Default)]
pub(crate) struct Retention {
    pub(crate) schedule: Mutex<RetentionSchedule>,
    pub(crate) holds: RetentionHolds,
    /// True from a restore until an operator resumes retention.
    pub(super) rests: AtomicBool,
    /// The least that each log would lose meanwhile.
    pub(super) spared: Mutex<BTreeMap<TopicIdPartition, Reprieve>>,
    by_time_bytes: AtomicU64,
    by_size_bytes: AtomicU64,
    early_bytes: AtomicU64,
}

/// Records that retention would delete if it did not rest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct Reprieve {
    pub records: u64,
    pub size_bytes: u64,
    /// True if no check has looked at the oldest records yet.
    pub is_unchecked: bool,
}

/// Bytes that retention has deleted since the broker started, by reason.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct DeletedBytes {
    /// Bytes deleted because of `retention.ms`.
    pub by_time: u64,
    /// Bytes deleted because of `retention.bytes`.
    pub by_size: u64,
    /// Bytes of queues' finished messages that were deleted to make room.
    pub for_space: u64,
}

impl Retention {
    /// Returns the bytes deleted since the broker started.
    pub(crate) fn deleted(&self) -> DeletedBytes {
        DeletedBytes {
            by_time: self.by_time_bytes.load(Ordering::Relaxed),
            for_space: self.early_bytes.load(Ordering::Relaxed),
            by_size: self.by_size_bytes.load(Ordering::Relaxed),
        }
    }

    pub(crate) fn note(&self, expired: ExpiredRange) {
        let bytes = match expired.reason {
            Reason::Time => &self.by_time_bytes,
            Reason::Size => &self.by_size_bytes,
        };
        bytes.fetch_add(expired.size_bytes, Ordering::Relaxed);
    }

    pub(super) fn note_early(&self, expired: ExpiredRange) {
        self.early_bytes.fetch_add(expired.size_bytes, Ordering::Relaxed);
    }

    /// Takes the next partition that is due for a retention check.
    pub(crate) fn take_due(&self, now_ms: i64) -> Option<(TopicIdPartition, Moment)> {
        self.schedule.lock().take_due(now_ms)
    }
}
