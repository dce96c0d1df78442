//! Makes writes durable. The sync thread does so while the writer thread keeps writing. After a
//! small write to a fast disk, the writer syncs by itself, which saves a hand-off. Each write gets
//! a *ticket*, which is its number in write order.
//!
//! 1. After a write returns, the writer publishes the write's ticket, notifies the listener, and
//!    then marks the ticket as announced.
//! 2. One thread at a time syncs. It reads the newest ticket *before* it syncs, so that the sync
//!    covers every write up to that ticket.
//! 3. After the sync, it reports the progress up to that ticket as durable. It never reports a
//!    later write, which the sync may not have covered.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex, MutexGuard};
use tidelog_log::{Progress, StoreError};
use tidelog_types::crash::point;

use super::engine::Engine;
use super::health::Health;

/// The writer syncs only while syncs are faster than this. Meanwhile it writes nothing, so
/// followers wait for later batches.
const FAST_SYNC: Duration = Duration::from_millis(2);

/// Counters of completed, reported and synced writes, shared by the writer thread and the sync
/// thread.
#[derive(Default)]
pub(crate) struct Tickets {
    state: Mutex<State>,
    changed: Condvar,
    /// RocksDB's sequence number that the last sync covered. Read to update the sync mark.
    synced_sequence: AtomicU64,
}

#[derive(Default)]
struct State {
    /// Number of the newest completed write.
    written: u64,
    /// Number of the newest write that was reported to the listener as written.
    announced: u64,
    /// RocksDB's sequence number after the newest write.
    sequence: u64,
    /// Progress reports of the writes that no sync has covered yet.
    progress: Vec<Progress>,
    /// Number of the newest write that a sync covered.
    synced: u64,
    is_syncing: bool,
    /// The duration of the last sync.
    took: Duration,
    closed: bool,
}

impl Tickets {
    /// Publishes a completed write. Returns true if the writer shall [sync it](Self::sync_now),
    /// which it offers with `may_sync`. Otherwise the sync thread does.
    pub(crate) fn publish(&self, progress: &[Progress], sequence: u64, may_sync: bool) -> bool {
        let mut state = self.state.lock();
        state.written += 1;
        state.sequence = sequence;
        state.progress.extend_from_slice(progress);
        let is_own = may_sync && !state.is_syncing && state.took < FAST_SYNC;
        if is_own {
            state.is_syncing = true;
        } else {
            drop(state);
            self.changed.notify_all();
        }
        is_own
    }

    /// Records that all published writes were reported to the listener.
    pub(crate) fn announce(&self) {
        let mut state = self.state.lock();
        state.announced = state.written;
        if state.synced == state.written {
            self.changed.notify_all();
        }
    }

    /// Syncs the write that [`Self::publish`] left to the writer.
    pub(crate) fn sync_now(&self, engine: &Engine, health: &Health) -> Result<(), StoreError> {
        self.sync(self.state.lock(), engine, health)
    }

    fn sync(
        &self,
        mut state: MutexGuard<'_, State>,
        engine: &Engine,
        health: &Health,
    ) -> Result<(), StoreError> {
        state.is_syncing = true;
        let (ticket, sequence, progress) =
            (state.written, state.sequence, std::mem::take(&mut state.progress));
        drop(state);
        point("crash:storage/sync/begun");
        let began = Instant::now();
        // Never retry: after a failed fsync, the kernel may have dropped the dirty pages.
        engine.sync()?;
        point("crash:storage/sync/done");
        self.set_synced_sequence(sequence);
        {
            let mut state = self.state.lock();
            (state.synced, state.took) = (ticket, began.elapsed());
            while state.announced < ticket && !state.closed {
                self.changed.wait(&mut state);
            }
        }
        health.durable(&Progress::merged(progress));
        point("crash:storage/sync/told");
        self.state.lock().is_syncing = false;
        Ok(())
    }

    /// True if every published write is durable.
    pub(crate) fn is_synced(&self) -> bool {
        let state = self.state.lock();
        state.synced == state.written
    }

    /// Signals that no more writes will follow.
    pub(crate) fn close(&self) {
        self.state.lock().closed = true;
        self.changed.notify_all();
    }

    pub(crate) fn synced_sequence(&self) -> u64 {
        self.synced_sequence.load(Ordering::Acquire)
    }

    pub(crate) fn set_synced_sequence(&self, sequence: u64) {
        self.synced_sequence.store(sequence, Ordering::Release);
    }
}

/// Runs until the writer has stopped and all its writes are synced, or until a sync fails.
pub(crate) fn run(tickets: &Tickets, engine: &Engine, health: &Health) {
    loop {
        let mut state = tickets.state.lock();
        while state.written == state.synced || state.is_syncing {
            if state.closed {
                return;
            }
            tickets.changed.wait(&mut state);
        }
        if let Err(error) = tickets.sync(state, engine, health) {
            return health.poison(error);
        }
    }
}
