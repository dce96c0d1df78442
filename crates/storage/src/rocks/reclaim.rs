//! The reclaim thread, which frees the disk space of trimmed and deleted data. A round runs once
//! per reclaim interval, or sooner after a large trim:
//!
//! 1. The trimmed data of all partitions is deleted in one write.
//! 2. If enough was deleted (`deleted_ranges.rs`), those keys are compacted, so that disk usage
//!    actually falls.
//! 3. Garbage in the blob files is collected (`blobs.rs`).
//!
//! Log files are handled by the cleaner (`cleaner.rs`).
//!
//! A compaction may take minutes, but nothing waits for this thread. A running compaction is
//! aborted when the store closes. RocksDB's own compactions free that space after the next start.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::mpsc;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};
use rocksdb::{BottommostLevelCompaction, CompactOptions};
use tidelog_types::{LocalPartition, Offset};

use super::ballast::Ballast;
use super::blobs::BlobGc;
use super::db::Family;
use super::deleted_ranges::{self, DeletedRanges};
use super::disk_space::filesystem;
use super::keys;
use super::queue::Command;
use super::shared::SharedState;

/// Delay before the space of deleted partitions or of a large trim is freed. An operator who
/// deletes a topic may need the space now. The delay is long enough to handle all partitions of a
/// topic together.
const URGENT_INTERVAL: Duration = Duration::from_secs(2);

/// Pending work for the reclaim thread.
#[derive(Default)]
pub(crate) struct ReclaimQueue {
    state: Mutex<State>,
    changed: Condvar,
}

/// A sender that is dropped when the round is done.
type Waiter = mpsc::SyncSender<()>;

#[derive(Default)]
struct State {
    work: Work,
    /// A round runs early once this many bytes of batches have been removed.
    threshold_bytes: u64,
    /// Callers of [`ReclaimQueue::reclaim_now`].
    waiting: Vec<Waiter>,
    stopped: bool,
}

/// Partitions whose keys must be deleted, or have been deleted.
#[derive(Default)]
struct Work {
    /// New log starts. The data below them must be deleted.
    trimmed: HashMap<LocalPartition, Offset>,
    /// Offset ranges whose batches were replaced.
    replaced: HashMap<LocalPartition, Range<Offset>>,
    /// Number of bytes removed from the trimmed and compacted logs, computed from the change in
    /// their sizes.
    gone_bytes: u64,
    deleted: Vec<LocalPartition>,
}

impl State {
    /// Returns the time to wait after the last round.
    fn interval(&self, usual: Duration) -> Duration {
        if self.work.deleted.is_empty() && self.work.gone_bytes < self.threshold_bytes {
            usual
        } else {
            usual.min(URGENT_INTERVAL)
        }
    }
}

impl ReclaimQueue {
    /// Records that a partition's log start advanced to `log_start`, so that the data below it gets
    /// deleted. `gone_bytes` is the size of the trimmed batches.
    pub(crate) fn trimmed(&self, local: LocalPartition, log_start: Offset, gone_bytes: u64) {
        let mut state = self.state.lock();
        state.work.trimmed.insert(local, log_start);
        self.gone(&mut state, gone_bytes);
    }

    fn gone(&self, state: &mut State, bytes: u64) {
        state.work.gone_bytes += bytes;
        if state.work.gone_bytes >= state.threshold_bytes {
            self.changed.notify_all();
        }
    }

    /// Records that smaller batches replaced the batches in `offsets`, so that their space gets
    /// freed.
    pub(crate) fn replaced(&self, local: LocalPartition, offsets: Range<Offset>, gone_bytes: u64) {
        let mut state = self.state.lock();
        let known = state
            .work
            .replaced
            .entry(local)
            .or_insert_with(|| offsets.clone());
        *known = offsets.start.min(known.start)..offsets.end.max(known.end);
        self.gone(&mut state, gone_bytes);
    }

    /// Records that a partition's keys were deleted, so that its space gets freed.
    pub(crate) fn deleted(&self, local: LocalPartition) {
        let mut state = self.state.lock();
        state.work.trimmed.remove(&local);
        state.work.deleted.push(local);
        self.changed.notify_all();
    }

    /// Requests an immediate round. The returned channel closes when the round is done.
    pub(crate) fn reclaim_now(&self) -> mpsc::Receiver<()> {
        let (done, finished) = mpsc::sync_channel(1);
        let mut state = self.state.lock();
        if !state.stopped {
            state.waiting.push(done);
        }
        self.changed.notify_all();
        finished
    }

    /// Stops the reclaim thread.
    pub(crate) fn stop(&self) {
        let mut state = self.state.lock();
        state.stopped = true;
        state.waiting.clear();
        self.changed.notify_all();
    }

