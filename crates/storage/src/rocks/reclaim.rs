//! The reclaim thread: once a reclaim interval, or sooner when much was trimmed, it has what was
//! trimmed deleted, in one write for all partitions. When that is much (`emptied.rs`), it compacts
//! the keys there, so that disk use really falls. Then it looks after the blob files (`blobs.rs`).
//! Log files are the cleaner's (`cleaner.rs`).
//!
//! A compaction may take minutes; nothing waits for this thread. When the store ends, it is given
//! up; that space comes back by RocksDB's own compactions after the next start.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::mpsc;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};
use rocksdb::{BottommostLevelCompaction, CompactOptions};
use tidelog_types::{LocalPartition, Offset};

use super::ballast::Ballast;
use super::blobs::Collection;
use super::db::Family;
use super::emptied::{self, Emptied};
use super::keys;
use super::queue::Command;
use super::shared::Shared;

/// How soon the space of deleted partitions is freed: an operator who deletes a topic may need it
/// now. So is that of much that was trimmed. Long enough for all partitions of a topic to come
/// together.
const SOON: Duration = Duration::from_secs(2);

/// What is waiting to be done.
#[derive(Default)]
pub(crate) struct ToReclaim {
    state: Mutex<State>,
    changed: Condvar,
}

/// Dropped when it is done.
type Waiting = mpsc::SyncSender<()>;

#[derive(Default)]
struct State {
    work: Work,
    /// So many bytes of batches are much.
    much_bytes: u64,
    /// Callers of [`ToReclaim::reclaim_now`].
    waiting: Vec<Waiting>,
    stopped: bool,
}

/// Partitions whose keys are to go, or have gone.
#[derive(Default)]
struct Work {
    /// Their log starts: what lies below is to be deleted.
    trimmed: HashMap<LocalPartition, Offset>,
    /// Between which offsets others took the place of their batches.
    replaced: HashMap<LocalPartition, Range<Offset>>,
    /// What of these logs is gone, as their sizes tell it, bytes.
    gone_bytes: u64,
    deleted: Vec<LocalPartition>,
}

impl State {
    /// How long to wait after the last round.
    fn interval(&self, usual: Duration) -> Duration {
        if self.work.deleted.is_empty() && self.work.gone_bytes < self.much_bytes {
            usual
        } else {
            usual.min(SOON)
        }
    }
}

impl ToReclaim {
    /// A log start advanced, by so much: what lies below it is to be deleted.
    pub(crate) fn trimmed(&self, local: LocalPartition, log_start: Offset, gone_bytes: u64) {
        let mut state = self.state.lock();
        state.work.trimmed.insert(local, log_start);
        self.gone(&mut state, gone_bytes);
    }

    fn gone(&self, state: &mut State, bytes: u64) {
        state.work.gone_bytes += bytes;
        if state.work.gone_bytes >= state.much_bytes {
            self.changed.notify_all();
        }
    }

    /// Smaller batches took the place of some between these offsets: what is gone is to be freed.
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

    /// A partition's keys were deleted: its space is to be freed.
    pub(crate) fn deleted(&self, local: LocalPartition) {
        let mut state = self.state.lock();
        state.work.trimmed.remove(&local);
        state.work.deleted.push(local);
        self.changed.notify_all();
    }

    /// Reclaims without waiting for the interval; the answer comes when it is done.
    pub(crate) fn reclaim_now(&self) -> mpsc::Receiver<()> {
        let (done, finished) = mpsc::sync_channel(1);
        let mut state = self.state.lock();
        if !state.stopped {
            state.waiting.push(done);
        }
        self.changed.notify_all();
        finished
    }

    /// Ends the thread.
    pub(crate) fn stop(&self) {
        let mut state = self.state.lock();
        state.stopped = true;
        state.waiting.clear();
        self.changed.notify_all();
    }

