//! Log compaction: keeps only the newest record of each key (Kafka's `cleanup.policy=compact`).
//!
//! Each replica compacts its own log, whether it is a leader or a follower. It compacts only
//! records that are committed and on its own disk. A follower that replicates a compacted log
//! receives the compacted batches.
//!
//! 1. A log [is due](CleanerState::is_due) for a compaction pass when enough has been appended
//!    since the last pass.
//! 2. The driver gets the [cleanable range](crate::Replica::cleanable_range). It reads the new
//!    records and [adds](OffsetMap::note) the newest offset of each key to a map, until the map is
//!    full or all new records are read.
//! 3. If the pass is [worthwhile](Policy::is_worth), the driver reads the log from its start up to
//!    the last record in the map. [`OffsetMap::keeps`] decides which records stay.
//! 4. Each compacted batch replaces the original and keeps its offsets, provided that the original
//!    is [still in the log](CleanableRange::still_has). Adjacent batches without records are
//!    [merged into one header](emptied).
//!
//! A pass may stop at any point, because every batch that it writes is valid on its own.
//!
//! A tombstone (a record without a value) deletes its key, and is eventually removed itself. Before
//! that, it must reach every replica and every reader that has an older value of the key:
//!
//! 1. Each replica [tracks](CleanerState::clean_end) how long each part of its log has been
//!    compacted. It [reports](crate::Replica::cleaned_to) its *clean end*: the offset below which
//!    the log has held no superseded record for `delete.retention.ms`.
//! 2. The *delete horizon* is the lowest clean end of all replicas, including dead ones. The leader
//!    sends it to the followers, and each replica's next pass removes the tombstones below it.
//!
//! A pass ends at the stable offset (R24). It empties aborted batches and makes committed ones
//! plain, so a replay of the compacted part needs no marker. A marker then goes like a tombstone.
//!
//! The last record of a log is always kept until more records follow it. Some Kafka clients advance
//! their position only when they receive a record, and would otherwise fetch the end of the log
//! endlessly.

pub mod emptied;

use std::collections::{HashMap, VecDeque};

use tidelog_types::mutant::{self, Mutant};
use tidelog_types::{BatchInfo, Offset};

use crate::producers::NeededStamps;
use crate::retention::Moment;
use crate::transactions::AbortedBatches;

/// Hash of a record's key. It must be unpredictable, because a collision would lose a record.
pub type KeyHash = (u64, u64);

/// The compaction settings of a topic.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Policy {
    /// Minimum share of a log that must be uncompacted before a pass runs, from 0 to 1
    /// (`min.cleanable.dirty.ratio`).
    pub dirty_ratio: f64,
    /// Minimum time that records are kept after their append, in milliseconds
    /// (`min.compaction.lag.ms`).
    pub lag_ms: i64,
    /// Maximum time that any record may stay uncompacted, regardless of the dirty ratio, in
    /// milliseconds (`max.compaction.lag.ms`). `None` means no limit.
    pub max_lag_ms: Option<i64>,
    /// Time that readers have to see a tombstone, in milliseconds (`delete.retention.ms`).
    pub delete_retention_ms: i64,
    /// The log's newest records that stay beyond `lag_ms`.
    pub spared: Option<SparedTail>,
}

/// The newest records, as far as they are within both limits. Programs made for Kafka rely on them:
/// one may ignore the records of a failed checkpoint, and then needs the values before those.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SparedTail {
    pub lag_ms: i64,
    pub bytes: u64,
}

impl SparedTail {
    pub const DEFAULT: Self = Self {
        lag_ms: 3_600_000,
        bytes: 64 * 1024 * 1024,
    };
}

/// Granularity of tracking how long the log has been compacted: the end of the compacted range is
/// sampled at most this many times per `delete.retention.ms`.
const STEPS: i64 = 16;