    /// Waits until the next round is due: `usual` after `last`, or sooner once `threshold_bytes`
    /// were removed. Returns the work and its waiters, or `None` once stopped.
    fn next(&self, last: Instant, usual: Duration, threshold_bytes: u64) -> Option<(Work, Vec<Waiter>)> {
        let mut state = self.state.lock();
        state.threshold_bytes = threshold_bytes;
        loop {
            if state.stopped {
                return None;
            }
            let rest = state.interval(usual).saturating_sub(last.elapsed());
            if !state.waiting.is_empty() || rest.is_zero() {
                let waiting = std::mem::take(&mut state.waiting);
                return Some((std::mem::take(&mut state.work), waiting));
            }
            self.changed.wait_for(&mut state, rest);
        }
    }

    pub(crate) fn is_stopped(&self) -> bool {
        self.state.lock().stopped
    }
}

/// State of the reclaim thread.
pub(crate) struct Reclaimer {
    pub(crate) interval: Duration,
    /// `None` if no space is reserved for the next start.
    pub(crate) ballast: Option<Ballast>,
    pub(crate) collection: BlobGc,
    pub(crate) deleted_ranges: DeletedRanges,
}

impl Reclaimer {
    /// Runs until stopped.
    pub(crate) fn run(mut self, shared: &SharedState) {
        let db = &shared.engine.db;
        let mut last = Instant::now();
        loop {
            let threshold_bytes = deleted_ranges::threshold_bytes(db);
            let interval = if self.collection.is_under_way() {
                Duration::ZERO
            } else {
                self.interval
            };
            let Some((work, waiting)) = shared.to_reclaim.next(last, interval, threshold_bytes) else {
                return;
            };
            self.round(shared, work, !waiting.is_empty());
            last = Instant::now();
            drop(waiting);
        }
    }

    fn round(&mut self, shared: &SharedState, work: Work, is_requested: bool) {
        let db = &shared.engine.db;
        let is_urgent = is_requested || !work.deleted.is_empty();
        if !work.trimmed.is_empty() {
            delete(shared, work.trimmed, &mut self.deleted_ranges);
        }
        // Bring the RocksDB index up to date first, because compactions and the cleaner read it. An
        // error is ignored here, because the writer thread will detect it.
        let _ = shared.engine.catch_up(|_| true);
        let cleaned = shared.cleaning.request();
        if is_requested {
            // Returns when the cleaner drops the sender.
            let _ = cleaned.recv();
        }
        self.deleted_ranges.gone_bytes += work.gone_bytes;
        let deleted = work
            .deleted
            .into_iter()
            .map(|local| (local, Offset::ZERO..Offset::MAX));
        for (local, offsets) in work.replaced.into_iter().chain(deleted) {
            self.deleted_ranges.add(local, offsets);
        }
        if is_urgent || shared.room.is_short() || self.deleted_ranges.is_worth_it(db) {
            compact_deleted(shared, &mut self.deleted_ranges);
        }
        // Resume blob garbage collection even without new work. An earlier attempt may have lacked
        // disk space that is available now.
        let mut collected = self.collection.resume(shared);
        while collected.is_ok() && is_requested && self.collection.is_under_way() {
            collected = self.collection.resume(shared);
        }
        if let Err(error) = collected {
            tracing::warn!(%error, "blob files could not be collected; tried again later");
        }
        if let Some(kept) = &self.ballast
            && let Ok(disk) = filesystem(&shared.layout.dir)
            && let spare_bytes = shared.room.spare_bytes(disk).saturating_sub(db.memtable_bytes())
            && let Err(error) = kept
                .reserve(spare_bytes)
                .and_then(|()| kept.reserve_files(disk.free_files))
        {
            tracing::warn!(%error, "this filesystem keeps no room for a start on a full disk");
            self.ballast = None;
        }
    }
}

/// Deletes the data below the log starts.
fn delete(
    shared: &SharedState,
    trimmed: HashMap<LocalPartition, Offset>,
    deleted_ranges: &mut DeletedRanges,
) {
    let trimmed: Vec<_> = trimmed.into_iter().collect();
    // An error means that the store failed or is closing. The next start then finds the leftover
    // data below the log start and reclaims it.
    if shared
        .call(|reply| Command::Reclaim(trimmed.clone(), reply))
        .is_ok()
    {
        for (local, below) in trimmed {
            deleted_ranges.add(local, Offset::ZERO..below);
        }
    }
}

fn compact_deleted(shared: &SharedState, deleted_ranges: &mut DeletedRanges) {
    if let Some((first, last)) = deleted_ranges.take() {
        compact(shared, &keys::partition_start(first), &keys::partition_end(last));
    }
}

/// Compacts a key range of `records`, unless the store is closing.
pub(crate) fn compact(shared: &SharedState, from: &[u8], until: &[u8]) {
    #[cfg(test)]
    while shared.engine.faults.holds_compactions() && !shared.to_reclaim.is_stopped() {
        std::thread::yield_now();
    }
    if shared.to_reclaim.is_stopped() {
        return;
    }
    let mut options = CompactOptions::default();
    options.set_exclusive_manual_compaction(false);
    options.set_bottommost_level_compaction(BottommostLevelCompaction::ForceOptimized);
    let db = &shared.engine.db;
    db.inner
        .compact_range_cf_opt(&db.family(Family::Records), Some(from), Some(until), &options);
}
