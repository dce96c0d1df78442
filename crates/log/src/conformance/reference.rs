//! Reference model of a store's contents. It is as simple as possible: lists and scans, no index.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use proptest::prelude::*;
use tidelog_types::{
    Abort, EpochEntry, LeaderEpoch, LocalPartition, LogIntervals, Offset, PartitionIndex, PartitionLog,
    ProducerEpoch, ProducerId, ProducerState, RememberedBatch, Sequence, TopicId, TopicIdPartition,
    TransactionTrace,
};
use uuid::Uuid;

use super::batches::{BatchSpec, HEADER_BYTES};
use crate::{Append, BatchToAppend, ReadBatches, Replace, Replacement, ResetLog, Truncate};

/// A randomly drawn step. The partition and offsets that it refers to depend on the current state.
#[derive(Debug, Clone)]
pub(crate) enum Draw {
    Create,
    Delete {
        pick: u8,
    },
    Append {
        pick: u8,
        batches: Vec<(u32, usize, i64)>,
        new_epoch: bool,
        producer: Option<u64>,
    },
    Truncate {
        pick: u8,
        back: u64,
    },
    Trim {
        pick: u8,
        ahead: u64,
    },
    ResetLog {
        pick: u8,
        start: u64,
    },
    /// Merges `count` batches into one. `first` selects the first of those batches.
    Replace {
        pick: u8,
        first: u8,
        count: u8,
        payload_bytes: usize,
    },
    Checkpoint {
        pick: u8,
        back: u64,
    },
    Read {
        pick: u8,
        from: u64,
        length: u64,
        max_bytes: usize,
    },
    Find {
        pick: u8,
        timestamp_ms: i64,
    },
    Restart {
        orderly: bool,
    },
}

/// A concrete step to run on the store.
#[derive(Debug, Clone)]
pub enum Step {
    /// Creates a partition, which must get the given local id.
    Create(TopicIdPartition, LocalPartition),
    /// Deletes a partition with its log.
    Delete(LocalPartition),
    /// See [`LogStore::append`](crate::LogStore::append).
    Append(Append),
    /// See [`LogStore::truncate`](crate::LogStore::truncate).
    Truncate(Truncate),
    /// Advances the log start.
    Trim(LocalPartition, Offset),
    /// See [`LogStore::reset_log`](crate::LogStore::reset_log).
    ResetLog(ResetLog),
    /// See [`LogStore::replace`](crate::LogStore::replace).
    Replace(Replace),
    /// Checkpoints the high watermark.
    Checkpoint(LocalPartition, Offset),
    /// See [`LogStore::read`](crate::LogStore::read).
    Read {
        local: LocalPartition,
        /// The first offset.
        from: Offset,
        /// The end offset, exclusive.
        until: Offset,
        /// Size limit in bytes. It applies only if more than one batch is read.
        max_bytes: usize,
    },
    /// Looks up a timestamp, given in milliseconds.
    Find(LocalPartition, i64),
    /// Stops the store and starts it again.
    Restart {
        /// True if the store is closed cleanly first.
        orderly: bool,
    },
}

pub(crate) fn draws() -> impl Strategy<Value = Draw> {
    let size = prop::sample::select(vec![0usize, 100, 1000, 5000, 70_000]);
    let batches = prop::collection::vec((1u32..12, size, -5i64..40), 1..5);
    let producer = prop::option::of(0u64..4);
    prop_oneof![
        2 => Just(Draw::Create),
        1 => any::<u8>().prop_map(|pick| Draw::Delete { pick }),
        12 => (any::<u8>(), batches, prop::bool::weighted(0.2), producer)
            .prop_map(|(pick, batches, new_epoch, producer)| Draw::Append { pick, batches, new_epoch, producer }),
        3 => (any::<u8>(), 0u64..60).prop_map(|(pick, back)| Draw::Truncate { pick, back }),
        2 => (any::<u8>(), 0u64..40).prop_map(|(pick, ahead)| Draw::Trim { pick, ahead }),
        1 => (any::<u8>(), 0u64..100).prop_map(|(pick, start)| Draw::ResetLog { pick, start }),
        4 => (any::<u8>(), any::<u8>(), 1u8..5, prop::sample::select(vec![0usize, 50, 60_000]))
            .prop_map(|(pick, first, count, payload_bytes)| Draw::Replace { pick, first, count, payload_bytes }),
        2 => (any::<u8>(), 0u64..20).prop_map(|(pick, back)| Draw::Checkpoint { pick, back }),
        5 => (any::<u8>(), 0u64..100, 0u64..100, 0usize..20_000)
            .prop_map(|(pick, from, length, max_bytes)| Draw::Read { pick, from, length, max_bytes }),
        2 => (any::<u8>(), -10i64..300).prop_map(|(pick, timestamp_ms)| Draw::Find { pick, timestamp_ms }),
        1 => any::<bool>().prop_map(|orderly| Draw::Restart { orderly }),
    ]
}

