//! Retention: decides which part of a leader's log exceeds its topic's time or size limit (Kafka's
//! `retention.ms` and `retention.bytes`).
//!
//! The store divides a log into *intervals*, which are runs of adjacent batches with a known size
//! and append time. The newest batches, which belong to no interval yet, are the *tail*.
//!
//! 1. The driver begins a [`Check`](crate::retention_check::Check), reads the log's intervals, and
//!    finishes it.
//! 2. [`plan`] returns the new log start, and when to check the log again.
//! 3. The driver advances the log start, provided that the leader epoch is unchanged
//!    ([`Replica::trim`](crate::Replica::trim)). Followers adopt the new log start, and never apply
//!    retention on their own.
//!
//! A record's age counts from its append, not from its timestamp. Imported historical records are
//! thus kept as long as new records, and a timestamp in the year 2262 does not keep a record
//! longer.
//!
//! Retention deletes whole intervals, but keeps the last batch of the newest deleted interval. It
//! never deletes records too early, and keeps at most one interval more than the limits require.

use std::collections::{BTreeMap, BTreeSet};

use tidelog_types::mutant::{self, Mutant};
use tidelog_types::{LogInterval, LogIntervals, Offset, TopicIdPartition, UNKNOWN_APPEND_MS};

use crate::fetch_result::LeaderProgress;

/// Number of a log's intervals examined in one check.
pub const INTERVALS_PER_CHECK: usize = 512;
/// Maximum bytes deleted in one check, unless a single interval is larger.
const MAX_STEP_BYTES: u64 = 1024 * 1024 * 1024;
/// Limits how often a log is checked for expired records: the minimum pause between two checks is
/// the retention time divided by this number.
const CHECKS_PER_RETENTION: i64 = 100;
/// If the wall clock differs by more than this many milliseconds between two calls of `is_due`, in
/// either direction, it is assumed to have jumped.
const JUMP_MS: u64 = 60_000;
/// Lower and upper bound on the minimum pause between two time-based checks, in milliseconds.
const PAUSE_MS: (i64, i64) = (500, 60_000);

/// The retention settings of a topic. The default keeps everything forever.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Policy {
    /// Time that records are kept after their append, in milliseconds. `None` means forever.
    pub ms: Option<i64>,
    /// Size limit of the log, in bytes. Old records are deleted only as long as at least this much
    /// remains. `None` means no size limit.
    pub bytes: Option<u64>,
}

/// The result of a retention check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Plan {
    /// The records to delete, if any.
    pub expired: Option<ExpiredRange>,
    /// The next check of the log, or `None` to check when its high watermark moves.
    pub next: Option<NextCheck>,
}

/// The oldest part of a log, to be deleted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ExpiredRange {
    /// The new log start: a batch's base offset, or the high watermark.
    pub log_start: Offset,
    /// Size of the deleted part in bytes, accurate to within one interval.
    pub size_bytes: u64,
    /// The reason for the deletion.
    pub reason: Reason,
}

/// The reason why retention deletes records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reason {
    /// The records are older than `retention.ms`.
    Time,
    /// The log is larger than `retention.bytes`.
    Size,
}

/// The time of a retention check, in milliseconds since 1970.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Moment {
    /// Time at which the check begins.
    pub now_ms: i64,
    /// Time of this broker's first retention check. It stands for the append time of batches that
    /// have none, because they were appended before the broker knew the cluster time or were stored
    /// without a time. It is never earlier than their real append time.
    pub since_ms: i64,
}

impl Moment {
    /// Returns an upper bound on an append time, substituting `since_ms` if it is unknown.
    pub fn known_ms(self, append_ms: i64) -> i64 {
        if append_ms >= UNKNOWN_APPEND_MS {
            self.since_ms
        } else {
            append_ms
        }
    }
}

/// The time and the log size that trigger the next retention check of a log, whichever is reached
/// first.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NextCheck {
    /// Wall-clock time in milliseconds since 1970, or [`i64::MAX`] for never.
    pub at_ms: i64,
    /// Log size in bytes, or [`u64::MAX`] for never.
    pub at_bytes: u64,
}

impl NextCheck {
    /// No check until the partition is explicitly rescheduled.
    pub const NEVER: Self = Self {
        at_ms: i64::MAX,
        at_bytes: u64::MAX,
    };
    const SOON: Self = Self {
        at_ms: i64::MIN,
        ..Self::NEVER
    };

