//! A deterministic model of a store's disk: one sequence of writes across all partitions, with no
//! threads, clock or randomness.
//!
//! 1. [`Disk::enqueue`] queues a write. It is not readable yet.
//! 2. [`Disk::write_next`] performs the oldest queued write, which makes it readable.
//! 3. A sync makes durable everything that was written when the sync began ([`Disk::begin_sync`],
//!    [`Disk::end_sync`]). Writes continue during a sync.
//! 4. A crash keeps the durable writes and some of the oldest unsynced writes ([`Disk::crash`]). So
//!    a prefix of the write sequence survives, across all partitions.
//!
//! A truncation acts as a barrier. Until it is synced, no later write is performed and the new log
//! end is not reported.
//!
//! The driver decides when each step happens, and how many unsynced writes survive a crash.

use std::collections::{BTreeMap, VecDeque};
use std::fmt::Display;
use std::ops::Range;

use tidelog_types::advice::Explanation;
use tidelog_types::mutant::{self, Mutant};
use tidelog_types::transaction::aborts_below;
use tidelog_types::{
    Abort, BatchInfo, EpochEntry, LeaderEpoch, LogInterval, LogIntervals, LogTail, Offset, PartitionLog,
    ProducerId, ProducerState,
};

use crate::{Progress, StoreError};

/// A batch as stored in the disk model. The user of the model chooses the representation. Clones
/// share their payload.
pub trait StoredBatch: Clone {
    /// The batch's header.
    fn info(&self) -> &BatchInfo;
}

/// A change to one partition's log. [`LogStore`](crate::LogStore) documents each operation.
#[derive(Debug, Clone)]
pub enum Write<B> {
    /// Adds batches at the log end.
    Append {
        /// At least one batch. The first starts at the log end, and the rest follow without gaps.
        batches: Vec<B>,
        /// Leader epochs that begin with these batches.
        epochs: Vec<EpochEntry>,
        /// State of the changed producers after these batches.
        producers: Vec<ProducerState>,
        /// The notes of these batches' abort markers.
        aborts: Vec<Abort>,
        /// Wall-clock time, in milliseconds since 1970.
        append_ms: i64,
    },
    /// Removes everything from an offset on.
    Truncate {
        /// The new log end. A batch that spans this offset is removed too.
        to: Offset,
        /// State of the changed producers after the truncation.
        producers: Vec<ProducerState>,
        /// Producers whose state is removed entirely.
        forgotten: Vec<ProducerId>,
    },
    /// Advances the log start.
    Trim(Offset),
    /// Empties the log.
    ResetLog {
        /// The new log start and log end.
        start: Offset,
        /// The complete new producer state.
        producers: Vec<ProducerState>,
    },
    /// Replaces stored batches. Each new batch replaces the batches whose offsets it covers. The
    /// new batches are in offset order.
    Replace(Vec<B>),
    /// Checkpoints the high watermark.
    Checkpoint(Offset),
}

impl<B> Write<B> {
    /// True if this write must be synced before it is reported and before any later write is
    /// performed.
    const fn is_barrier(&self) -> bool {
        matches!(self, Self::Truncate { .. } | Self::ResetLog { .. })
    }
}

/// The progress to report after a sync. Report `written` before `durable`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SyncProgress<P> {
    /// The written end after a truncation. It is reported only once the truncation is durable.
    pub written: Option<Progress<P>>,
    /// The progress that became durable.
    pub durable: Vec<Progress<P>>,
}

/// The disk of one data directory. `P` identifies a partition and is never reused. `B` is the batch
/// type.
#[derive(Debug, Clone)]
pub struct Disk<P, B> {
    queued: VecDeque<(P, Write<B>)>,
    /// Total number of writes enqueued.
    enqueued: u64,
    /// The logs with all performed writes applied.
    written: BTreeMap<P, Log<B>>,
    /// The logs with only synced writes applied, as the worst crash would leave them.
    durable: BTreeMap<P, Log<B>>,
    /// Writes that are in `written` but not in `durable`, oldest first.
    unsynced: VecDeque<(P, Write<B>)>,
    /// Number of unsynced writes that the sync in progress covers.
    syncing: Option<usize>,
    /// True if the last unsynced write is a truncation or reset, which blocks later writes until it
    /// is synced.
    is_blocked: bool,
    /// The log start that was last requested for each partition. Offsets below it become unreadable
    /// immediately, even while the trim is still queued.
    requested_starts: BTreeMap<P, Offset>,
}