/// The expected state of all partitions.
#[derive(Debug, Clone, Default)]
pub struct Reference {
    /// The logs by local partition id.
    pub logs: BTreeMap<LocalPartition, RefLog>,
    created: u32,
    /// The step that the most recent random `Draw` was turned into.
    pub(crate) last: Option<Step>,
}

/// The expected state of one partition's log.
#[derive(Debug, Clone)]
pub struct RefLog {
    /// The partition that this log replicates.
    pub partition: TopicIdPartition,
    /// The first readable offset.
    pub start: Offset,
    /// The offset after the last batch.
    pub end: Offset,
    high_watermark: Offset,
    /// The log's batches, in offset order.
    pub batches: Vec<BatchToAppend>,
    /// For each base offset, the append time of the latest batch that started there.
    appended: BTreeMap<Offset, i64>,
    /// Base offsets of batches that replaced several others. For such a batch, a store may report a
    /// later append time than that of the first replaced batch.
    merged: BTreeSet<Offset>,
    epochs: Vec<EpochEntry>,
    producers: BTreeMap<ProducerId, ProducerState>,
    /// The notes whose markers are in the log, in the order of their markers.
    pub aborts: Vec<Abort>,
}

impl Reference {
    /// Turns a random `Draw` into a concrete step for the current state, and applies that step.
    pub(crate) fn draw(&mut self, draw: &Draw) {
        self.last = self.concrete(draw);
        if let Some(step) = self.last.clone() {
            self.apply(&step);
        }
    }

    /// Applies a step. Reads and restarts change nothing.
    pub fn apply(&mut self, step: &Step) {
        match step {
            Step::Create(partition, local) => {
                self.created += 1;
                self.logs.insert(*local, RefLog::new(*partition));
            }
            Step::Delete(local) => drop(self.logs.remove(local)),
            Step::Append(append) => self.log(append.partition).append(append),
            Step::Truncate(truncate) => self.log(truncate.partition).truncate(truncate),
            Step::Trim(local, start) => self.log(*local).trim(*start),
            Step::ResetLog(reset) => self.log(reset.partition).reset_log(reset),
            Step::Replace(replace) => self.log(replace.partition).replace(replace),
            Step::Checkpoint(local, offset) => self.log(*local).high_watermark = *offset,
            Step::Read { .. } | Step::Find(..) | Step::Restart { .. } => {}
        }
        for log in self.logs.values_mut() {
            let offsets = log.start..log.end;
            log.aborts.retain(|note| offsets.contains(&note.marker));
        }
    }

    fn log(&mut self, local: LocalPartition) -> &mut RefLog {
        self.logs
            .get_mut(&local)
            .expect("a step names a partition there is")
    }

    fn pick(&self, pick: u8) -> Option<(LocalPartition, &RefLog)> {
        let at = usize::from(pick).checked_rem(self.logs.len())?;
        self.logs.iter().nth(at).map(|(&local, log)| (local, log))
    }

    fn concrete(&self, draw: &Draw) -> Option<Step> {
        Some(match *draw {
            Draw::Create => {
                let partition = PartitionIndex(self.created);
                let partition = TopicIdPartition {
                    topic_id: TopicId(Uuid::from_u128(1)),
                    partition,
                };
                Step::Create(partition, LocalPartition(self.created))
            }
            Draw::Delete { pick } => Step::Delete(self.pick(pick)?.0),
            Draw::Append {
                pick,
                ref batches,
                new_epoch,
                producer,
            } => {
                let (local, log) = self.pick(pick)?;
                Step::Append(log.make_append(local, batches, new_epoch, producer))
            }
            Draw::Truncate { pick, back } => {
                let (local, log) = self.pick(pick)?;
                Step::Truncate(log.make_truncate(local, Offset(log.end.0.saturating_sub(back))))
            }
            Draw::Trim { pick, ahead } => {
                let (local, log) = self.pick(pick)?;
                Step::Trim(local, (log.start + ahead).min(log.end))
            }
            Draw::ResetLog { pick, start } => {
                let (local, log) = self.pick(pick)?;
                Step::ResetLog(log.make_reset_log(local, Offset(start)))
            }
            Draw::Replace {
                pick,
                first,
                count,
                payload_bytes,
            } => {
                let (local, log) = self.pick(pick)?;
                Step::Replace(log.make_replace(local, first.into(), count.into(), payload_bytes)?)
            }
            Draw::Checkpoint { pick, back } => {
                let (local, log) = self.pick(pick)?;
                Step::Checkpoint(local, Offset(log.end.0.saturating_sub(back)))
            }
            Draw::Read {
                pick,
                from,
                length,
                max_bytes,
            } => {
                let from = Offset(from);
                Step::Read {
                    local: self.pick(pick)?.0,
                    from,
                    until: from + length,
                    max_bytes,
                }
            }
            Draw::Find { pick, timestamp_ms } => Step::Find(self.pick(pick)?.0, timestamp_ms),
            Draw::Restart { orderly } => Step::Restart { orderly },
        })
    }
}

