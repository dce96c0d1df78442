//! The limits of tiered storage.

use std::time::Duration;

use crate::list;

const MIB: u64 = 1024 * 1024;

/// A broker uses the default. A simulation shrinks it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Settings {
    /// A segment is written at this size. Its last batch may exceed it.
    pub segment_bytes: u64,
    /// A segment of this size is written after `small_segment_age`.
    pub small_segment_bytes: u64,
    pub small_segment_age: Duration,
    /// A segment of any size is written at this age.
    pub segment_age: Duration,
    /// The store's intervals must not be larger, except by their last batch.
    pub block_bytes: u64,
    /// Maximum time between the appends of a block, in milliseconds.
    pub block_ms: i64,
    pub group_size: usize,
    /// A follower that lacks more of the archive starts from the tail (R34).
    pub catch_up_bytes: u64,
    /// Interval for noticing changes. Pauses and retries are multiples of it.
    pub tick: Duration,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            segment_bytes: 16 * MIB,
            small_segment_bytes: MIB,
            small_segment_age: Duration::from_mins(10),
            segment_age: Duration::from_hours(24),
            block_bytes: MIB / 4,
            block_ms: 600_000,
            group_size: list::GROUP_SIZE,
            catch_up_bytes: 256 * MIB,
            tick: Duration::from_millis(100),
        }
    }
}

impl Settings {
    /// Shrinks segments so that one partition's uploads leave a quarter of this memory to others.
    #[must_use]
    pub fn within(mut self, upload_bytes: u64) -> Self {
        self.segment_bytes = self.segment_bytes.min(upload_bytes / 4).max(1);
        self
    }

    /// Returns the bytes that one partition uploads at once.
    pub(super) const fn turn_bytes(&self) -> u64 {
        3 * self.segment_bytes
    }

    /// Returns the interval for checking a condition that no event reports.
    pub(super) fn pause(&self) -> Duration {
        10 * self.tick
    }
}