impl Policy {
    /// True if a batch appended at `append_ms`, with `later_bytes` after it in the log, is old
    /// enough to compact. If the append time or the current time (`moment`) is unknown, this is
    /// true only if no lag applies.
    pub fn is_old(self, (append_ms, later_bytes): (Option<i64>, u64), moment: Option<Moment>) -> bool {
        let lag_ms = self.lag_before(later_bytes);
        let known = append_ms.zip(moment);
        lag_ms == 0
            || known.is_some_and(|(append_ms, moment)| {
                moment.known_ms(append_ms).saturating_add(lag_ms) <= moment.now_ms
            })
    }

    /// Returns the minimum age of a batch that has `later_bytes` after it, in milliseconds.
    pub fn lag_before(self, later_bytes: u64) -> i64 {
        let spared = self.spared.filter(|spared| later_bytes < spared.bytes);
        spared.map_or(self.lag_ms, |spared| spared.lag_ms.max(self.lag_ms))
    }

    /// True if a pass over a log of `size_bytes` is worthwhile. `newest` holds the keys collected
    /// from `noted_bytes` of new batches. Only those batches count, because any later batches may
    /// not be compacted yet.
    pub fn is_worth(self, newest: &OffsetMap, noted_bytes: u64, size_bytes: u64) -> bool {
        newest.is_full || self.is_enough(noted_bytes, size_bytes)
    }

    fn is_enough(self, new_bytes: u64, size_bytes: u64) -> bool {
        new_bytes > 0 && new_bytes as f64 >= self.dirty_ratio * size_bytes as f64
    }
}

/// The part of a log that may be compacted, at one point in time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CleanableRange {
    /// The log start.
    pub log_start: Offset,
    /// Everything below this offset is stable and on this broker's stable storage.
    pub until: Offset,
    /// Tombstones below this offset may be removed.
    pub delete_horizon: Offset,
    /// Number of times that committed records were truncated or repaired, or the log was reset,
    /// since the replica was created.
    pub cuts: u64,
}

impl CleanableRange {
    /// True if a batch that was in the log when the range `before` was taken is still in the log.
    pub fn still_has(&self, before: &Self, batch: &BatchInfo) -> bool {
        self.cuts == before.cuts && !self.has_trimmed(before, batch)
    }

    /// True if, since `before` was taken, the log start has moved to the middle of `batch`, which
    /// was to replace several batches. The replacement is then skipped, so the batches after the
    /// log start keep their records and the pass is wasted.
    pub fn starts_within(&self, before: &Self, batch: &BatchInfo) -> bool {
        self.has_trimmed(before, batch) && self.log_start < batch.end_offset()
    }

    fn has_trimmed(&self, before: &Self, batch: &BatchInfo) -> bool {
        self.log_start > batch.base_offset.max(before.log_start)
    }
}

/// The result of the compaction passes so far on one log. It is not persisted, so each log is
/// scanned once after a restart.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct CleanerState {
    /// The log start at the last pass.
    log_start: Offset,
    until: Offset,
    /// Statistics of the compacted log below `until`.
    left: RetainedStats,
    cuts: u64,
    /// True if the last pass stopped early because its key map was full.
    is_cut_short: bool,
    /// Time at which uncompacted records were first seen.
    new_since_ms: Option<i64>,
    /// Time before which all appended records are known to be compacted.
    compacted_ms: Option<i64>,
    /// Append time after which records were too young to compact at the last check.
    young_since_ms: Option<i64>,
    /// Successive end offsets of the compacted range, in ascending order, each with the time at
    /// which it was first seen.
    since: VecDeque<(Offset, i64)>,
}

/// Statistics of the data that remains after a pass.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct RetainedStats {
    /// Total size in bytes.
    pub size_bytes: u64,
    /// Approximate size of the tombstones, in bytes.
    pub deletions_bytes: u64,
    /// Offset after the last tombstone.
    pub deletions_end: Offset,
    /// Size of the batches that could not be decoded, in bytes. They may still contain superseded
    /// records or tombstones.
    pub unread_bytes: u64,
}