impl RefLog {
    fn new(partition: TopicIdPartition) -> Self {
        Self {
            partition,
            start: Offset::ZERO,
            end: Offset::ZERO,
            high_watermark: Offset::ZERO,
            batches: Vec::new(),
            appended: BTreeMap::new(),
            merged: BTreeSet::new(),
            epochs: Vec::new(),
            producers: BTreeMap::new(),
            aborts: Vec::new(),
        }
    }

    /// Builds an append at the log end. Each entry of `batches` describes one batch as (record
    /// count, payload size in bytes, `lead_ms`). The batch's timestamp is its base offset plus
    /// `lead_ms`.
    pub fn make_append(
        &self,
        partition: LocalPartition,
        batches: &[(u32, usize, i64)],
        new_epoch: bool,
        producer: Option<u64>,
    ) -> Append {
        let latest = self.epochs.last().map(|entry| entry.epoch);
        let epoch = match latest {
            Some(epoch) if !new_epoch => epoch,
            other => other.map_or(LeaderEpoch(1), LeaderEpoch::next),
        };
        let mut base = self.end;
        if self.start == self.end && producer.is_some() {
            // Cover the case in which the start offset of an empty log lies inside the first
            // appended batch.
            base = Offset(base.0.saturating_sub(u64::from(batches[0].0 / 2)));
        }
        let mut made = Vec::new();
        for &(count, payload_bytes, lead_ms) in batches {
            let timestamp_ms = base.0 as i64 + lead_ms;
            let seed = base.0 ^ u64::from(epoch.0) << 32;
            made.push(
                BatchSpec {
                    base,
                    count,
                    epoch,
                    timestamp_ms,
                    producer: None,
                    payload_bytes,
                    seed,
                }
                .build(),
            );
            base = base + u64::from(count);
        }
        let last = made.last().expect("at least one batch was drawn").info;
        let remembered = RememberedBatch {
            base_sequence: Sequence::ZERO.advanced_by(last.base_offset.0),
            base_offset: last.base_offset,
            last_offset: last.last_offset,
            timestamp_ms: last.max_timestamp_ms,
        };
        // A last batch of one record stands for an abort marker.
        let is_marker = last.base_offset == last.last_offset && last.base_offset >= self.end;
        let abort = producer.filter(|_| is_marker).map(|id| Abort {
            producer: ProducerId(id),
            from: made[0].info.base_offset,
            marker: last.base_offset,
            later_from: last.end_offset(),
        });
        let producer = producer.map(|id| ProducerState {
            id: ProducerId(id),
            epoch: ProducerEpoch(2),
            batches: VecDeque::from([remembered]),
            last_timestamp_ms: last.max_timestamp_ms,
            transaction: TransactionTrace::default(),
        });
        let begins = latest != Some(epoch);
        Append {
            partition,
            batches: made,
            epochs: begins
                .then_some(EpochEntry {
                    epoch,
                    start_offset: self.end,
                })
                .into_iter()
                .collect(),
            producers: producer.into_iter().collect(),
            aborts: abort.into_iter().collect(),
            append_ms: append_ms(self.end),
        }
    }

    /// Builds a truncation, including its changes to producer state.
    pub fn make_truncate(&self, partition: LocalPartition, to: Offset) -> Truncate {
        let mut truncate = Truncate {
            partition,
            to,
            producers: Vec::new(),
            forgotten: Vec::new(),
        };
        for state in self
            .producers
            .values()
            .filter(|state| state.batches[0].last_offset >= to)
        {
            if state.id.0.is_multiple_of(2) {
                truncate.forgotten.push(state.id);
            } else {
                truncate.producers.push(ProducerState {
                    last_timestamp_ms: -1,
                    ..state.clone()
                });
            }
        }
        truncate
    }

