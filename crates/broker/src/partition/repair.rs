//! One replica's side of a [repair]. `replication` calls the others.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use tidelog_fair::Party;
use tidelog_log::{BatchToAppend, Damage, Repair, StoreError, Verification};
use tidelog_record::Batch;
use tidelog_replica::compaction::CleanableRange;
use tidelog_replica::repair::{self, Offer};
use tidelog_types::advice::HasAdvice;
use tidelog_types::{BatchInfo, Offset};

use super::context::DiskUse;
use super::manager::ReplicaManager;
use super::partition::Partition;

/// Maximum number of holes of one log whose failed repair is remembered.
const MAX_FAILED: usize = 256;

/// Counts since the broker started.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RepairCounts {
    pub scrubbed_bytes: u64,
    pub scrub_passes: u64,
    pub repaired_batches: u64,
}

impl ReplicaManager {
    pub fn repair_counts(&self) -> RepairCounts {
        let repairs = &self.context.repairs;
        RepairCounts {
            scrubbed_bytes: repairs.scrubbed_bytes.load(Ordering::Relaxed),
            scrub_passes: repairs.scrub_passes.load(Ordering::Relaxed),
            repaired_batches: repairs.repaired_batches.load(Ordering::Relaxed),
        }
    }

    /// Returns the known damage, and forgets the failed repairs of logs without any.
    pub(crate) fn to_repair(&self) -> Vec<Damage> {
        let found = self.context.store.damage();
        let mut failed = self.context.repairs.failed.lock();
        failed.retain(|id, _| found.iter().any(|damage| damage.partition == *id));
        found
    }
}

impl Partition {
    /// See [`tidelog_log::LogStore::verify`].
    pub(crate) async fn verify(&self, from: Offset, max_bytes: usize) -> Result<Verification, StoreError> {
        let (store, local) = (Arc::clone(&self.context.store), self.local);
        let read = move || store.verify(local, from, max_bytes);
        self.context.readers.run(&Party::Brokers, read).await
    }

    /// Reads committed batches for another replica's hole, in any role.
    pub(crate) async fn read_for_repair(
        &self,
        hole: Range<Offset>,
        max_bytes: usize,
    ) -> Result<Vec<Bytes>, StoreError> {
        let until = hole.end.min(self.settled().until);
        Ok(self
            .read_batches(&Party::Brokers, hole.start, until, max_bytes)
            .await?
            .batches)
    }

    /// Writes those of another replica's batches that fit the start of `hole`, and reads them back.
    /// Returns the offset after them, or why nothing was repaired.
    pub(crate) async fn fill(
        &self,
        before: &CleanableRange,
        hole: &Range<Offset>,
        batches: Vec<Bytes>,
    ) -> Result<Offset, String> {
        let offers: Result<Vec<_>, _> = batches.into_iter().map(Batch::from_log).collect();
        let offers = offers.map_err(|error| format!("its batch is invalid: {}", error.fact()))?;
        let repair = self.enqueue_repair(before, hole, &offers)?;
        let (store, offsets) = (Arc::clone(&self.context.store), repair.offsets());
        let unread = |error: StoreError| error.fact();
        self.context
            .readers
            .run(&Party::Brokers, move || store.sync())
            .await
            .map_err(unread)?;
        let bytes = repair.batches.iter().map(|new| new.bytes.len()).sum();
        let again = self.verify(offsets.start, bytes).await.map_err(unread)?;
        if again.hole.is_some_and(|left| left.start < offsets.end) {
            return Err("its batch was stored here, but cannot be read back".to_owned());
        }
        let repairs = &self.context.repairs;
        let count = repair.batches.len() as u64;
        repairs.repaired_batches.fetch_add(count, Ordering::Relaxed);
        if let Some(failed) = repairs.failed.lock().get_mut(&self.id()) {
            failed.retain(|known| !known.contains(&hole.start));
        }
        Ok(offsets.end)
    }

    fn enqueue_repair(
        &self,
        before: &CleanableRange,
        hole: &Range<Offset>,
        offers: &[Batch],
    ) -> Result<Repair, &'static str> {
        let (context, mut state) = (&self.context, self.state.lock());
        let offered = offers.iter().map(|batch| Offer {
            info: batch.info(),
            is_emptied: batch.header().record_count == 0,
        });
        let infos = repair::fitting(state.replica().log(), before, hole, offered);
        let batches = infos.into_iter().zip(offers);
        let batches: Vec<_> = batches.map_while(|(info, batch)| fitted(batch, info)).collect();
        let bytes = batches.iter().map(|new| new.bytes.len()).sum();
        if batches.is_empty() {
            return Err("it does not have the batch");
        } else if !context.hooks.disk().admits(DiskUse::Replication, bytes) {
            return Err("this broker's disk has no room for the batch");
        }
        context.hooks.disk().consume(bytes);
        let repair = Repair {
            partition: self.local,
            batches,
        };
        state.replica_mut().repaired();
        // As for compaction, recovery must know that this part of the log was committed.
        let high_watermark = state.replica().log().high_watermark();
        context.store.checkpoint(self.local, high_watermark);
        context.store.repair(repair.clone());
        Ok(repair)
    }

    /// Notes that no replica has filled `hole`. Returns false if that was known.
    pub(crate) fn repair_failed(&self, hole: Range<Offset>) -> bool {
        let mut failed = self.context.repairs.failed.lock();
        let known = failed.entry(self.id()).or_default();
        let is_new = !known.contains(&hole);
        if is_new {
            known.truncate(MAX_FAILED - 1);
            known.push_front(hole);
        }
        is_new
    }

    /// True if a repair at `offset` was tried in vain.
    pub(crate) fn has_failed_repair(&self, offset: Offset) -> bool {
        let failed = self.context.repairs.failed.lock();
        let mut known = failed.get(&self.id()).into_iter().flatten();
        known.any(|hole| hole.contains(&offset))
    }
}

/// Returns `batch` with the offsets of `info`, which differ only for an emptied batch.
fn fitted(batch: &Batch, info: BatchInfo) -> Option<BatchToAppend> {
    let batch = if info == batch.info() {
        batch.clone()
    } else {
        Batch::header_only(info.into()).ok()?
    };
    Some(BatchToAppend {
        info: batch.info(),
        bytes: batch.into_bytes(),
    })
}