impl RetainedStats {
    /// Adds the statistics of the next range of batches.
    pub fn add(&mut self, next: &Self) {
        self.size_bytes += next.size_bytes;
        self.deletions_bytes += next.deletions_bytes;
        self.deletions_end = self.deletions_end.max(next.deletions_end);
        self.unread_bytes += next.unread_bytes;
    }

    /// Counts a marker that a later pass may remove.
    pub fn note_marker(&mut self, marker: &BatchInfo) {
        self.deletions_bytes += u64::from(marker.size_bytes);
        self.deletions_end = self.deletions_end.max(marker.end_offset());
    }

    /// Counts a record that the pass keeps. Only tombstones affect the statistics. `bytes` is the
    /// record's approximate size.
    pub fn note(&mut self, newest: &OffsetMap, record: Record, bytes: usize) {
        if record.is_deletion && record.key.is_some() && !newest.is_last(record) {
            self.deletions_bytes += bytes as u64;
            self.deletions_end = self.deletions_end.max(record.offset.next());
        }
    }
}

impl CleanerState {
    /// Returns the policy to use for this check. It is `policy` with the dirty ratio set to 0 if
    /// records have been uncompacted for longer than `max.compaction.lag.ms`, or if the last pass
    /// stopped because its key map was full. Call this on every check, before
    /// [`CleanerState::is_due`].
    pub fn effective_policy(
        &mut self,
        policy: Policy,
        cleanable: &CleanableRange,
        now_ms: Option<i64>,
    ) -> Policy {
        // Cap the minimum lag at 90 % of `max.compaction.lag.ms` here. Otherwise, if the two lags
        // are equal, the records that one pass skips as too young would be overdue at once, and
        // passes would run back to back.
        let max_ms = policy.max_lag_ms.unwrap_or(i64::MAX) / 10 * 9;
        self.young_since_ms = now_ms.map(|now_ms| now_ms.saturating_sub(policy.lag_before(0).min(max_ms)));
        let at_once = Policy {
            dirty_ratio: 0.0,
            ..policy
        };
        if self.is_cut_short {
            return at_once;
        }
        if cleanable.until <= self.from(cleanable) {
            (self.new_since_ms, self.compacted_ms) = (None, now_ms);
        } else if let Some(now_ms) = now_ms {
            let since_ms = self.new_since_ms.map_or(now_ms, |since_ms| since_ms.min(now_ms));
            self.new_since_ms = Some(since_ms);
            let is_late = |max_ms: i64| since_ms.saturating_add(max_ms) <= now_ms;
            if policy.max_lag_ms.is_some_and(is_late) {
                return at_once;
            }
        }
        policy
    }

    /// True if enough of a log of `size_bytes` is uncompacted or consists of removable tombstones.
    pub fn is_due(&self, size_bytes: u64, cleanable: &CleanableRange, policy: Policy) -> bool {
        let is_any_settled = cleanable.until > self.from(cleanable);
        let new_bytes = if is_any_settled {
            // Count at least one byte: there are new records, even if the estimated size of the
            // compacted part suggests otherwise.
            size_bytes
                .saturating_sub(self.left_bytes(cleanable))
                .max(1)
                .min(size_bytes)
        } else {
            0
        };
        policy.is_enough(new_bytes + self.outdated_bytes(cleanable), size_bytes)
    }

    /// Estimates how many of the bytes that the last pass kept are still in the log. Retention may
    /// have removed the oldest of them since.
    pub fn left_bytes(&self, cleanable: &CleanableRange) -> u64 {
        if self.cuts != cleanable.cuts {
            return 0;
        }
        let all = self.until.distance_from(self.log_start);
        let rest = self.until.distance_from(cleanable.log_start.max(self.log_start));
        (self.left.size_bytes as f64 * rest as f64 / all.max(1) as f64) as u64
    }