    /// Returns a check in the first round after this moment's.
    pub const fn after(moment: Moment) -> Self {
        Self {
            at_ms: moment.now_ms.saturating_add(1),
            ..Self::NEVER
        }
    }
}

/// Decides which part of a log to delete at `moment`. `bounds` must have been read before `log`.
pub fn plan(log: &LogIntervals, bounds: LeaderProgress, policy: Policy, moment: Moment) -> Plan {
    plan_with_hold(log, bounds, policy, moment, |_| Offset::MAX)
}

/// Like [`plan`], but `retention.ms` keeps the records from the offset that `hold` returns.
/// `retention.bytes` does not wait. `hold` is called only if there are records to delete by age,
/// and gets the offset after the last of them.
pub fn plan_with_hold(
    log: &LogIntervals,
    bounds: LeaderProgress,
    policy: Policy,
    moment: Moment,
    hold: impl FnOnce(Offset) -> Offset,
) -> Plan {
    let mut aged = policy
        .ms
        .map_or(Deletion::NOTHING, |ms| expired_by_time(log, ms, moment));
    let aged_until = cut(log, bounds, aged).0;
    if aged_until > bounds.log_start {
        aged = aged.below(log, bounds.high_watermark, hold(aged_until));
    }
    let surplus = policy.bytes.map_or(Deletion::NOTHING, |bytes| {
        expired_by_size(log, bytes, bounds.high_watermark)
    });
    let (deletion, reason) = if aged >= surplus {
        (aged, Reason::Time)
    } else {
        (surplus, Reason::Size)
    };
    let (log_start, size_bytes, is_all) = cut(log, bounds, deletion);
    let expired = (log_start > bounds.log_start).then_some(ExpiredRange {
        log_start,
        size_bytes,
        reason,
    });
    // If all committed records are deleted, nothing more can expire until the high watermark moves.
    let next = if log_start >= bounds.high_watermark {
        None
    } else if is_all {
        next_check(log, deletion, policy, moment)
    } else {
        Some(NextCheck::SOON)
    };
    Plan { expired, next }
}

/// Returns the first start of an interval's last batch from which a log has at most `size_bytes`,
/// or [`Offset::MAX`] if these intervals do not reach that far.
pub fn start_for_size(log: &LogIntervals, log_start: Offset, size_bytes: u64) -> Offset {
    let (mut start, mut rest) = (log_start, log.size_bytes);
    for interval in log.intervals.iter().filter(|one| one.last_batch > log_start) {
        if rest > size_bytes {
            (start, rest) = (interval.last_batch, rest.saturating_sub(interval.size_bytes));
        }
    }
    if rest > size_bytes || size_bytes == 0 {
        Offset::MAX
    } else {
        start
    }
}

/// Returns the append time for replicated batches. It is the leader's append time, so that
/// replicating a log preserves its age. It is capped at `now_ms`, in case the leader's clock is
/// ahead.
pub fn copied_ms(leader_ms: Option<i64>, now_ms: i64) -> i64 {
    leader_ms.map_or(now_ms, |reported| reported.min(now_ms))
}

/// The extent of a deletion: how many of the log's oldest intervals it covers, and whether it also
/// covers the batches after the last interval (the tail).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Deletion {
    intervals: usize,
    tail: bool,
}

impl Deletion {
    const NOTHING: Self = Self {
        intervals: 0,
        tail: false,
    };

    /// Returns the part of this deletion that keeps the records from `kept` on.
    fn below(self, log: &LogIntervals, high_watermark: Offset, kept: Offset) -> Self {
        if kept >= high_watermark {
            return self;
        }
        let intervals = log.intervals.iter().take(self.intervals);
        Self {
            intervals: intervals
                .take_while(|interval| interval.last_batch <= kept)
                .count(),
            tail: false,
        }
    }
}

