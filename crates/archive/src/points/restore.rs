//! Turns a point into metadata and logs.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use tidelog_cluster::{Change, ClusterImage, copies};
use tidelog_replica::{EpochCache, ProducerTable};
use tidelog_types::archive::{Archive, SegmentRef};
use tidelog_types::{Abort, BatchInfo, EpochEntry, LeaderEpoch, Offset, ProducerState, TopicIdPartition};

use super::host::{Store, is_lost};
use super::point::{Point, Row};
use crate::list::Walk;
use crate::objects::BucketError;
use crate::segment::{Footers as _, Segments as _};

/// Number of blocks that one request reads.
const BLOCKS_AT_ONCE: usize = 32;
/// The most offsets that one batch covers.
const MAX_OFFSETS: u64 = i32::MAX as u64;

/// Takes one partition's log. All its records are committed.
pub trait Sink<B> {
    type Error: From<BucketError>;

    /// Empties the log. It comes once, before all appends.
    async fn reset(&mut self, start: Offset, producers: Vec<ProducerState>) -> Result<(), Self::Error>;

    async fn append(&mut self, chunk: Chunk<B>) -> Result<(), Self::Error>;
}

/// Keeps nothing, and so only shows what a restore would lack.
#[derive(Debug)]
pub struct Rehearsal;

impl<B> Sink<B> for Rehearsal {
    type Error = BucketError;

    async fn reset(&mut self, _: Offset, _: Vec<ProducerState>) -> Result<(), BucketError> {
        Ok(())
    }

    async fn append(&mut self, _: Chunk<B>) -> Result<(), BucketError> {
        Ok(())
    }
}

/// The fields of one append to a log store.
#[derive(Debug, Clone)]
pub struct Chunk<B> {
    pub batches: Vec<(BatchInfo, B)>,
    pub epochs: Vec<EpochEntry>,
    pub producers: Vec<ProducerState>,
    pub aborts: Vec<Abort>,
    pub append_ms: i64,
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct LogOutcome {
    /// The log's end and high watermark.
    pub end: Offset,
    pub size_bytes: u64,
    /// The offsets of missing or damaged objects. They have batches without records.
    pub lost: Vec<Range<Offset>>,
    /// The first missing or damaged object.
    pub loss: Option<BucketError>,
}

/// Returns the metadata to recover. Its archives are those of the rows, and all replicas are in
/// sync, because each gets the same log.
pub fn image(point: &Point) -> ClusterImage {
    let mut changes = Vec::new();
    for (partition, known) in point.image.kept_partitions() {
        let mut registration = known.clone();
        if !copies::is_unfilled(partition.topic_id, known) {
            registration.isr = known.origin().to_vec();
        }
        registration.elr.clear();
        changes.push(Change::Partition {
            partition,
            registration,
            unclean: false,
        });
        let archive = archive(point, partition);
        if archive.as_ref() != point.image.archive(partition) {
            changes.push(Change::Archive { partition, archive });
        }
    }
    let mut image = ClusterImage::clone(&point.image);
    image.replay(image.index, &changes);
    image
}

/// Returns the archive that goes with the restored [`log`].
pub fn archive(point: &Point, id: TopicIdPartition) -> Option<Archive> {
    let row = point
        .rows
        .get(&id)
        .filter(|row| row.archive != Archive::default())?;
    let mut archive = row.archive;
    archive.trim(row.start);
    archive.is_evictable |= local_start(point, id, row) > row.start;
    Some(archive)
}

/// Only a compacted log must be on the disk as a whole.
fn local_start(point: &Point, id: TopicIdPartition, row: &Row) -> Offset {
    let is_whole =
        row.archive.was_compacted || point.topic(id.topic_id).is_some_and(|topic| topic.is_compacted());
    if is_whole { row.start } else { row.tail_start() }
}

/// Streams the part of a partition that belongs on a disk. A partition without a row is empty.
pub async fn log<S: Store, K: Sink<S::Batch>>(
    store: &S,
    point: &Point,
    id: TopicIdPartition,
    sink: &mut K,
) -> Result<LogOutcome, K::Error> {
    let row = point.rows.get(&id).cloned().unwrap_or_default();
    let start = local_start(point, id, &row);
    let mut copy = LogCopy {
        store,
        sink,
        id,
        offsets: start..row.end,
        first_epoch: row
            .archive
            .last_epoch
            .filter(|_| start >= row.archive.end)
            .unwrap_or_default(),
        epochs: EpochCache::new(Vec::new(), start),
        producers: ProducerTable::default(),
        outcome: LogOutcome {
            end: start,
            ..LogOutcome::default()
        },
    };
    copy.reset(
        row.archive
            .newest
            .filter(|newest| newest.name.end == start && start > row.start),
    )
    .await?;
    copy.segments(&row.archive).await?;
    copy.segments(&row.cover.unwrap_or_default()).await?;
    for piece in row.pieces {
        let pack_bytes = point.packs.get(&piece.pack).map_or(0, |pack| pack.size_bytes);
        let read = store.read_piece(piece, pack_bytes).await;
        let batches = copy.unless_lost(read)?.unwrap_or_default();
        copy.append(batches, piece.append_ms).await?;
    }
    let fillers = copy.lose(copy.outcome.end..row.end);
    copy.append(fillers, point.cut_ms).await?;
    Ok(copy.outcome)
}

struct LogCopy<'a, S, K> {
    store: &'a S,
    sink: &'a mut K,
    id: TopicIdPartition,
    offsets: Range<Offset>,
    /// The epoch for lost offsets at the start.
    first_epoch: LeaderEpoch,
    epochs: EpochCache,
    producers: ProducerTable,
    outcome: LogOutcome,
}