    /// Returns the size of the tombstones in the compacted range that may now be removed, in bytes.
    pub fn outdated_bytes(&self, cleanable: &CleanableRange) -> u64 {
        if self.left.deletions_end <= cleanable.delete_horizon {
            self.left.deletions_bytes
        } else {
            0
        }
    }

    /// Returns the offset below which the log has held no superseded record for
    /// `delete.retention.ms`. Call this periodically, because the age of a newly compacted range is
    /// counted only from the first call after its pass.
    pub fn clean_end(&mut self, cleanable: &CleanableRange, now_ms: i64, policy: Policy) -> Offset {
        if self.cuts != cleanable.cuts || self.left.unread_bytes > 0 {
            self.since.clear();
            return Offset::ZERO;
        }
        // If the clock has jumped back, drop the entries with future timestamps instead of waiting
        // for the clock to catch up.
        while self.since.pop_back_if(|(_, at_ms)| *at_ms > now_ms).is_some() {}
        let newest = self.since.back().copied();
        let step_ms = policy.delete_retention_ms / STEPS;
        if newest.is_none_or(|(end, at_ms)| end < self.until && at_ms.saturating_add(step_ms) <= now_ms) {
            self.since.push_back((self.until, now_ms));
        }
        let is_old = |at_ms: i64| at_ms.saturating_add(policy.delete_retention_ms) <= now_ms;
        // Keep the newest entry that is old enough, and all entries that are still too young.
        while self.since.get(1).is_some_and(|(_, at_ms)| is_old(*at_ms)) {
            self.since.pop_front();
        }
        let oldest = self.since.front().filter(|(_, at_ms)| is_old(*at_ms));
        oldest.map_or(Offset::ZERO, |(end, _)| *end)
    }

    /// Returns the offset at which the next pass starts collecting keys.
    pub fn from(&self, cleanable: &CleanableRange) -> Offset {
        if self.cuts == cleanable.cuts {
            self.until.max(cleanable.log_start)
        } else {
            cleanable.log_start
        }
    }

    /// Returns the offset below which the last pass left no superseded record, and the offset after
    /// its last tombstone. Returns `None` if the log was cut since, or could not be decoded.
    pub(crate) fn last_pass(&self, cleanable: &CleanableRange) -> Option<(Offset, Offset)> {
        (self.cuts == cleanable.cuts && self.left.unread_bytes == 0)
            .then_some((self.until, self.left.deletions_end))
    }

    /// Records a finished pass. The log is compacted up to [`OffsetMap::until`], and the result is
    /// on stable storage.
    pub fn done(&mut self, cleanable: &CleanableRange, newest: &OffsetMap, left: RetainedStats) {
        if self.cuts != cleanable.cuts {
            self.since.clear();
        }
        self.log_start = cleanable.log_start;
        self.until = newest.until;
        self.new_since_ms = self.young_since_ms.filter(|_| newest.until < cleanable.until);
        self.left = left;
        self.cuts = cleanable.cuts;
        self.is_cut_short = newest.is_full;
        if !newest.is_full {
            self.compacted_ms = self.young_since_ms;
        }
    }

    /// Returns the time from which the log may hold records beyond `max.compaction.lag.ms`. That is
    /// 0 until it is known, as after a start.
    pub fn overdue_ms(&self, policy: Policy) -> i64 {
        let known = self.compacted_ms.zip(policy.max_lag_ms);
        known.map_or(0, |(at_ms, lag_ms)| at_ms.saturating_add(lag_ms))
    }
}

/// Maps each key to the offset of its newest record, for the records that a pass has read so far.
#[derive(Debug)]
pub struct OffsetMap {
    offsets: HashMap<KeyHash, Offset>,
    max_keys: usize,
    from: Offset,
    until: Offset,
    log_end: Offset,
    delete_horizon: Offset,
    is_full: bool,
}

/// The parts of a record that compaction needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Record {
    pub offset: Offset,
    pub key: Option<KeyHash>,
    /// True for a tombstone: a record without a value, which deletes its key.
    pub is_deletion: bool,
}