/// Returns the part of the log that was appended more than `ms` ago.
///
/// If an interval's append time lies in the future, it was appended while the clock was ahead, so
/// its real age is unknown. Such an interval is deleted together with the next interval that is
/// known to be old. The same applies to an interval without an append time.
fn expired_by_time(log: &LogIntervals, ms: i64, moment: Moment) -> Deletion {
    let now_ms = moment.now_ms;
    let is_old = |append_ms: i64| append_ms.saturating_add(ms) < now_ms;
    let mut deletion = Deletion::NOTHING;
    for (interval, number) in log.intervals.iter().zip(1..) {
        let is_known = interval.append_ms < UNKNOWN_APPEND_MS;
        let append_ms = since(moment.known_ms(interval.append_ms), interval.max_timestamp_ms);
        if is_old(append_ms) {
            deletion.intervals = number;
        } else if is_known && append_ms <= now_ms {
            return deletion;
        }
    }
    deletion.tail = log.tail.is_some_and(|tail| {
        if tail.size_bytes == 0 {
            // An empty store proves no age. Its records may have been evicted to the bucket.
            let has_age = deletion.intervals > 0 || mutant::is_on(Mutant::ExpireAcrossEviction);
            return has_age && deletion.intervals == log.intervals.len();
        }
        is_old(since(moment.known_ms(tail.append_ms), tail.max_timestamp_ms))
    });
    if deletion.tail {
        deletion.intervals = log.intervals.len();
    }
    deletion
}

fn since(append_ms: i64, max_timestamp_ms: i64) -> i64 {
    if mutant::is_on(Mutant::ExpireByTimestamp) {
        max_timestamp_ms
    } else {
        append_ms
    }
}

/// Returns the oldest intervals that can be deleted while the log keeps at least `bytes`. The last
/// committed batch is kept.
fn expired_by_size(log: &LogIntervals, bytes: u64, high_watermark: Offset) -> Deletion {
    let mut rest = log.size_bytes;
    let without = |interval: &&LogInterval| {
        rest = rest.saturating_sub(interval.size_bytes);
        rest >= bytes && interval.last_batch < high_watermark
    };
    Deletion {
        intervals: log.intervals.iter().take_while(without).count(),
        tail: false,
    }
}

/// Returns the new log start, the number of bytes deleted, and whether that completes `deletion`. A
/// deletion larger than `MAX_STEP_BYTES` is spread over several checks.
fn cut(log: &LogIntervals, bounds: LeaderProgress, deletion: Deletion) -> (Offset, u64, bool) {
    let committed = |offset: Offset| {
        if mutant::is_on(Mutant::DeleteUncommitted) {
            offset
        } else {
            offset.min(bounds.high_watermark)
        }
    };
    let (mut log_start, mut size_bytes) = (bounds.log_start, 0_u64);
    // Skip an interval of which only the last batch remains, at the log start. An earlier check
    // deleted the rest of it and already counted its size.
    let going = log.intervals.iter().take(deletion.intervals);
    for interval in going.filter(|interval| interval.last_batch > bounds.log_start) {
        let more = size_bytes.saturating_add(interval.size_bytes);
        if size_bytes > 0 && more > MAX_STEP_BYTES {
            return (log_start, size_bytes, false);
        }
        (log_start, size_bytes) = (committed(interval.last_batch), more);
    }
    if let Some(tail) = log.tail.filter(|_| deletion.tail) {
        log_start = log_start.max(bounds.high_watermark);
        size_bytes = size_bytes.saturating_add(tail.size_bytes);
    }
    // The deletion is incomplete if it covers all intervals examined and the log has more.
    let is_all = log.tail.is_some() || deletion.intervals < log.intervals.len();
    (log_start, size_bytes, is_all)
}

/// Returns the time and the log size at which the oldest data left by `deletion` may become
/// deletable. Returns `None` if no data is left.
fn next_check(log: &LogIntervals, deletion: Deletion, policy: Policy, moment: Moment) -> Option<NextCheck> {
    let at_ms = match policy.ms {
        Some(ms) => {
            let old_ms = oldest_ms(log, deletion, moment)?.saturating_add(ms);
            // The data expires one millisecond after `old_ms`.
            let next_ms = moment.now_ms.saturating_add(pause_ms(ms));
            old_ms.saturating_add(1).max(next_ms)
        }
        None => i64::MAX,
    };
    // Also count the last deleted interval. Its last batch stays in the log, so its size is still
    // included in the log size until that batch is deleted too.
    let first = deletion.intervals.saturating_sub(1);
    let counted = log.intervals.iter().take(deletion.intervals + 1).skip(first);
    let first_bytes: u64 = counted.map(|interval| interval.size_bytes).sum();
    let at_bytes = policy
        .bytes
        .map_or(u64::MAX, |bytes| bytes.saturating_add(first_bytes.max(1)));
    Some(NextCheck { at_ms, at_bytes })
}