impl<S: Store, K: Sink<S::Batch>> LogCopy<'_, S, K> {
    fn unless_lost<T>(&mut self, result: Result<T, BucketError>) -> Result<Option<T>, BucketError> {
        match result {
            Err(error) if is_lost(&error) => {
                self.outcome.loss.get_or_insert(error);
                Ok(None)
            }
            result => result.map(Some),
        }
    }

    /// Begins the log with the producers of the segment before it (R34).
    async fn reset(&mut self, before: Option<SegmentRef>) -> Result<(), K::Error> {
        let start = self.offsets.start;
        let mut producers = self.producers.reset(start);
        if let Some(segment) = before {
            let read = self.store.objects().producers(self.id, segment).await;
            producers = self.unless_lost(read)?.unwrap_or(producers);
        }
        self.producers = ProducerTable::recovered(producers.clone(), start, Duration::ZERO);
        self.sink.reset(start, producers).await
    }

    async fn segments(&mut self, archive: &Archive) -> Result<(), K::Error> {
        let mut walk = Walk::new(self.id, archive, self.outcome.end);
        while self.outcome.end < archive.end.min(self.offsets.end) {
            let next = walk.next(self.store.objects()).await;
            let Some(segment) = self.unless_lost(next)?.flatten() else {
                break;
            };
            let footer = self.store.objects().footer(self.id, segment).await;
            let mut blocks = self.unless_lost(footer)?.unwrap_or_default().blocks.clone();
            blocks.retain(|block| block.end > self.outcome.end && block.start < self.offsets.end);
            for some in blocks.chunks(BLOCKS_AT_ONCE) {
                let read = self.store.objects().blocks(self.id, segment.name, some).await;
                for (batches, block) in self.unless_lost(read)?.unwrap_or_default().into_iter().zip(some) {
                    self.append(batches, block.append_ms).await?;
                }
            }
        }
        Ok(())
    }

    /// Appends those of the batches that the log lacks.
    async fn append(&mut self, batches: Vec<S::Batch>, append_ms: i64) -> Result<(), K::Error> {
        let mut chunk = Chunk {
            batches: Vec::new(),
            epochs: Vec::new(),
            producers: Vec::new(),
            aborts: Vec::new(),
            append_ms,
        };
        for mut batch in batches {
            let info = S::info(&batch);
            if info.end_offset() <= self.outcome.end || info.base_offset >= self.offsets.end {
                continue;
            }
            if Some(info.leader_epoch) < self.epochs.latest() {
                // No log could hold this batch (P21), so its offsets count as lost.
                continue;
            }
            for filler in self.lose(self.outcome.end..info.base_offset) {
                self.push(filler, &mut chunk);
            }
            if !info.continues(self.offsets.start, self.outcome.end) {
                // Compaction has merged emptied batches across the end of the previous object.
                batch = S::filler(self.outcome.end..info.end_offset(), info.leader_epoch);
            }
            self.push(batch, &mut chunk);
        }
        if chunk.batches.is_empty() {
            return Ok(());
        }
        let changed: BTreeSet<_> = chunk
            .batches
            .iter()
            .filter_map(|(info, _)| info.producer_id())
            .collect();
        chunk.producers = changed
            .into_iter()
            .filter_map(|id| self.producers.get(id).cloned())
            .collect();
        self.producers.committed(self.outcome.end);
        self.producers.settle(self.outcome.end);
        self.sink.append(chunk).await
    }

    fn push(&mut self, batch: S::Batch, chunk: &mut Chunk<S::Batch>) {
        let info = S::info(&batch);
        chunk.aborts.extend(self.producers.replay(&info, Duration::ZERO));
        chunk.epochs.extend(self.epochs.replay(&BatchInfo {
            base_offset: self.outcome.end,
            ..info
        }));
        chunk.batches.push((info, batch));
        self.outcome.end = info.end_offset();
        self.outcome.size_bytes += u64::from(info.size_bytes);
    }

    /// Notes lost offsets, and returns the batches that stand in for them.
    fn lose(&mut self, offsets: Range<Offset>) -> Vec<S::Batch> {
        let (epoch, end) = (self.epochs.latest().unwrap_or(self.first_epoch), offsets.end.0);
        let bases = (offsets.start.0..end).step_by(MAX_OFFSETS as usize);
        self.outcome
            .lost
            .extend(Some(offsets).filter(|offsets| !offsets.is_empty()));
        bases
            .map(|base| S::filler(Offset(base)..Offset(end.min(base + MAX_OFFSETS)), epoch))
            .collect()
    }
}