impl<P, B> Default for Disk<P, B> {
    fn default() -> Self {
        Self {
            queued: VecDeque::new(),
            enqueued: 0,
            written: BTreeMap::new(),
            durable: BTreeMap::new(),
            unsynced: VecDeque::new(),
            syncing: None,
            is_blocked: false,
            requested_starts: BTreeMap::new(),
        }
    }
}

impl<P: Copy + Ord + Display, B: StoredBatch> Disk<P, B> {
    /// The partitions, in order.
    pub fn partitions(&self) -> impl Iterator<Item = P> {
        self.written.keys().copied()
    }

    /// True if the partition exists.
    pub fn contains(&self, partition: P) -> bool {
        self.written.contains_key(&partition)
    }

    /// Creates an empty partition, immediately and durably. Queued and unsynced writes are not
    /// affected. To model a store that flushes those writes before a creation, the caller must
    /// flush them itself.
    ///
    /// # Panics
    /// If the partition already exists.
    pub fn create(&mut self, partition: P) {
        assert!(!self.contains(partition), "{partition} must be created only once");
        self.written.insert(partition, Log::default());
        self.durable.insert(partition, Log::default());
    }

    /// Deletes a partition, immediately and durably. Its queued and unsynced writes have no effect.
    pub fn delete(&mut self, partition: P) {
        self.written.remove(&partition);
        self.durable.remove(&partition);
        self.requested_starts.remove(&partition);
        // They must not reach a later log of the same partition. This write changes nothing, but
        // keeps their place in the sequence.
        let pending = self.queued.iter_mut().chain(&mut self.unsynced);
        for (_, write) in pending.filter(|(other, _)| *other == partition) {
            *write = Write::Replace(Vec::new());
        }
    }

    /// Returns the state of a partition's written log, or `None` if the partition does not exist.
    pub fn load(&self, partition: P) -> Option<PartitionLog> {
        self.written.get(&partition).map(Log::load)
    }

    /// Returns the first readable offset: the log start, or a higher one from a trim that is still
    /// queued. Returns 0 if the partition does not exist.
    pub fn readable_start(&self, partition: P) -> Offset {
        let start = self.written.get(&partition).map(|log| log.start);
        start
            .max(self.requested_starts.get(&partition).copied())
            .unwrap_or_default()
    }

    /// Returns the written batches that overlap the offset range `from..until`. Skips batches that
    /// end at or below [`Disk::readable_start`].
    pub fn read(&self, partition: P, from: Offset, until: Offset) -> impl Iterator<Item = &B> {
        self.read_dated(partition, from, until).map(|(batch, _)| batch)
    }

    /// Like `read`, but also returns each batch's append time in milliseconds since 1970.
    pub fn read_dated(&self, partition: P, from: Offset, until: Offset) -> impl Iterator<Item = (&B, i64)> {
        let from = from.max(self.readable_start(partition));
        let log = self.written.get(&partition).filter(|_| from < until);
        log.into_iter().flat_map(move |log| log.read(from, until))
    }

    /// Returns the written notes of the aborts that overlap `from..until`.
    pub fn aborts(&self, partition: P, from: Offset, until: Offset) -> Vec<Abort> {
        let from = from.max(self.readable_start(partition));
        let notes = self.written.get(&partition).into_iter();
        let notes = notes.flat_map(|log| log.aborts.range(from..).map(|(_, note)| *note));
        aborts_below(notes, until)
    }

    /// Every written batch of a partition, oldest first.
    pub fn batches(&self, partition: P) -> impl Iterator<Item = &B> {
        self.written
            .get(&partition)
            .into_iter()
            .flat_map(|log| &log.batches)
            .map(|(batch, _)| batch)
    }

    /// Returns the total size of the batches from [`Disk::readable_start`] on, in bytes.
    pub fn size_bytes(&self, partition: P) -> u64 {
        let batches = self.read(partition, Offset::ZERO, Offset::MAX);
        batches.map(|batch| u64::from(batch.info().size_bytes)).sum()
    }

