//! The log state that a replica has in every role: offsets, epochs and producers.

use std::time::Duration;

use tidelog_types::archive::Archive;
use tidelog_types::mutant::{self, Mutant};
use tidelog_types::{Abort, BatchInfo, EpochEntry, LeaderEpoch, Offset, PartitionLog, ProducerState};

use crate::archived::{self, CompactionMark, CutHold, TierState};
use crate::compaction::CleanableRange;
use crate::effect::Effect;
use crate::fetch_result::LeaderProgress;
use crate::{EpochCache, ProducerTable};

/// The in-memory state of a replica's log. On a leader, the offsets are ordered as follows:
///
/// ```text
/// log start ≤ local start ≤ high watermark ≤ durable end ≤ written end ≤ log end
/// ```
///
/// A follower adopts the leader's high watermark, capped at its own log end. Its high watermark may
/// therefore be past its durable end.
#[derive(Debug, Clone)]
pub struct ReplicaLog {
    pub(crate) local_start: Offset,
    /// A local start that waits for newer metadata (R31), or for the release of a cut.
    pub(crate) deferred_start: Offset,
    /// The log start offset that is on stable storage. Records below it stay deleted even after a
    /// crash.
    pub(crate) durable_start: Offset,
    pub(crate) high_watermark: Offset,
    pub(crate) durable_end: Offset,
    pub(crate) written_end: Offset,
    pub(crate) log_end: Offset,
    pub(crate) epochs: EpochCache,
    pub(crate) producers: ProducerTable,
    /// Offset below which every transaction has a committed marker on this broker's disk (R22).
    stable_offset: Offset,
    /// No aborted batch lies at or above this offset (R23).
    pub(crate) aborts_end: Offset,
    /// Offset below which this replica no longer needs tombstones.
    pub(crate) clean_end: Offset,
    /// Offset below which no replica needs tombstones, so that compaction can remove them.
    pub(crate) delete_horizon: Offset,
    /// Target offset of the last truncation, until the store has reported that truncation as
    /// durable.
    cut: Option<Offset>,
    /// Number of times that committed records were truncated or the log was reset.
    cuts: u64,
    /// `None` unless the partition is tiered.
    pub(crate) tier: Option<Box<TierState>>,
    pub(crate) hold: Option<CutHold>,
    pub(crate) compaction: CompactionMark,
    /// True if the topic has been compacted since this replica was loaded.
    pub(crate) may_be_compacted: bool,
    /// True from a cut inside a merged batch until the log is reset or leads. The lost records may
    /// have superseded older ones, which the leader still has.
    pub(crate) needs_copy: bool,
    appended_bytes: u64,
}

impl ReplicaLog {
    /// Returns the number of offsets that this log lacks of a leader's high watermark.
    pub fn lag_behind(&self, leader: LeaderProgress) -> u64 {
        leader.high_watermark.0.saturating_sub(self.log_end.0)
    }

    /// Creates the state of a log recovered from disk. All of it is durable.
    pub fn recovered(state: PartitionLog, now: Duration) -> Self {
        assert!(
            state.log_start <= state.log_end,
            "the log start offset must not exceed the log end offset"
        );
        let mut log = Self {
            stable_offset: Offset::ZERO,
            aborts_end: state.aborts_end,
            local_start: state.log_start,
            deferred_start: Offset::ZERO,
            durable_start: state.log_start,
            high_watermark: state.high_watermark.clamp(state.log_start, state.log_end),
            durable_end: state.log_end,
            written_end: state.log_end,
            log_end: state.log_end,
            epochs: EpochCache::new(state.epochs, state.log_start),
            producers: ProducerTable::recovered(state.producers, state.log_end, now),
            clean_end: Offset::ZERO,
            delete_horizon: Offset::ZERO,
            cut: None,
            cuts: 0,
            tier: None,
            hold: None,
            compaction: CompactionMark::default(),
            may_be_compacted: false,
            needs_copy: false,
            appended_bytes: 0,
        };
        log.stabilize();
        log
    }

    /// Returns the first readable offset, which may be only in the bucket (R32).
    pub fn log_start(&self) -> Offset {
        let Some(tier) = &self.tier else {
            return self.local_start;
        };
        let start = tier.archive.start.max(tier.raised_start).min(self.high_watermark);
        if tier.archive.is_evictable {
            start
        } else {
            start.max(self.local_start)
        }
    }

    /// Returns the first offset on this broker's disk.
    pub fn local_start(&self) -> Offset {
        self.local_start
    }

    /// Returns the archive in this broker's applied metadata, if the partition is tiered.
    pub fn archive(&self) -> Option<Archive> {
        self.tier.as_ref().map(|tier| tier.archive)
    }