pub(crate) fn pause_ms(retention_ms: i64) -> i64 {
    (retention_ms / CHECKS_PER_RETENTION).clamp(PAUSE_MS.0, PAUSE_MS.1)
}

/// Returns the append time of the oldest data left by `deletion`. Intervals whose append time lies
/// in the future are skipped, because they are deleted together with the data after them.
fn oldest_ms(log: &LogIntervals, deletion: Deletion, moment: Moment) -> Option<i64> {
    let intervals = log.intervals[deletion.intervals..].iter();
    let tail = log.tail.filter(|tail| tail.size_bytes > 0 && !deletion.tail);
    let ages = intervals
        .map(|interval| interval.append_ms)
        .chain(tail.map(|tail| tail.append_ms))
        .map(|append_ms| moment.known_ms(append_ms));
    ages.clone()
        .find(|ms| *ms <= moment.now_ms)
        .or_else(|| ages.min())
}

/// Schedules retention checks for the partitions that a broker leads. Between checks, a partition's
/// only cost is its entry in this schedule. A partition with an empty log has no entry.
#[derive(Debug, Default)]
pub struct RetentionSchedule {
    waiting: BTreeMap<TopicIdPartition, NextCheck>,
    by_time: BTreeSet<(i64, TopicIdPartition)>,
    /// Time at which the first check was due.
    since_ms: Option<i64>,
    /// The time most recently passed to `is_due`.
    now_ms: Option<i64>,
}

impl RetentionSchedule {
    /// Schedules a check as soon as possible. Call this when this broker becomes the partition's
    /// leader, or when the topic's settings change.
    pub fn soon(&mut self, partition: TopicIdPartition) {
        self.put(partition, NextCheck::SOON);
    }

    /// Removes a partition that this broker no longer leads, or that is being checked.
    pub fn forget(&mut self, partition: TopicIdPartition) {
        if let Some(before) = self.waiting.remove(&partition) {
            self.by_time.remove(&(before.at_ms, partition));
        }
    }

    /// Reports that a partition's high watermark moved, and that its log now has `size_bytes`.
    pub fn moved(&mut self, partition: TopicIdPartition, size_bytes: u64) {
        let waiting = self.waiting.get(&partition);
        if waiting.is_none_or(|next| size_bytes >= next.at_bytes) {
            self.soon(partition);
        }
    }

    /// True if a check is due. Call this about once a second. If the time has jumped since the last
    /// call, the clock was changed, and all time-based checks become due now.
    pub fn is_due(&mut self, now_ms: i64) -> bool {
        let jump_ms = now_ms.saturating_sub(self.now_ms.replace(now_ms).unwrap_or(now_ms));
        if jump_ms.unsigned_abs() > JUMP_MS {
            self.since_ms = self.since_ms.map(|since_ms| since_ms.saturating_add(jump_ms));
            let timed: Vec<_> = self.by_time.iter().map(|(_, partition)| *partition).collect();
            for partition in timed {
                self.soon(partition);
            }
        }
        self.by_time.first().is_some_and(|(at_ms, _)| *at_ms <= now_ms)
    }

    /// Removes and returns a partition whose check is due. The caller performs the check and
    /// reports it with [`RetentionSchedule::checked`].
    pub fn take_due(&mut self, now_ms: i64) -> Option<(TopicIdPartition, Moment)> {
        let (_, partition) = *self.by_time.first().filter(|(at_ms, _)| *at_ms <= now_ms)?;
        self.forget(partition);
        let since_ms = *self.since_ms.get_or_insert(now_ms);
        Some((partition, Moment { now_ms, since_ms }))
    }

    /// Schedules the next check after one has finished. If the partition was rescheduled during the
    /// check, that schedule is kept.
    pub fn checked(&mut self, partition: TopicIdPartition, next: Option<NextCheck>) {
        if let Some(next) = next
            && !self.waiting.contains_key(&partition)
        {
            self.put(partition, next);
        }
    }

    fn put(&mut self, partition: TopicIdPartition, next: NextCheck) {
        self.forget(partition);
        self.waiting.insert(partition, next);
        if next.at_ms < i64::MAX {
            self.by_time.insert((next.at_ms, partition));
        }
    }
}

#[cfg(test)]
mod tests;
