//! Opens the batches that queues read.
//!
//! Workers take a large batch a few records at a time. So a batch that was only partly read stays
//! open for a while, with marks from which its records can be found without reading all before.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tidelog_fair::{Lease, Party};
use tidelog_record::{Batch, Compression, DEFAULT_OPENED_BYTES, IntoRecords, Record};
use tidelog_types::{LeaderEpoch, Offset, Refusal, TopicIdPartition};
use tokio::time::Instant;

use crate::partition::ReplicaManager;

/// Size of one read from the log, in bytes.
pub(super) const STEP_BYTES: usize = 1024 * 1024;
/// Decompressed size after which no further batch of a read is opened, in bytes.
const MAX_OPENED_BYTES: usize = 16 * 1024 * 1024;
/// Maximum size of the batches that stay open, in bytes.
const MAX_KEPT_BYTES: usize = 32 * 1024 * 1024;
/// Time for which a batch stays open.
const KEPT_FOR: Duration = Duration::from_secs(10);
/// Smallest number of records from one mark to the next.
pub(super) const MARK_DISTANCE: usize = 32;
/// Maximum number of marks of one batch.
const MAX_MARKS: usize = 1024;
/// Size up to which uncompressed batches are opened on a tokio thread, in bytes.
const QUICK_BYTES: usize = 128 * 1024;

/// Bounds the memory and the threads that opening batches takes.
pub(super) struct Opener {
    replicas: Arc<ReplicaManager>,
}

impl Opener {
    pub(super) fn new(replicas: Arc<ReplicaManager>) -> Self {
        Self { replicas }
    }

    /// Returns a permit, which must be held from a read until its batches are dropped.
    pub(super) async fn admit(&self, party: &Party) -> Lease {
        self.replicas.admit_read(party).await
    }

    /// Returns the time by which delays end. It errs towards an earlier time (Q6).
    pub(super) fn now_ms(&self) -> i64 {
        let clock = self.replicas.clock();
        clock.expiry_ms().unwrap_or_else(|| clock.stamp_ms())
    }

    pub(super) async fn run<T: Send + 'static>(
        &self,
        party: &Party,
        is_quick: bool,
        work: impl FnOnce() -> Result<T, Refusal> + Send + 'static,
    ) -> Result<T, Refusal> {
        if is_quick {
            return work();
        }
        let cpu = &self.replicas.resources().cpu;
        cpu.run(party, async move { work() }).await
    }
}

/// A batch whose records can be read from any offset on.
pub(super) struct OpenBatch {
    base_offset: Offset,
    pub(super) end_offset: Offset,
    size_bytes: usize,
    /// Readers of the batch, each with the lowest offset that it can return.
    marks: Vec<(Offset, IntoRecords)>,
}

impl OpenBatch {
    /// Decompresses a batch. May be slow, unless [`are_quick`] says otherwise.
    pub(super) fn new(bytes: Bytes) -> Result<Self, Refusal> {
        let batch = Batch::framed(bytes)?;
        let (base_offset, end_offset) = (batch.info().base_offset, batch.info().end_offset());
        let records = batch.open(DEFAULT_OPENED_BYTES).map_err(|error| {
            let text = format!("cannot decode the batch at offset {base_offset}: {error}");
            Refusal::new(error.code(), text)
        })?;
        Ok(Self {
            base_offset,
            end_offset,
            size_bytes: records.payload().len(),
            marks: vec![(base_offset, records.into_iter())],
        })
    }

    /// True if finding a record again would take much longer than with marks.
    pub(super) fn is_worth_keeping(&self) -> bool {
        self.end_offset.0 - self.base_offset.0 > MARK_DISTANCE as u64 || self.size_bytes > QUICK_BYTES
    }

    pub(super) const fn has_marks(&self) -> bool {
        self.marks.len() > 1
    }

    /// Reads the batch once, and sets its marks.
    pub(super) fn mark(&mut self) {
        let offsets = (self.end_offset.0 - self.base_offset.0) as usize;
        let distance = MARK_DISTANCE.max(offsets / MAX_MARKS);
        let mut reader = self.marks[0].1.clone();
        while let Some(Ok(last)) = reader.nth(distance - 1) {
            self.marks.push((last.offset.next(), reader.clone()));
        }
        self.size_bytes += size_of_val(&*self.marks);
    }

    /// Returns the records from an offset on.
    pub(super) fn records(&self, from: Offset) -> impl Iterator<Item = Result<Record, Refusal>> + use<> {
        let later = self.marks.partition_point(|(first, _)| *first <= from);
        let reader = self.marks[later.saturating_sub(1)].1.clone();
        let records = reader.map(|record| Ok(record?));
        records.skip_while(move |record| record.as_ref().is_ok_and(|record| record.offset < from))
    }
}

/// Opens batches until `visit` returns false. A read can have a thousand that each take long to
/// decompress. It then ends early, and returns the offset from which to read again.
pub(super) fn open_each(
    batches: Vec<Bytes>,
    mut visit: impl FnMut(OpenBatch) -> Result<bool, Refusal>,
) -> Result<Option<Offset>, Refusal> {
    let mut opened_bytes = 0;
    for bytes in batches {
        let batch = OpenBatch::new(bytes)?;
        let end_offset = batch.end_offset;
        opened_bytes += batch.size_bytes;
        if !visit(batch)? {
            break;
        }
        if opened_bytes >= MAX_OPENED_BYTES {
            return Ok(Some(end_offset));
        }
    }
    Ok(None)
}