    /// See [`archived::continues`].
    pub fn continues(&self, end: Offset, last_epoch: Option<LeaderEpoch>) -> bool {
        archived::continues(&self.epochs, self.local_start..self.log_end, end, last_epoch)
    }

    /// True unless the log fails R35.
    pub fn continues_archive(&self) -> bool {
        self.archive()
            .is_none_or(|archive| self.continues(archive.end, archive.live_epoch()))
    }

    /// Returns the size of all batches that were appended since this replica was loaded.
    pub fn appended_bytes(&self) -> u64 {
        self.appended_bytes
    }

    /// Estimates how much of this log's `size_bytes` a new replica would copy (R34).
    pub fn copy_bytes(&self, size_bytes: u64) -> u64 {
        let Some(tier) = self.tier.as_ref().filter(|tier| !tier.keeps_all()) else {
            return size_bytes;
        };
        let all = self.log_end.distance_from(self.local_start).max(1);
        let tail = self.log_end.0.saturating_sub(tier.archive.end.0).min(all);
        (u128::from(size_bytes) * u128::from(tail) / u128::from(all)) as u64
    }

    pub fn compaction(&self) -> CompactionMark {
        self.compaction
    }

    /// Returns the offset below which this replica needs no tombstones.
    pub fn clean_end(&self) -> Offset {
        self.clean_end
    }

    /// On a leader, true if the bucket may have records that compaction has erased here.
    pub fn awaits_erasure(&self) -> bool {
        self.tier
            .as_ref()
            .is_some_and(|tier| tier.archived_erasures < self.compaction.erasures)
    }

    /// Returns the offset up to which consumers may read.
    pub fn high_watermark(&self) -> Offset {
        self.high_watermark
    }

    /// Returns the offset up to which committed readers may read (R22).
    pub fn stable_offset(&self) -> Offset {
        self.stable_offset
    }

    /// Moves the stable offset forward; never back. On a follower, the high watermark may cover a
    /// marker whose note is not stored yet.
    fn stabilize(&mut self) {
        let settled = self.high_watermark.min(self.durable_end);
        self.producers.settle(settled);
        let first = self.producers.first_unstable(self.local_start);
        let stable = first.map_or(settled, |first| first.min(settled));
        self.stable_offset = self.stable_offset.max(stable).max(self.local_start);
    }

    /// Returns the offset up to which the log is on this broker's stable storage.
    pub fn durable_end(&self) -> Offset {
        self.durable_end
    }

    /// Returns the offset up to which followers may read.
    pub fn written_end(&self) -> Offset {
        self.written_end
    }

    /// The offset that the next record gets.
    pub fn log_end(&self) -> Offset {
        self.log_end
    }

    /// The leader-epoch cache.
    pub fn epochs(&self) -> &EpochCache {
        &self.epochs
    }

    /// The idempotent producers that wrote to the log, as of its end.
    pub fn producers(&self) -> &ProducerTable {
        &self.producers
    }

    /// Returns the offsets that a leader sends to its followers.
    pub(crate) const fn leader_progress(&self) -> LeaderProgress {
        LeaderProgress {
            high_watermark: self.high_watermark,
            log_start: self.local_start,
            delete_horizon: self.delete_horizon,
        }
    }

    /// Returns the range that may be [compacted](crate::compaction).
    pub(crate) fn cleanable_range(&self) -> CleanableRange {
        let committed = if mutant::is_on(Mutant::CompactUncommitted) {
            self.log_end
        } else if mutant::is_on(Mutant::CompactOpenTransactions) {
            self.high_watermark
        } else {
            self.stable_offset
        };
        let hold = self.hold.filter(|_| !mutant::is_on(Mutant::CompactPastCut));
        let committed = hold.map_or(committed, |hold| committed.min(hold.cleanable_end));
        CleanableRange {
            log_start: self.local_start,
            // A follower's high watermark may be past what it has written.
            until: committed.min(self.durable_end),
            delete_horizon: hold
                .map_or(Offset::MAX, |hold| hold.delete_horizon)
                .min(self.delete_horizon),
            cuts: self.cuts,
        }
    }

    /// True if all enqueued appends, trims and truncations are durable, so that no report from the
    /// store is outstanding.
    pub(crate) fn is_quiet(&self) -> bool {
        self.durable_end == self.log_end && self.durable_start == self.local_start && self.cut.is_none()
    }

    /// True if a crash may bring back records that lie beyond the durable end.
    pub(crate) fn is_truncating(&self) -> bool {
        self.cut.is_some_and(|to| to <= self.durable_end)
    }

