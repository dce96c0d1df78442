//! An in-memory [`LogStore`], built on the disk model.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tidelog_types::Abort;
use tidelog_types::{BatchInfo, LocalPartition, LogIntervals, Offset, PartitionLog, TopicIdPartition};

use crate::disk::{Disk, StoredBatch, SyncProgress, Write};
use crate::{
    Append, BatchToAppend, LogStore, ReadBatches, Replace, ResetLog, StoreError, StoreListener,
    StoredPartition, Truncate,
};

/// In-memory partition logs for tests.
///
/// The store makes progress only on explicit steps ([`MemoryStore::step_write`],
/// [`MemoryStore::step_sync`], [`MemoryStore::crash`]) and in blocking calls, which first write
/// everything enqueued. The listener runs on the caller's thread.
pub struct MemoryStore {
    listener: Arc<dyn StoreListener>,
    state: Mutex<State>,
    /// Held during a step and its report, so that reports are in step order.
    stepping: Mutex<()>,
}

#[derive(Default)]
struct State {
    disk: Disk<LocalPartition, BatchToAppend>,
    partitions: BTreeMap<LocalPartition, TopicIdPartition>,
    next_local: u32,
    discarded_count: usize,
    failure: Option<StoreError>,
}

impl StoredBatch for BatchToAppend {
    fn info(&self) -> &BatchInfo {
        &self.info
    }
}

impl State {
    fn check(&self) -> Result<(), StoreError> {
        self.failure.clone().map_or(Ok(()), Err)
    }

    /// Checks that the store is not poisoned and that the partition exists.
    fn check_holds(&self, local: LocalPartition) -> Result<(), StoreError> {
        self.check()?;
        if self.disk.contains(local) {
            return Ok(());
        }
        Err(StoreError::UnknownPartition(local))
    }
}

impl MemoryStore {
    /// An empty store.
    pub fn new(listener: Arc<dyn StoreListener>) -> Arc<Self> {
        Arc::new(Self {
            listener,
            state: Mutex::default(),
            stepping: Mutex::new(()),
        })
    }

    /// Returns the number of partitions that were deleted without erasure.
    pub fn discarded_count(&self) -> usize {
        self.state.lock().discarded_count
    }

    /// Performs the oldest queued write. Returns false if the queue is empty, the store has failed,
    /// or a truncation must be synced first.
    pub fn step_write(&self) -> bool {
        let _stepping = self.stepping.lock();
        self.write_next()
    }

    /// Syncs everything written. False if there was nothing to sync.
    pub fn step_sync(&self) -> bool {
        let _stepping = self.stepping.lock();
        self.sync_written()
    }

    /// Begins a sync of everything written, which [`MemoryStore::end_sync`] completes. Returns
    /// false if there is nothing to sync or a sync is in progress.
    pub fn begin_sync(&self) -> bool {
        let _stepping = self.stepping.lock();
        self.begin()
    }

    /// Completes the sync in progress. Returns false if there is none.
    pub fn end_sync(&self) -> bool {
        let _stepping = self.stepping.lock();
        self.end()
    }

    /// Returns the number of unsynced writes, which a crash may lose.
    pub fn unsynced_writes(&self) -> usize {
        self.state.lock().disk.unsynced_writes()
    }

    /// Simulates a machine crash and restart. The first `survivors` unsynced writes become durable.
    /// All other unsynced writes and all queued writes are lost. A failed store recovers. Nothing
    /// is reported.
    pub fn crash(&self, survivors: usize) {
        let _stepping = self.stepping.lock();
        let mut state = self.state.lock();
        state.failure = None;
        state.disk.crash(survivors);
    }

    /// Simulates a clean restart: all queued writes are written and synced. Nothing is reported.
    pub fn restart(&self) -> Result<(), StoreError> {
        let _stepping = self.stepping.lock();
        let mut state = self.state.lock();
        state.check()?;
        state.disk.close()
    }

    /// Simulates a disk failure. The store is poisoned until the next [`MemoryStore::crash`].
    pub fn fail(&self, reason: &str) {
        let _stepping = self.stepping.lock();
        self.poison(StoreError::Failed(reason.into()));
    }