/// True if these batches can be opened and read without holding up a tokio thread.
pub(super) fn are_quick(batches: &[Bytes]) -> bool {
    let is_plain = |bytes: &Bytes| {
        let header = tidelog_record::BatchHeader::read(bytes);
        header.is_ok_and(|header| header.attributes.compression() == Some(Compression::None))
    };
    batches.iter().map(Bytes::len).sum::<usize>() <= QUICK_BYTES && batches.iter().all(is_plain)
}

/// A partition, the epoch in which its batch was read, and the batch's end offset.
type Key = (TopicIdPartition, LeaderEpoch, Offset);

/// A part of a log, in a form that took work to make.
pub(super) trait Extent {
    fn offsets(&self) -> Range<Offset>;
    fn size_bytes(&self) -> usize;
}

impl Extent for OpenBatch {
    fn offsets(&self) -> Range<Offset> {
        self.base_offset..self.end_offset
    }

    fn size_bytes(&self) -> usize {
        self.size_bytes
    }
}

/// The batches that stay open, or their digests. The oldest goes first.
pub(super) struct Shelf<T> {
    batches: BTreeMap<Key, Arc<T>>,
    by_age: VecDeque<(Instant, Key)>,
    size_bytes: usize,
}

impl<T> Default for Shelf<T> {
    fn default() -> Self {
        Self {
            batches: BTreeMap::new(),
            by_age: VecDeque::new(),
            size_bytes: 0,
        }
    }
}

impl<T: Extent> Shelf<T> {
    /// Returns the batch that contains an offset.
    pub(super) fn get(
        &self,
        partition: TopicIdPartition,
        epoch: LeaderEpoch,
        offset: Offset,
    ) -> Option<Arc<T>> {
        let ends = (partition, epoch, offset.next())..=(partition, epoch, Offset::MAX);
        let (_, batch) = self.batches.range(ends).next()?;
        (batch.offsets().start <= offset).then(|| Arc::clone(batch))
    }

    /// Keeps a batch, in place of one with the same end.
    pub(super) fn keep(&mut self, partition: TopicIdPartition, epoch: LeaderEpoch, batch: T) -> Arc<T> {
        let (key, batch) = ((partition, epoch, batch.offsets().end), Arc::new(batch));
        while self.size_bytes + batch.size_bytes() > MAX_KEPT_BYTES && self.drop_oldest(|_| true) {}
        self.size_bytes += batch.size_bytes();
        match self.batches.insert(key, Arc::clone(&batch)) {
            Some(old) => self.size_bytes -= old.size_bytes(),
            None => self.by_age.push_back((Instant::now(), key)),
        }
        batch
    }

    /// Drops the batches whose time is over.
    pub(super) fn expire(&mut self) {
        while self.drop_oldest(|since| since.elapsed() >= KEPT_FOR) {}
    }

    fn drop_oldest(&mut self, is_due: impl Fn(Instant) -> bool) -> bool {
        let oldest = self.by_age.pop_front_if(|(since, _)| is_due(*since));
        let batch = oldest.and_then(|(_, key)| self.batches.remove(&key));
        batch
            .inspect(|batch| self.size_bytes -= batch.size_bytes())
            .is_some()
    }
}

#[cfg(test)]
mod tests {
    use tidelog_record::{BatchBuilder, NewRecord};
    use tidelog_types::{PartitionIndex, TopicId};

    use super::*;

    fn batch(base: u64, records: usize, value: &[u8]) -> OpenBatch {
        let mut builder = BatchBuilder::new(Compression::None);
        for _ in 0..records {
            builder.append(NewRecord::new(0, None, Some(value))).unwrap();
        }
        let batch = builder.build(None).unwrap().assign(Offset(base), LeaderEpoch(0));
        let mut open = OpenBatch::new(batch.into_bytes()).unwrap();
        open.mark();
        open
    }

    #[test]
    fn read_of_large_batches_ends_early_at_a_boundary() {
        let mut builder = BatchBuilder::new(Compression::Zstd);
        builder
            .append(NewRecord::new(0, None, Some(&vec![0; MAX_OPENED_BYTES / 2])))
            .unwrap();
        let large = builder.build(None).unwrap();
        let at = |base| large.clone().assign(Offset(base), LeaderEpoch(0)).into_bytes();
        assert_eq!(
            open_each((0..100).map(at).collect(), |_| Ok(true)),
            Ok(Some(Offset(2)))
        );
        assert_eq!(open_each(vec![at(0)], |_| Ok(true)), Ok(None));
    }

    #[test]
    fn marks_find_every_record() {
        let batch = batch(100, 96, b"x");
        assert_eq!(batch.marks.len(), 4);
        for from in 90..200 {
            let found = batch.records(Offset(from)).map(|record| record.unwrap().offset.0);
            assert!(found.eq(from.max(100)..196), "{from}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn kept_batches_are_bounded_in_size_and_time() {
        let partition = TopicIdPartition {
            topic_id: TopicId::from_slice(&[1; 16]).unwrap(),
            partition: PartitionIndex(0),
        };
        let (mut kept, epoch) = (Shelf::default(), LeaderEpoch(1));
        for base in [0, 10, 20, 40] {
            kept.keep(partition, epoch, batch(base, 10, &vec![0; 1024 * 1024]));
        }
        let has = |kept: &Shelf<OpenBatch>, offset| kept.get(partition, epoch, Offset(offset)).is_some();
        assert_eq!(
            [9, 10, 29, 30, 49, 50].map(|at| has(&kept, at)),
            [false, true, true, false, true, false]
        );
        assert!(kept.get(partition, LeaderEpoch(2), Offset(10)).is_none());
        tokio::time::advance(KEPT_FOR).await;
        kept.expire();
        assert_eq!((kept.size_bytes, kept.batches.len()), (0, 0));
    }
}