    /// Returns up to `max` of the oldest intervals of a partition. In this model each batch is one
    /// interval, and the last batch is the tail. Batches below [`Disk::readable_start`] are
    /// excluded, so a trim takes effect here while it is still queued.
    pub fn intervals(&self, partition: P, max: usize) -> LogIntervals {
        let mut result = LogIntervals::default();
        let mut max_timestamp_ms = i64::MIN;
        for (batch, append_ms) in self.read_dated(partition, Offset::ZERO, Offset::MAX) {
            let info = batch.info();
            let size_bytes = u64::from(info.size_bytes);
            max_timestamp_ms = max_timestamp_ms.max(info.max_timestamp_ms);
            result.size_bytes += size_bytes;
            result.intervals.push(LogInterval {
                last_batch: info.base_offset,
                append_ms,
                max_timestamp_ms,
                size_bytes,
            });
        }
        let last = result.intervals.pop();
        if result.intervals.len() <= max {
            result.tail = Some(LogTail {
                append_ms: last.map_or(i64::MAX, |last| last.append_ms),
                max_timestamp_ms,
                size_bytes: last.map_or(0, |last| last.size_bytes),
            });
        }
        result.intervals.truncate(max);
        result
    }

    /// Queues a write. Writes are performed in queue order.
    pub fn enqueue(&mut self, partition: P, write: Write<B>) {
        if self.contains(partition) {
            let requested_starts = self.requested_starts.entry(partition).or_default();
            match write {
                Write::Trim(log_start) => *requested_starts = log_start.max(*requested_starts),
                Write::ResetLog { start, .. } => *requested_starts = start,
                Write::Append { .. } | Write::Truncate { .. } | Write::Replace(_) | Write::Checkpoint(_) => {}
            }
        }
        self.queued.push_back((partition, write));
        self.enqueued += 1;
    }

    /// Returns the total number of writes enqueued so far.
    pub const fn enqueued(&self) -> u64 {
        self.enqueued
    }

    /// True if the first `writes` enqueued writes are durable.
    pub fn has_synced(&self, writes: u64) -> bool {
        let rest = self.queued.len() + self.unsynced.len();
        self.enqueued - rest as u64 >= writes
    }

    /// Returns the size of the queued batches, in bytes.
    pub fn queued_bytes(&self) -> usize {
        let batches = self.queued.iter().flat_map(|(_, write)| match write {
            Write::Append { batches, .. } | Write::Replace(batches) => batches.as_slice(),
            _ => &[],
        });
        batches.map(|batch| batch.info().size_bytes as usize).sum()
    }

    /// Drops all queued writes, as a failed store does.
    pub fn forget_queued(&mut self) {
        self.queued.clear();
    }

    /// Returns the number of performed writes that a crash may lose.
    pub fn unsynced_writes(&self) -> usize {
        self.unsynced.len()
    }

    /// True if a write is queued and is not blocked by an unsynced truncation or reset.
    pub fn may_write(&self) -> bool {
        !self.queued.is_empty() && !self.is_blocked
    }

    /// True if a queued write is blocked by an unsynced truncation or reset.
    pub fn is_held_up(&self) -> bool {
        !self.queued.is_empty() && self.is_blocked
    }

    /// True if there are unsynced writes and no sync is in progress.
    pub fn may_sync(&self) -> bool {
        self.syncing.is_none() && !self.unsynced.is_empty()
    }

    /// True if a sync is in progress.
    pub fn is_syncing(&self) -> bool {
        self.syncing.is_some()
    }

    /// Performs the oldest queued write, if allowed ([`Disk::may_write`]). Returns the progress to
    /// report. A write to a partition that does not exist has no effect.
    ///
    /// # Errors
    /// If an append leaves a gap or starts inside the log, or if a replacement batch does not
    /// exactly cover existing batches. Nothing is written in that case.
    pub fn write_next(&mut self) -> Result<Option<Progress<P>>, StoreError> {
        if self.is_blocked {
            return Ok(None);
        }
        let Some((partition, write)) = self.queued.pop_front() else {
            return Ok(None);
        };
        let progress = perform(&mut self.written, partition, &write)?;
        self.is_blocked = write.is_barrier();
        self.unsynced.push_back((partition, write));
        Ok(progress.filter(|_| !self.is_blocked))
    }

    /// Begins a sync of everything that is written.
    pub fn begin_sync(&mut self) {
        self.syncing = Some(self.unsynced.len());
    }

    /// Completes the sync in progress, if any. The writes that it covers become durable.
    pub fn end_sync(&mut self) -> SyncProgress<P> {
        let count = self.syncing.take().unwrap_or(0);
        self.make_durable(count)
    }