    fn poison(&self, error: StoreError) {
        {
            let mut state = self.state.lock();
            state.disk.forget_queued();
            if state.failure.is_some() {
                return;
            }
            state.failure = Some(error.clone());
        }
        self.listener.failed(&error);
    }

    /// Performs and reports the oldest queued write. Returns false if nothing can be written. The
    /// caller must hold the `stepping` lock, here and in the private step methods below.
    fn write_next(&self) -> bool {
        let written = {
            let mut state = self.state.lock();
            if state.failure.is_some() || !state.disk.may_write() {
                return false;
            }
            state.disk.write_next()
        };
        match written {
            Ok(progress) => self.report(&SyncProgress {
                written: progress,
                durable: Vec::new(),
            }),
            Err(error) => self.poison(error),
        }
        true
    }

    fn begin(&self) -> bool {
        let mut state = self.state.lock();
        let may_begin = state.failure.is_none() && state.disk.may_sync();
        if may_begin {
            state.disk.begin_sync();
        }
        may_begin
    }

    fn end(&self) -> bool {
        let synced = {
            let mut state = self.state.lock();
            if state.failure.is_some() || !state.disk.is_syncing() {
                return false;
            }
            state.disk.end_sync()
        };
        self.report(&synced);
        true
    }

    /// Completes any sync in progress, then syncs everything written.
    fn sync_written(&self) -> bool {
        let ended = self.end();
        (self.begin() && self.end()) || ended
    }

    fn report(&self, progress: &SyncProgress<LocalPartition>) {
        if let Some(written) = progress.written {
            self.listener.written(&[written]);
        }
        if !progress.durable.is_empty() {
            self.listener.durable(&progress.durable);
        }
    }

    /// Writes everything enqueued.
    fn drain(&self) -> Result<(), StoreError> {
        loop {
            while self.write_next() {}
            let is_held_up = self.state.lock().disk.is_held_up();
            if !(is_held_up && self.sync_written()) {
                return self.state.lock().check();
            }
        }
    }

    fn push(&self, partition: LocalPartition, write: Write<BatchToAppend>) {
        let mut state = self.state.lock();
        if state.failure.is_none() {
            state.disk.enqueue(partition, write);
        }
    }
}

impl LogStore for MemoryStore {
    fn partitions(&self) -> Result<Vec<StoredPartition>, StoreError> {
        let state = self.state.lock();
        state.check()?;
        let stored = |(&local, &partition): (_, _)| StoredPartition { local, partition };
        Ok(state.partitions.iter().map(stored).collect())
    }

    fn create(&self, partition: TopicIdPartition) -> Result<LocalPartition, StoreError> {
        let _stepping = self.stepping.lock();
        self.drain()?;
        self.sync_written();
        let mut state = self.state.lock();
        let found = state.partitions.iter().find(|(_, here)| **here == partition);
        if let Some((&local, _)) = found {
            return Err(StoreError::AlreadyExists { partition, local });
        }
        let local = LocalPartition(state.next_local);
        state.next_local += 1;
        state.partitions.insert(local, partition);
        state.disk.create(local);
        Ok(local)
    }

    fn delete(&self, partition: LocalPartition) -> Result<(), StoreError> {
        let _stepping = self.stepping.lock();
        self.drain()?;
        self.sync_written();
        let mut state = self.state.lock();
        state.check_holds(partition)?;
        state.partitions.remove(&partition);
        state.disk.delete(partition);
        Ok(())
    }

    fn discard(&self, partition: LocalPartition) -> Result<(), StoreError> {
        self.delete(partition)?;
        self.state.lock().discarded_count += 1;
        Ok(())
    }

    fn load(&self, partition: LocalPartition) -> Result<PartitionLog, StoreError> {
        let _stepping = self.stepping.lock();
        self.drain()?;
        let log = self.state.lock().disk.load(partition);
        log.ok_or(StoreError::UnknownPartition(partition))
    }

    fn append(&self, append: Append) {
        let Append {
            partition,
            batches,
            epochs,
            producers,
            aborts,
            append_ms,
        } = append;
        let write = Write::Append {
            batches,
            epochs,
            producers,
            aborts,
            append_ms,
        };
        self.push(partition, write);
    }