    /// Adopts the end of a truncation that has also removed the batch around its offset, if the
    /// store's report `end` shows that. Such a batch is merged and so was committed, although a
    /// restart has lost the high watermark that showed it.
    pub(crate) fn adopt_lower_cut(&mut self, end: Offset, effects: &mut Vec<Effect>) {
        if self.is_truncating() && self.cut == Some(self.log_end) && end < self.log_end {
            effects.push(Effect::TruncatedCommitted {
                new_end: end,
                high_watermark: self.log_end,
            });
            self.needs_copy = true;
            self.epochs.truncate(end);
            (self.log_end, self.written_end, self.durable_end) = (end, end, end);
            self.high_watermark = self.high_watermark.min(end);
            self.stable_offset = self.stable_offset.min(end);
            self.cut = Some(end);
            self.lose_compaction();
        }
    }

    /// Handles the store's report that the log is durable up to `end`. Returns true if this report
    /// shows that a pending truncation has become durable.
    pub(crate) fn end_cut(&mut self, end: Offset) -> bool {
        self.cut.take_if(|to| *to <= end).is_some()
    }

    /// Records a batch that is enqueued at the log end. Returns the epoch that it begins and the
    /// note of the batches that it aborts.
    pub(crate) fn push(&mut self, batch: &BatchInfo, now: Duration) -> (Option<EpochEntry>, Option<Abort>) {
        assert!(
            batch.continues(self.local_start, self.log_end),
            "a batch must begin at the log end offset"
        );
        let abort = self.producers.replay(batch, now);
        if abort.is_some() {
            self.aborts_end = batch.end_offset();
        }
        if batch.base_offset < self.local_start {
            // The batch starts below the log start, so some of its records were deleted. Only
            // committed records are deleted, so the batch must be committed.
            self.producers.committed(batch.end_offset());
        }
        let readable = BatchInfo {
            base_offset: self.log_end,
            ..*batch
        };
        self.log_end = batch.end_offset();
        self.appended_bytes += u64::from(batch.size_bytes);
        (self.epochs.replay(&readable), abort)
    }

    /// Moves the written end; an older report changes nothing.
    pub(crate) fn written(&mut self, end: Offset) -> bool {
        let moved = end > self.written_end;
        self.written_end = self.written_end.max(end.min(self.log_end));
        if mutant::is_on(Mutant::AcknowledgeBeforeSync) {
            self.durable_end = self.durable_end.max(self.written_end);
        }
        moved
    }

    /// Moves the durable end; an older report changes nothing.
    pub(crate) fn durable(&mut self, end: Offset) -> bool {
        let moved = end > self.durable_end;
        self.durable_end = self.durable_end.max(end.min(self.log_end));
        // Durable data is also written, whichever of the two reports arrived first.
        self.written_end = self.written_end.max(self.durable_end);
        self.stabilize();
        moved
    }

    /// Advances the durable log start. An older report changes nothing.
    pub(crate) fn start_durable(&mut self, log_start: Offset) -> bool {
        let moved = log_start > self.durable_start;
        self.durable_start = self.durable_start.max(log_start.min(self.local_start));
        moved
    }

    /// Raises the delete horizon, but not past this replica's own clean end. A higher value from
    /// the leader would be based on a clean end that this replica reported for an earlier state of
    /// its log.
    pub(crate) fn raise_delete_horizon(&mut self, to: Offset) {
        self.delete_horizon = self.delete_horizon.max(to.min(self.clean_end));
    }

    /// Moves the high watermark forward; never back.
    pub(crate) fn advance_high_watermark(&mut self, to: Offset, effects: &mut Vec<Effect>) {
        if to > self.high_watermark {
            assert!(to <= self.log_end, "the high watermark must be within the log");
            self.high_watermark = to;
            self.producers.committed(to);
            self.stabilize();
            effects.push(Effect::HighWatermark(to));
        }
    }

    /// Truncates the log. This is allowed only while no write is in progress. Otherwise a late
    /// durability report for the removed records could be mistaken for a report on the records that
    /// replace them.
    pub(crate) fn truncate(
        &mut self,
        to: Offset,
        changes: crate::producers::ProducerChanges,
        effects: &mut Vec<Effect>,
    ) {
        assert!(
            self.is_quiet(),
            "R5: a log must not be truncated while writes are in flight"
        );
        let below = self.high_watermark > to;
        if !mutant::is_on(Mutant::StaleEpochCache) {
            self.epochs.truncate(to);
        }
        self.log_end = to;
        self.written_end = to;
        self.durable_end = to;
        self.cut = Some(to);
        effects.push(Effect::Truncate {
            to,
            producers: changes.changed,
            forgotten: changes.forgotten,
        });
        if below {
            effects.push(Effect::TruncatedCommitted {
                new_end: to,
                high_watermark: self.high_watermark,
            });
            self.high_watermark = to;
            self.deferred_start = Offset::ZERO;
            self.lose_compaction();
            self.stable_offset = Offset::ZERO;
            self.stabilize();
        }
        self.aborts_end = self.aborts_end.min(to);
    }

