//! The upkeep thread. Once a second it checks for RocksDB background errors and for files that
//! another program deleted or cut, and updates the sync mark.
//!
//! This thread does no slow work, so the sync mark stays about a second old at most, even during a
//! long compaction (`reclaim.rs`).

use std::time::Duration;

use tidelog_log::StoreError;
use tidelog_types::advice::Explanation;

use super::background::BackgroundWatch;
use super::database_files;
use super::journal::{explain, io_failed};
use super::shared::SharedState;
use super::sync_mark::SyncMark;

/// Interval between error checks and sync mark updates.
const TICK: Duration = Duration::from_secs(1);
/// Maximum number of closed log files that one tick checks. That many full files hold 1 TiB.
const FILES_PER_TICK: usize = 4096;

/// Runs until stopped. Returns the sync mark, so that the caller can update it a last time.
pub(crate) fn run(shared: &SharedState, mut mark: SyncMark) -> SyncMark {
    let mut background = BackgroundWatch::default();
    let mut next_file = 0;
    while !shared.upkeep.wait(TICK) {
        let checked = check_log_files(shared, next_file, FILES_PER_TICK).and_then(|next| {
            next_file = next;
            background.check(&shared.engine.db.inner)
        });
        let done = checked.map_err(StoreError::Failed).and_then(|()| {
            keep_marks(shared, &mut mark)
                .map_err(|error| io_failed("writing the sync checkpoint file `mark`", &error))
        });
        if let Err(error) = done {
            shared.health.poison(error);
            break;
        }
    }
    mark
}

/// True if the store works and has all its files. A missing or cut file poisons the store.
pub(crate) fn is_whole(shared: &SharedState) -> bool {
    if shared.health.check().is_err() {
        return false;
    }
    let checked = check_log_files(shared, 0, usize::MAX);
    let checked = checked.and_then(|_| database_files::check(&shared.engine.db.inner).map(drop));
    checked
        .map_err(|what| shared.health.poison(StoreError::Failed(what)))
        .is_ok()
}

/// Checks the open log file, and at most `max` files from `first` on. Returns the next file to
/// check.
fn check_log_files(shared: &SharedState, first: u32, max: usize) -> Result<u32, Explanation> {
    let Some(journal) = shared.engine.journal() else {
        return Ok(0);
    };
    let open = journal.ledger.check(journal.syncer.end().file);
    open.and_then(|()| journal.ledger.check_from(first, max))
        .map_err(|error| explain(&error))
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