/// The treatment of a whole batch in a pass (R24).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BatchAction {
    /// [`OffsetMap::keeps`] decides on each record, and the batch leaves its transaction.
    Filter,
    /// It is aborted, or a marker that no replica needs.
    Empty,
    /// It is a marker that a replay needs, or that ends the log.
    Keep,
    /// It is a marker that waits for the delete horizon: see [`RetainedStats::note_marker`].
    Defer,
}

/// True if the keys of this batch count as the newest.
pub fn has_current_keys(batch: &BatchInfo, aborted: &AbortedBatches) -> bool {
    !aborted.covers(batch) || mutant::is_on(Mutant::CountAbortedAsNewest)
}

impl OffsetMap {
    /// Creates an empty map for the given range, with room for `max_keys` (at least 1). Records
    /// below `from` are skipped.
    pub fn new(cleanable: &CleanableRange, from: Offset, max_keys: usize) -> Self {
        Self {
            offsets: HashMap::new(),
            max_keys,
            delete_horizon: cleanable.delete_horizon,
            from,
            until: from,
            log_end: cleanable.until,
            is_full: false,
        }
    }

    /// Adds the next record. Returns false if there is no room for its key. The pass then stops
    /// before that record.
    pub fn note(&mut self, key: Option<KeyHash>, offset: Offset) -> bool {
        if self.is_full {
            return false;
        }
        // The first batch may start below `from`.
        if offset < self.from {
            return true;
        }
        if let Some(key) = key {
            if self.offsets.len() >= self.max_keys && !self.offsets.contains_key(&key) {
                self.is_full = true;
                return false;
            }
            if mutant::is_on(Mutant::KeepOldestOfKey) {
                self.offsets.entry(key).or_insert(offset);
            } else {
                self.offsets.insert(key, offset);
            }
        }
        self.until = offset.next();
        true
    }

    /// Marks everything below `end` as read. `end` is the end of a batch, whose last offsets may
    /// have no records.
    pub fn passed(&mut self, end: Offset) {
        if !self.is_full {
            self.until = self.until.max(end);
        }
    }

    /// Returns the offset up to which this map can compact the log.
    pub fn until(&self) -> Offset {
        self.until
    }

    /// Decides on a batch. `aborted` must cover its offsets.
    pub fn action_for(
        &self,
        batch: &BatchInfo,
        aborted: &AbortedBatches,
        needed: &NeededStamps,
    ) -> BatchAction {
        if aborted.covers(batch) {
            BatchAction::Empty
        } else if !batch.is_marker() {
            BatchAction::Filter
        } else if needed.has(batch) || batch.end_offset() == self.log_end {
            BatchAction::Keep
        } else if batch.base_offset < self.delete_horizon || mutant::is_on(Mutant::DropMarkersEarly) {
            BatchAction::Empty
        } else {
            BatchAction::Defer
        }
    }

    /// True if a record must be kept: its key has no newer record in the map, and it is not a
    /// removable tombstone. Records without a key and the last record of the log are always kept.
    pub fn keeps(&self, record: Record) -> bool {
        let newest = record.key.and_then(|key| self.offsets.get(&key));
        if mutant::is_on(Mutant::KeepOldestOfKey) {
            return newest.is_none_or(|oldest| *oldest >= record.offset);
        }
        newest.is_none_or(|newest| *newest <= record.offset) && !self.is_outdated(record)
    }

    fn is_outdated(&self, record: Record) -> bool {
        let is_below_horizon =
            record.offset < self.delete_horizon || mutant::is_on(Mutant::DropDeletionsEarly);
        record.is_deletion && record.key.is_some() && is_below_horizon && !self.is_last(record)
    }

    /// True if this was the last committed record when the pass began.
    fn is_last(&self, record: Record) -> bool {
        record.offset.next() == self.log_end
    }
}

#[cfg(test)]
mod tests;
