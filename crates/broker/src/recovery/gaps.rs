//! Extends the logs that end before the position of a group or a queue.
//!
//! New records would get offsets that the reader has passed, and it would never see them. So the
//! missing offsets are filled with empty batches, such as compaction leaves.

use std::collections::BTreeMap;
use std::ops::Range;

use tidelog_cluster::ClusterImage;
use tidelog_log::{Append, BatchToAppend, LogStore, ResetLog, StoreError};
use tidelog_record::{Batch, EmptiedRange};
use tidelog_replica::archived::continues;
use tidelog_replica::{EpochCache, ProducerTable};
use tidelog_types::{EpochEntry, LeaderEpoch, LocalPartition, Offset, TopicIdPartition};

use crate::clock::machine_ms;
use crate::partition::ReplicaManager;

/// The most offsets that one batch covers.
const MAX_OFFSETS: u64 = i32::MAX as u64;

/// The offset at which each log's new records begin, with the epoch for the skipped offsets.
pub type Gaps = BTreeMap<TopicIdPartition, EpochEntry>;

/// Durably extends the logs that are too short. No replica may be using them. Blocks.
pub fn fill_gaps(store: &dyn LogStore, gaps: &Gaps) -> Result<(), StoreError> {
    for (id, local) in logs_of(store, gaps)? {
        let gap = gaps[&id];
        let (end, next) = (store.load(local)?.log_end, gap.start_offset);
        if end >= next {
            continue;
        }
        store.append(Append {
            partition: local,
            batches: empty_batches(end..next, gap.epoch)?,
            epochs: vec![EpochEntry {
                epoch: gap.epoch,
                start_offset: end,
            }],
            producers: Vec::new(),
            aborts: Vec::new(),
            append_ms: machine_ms(),
        });
    }
    store.sync()
}

/// Returns batches without records that cover `offsets`.
pub fn empty_batches(offsets: Range<Offset>, epoch: LeaderEpoch) -> Result<Vec<BatchToAppend>, StoreError> {
    let bases = (offsets.start.0..offsets.end.0).step_by(MAX_OFFSETS as usize);
    let batches = bases.map(|base| {
        let batch = Batch::header_only(EmptiedRange {
            base_offset: Offset(base),
            last_offset: Offset(offsets.end.0.min(base + MAX_OFFSETS) - 1),
            leader_epoch: epoch,
            max_timestamp_ms: -1,
            producer: None,
        });
        let batch = batch.map_err(|error| StoreError::Failed(error.to_string().into()))?;
        Ok(BatchToAppend {
            info: batch.info(),
            bytes: batch.into_bytes(),
        })
    });
    batches.collect()
}

/// Makes those logs begin at their archive's end that do not continue it (R35). All producers of
/// the old cluster have ended.
fn skip_archived(store: &dyn LogStore, gaps: &Gaps, image: &ClusterImage) -> Result<(), StoreError> {
    for (id, partition) in logs_of(store, gaps)? {
        let Some(archive) = image.archive(id).filter(|archive| archive.is_evictable) else {
            continue;
        };
        let log = store.load(partition)?;
        let (epochs, start) = (EpochCache::new(log.epochs, log.log_start), archive.end);
        let last_epoch = archive.live_segment().and(archive.last_epoch);
        if !continues(&epochs, log.log_start..log.log_end, start, last_epoch) {
            let producers = ProducerTable::default().reset(start);
            store.reset_log(ResetLog {
                partition,
                start,
                producers,
            });
        }
    }
    Ok(())
}

/// Returns the logs with gaps, and creates the missing ones.
fn logs_of(store: &dyn LogStore, gaps: &Gaps) -> Result<Vec<(TopicIdPartition, LocalPartition)>, StoreError> {
    let stored = store.partitions()?.into_iter();
    let locals: BTreeMap<_, _> = stored.map(|stored| (stored.partition, stored.local)).collect();
    let local = |id| locals.get(&id).copied().map_or_else(|| store.create(id), Ok);
    gaps.keys().map(|id| Ok((*id, local(*id)?))).collect()
}

impl ReplicaManager {
    /// Durably discards the logs that end before their offset in `ends`, at a broker that has not
    /// registered yet. Returns their number. Blocks.
    pub fn discard_shorter(&self, ends: &BTreeMap<TopicIdPartition, Offset>) -> Result<usize, StoreError> {
        let (store, mut count) = (&self.context.store, 0);
        for stored in store.partitions()? {
            let both = self.partition(stored.partition).zip(ends.get(&stored.partition));
            if let Some((own, _)) = both.filter(|(own, end)| own.status().log_end < **end) {
                self.remove(&own);
                store.discard(stored.local)?;
                count += 1;
            }
        }
        store.sync()?;
        Ok(count)
    }

    /// Like [`fill_gaps`], for a broker that has not registered yet. Returns the number of logs
    /// that were too short.
    pub fn fill_gaps(&self, mut gaps: Gaps, image: &ClusterImage) -> Result<usize, StoreError> {
        gaps.retain(|id, gap| {
            self.partition(*id)
                .map_or(Offset::ZERO, |own| own.status().log_end)
                < gap.start_offset
        });
        for partition in gaps.keys().filter_map(|id| self.partition(*id)) {
            self.remove(&partition);
        }
        skip_archived(&*self.context.store, &gaps, image)?;
        fill_gaps(&*self.context.store, &gaps)?;
        self.load_replicas()?;
        Ok(gaps.len())
    }
}