    /// Simulates a crash. The oldest `kept` unsynced writes become durable. All other unsynced
    /// writes and all queued writes are lost.
    ///
    /// # Panics
    /// If a surviving log ends below its checkpointed high watermark. A real store would refuse to
    /// open such a log.
    pub fn crash(&mut self, kept: usize) {
        self.make_durable(kept.min(self.unsynced.len()));
        self.check_opens();
        *self = Self {
            written: self.durable.clone(),
            durable: std::mem::take(&mut self.durable),
            ..Self::default()
        };
    }

    /// Writes and syncs everything, like a clean shutdown. Nothing is reported.
    ///
    /// # Errors
    /// See [`Disk::write_next`].
    ///
    /// # Panics
    /// See [`Disk::crash`].
    pub fn close(&mut self) -> Result<(), StoreError> {
        loop {
            while self.may_write() {
                self.write_next()?;
            }
            self.make_durable(self.unsynced.len());
            self.syncing = None;
            if self.queued.is_empty() {
                self.check_opens();
                return Ok(());
            }
        }
    }

    /// Asserts that no log ends below its checkpointed high watermark, as a store does when it
    /// opens.
    fn check_opens(&self) {
        for (partition, log) in &self.durable {
            let (noted, end) = (log.high_watermark, log.end);
            assert!(
                noted <= end,
                "{partition} ends at offset {end}, below its committed offset {noted}"
            );
        }
    }

    fn make_durable(&mut self, count: usize) -> SyncProgress<P> {
        let (mut written, mut durable) = (None, Vec::new());
        for (partition, write) in self.unsynced.drain(..count) {
            let progress = perform(&mut self.durable, partition, &write)
                .expect("the operation already succeeded on the written state");
            if write.is_barrier() {
                written = progress;
            }
            durable.extend(progress);
        }
        // The write that blocks is the last one.
        self.is_blocked &= !self.unsynced.is_empty();
        SyncProgress {
            written,
            durable: Progress::merged(durable),
        }
    }
}

/// Performs a write. Returns the resulting log start and end, or `None` for a replacement or
/// checkpoint, which are not reported.
fn perform<P: Copy + Ord + Display, B: StoredBatch>(
    logs: &mut BTreeMap<P, Log<B>>,
    partition: P,
    write: &Write<B>,
) -> Result<Option<Progress<P>>, StoreError> {
    let Some(log) = logs.get_mut(&partition) else {
        return Ok(None);
    };
    let is_reported = match write {
        Write::Append {
            batches,
            epochs,
            producers,
            aborts,
            append_ms,
        } => {
            log.append(partition, batches, *append_ms)?;
            log.aborts.extend(aborts.iter().map(|note| (note.marker, *note)));
            let begun = epochs.iter().map(|entry| (entry.epoch, entry.start_offset));
            log.epochs.extend(begun);
            log.remember(producers);
            true
        }
        Write::Truncate {
            to,
            producers,
            forgotten,
        } => {
            log.truncate(*to);
            log.remember(producers);
            for producer in forgotten {
                log.producers.remove(producer);
            }
            true
        }
        Write::Trim(log_start) => {
            log.trim(*log_start);
            true
        }
        Write::ResetLog { start, producers } => {
            *log = Log {
                start: *start,
                end: *start,
                high_watermark: *start,
                ..Log::default()
            };
            log.remember(producers);
            true
        }
        Write::Replace(batches) => {
            log.replace(partition, batches)?;
            false
        }
        Write::Checkpoint(offset) => {
            log.high_watermark = *offset;
            false
        }
    };
    Ok(is_reported.then_some(Progress {
        partition,
        log_start: log.start,
        end: log.end,
    }))
}

/// One partition's log.
#[derive(Debug, Clone)]
struct Log<B> {
    start: Offset,
    end: Offset,
    high_watermark: Offset,
    /// The batches, each with its append time.
    batches: VecDeque<(B, i64)>,
    epochs: BTreeMap<LeaderEpoch, Offset>,
    producers: BTreeMap<ProducerId, ProducerState>,
    /// The notes of aborts, by their markers' offsets.
    aborts: BTreeMap<Offset, Abort>,
}