    /// Builds a replacement that merges up to `count` batches into a single batch with the given
    /// payload size. `pick` selects the first batch to replace. Returns `None` if the log is empty.
    pub fn make_replace(
        &self,
        partition: LocalPartition,
        pick: usize,
        count: usize,
        payload_bytes: usize,
    ) -> Option<Replace> {
        let infos: Vec<_> = self.batches.iter().map(|batch| batch.info).collect();
        let first = *infos.get(pick.checked_rem(infos.len())?)?;
        let same_epoch = infos
            .into_iter()
            .filter(|info| info.base_offset >= first.base_offset && info.leader_epoch == first.leader_epoch);
        let replaced: Vec<_> = same_epoch.take(count).collect();
        let end = replaced.last()?.end_offset();
        let old_bytes: usize = replaced.iter().map(|info| info.size_bytes as usize).sum();
        let batch = BatchSpec {
            base: first.base_offset,
            count: end.distance_from(first.base_offset) as u32,
            epoch: first.leader_epoch,
            timestamp_ms: replaced.iter().map(|info| info.max_timestamp_ms).max()?,
            producer: None,
            payload_bytes: payload_bytes.min(old_bytes - HEADER_BYTES),
            seed: !end.0,
        };
        let batch = batch.build();
        Some(Replace {
            partition,
            batches: vec![Replacement { batch, replaced }],
            erases: pick.is_multiple_of(2),
        })
    }

    fn replace(&mut self, replace: &Replace) {
        for Replacement { batch, replaced } in &replace.batches {
            let base = batch.info.base_offset;
            if replaced.len() > 1 {
                self.merged.insert(base);
            }
            let place = self
                .batches
                .partition_point(|stored| stored.info.base_offset < base);
            let gone = place..place + replaced.len();
            self.batches.splice(gone, [batch.clone()]);
            let offsets = base..batch.info.end_offset();
            self.aborts.retain(|note| !offsets.contains(&note.marker));
        }
    }

    fn append(&mut self, append: &Append) {
        self.aborts.extend(&append.aborts);
        self.end = append.batches.last().expect("at least one").info.end_offset();
        for base in append.batches.iter().map(|batch| batch.info.base_offset) {
            self.appended.insert(base, append.append_ms);
            self.merged.remove(&base);
        }
        self.batches.extend(append.batches.iter().cloned());
        self.epochs.extend(&append.epochs);
        for state in &append.producers {
            self.producers.insert(state.id, state.clone());
        }
    }

    fn truncate(&mut self, truncate: &Truncate) {
        for state in &truncate.producers {
            self.producers.insert(state.id, state.clone());
        }
        self.producers.retain(|id, _| !truncate.forgotten.contains(id));
        let mut end = self.end.min(truncate.to.max(self.start));
        while let Some(last) = self.batches.last().filter(|batch| batch.info.end_offset() > end) {
            end = end.min(last.info.base_offset);
            self.batches.pop();
        }
        self.end = end.max(self.start);
        let end = self.end;
        self.epochs.retain(|entry| entry.start_offset < end);
        self.high_watermark = self.high_watermark.min(end);
    }

    fn trim(&mut self, start: Offset) {
        self.start = self.start.max(start);
        let start = self.start;
        self.batches.retain(|batch| batch.info.end_offset() > start);
    }

    /// Builds a reset to an empty log at `start` that keeps only the last producer.
    pub fn make_reset_log(&self, partition: LocalPartition, start: Offset) -> ResetLog {
        ResetLog {
            partition,
            start,
            producers: self.producers.values().next_back().cloned().into_iter().collect(),
        }
    }

    fn reset_log(&mut self, reset: &ResetLog) {
        let producers = reset.producers.iter();
        *self = Self {
            start: reset.start,
            end: reset.start,
            high_watermark: reset.start,
            producers: producers.map(|state| (state.id, state.clone())).collect(),
            ..Self::new(self.partition)
        };
    }

    /// Returns the expected result of loading the log.
    pub fn load(&self) -> PartitionLog {
        let mut epochs = self.epochs.clone();
        while epochs.len() > 1 && epochs[1].start_offset <= self.start {
            epochs.remove(0);
        }
        if let Some(first) = epochs.first_mut() {
            first.start_offset = first.start_offset.max(self.start);
        }
        PartitionLog {
            log_start: self.start,
            log_end: self.end,
            high_watermark: self.high_watermark.clamp(self.start, self.end),
            epochs,
            producers: self.producers.values().cloned().collect(),
            aborts_end: self.aborts.last().map_or(Offset::ZERO, |note| note.marker.next()),
        }
    }

