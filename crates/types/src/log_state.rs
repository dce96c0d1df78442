//! The state of a partition's log besides its batches. The `replica` crate holds the rules that
//! change it. `storage` persists it in the same write as the batches that it derives from.

use std::collections::VecDeque;

use crate::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, Sequence, TransactionTrace};

/// The state of a partition's log: bounds, leader epochs and producers.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct PartitionLog {
    /// The first readable offset.
    pub log_start: Offset,
    /// The offset after the last batch.
    pub log_end: Offset,
    /// The last checkpointed high watermark, at most `log_end`.
    pub high_watermark: Offset,
    /// The leader-epoch cache, in ascending order.
    pub epochs: Vec<EpochEntry>,
    /// Idempotent producers, by id.
    pub producers: Vec<ProducerState>,
    /// The offset after the newest marker that has an [`Abort`](crate::Abort) note, or 0.
    pub aborts_end: Offset,
}

impl PartitionLog {
    /// Makes the high watermark and the epoch cache consistent with the log's bounds, since they
    /// may have been stored at different times. Clamps the high watermark to the bounds, and drops
    /// the epochs that end below the log start. The epoch that contains the log start is changed to
    /// begin at the log start.
    pub fn normalize(&mut self) {
        self.high_watermark = self.high_watermark.max(self.log_start).min(self.log_end);
        if self.aborts_end <= self.log_start {
            self.aborts_end = Offset::ZERO;
        }
        let later = self
            .epochs
            .partition_point(|entry| entry.start_offset <= self.log_start);
        if later > 0 {
            self.epochs.drain(..later - 1);
            self.epochs[0].start_offset = self.log_start;
        }
    }
}

/// A log divided into intervals of adjacent batches, with the size and append time of each
/// interval. Retention decisions are based on these intervals.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct LogIntervals {
    /// Size of the whole log in bytes, including the tail and any intervals that were not
    /// requested.
    pub size_bytes: u64,
    /// The oldest intervals, starting with the one that contains the log start.
    pub intervals: Vec<LogInterval>,
    /// The batches after the last interval, or `None` if the log has more intervals than were
    /// requested.
    pub tail: Option<LogTail>,
}

/// Placeholder for an unknown append time: the last day of the year 9999, in milliseconds since
/// 1970.
pub const UNKNOWN_APPEND_MS: i64 = 253_402_214_400_000;

/// The bounds on the append times of some batches, in milliseconds since 1970.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AppendTimes {
    /// No batch was appended earlier.
    pub since_ms: Option<i64>,
    /// No batch was appended later.
    pub until_ms: Option<i64>,
}

impl AppendTimes {
    /// Allows any time up to now.
    pub const UNKNOWN: Self = Self {
        since_ms: None,
        until_ms: None,
    };
    /// A record may be on its way this long, or its producer's clock this far off.
    const SLACK_MS: i64 = 2000;

    /// Returns the time at which one of the records was appended. Its timestamp only chooses within
    /// the bounds. One that lies outside says nothing, so the record gets the latest possible time.
    pub fn of_record(self, timestamp_ms: i64, now_ms: i64) -> i64 {
        if crate::mutant::is_on(crate::Mutant::AgeByTimestamp) {
            return timestamp_ms;
        }
        let latest_ms = self.until_ms.map_or(now_ms, |until_ms| until_ms.min(now_ms));
        let earliest_ms = self.since_ms.unwrap_or(0).min(latest_ms);
        if timestamp_ms < (earliest_ms - Self::SLACK_MS).max(0) {
            return latest_ms;
        }
        timestamp_ms.clamp(earliest_ms, latest_ms)
    }
}

/// A run of adjacent batches in a log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogInterval {
    /// Base offset of the interval's last batch.
    pub last_batch: Offset,
    /// Upper bound on the append time of the interval's last batch, in milliseconds since 1970.
    /// [`UNKNOWN_APPEND_MS`] if unknown.
    pub append_ms: i64,
    /// Largest timestamp of all records up to the end of the interval, in milliseconds since 1970.
    pub max_timestamp_ms: i64,
    /// Total size of the interval's batches, in bytes.
    pub size_bytes: u64,
}

/// The newest batches of a log, which belong to no interval yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogTail {
    /// Upper bound on the append time of the log's last batch, in milliseconds since 1970.
    /// [`UNKNOWN_APPEND_MS`] if unknown.
    pub append_ms: i64,
    /// Largest record timestamp in the whole log, in milliseconds since 1970.
    pub max_timestamp_ms: i64,
    /// Total size of the tail's batches in bytes, or 0 if there are none.
    pub size_bytes: u64,
}

/// The start of a leader epoch in a log. A list of these entries, ascending in both fields, is the
/// leader-epoch cache (KIP-101).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct EpochEntry {
    /// The leader epoch.
    pub epoch: LeaderEpoch,
    /// The first offset appended in this epoch.
    pub start_offset: Offset,
}

/// The state that a log keeps for one idempotent producer (R9).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProducerState {
    /// The producer's id.
    pub id: ProducerId,
    /// The producer's newest epoch in the log.
    pub epoch: ProducerEpoch,
    /// The producer's newest batches in that epoch, oldest first. Holds at most
    /// [`ProducerState::REMEMBERED_BATCHES`], and none if only a marker has that epoch.
    pub batches: VecDeque<RememberedBatch>,
    /// Largest timestamp of the newest batch, in milliseconds since 1970. It determines when this
    /// state may expire.
    pub last_timestamp_ms: i64,
    /// The producer's transactions in this log.
    pub transaction: TransactionTrace,
}

impl ProducerState {
    /// Number of batches remembered per producer, as in Kafka. It equals the maximum that an
    /// idempotent producer has in flight.
    pub const REMEMBERED_BATCHES: usize = 5;
}

/// Metadata of a recent batch, kept to recognise duplicates.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RememberedBatch {
    /// Sequence of the batch's first record.
    pub base_sequence: Sequence,
    /// Offset of the batch's first record.
    pub base_offset: Offset,
    /// Offset of the batch's last record.
    pub last_offset: Offset,
    /// Largest timestamp in the batch, in milliseconds since 1970.
    pub timestamp_ms: i64,
}

impl RememberedBatch {
    /// Sequence of its last record.
    pub fn last_sequence(&self) -> Sequence {
        self.base_sequence
            .advanced_by(self.last_offset.distance_from(self.base_offset))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timestamp_only_chooses_within_the_append_times() {
        let times = AppendTimes {
            since_ms: Some(50_000),
            until_ms: Some(60_000),
        };
        let found = [55_000, 49_000, 10_000, -1, 900_000].map(|stamp_ms| times.of_record(stamp_ms, 70_000));
        assert_eq!(found, [55_000, 50_000, 60_000, 60_000, 60_000]);
        let found = [5, -1, 900_000].map(|stamp_ms| AppendTimes::UNKNOWN.of_record(stamp_ms, 70_000));
        assert_eq!(found, [5, 70_000, 70_000]);
    }
}