    fn truncate(&self, truncate: Truncate) {
        let Truncate {
            partition,
            to,
            producers,
            forgotten,
        } = truncate;
        let write = Write::Truncate {
            to,
            producers,
            forgotten,
        };
        self.push(partition, write);
    }

    fn trim(&self, partition: LocalPartition, log_start: Offset) {
        self.push(partition, Write::Trim(log_start));
    }

    fn reset_log(&self, reset: ResetLog) {
        let ResetLog {
            partition,
            start,
            producers,
        } = reset;
        self.push(partition, Write::ResetLog { start, producers });
    }

    fn replace(&self, replace: Replace) {
        let Replace {
            partition, batches, ..
        } = replace;
        let batches = batches.into_iter().map(|replacement| replacement.batch);
        self.push(partition, Write::Replace(batches.collect()));
    }

    fn sync(&self) -> Result<(), StoreError> {
        let _stepping = self.stepping.lock();
        self.drain()?;
        self.sync_written();
        self.state.lock().check()
    }

    fn checkpoint(&self, partition: LocalPartition, high_watermark: Offset) {
        self.push(partition, Write::Checkpoint(high_watermark));
    }

    fn batch_bytes(&self, partition: LocalPartition, offset: Offset) -> Option<usize> {
        Some(
            self.read(partition, offset, Offset::MAX, 1)
                .ok()?
                .batches
                .first()?
                .len(),
        )
    }

    fn read_cached(
        &self,
        partition: LocalPartition,
        from: Offset,
        until: Offset,
        max_bytes: usize,
    ) -> Option<ReadBatches> {
        self.read(partition, from, until, max_bytes).ok()
    }

    fn read(
        &self,
        partition: LocalPartition,
        from: Offset,
        until: Offset,
        max_bytes: usize,
    ) -> Result<ReadBatches, StoreError> {
        let state = self.state.lock();
        state.check_holds(partition)?;
        let mut read = ReadBatches {
            next: from.max(state.disk.readable_start(partition)),
            ..ReadBatches::default()
        };
        let mut bytes = 0;
        for (batch, append_ms) in state.disk.read_dated(partition, from, until) {
            bytes += batch.bytes.len();
            if bytes > max_bytes && !read.batches.is_empty() {
                break;
            }
            read.batches.push(batch.bytes.clone());
            read.next = batch.info.end_offset();
            read.append_ms = Some(append_ms);
            read.since_ms.get_or_insert(append_ms);
        }
        Ok(read)
    }

    fn aborts(
        &self,
        partition: LocalPartition,
        from: Offset,
        until: Offset,
    ) -> Result<Vec<Abort>, StoreError> {
        let state = self.state.lock();
        state.check_holds(partition)?;
        Ok(state.disk.aborts(partition, from, until))
    }

    fn offset_for_timestamp(
        &self,
        partition: LocalPartition,
        timestamp_ms: i64,
    ) -> Result<Option<Offset>, StoreError> {
        let state = self.state.lock();
        state.check_holds(partition)?;
        let mut batches = state.disk.read(partition, Offset::ZERO, Offset::MAX);
        let found = batches.find(|batch| batch.info.max_timestamp_ms >= timestamp_ms);
        Ok(found.map(|batch| batch.info.base_offset))
    }

    fn size_bytes(&self, partition: LocalPartition) -> Result<u64, StoreError> {
        let state = self.state.lock();
        state.check_holds(partition)?;
        let batches = state.disk.batches(partition);
        Ok(batches.map(|batch| u64::from(batch.info.size_bytes)).sum())
    }

    fn intervals(&self, partition: LocalPartition, max: usize) -> Result<LogIntervals, StoreError> {
        let _stepping = self.stepping.lock();
        self.drain()?;
        let state = self.state.lock();
        state.check_holds(partition)?;
        Ok(state.disk.intervals(partition, max))
    }

    fn queued_bytes(&self) -> usize {
        self.state.lock().disk.queued_bytes()
    }
}