    /// Waits until the next round is due: some time after the last one, or soon after that if so
    /// much is gone meanwhile. What it has to do, and who waits for it. `None` once it is stopped.
    fn next(&self, last: Instant, usual: Duration, much_bytes: u64) -> Option<(Work, Vec<Waiting>)> {
        let mut state = self.state.lock();
        state.much_bytes = much_bytes;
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

/// What the reclaim thread works with.
pub(crate) struct Reclaimer {
    pub(crate) interval: Duration,
    /// `None`: no room is kept for the next start.
    pub(crate) ballast: Option<Ballast>,
    pub(crate) collection: Collection,
    pub(crate) emptied: Emptied,
}

impl Reclaimer {
    /// Runs until it is stopped.
    pub(crate) fn run(mut self, shared: &Shared) {
        let db = &shared.engine.db;
        let mut last = Instant::now();
        loop {
            let much_bytes = emptied::much_bytes(db);
            let interval = if self.collection.is_under_way() {
                Duration::ZERO
            } else {
                self.interval
            };
            let Some((work, waiting)) = shared.to_reclaim.next(last, interval, much_bytes) else {
                return;
            };
            self.round(shared, work, !waiting.is_empty());
            last = Instant::now();
            drop(waiting);
        }
    }

    fn round(&mut self, shared: &Shared, work: Work, is_asked_for: bool) {
        let db = &shared.engine.db;
        let is_urgent = is_asked_for || !work.deleted.is_empty();
        if !work.trimmed.is_empty() {
            delete(shared, work.trimmed, &mut self.emptied);
        }
        // Compactions and the cleaner go by the index. A failure is the writer's to meet.
        let _ = shared.engine.catch_up(|_| true);
        let cleaned = shared.cleaning.request();
        if is_asked_for {
            // Ends when the cleaner drops the sender.
            let _ = cleaned.recv();
        }
        self.emptied.gone_bytes += work.gone_bytes;
        let deleted = work
            .deleted
            .into_iter()
            .map(|local| (local, Offset::ZERO..Offset::MAX));
        for (local, offsets) in work.replaced.into_iter().chain(deleted) {
            self.emptied.add(local, offsets);
        }
        if is_urgent || shared.room.is_short() || self.emptied.is_worth_it(db) {
            compact_emptied(shared, &mut self.emptied);
        }
        // Also without new work: what had no room before may have it now.
        let mut collected = self.collection.go_on(shared);
        while collected.is_ok() && is_asked_for && self.collection.is_under_way() {
            collected = self.collection.go_on(shared);
        }
        if let Err(error) = collected {
            tracing::warn!(%error, "blob files could not be collected; tried again later");
        }
        if let Some(kept) = &self.ballast
            && let Ok(disk) = shared.room.disk()
            && let spare_bytes = shared.room.spare_bytes(disk).saturating_sub(db.memtable_bytes())
            && let Err(error) = kept
                .keep(spare_bytes)
                .and_then(|()| kept.keep_files(disk.free_files))
        {
            tracing::warn!(%error, "this filesystem keeps no room for a start on a full disk");
            self.ballast = None;
        }
    }
}

/// Deletes what lies below log starts.
fn delete(shared: &Shared, trimmed: HashMap<LocalPartition, Offset>, emptied: &mut Emptied) {
    let trimmed: Vec<_> = trimmed.into_iter().collect();
    // An error: the store failed or is being closed. What was not deleted is again below the log
    // start after the next start.
    if shared
        .ask(|reply| Command::Reclaim(trimmed.clone(), reply))
        .is_ok()
    {
        for (local, below) in trimmed {
            emptied.add(local, Offset::ZERO..below);
        }
    }
}

fn compact_emptied(shared: &Shared, emptied: &mut Emptied) {
    if let Some((first, last)) = emptied.take() {
        compact(shared, &keys::partition_start(first), &keys::partition_end(last));
    }
}

/// Compacts the keys of batches in a range, unless the store ends.
pub(crate) fn compact(shared: &Shared, from: &[u8], until: &[u8]) {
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
