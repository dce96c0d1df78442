//! The upkeep thread. Once a second it checks for RocksDB background errors and updates the sync
//! mark.
//!
//! This thread does no slow work, so the sync mark stays about a second old at most, even during a
//! long compaction (`reclaim.rs`).

use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use tidelog_log::StoreError;

use super::background::BackgroundWatch;
use super::journal::io_failed;
use super::shared::SharedState;
use super::sync_mark::SyncMark;

/// Interval between error checks and sync mark updates.
const TICK: Duration = Duration::from_secs(1);

/// Stop signal for the directory's maintenance threads.
#[derive(Default)]
pub(crate) struct Upkeep {
    stopped: Mutex<bool>,
    changed: Condvar,
}

impl Upkeep {
    pub(crate) fn stop(&self) {
        *self.stopped.lock() = true;
        self.changed.notify_all();
    }

    /// Sleeps for `time` or until stopped. Returns true if the thread must stop.
    pub(crate) fn wait(&self, time: Duration) -> bool {
        let mut stopped = self.stopped.lock();
        if !*stopped {
            self.changed.wait_for(&mut stopped, time);
        }
        *stopped
    }
}

/// Runs until stopped. Returns the sync mark, so that the caller can update it a last time.
pub(crate) fn run(shared: &SharedState, mut mark: SyncMark) -> SyncMark {
    let mut background = BackgroundWatch::default();
    while !shared.upkeep.wait(TICK) {
        let checked = background.check(&shared.engine.db.inner);
        let done = checked.map_err(StoreError::Failed).and_then(|()| {
            keep_marks(shared, &mut mark).map_err(|error| io_failed("writing the sync mark", &error))
        });
        if let Err(error) = done {
            shared.health.poison(error);
            break;
        }
    }
    mark
}

fn keep_marks(shared: &SharedState, mark: &mut SyncMark) -> std::io::Result<()> {
    let engine = &shared.engine;
    let synced = shared.tickets.synced_sequence();
    if synced > mark.sequence() {
        let _waiting = engine.waits.write();
        mark.record(synced)?;
    }
    engine
        .journal()
        .map_or(Ok(()), |journal| journal.keep_mark(&engine.waits))
}