    /// Returns the batches that a read should return, and the next offset.
    pub(crate) fn read(&self, from: Offset, until: Offset, max_bytes: usize) -> (Vec<BatchToAppend>, Offset) {
        let from = from.max(self.start);
        let mut found: Vec<BatchToAppend> = Vec::new();
        for batch in &self.batches {
            let inside = batch.info.end_offset() > from && batch.info.base_offset < until && from < until;
            let sum: usize = found.iter().map(|batch| batch.bytes.len()).sum();
            if inside && !found.is_empty() && sum + batch.bytes.len() > max_bytes {
                break;
            }
            found.extend(inside.then(|| batch.clone()));
        }
        let next = found.last().map_or(from, |batch| batch.info.end_offset());
        (found, next)
    }

    /// Checks the log size that a store reports. The size must be exact until the first trim. After
    /// a trim it may be up to 256 KiB too large.
    pub fn check_size(&self, reported: u64) {
        let exact: u64 = self.batches.iter().map(|batch| batch.bytes.len() as u64).sum();
        let spare = if self.start == Offset::ZERO { 0 } else { 256 * 1024 };
        assert!(
            (exact..=exact + spare).contains(&reported),
            "{} bytes from {} to {} are told to be {reported}",
            exact,
            self.start,
            self.end
        );
    }

    /// Checks the full list of intervals that a store reports. Their sizes must add up to the
    /// reported log size, and no interval's append time may be earlier than the real append time.
    pub fn check_intervals(&self, reported: &LogIntervals, size_bytes: u64) {
        let tail = reported.tail.expect("all intervals were asked for");
        let sum: u64 = reported
            .intervals
            .iter()
            .map(|interval| interval.size_bytes)
            .sum();
        assert_eq!(
            (sum + tail.size_bytes, reported.size_bytes),
            (size_bytes, size_bytes)
        );
        let rises = |pair: &[tidelog_types::LogInterval]| pair[0].last_batch < pair[1].last_batch;
        assert!(reported.intervals.windows(2).all(rises), "{reported:?}");
        for interval in &reported.intervals {
            let last = self
                .batches
                .iter()
                .find(|batch| batch.info.base_offset == interval.last_batch);
            let last = last.expect("an interval ends with a batch that is there");
            let before = interval.size_bytes - last.bytes.len() as u64;
            assert!(
                before < 256 * 1024,
                "{interval:?} could end before its last batch"
            );
            // An append time that is no longer known is reported as the time at which the store was
            // opened. That is later than any time in this test.
            let (appended, at) = (self.appended[&interval.last_batch], interval.append_ms);
            let is_known = at == appended || at > append_ms(Offset(1_000_000));
            let may_be_younger = self.merged.contains(&interval.last_batch) && at > appended;
            assert!(is_known || may_be_younger, "{interval:?} ended at {appended}");
        }
        if let Some(last) = self.batches.last() {
            let appended = self.appended[&last.info.base_offset];
            assert!(tail.append_ms >= appended, "{tail:?} ended at {appended}");
        }
    }

    /// Checks the append time reported for the last batch of a read.
    pub(crate) fn check_read_append_ms(&self, read: &ReadBatches) {
        let last = read.batches.last().map(|last| {
            let same = |batch: &&BatchToAppend| batch.bytes == *last;
            self.batches
                .iter()
                .rfind(same)
                .expect("a read gives what is there")
        });
        let appended = last.map(|batch| self.appended[&batch.info.base_offset]);
        assert_eq!(read.append_ms.is_some(), appended.is_some());
        assert!(
            read.append_ms >= appended,
            "{:?} for {appended:?}",
            read.append_ms
        );
        assert!(read.since_ms <= read.append_ms, "{:?}", read.since_ms);
    }

    pub(crate) fn find(&self, timestamp_ms: i64) -> Option<Offset> {
        let found = self
            .batches
            .iter()
            .find(|batch| batch.info.max_timestamp_ms >= timestamp_ms);
        found.map(|batch| batch.info.base_offset)
    }
}

/// Returns the append time of a batch with this base offset. Time advances one minute per record,
/// so that some log intervals are closed by the size limit and others by the time limit.
const fn append_ms(base: Offset) -> i64 {
    base.0 as i64 * 60_000
}