impl<B> Default for Log<B> {
    fn default() -> Self {
        Self {
            start: Offset::ZERO,
            end: Offset::ZERO,
            high_watermark: Offset::ZERO,
            batches: VecDeque::new(),
            epochs: BTreeMap::new(),
            producers: BTreeMap::new(),
            aborts: BTreeMap::new(),
        }
    }
}

impl<B: StoredBatch> Log<B> {
    fn append(&mut self, partition: impl Display, batches: &[B], append_ms: i64) -> Result<(), StoreError> {
        let mut end = self.end;
        for info in batches.iter().map(StoredBatch::info) {
            if !info.continues(self.start, end) {
                return Err(StoreError::Failed(Explanation::new(
                    format!(
                        "internal error: an append to {partition} begins at offset {}, but the log ends at \
                     offset {end}",
                        info.base_offset
                    ),
                    "please report this bug",
                )));
            }
            end = info.end_offset();
        }
        self.end = end;
        let dated = batches.iter().map(|batch| (batch.clone(), append_ms));
        self.batches.extend(dated);
        Ok(())
    }

    fn remember(&mut self, producers: &[ProducerState]) {
        self.producers
            .extend(producers.iter().map(|state| (state.id, state.clone())));
    }

    fn truncate(&mut self, to: Offset) {
        if to >= self.end {
            return;
        }
        let to = to.max(self.start);
        let mut end = to;
        while let Some((last, _)) = self
            .batches
            .pop_back_if(|(batch, _)| batch.info().end_offset() > to)
        {
            end = end.min(last.info().base_offset);
        }
        self.end = end.max(self.start);
        self.epochs.retain(|_, start| *start < self.end);
        if !mutant::is_on(Mutant::KeepCutAborts) {
            self.aborts.split_off(&self.end);
        }
        self.high_watermark = self.high_watermark.min(self.end);
    }

    fn trim(&mut self, log_start: Offset) {
        self.start = log_start.clamp(self.start, self.end);
        let start = self.start;
        self.aborts = self.aborts.split_off(&start);
        while self
            .batches
            .pop_front_if(|(batch, _)| batch.info().end_offset() <= start)
            .is_some()
        {}
    }

    fn replace(&mut self, partition: impl Display, batches: &[B]) -> Result<(), StoreError> {
        let places: Option<Vec<_>> = batches.iter().map(|batch| self.place_of(batch.info())).collect();
        let Some(places) = places else {
            return Err(StoreError::Failed(Explanation::new(
                format!("internal error: compacting {partition} produced a batch with the wrong offsets"),
                "please report this bug",
            )));
        };
        // Go backwards, so that the indices of earlier batches stay valid.
        for (batch, place) in batches.iter().zip(places).rev() {
            let append_ms = self.batches[place.start].1;
            self.batches.drain(place.start + 1..place.end);
            self.batches[place.start] = (batch.clone(), append_ms);
            let offsets = batch.info().base_offset..batch.info().end_offset();
            self.aborts.retain(|marker, _| !offsets.contains(marker));
        }
        Ok(())
    }

    /// Returns the index range of the batches that cover exactly the offsets of `info`.
    fn place_of(&self, info: &BatchInfo) -> Option<Range<usize>> {
        let at = |offset: Offset| {
            let found = self
                .batches
                .binary_search_by_key(&offset, |(batch, _)| batch.info().base_offset);
            found.ok()
        };
        let start = at(info.base_offset)?;
        let end = if info.end_offset() == self.end {
            self.batches.len()
        } else {
            at(info.end_offset())?
        };
        Some(start..end)
    }

    fn load(&self) -> PartitionLog {
        let entry = |(&epoch, &start_offset)| EpochEntry { epoch, start_offset };
        let mut log = PartitionLog {
            log_start: self.start,
            log_end: self.end,
            high_watermark: self.high_watermark,
            epochs: self.epochs.iter().map(entry).collect(),
            producers: self.producers.values().cloned().collect(),
            aborts_end: self
                .aborts
                .keys()
                .next_back()
                .map_or(Offset::ZERO, |marker| marker.next()),
        };
        log.normalize();
        log
    }

    fn read(&self, from: Offset, until: Offset) -> impl Iterator<Item = (&B, i64)> {
        let first = self
            .batches
            .partition_point(|(batch, _)| batch.info().end_offset() <= from);
        let wanted = self.batches.range(first..).map(|(batch, at)| (batch, *at));
        wanted.take_while(move |(batch, _)| batch.info().base_offset < until)
    }
}