    /// Invalidates the compaction state, because the records that it was based on are gone.
    pub(crate) const fn lose_compaction(&mut self) {
        self.cuts += 1;
        self.compaction.until = Offset::ZERO;
        self.clean_end = Offset::ZERO;
        self.delete_horizon = Offset::ZERO;
    }

    /// Empties the log and restarts it at `start`, with the producers there if they are known.
    pub(crate) fn reset(
        &mut self,
        start: Offset,
        producers: Option<Vec<ProducerState>>,
        now: Duration,
        effects: &mut Vec<Effect>,
    ) {
        assert!(
            self.is_quiet(),
            "R5: a log must not be reset while writes are in flight"
        );
        let producers = match producers.filter(|_| !mutant::is_on(Mutant::ResetWithoutProducers)) {
            Some(known) => {
                self.producers = ProducerTable::recovered(known.clone(), start, now);
                known
            }
            None => self.producers.reset(start),
        };
        self.deferred_start = Offset::ZERO;
        self.epochs.clear();
        self.local_start = start;
        self.log_end = start;
        self.written_end = start;
        // Until the reset is durable, a crash may restore the old log. Report nothing as durable,
        // so that no other replica relies on it.
        self.durable_end = Offset::ZERO;
        self.durable_start = Offset::ZERO;
        self.high_watermark = start;
        (self.stable_offset, self.aborts_end) = (start, Offset::ZERO);
        (self.cut, self.needs_copy) = (Some(start), false);
        self.lose_compaction();
        effects.push(Effect::ResetLog { start, producers });
    }

    /// Returns the highest local start that the archive (R31) and a cut allow.
    pub(crate) fn trim_limit(&self) -> Offset {
        let held = self.hold.map_or(Offset::MAX, |hold| hold.kept_from);
        let tier = self.tier.as_ref();
        tier.map_or(held, |tier| tier.trim_limit().min(held).max(tier.archive.start))
    }

    /// Advances the local start, at most to the high watermark. The part beyond the limit is
    /// deferred.
    pub(crate) fn trim(&mut self, log_start: Offset, effects: &mut Vec<Effect>) {
        let log_start = if mutant::is_on(Mutant::DeleteUncommitted) {
            log_start.min(self.log_end)
        } else {
            log_start.min(self.high_watermark)
        };
        self.deferred_start = self.deferred_start.max(log_start);
        let log_start = log_start.min(self.trim_limit());
        if log_start > self.local_start {
            self.local_start = log_start;
            self.epochs.trim(log_start);
            self.stabilize();
            effects.push(Effect::Trim { log_start });
        }
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use tidelog_types::BatchKind;

    use super::*;

    pub(crate) fn batch(base: u64, count: u64, epoch: u32) -> BatchInfo {
        BatchInfo {
            base_offset: Offset(base),
            last_offset: Offset(base + count - 1),
            leader_epoch: LeaderEpoch(epoch),
            max_timestamp_ms: 0,
            size_bytes: 100,
            producer: None,
            kind: BatchKind::Plain,
        }
    }

    #[test]
    fn late_reports_change_nothing() {
        let mut log = ReplicaLog::recovered(PartitionLog::default(), Duration::ZERO);
        log.push(&batch(0, 5, 1), Duration::ZERO);
        assert!(log.durable(Offset(5)));
        assert!(!log.written(Offset(3)));
        assert!(!log.durable(Offset(4)));
        assert_eq!((log.durable_end(), log.written_end()), (Offset(5), Offset(5)));
    }

    #[test]
    fn a_recovered_high_watermark_lies_within_the_log() {
        let state = PartitionLog {
            log_end: Offset(5),
            high_watermark: Offset(9),
            ..PartitionLog::default()
        };
        assert_eq!(
            ReplicaLog::recovered(state, Duration::ZERO).high_watermark(),
            Offset(5)
        );
    }

    #[test]
    fn trim_stops_at_high_watermark() {
        let state = PartitionLog {
            log_end: Offset(9),
            high_watermark: Offset(5),
            ..PartitionLog::default()
        };
        let mut log = ReplicaLog::recovered(state, Duration::ZERO);
        let mut effects = Vec::new();
        log.trim(Offset(8), &mut effects);
        log.trim(Offset(3), &mut effects);
        assert_eq!(effects, [Effect::Trim { log_start: Offset(5) }]);
    }
}
