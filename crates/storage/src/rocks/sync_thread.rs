//! The sync thread. It makes writes durable while the writer thread keeps writing. Each write gets
//! a *ticket*, which is its number in write order.
//!
//! 1. After a write returns, the writer publishes the write's ticket, notifies the listener, and
//!    then marks the ticket as announced.
//! 2. The sync thread reads the newest ticket *before* it syncs, so that the sync covers every
//!    write up to that ticket.
//! 3. After the sync, the sync thread reports the progress up to that ticket as durable. It never
//!    reports a later write, which the sync may not have covered.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::{Condvar, Mutex};
use tidelog_log::Progress;
use tidelog_types::crash::point;

use super::engine::Engine;
use super::health::Health;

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
    closed: bool,
}

impl Tickets {
    /// Publishes a completed write, so that it gets synced.
    pub(crate) fn publish(&self, progress: &[Progress], sequence: u64) {
        let mut state = self.state.lock();
        state.written += 1;
        state.sequence = sequence;
        state.progress.extend_from_slice(progress);
        self.changed.notify_all();
    }

    /// Records that all published writes were reported to the listener.
    pub(crate) fn announce(&self) {
        let mut state = self.state.lock();
        state.announced = state.written;
        self.changed.notify_all();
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
pub(crate) fn run(tickets: &Arc<Tickets>, engine: &Engine, health: &Health) {
    loop {
        let (ticket, sequence, progress) = {
            let mut state = tickets.state.lock();
            while state.written == state.synced {
                if state.closed {
                    return;
                }
                tickets.changed.wait(&mut state);
            }
            (state.written, state.sequence, std::mem::take(&mut state.progress))
        };
        point("crash:storage/sync/begun");
        if let Err(error) = engine.sync() {
            // Never retry: after a failed fsync, the kernel may have dropped the dirty pages.
            health.poison(error);
            return;
        }
        point("crash:storage/sync/done");
        tickets.set_synced_sequence(sequence);
        {
            let mut state = tickets.state.lock();
            state.synced = ticket;
            while state.announced < ticket && !state.closed {
                tickets.changed.wait(&mut state);
            }
        }
        health.durable(&Progress::merged(progress));
        point("crash:storage/sync/told");
    }
}
