//! Performs writes and syncs in either storage format: through RocksDB's WAL (format 1), or through
//! log files (format 2, see `journal.rs`).

#[cfg(test)]
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use rocksdb::FlushOptions;
use tidelog_log::StoreError;
use tidelog_types::LocalPartition;
use tidelog_types::mutant::{self, Mutant};

use super::changes::{Changes, write_logged};
use super::db::{Db, Family, failed};
use super::journal::Journal;
use super::keys;
use super::tails::Tails;
use super::waits::DiskWaits;

/// More flushes than can be pending at once: each family has at most two full memtables.
const MAX_FLUSHES: usize = 2 * Family::ALL.len() + 1;

/// Performs writes and syncs, and converts their failures into store errors.
pub(crate) struct Engine {
    pub(crate) db: Db,
    /// Set only in format 2. Holds the journal, and the last sequence number that was written to
    /// RocksDB's WAL before the switch.
    journal: OnceLock<(Journal, u64)>,
    /// Tracks pending disk operations.
    pub(crate) waits: Arc<DiskWaits>,
    #[cfg(test)]
    pub(crate) faults: Faults,
}

/// Fault injection for tests.
#[cfg(test)]
#[derive(Default)]
pub(crate) struct Faults {
    writes_fail: AtomicBool,
    syncs_fail: AtomicBool,
    compactions_wait: AtomicBool,
    all_batches_move: AtomicBool,
}

#[cfg(test)]
impl Faults {
    /// Makes all later writes fail, or succeed again.
    pub(crate) fn fail_writes(&self, fail: bool) {
        self.writes_fail.store(fail, Ordering::SeqCst);
    }

    /// Makes all later syncs fail, or succeed again.
    pub(crate) fn fail_syncs(&self, fail: bool) {
        self.syncs_fail.store(fail, Ordering::SeqCst);
    }

    /// Makes compactions block until the store closes.
    pub(crate) fn hold_compactions(&self) {
        self.compactions_wait.store(true, Ordering::SeqCst);
    }

    /// Makes the cleaner estimate every log file as having no live batches.
    pub(crate) fn move_all_batches(&self) {
        self.all_batches_move.store(true, Ordering::SeqCst);
    }

    pub(crate) fn moves_all_batches(&self) -> bool {
        self.all_batches_move.load(Ordering::SeqCst)
    }

    /// True if compactions are blocked.
    pub(crate) fn holds_compactions(&self) -> bool {
        self.compactions_wait.load(Ordering::SeqCst)
    }
}

impl Engine {
    pub(crate) fn new(db: Db) -> Self {
        Self {
            db,
            journal: OnceLock::new(),
            waits: Arc::default(),
            #[cfg(test)]
            faults: Faults::default(),
        }
    }

    pub(crate) fn journal(&self) -> Option<&Journal> {
        self.journal.get().map(|(journal, _)| journal)
    }

    /// Sends all later writes to log files. The WAL must be synced up to `wal_sequence`.
    pub(crate) fn set_journal(&self, journal: Journal, wal_sequence: u64) {
        assert!(
            self.journal.set((journal, wal_sequence)).is_ok(),
            "the value is set only once"
        );
    }

    /// Writes the changes to the WAL or the log files. If `sync` is set, everything written so far
    /// is durable and applied to the RocksDB index when this returns.
    pub(crate) fn write(&self, changes: Changes, sync: bool) -> Result<(), StoreError> {
        self.write_batches(changes, sync, &Tails::default())
    }

    /// Like `write`, for changes that may have batches of these logs.
    pub(crate) fn write_batches(
        &self,
        changes: Changes,
        sync: bool,
        tails: &Tails,
    ) -> Result<(), StoreError> {
        #[cfg(test)]
        if self.faults.writes_fail.load(Ordering::SeqCst) {
            return Err(StoreError::Failed("a write failed: injected".into()));
        }
        // Sync in a separate call, so that the sync can be timed on its own. A slow RocksDB write
        // does not indicate a hanging disk, because RocksDB stalls writes on any disk when
        // compaction lags.
        match self.journal() {
            Some(journal) => journal.write(changes, tails)?,
            None => write_logged(&self.db, &changes).map_err(|error| failed("a write", &error))?,
        }
        if sync { self.settle() } else { Ok(()) }
    }

    /// Makes everything written so far durable.
    pub(crate) fn sync(&self) -> Result<(), StoreError> {
        #[cfg(test)]
        if self.faults.syncs_fail.load(Ordering::SeqCst) {
            return Err(StoreError::Failed("a sync failed: injected".into()));
        }
        if let Some(journal) = self.journal() {
            return if mutant::is_on(Mutant::ReportUnsyncedFrames) {
                Ok(())
            } else {
                journal.sync()
            };
        }
        let _waiting = self.waits.sync();
        self.db
            .inner
            .flush_wal(true)
            .map_err(|error| failed("a sync", &error))
    }

    /// Makes everything written so far durable, and applies it to the index.
    pub(crate) fn settle(&self) -> Result<(), StoreError> {
        self.sync()?;
        self.catch_up(|_| true).map(drop)
    }

    /// Brings the RocksDB index up to date with the pending changes for which `is_needed` is true.
    /// May wait for a sync. Returns true if any such changes were pending.
    pub(crate) fn catch_up(&self, is_needed: impl Fn(&Changes) -> bool) -> Result<bool, StoreError> {
        self.journal()
            .map_or(Ok(false), |journal| journal.catch_up(&self.db, is_needed))
    }

    /// Runs `catch_up` for all of a partition's keys in one family.
    pub(crate) fn catch_up_on(&self, family: Family, local: LocalPartition) -> Result<bool, StoreError> {
        let (from, until) = (keys::partition_start(local), keys::partition_end(local));
        self.catch_up(|changes| changes.touches(family, &from, &until))
    }

    /// Atomically flushes the memtables of all families, and waits for the flush.
    pub(crate) fn flush(&self) -> Result<(), StoreError> {
        let families = Family::ALL.map(|family| self.db.family(family));
        // RocksDB 11.8 compares each family with another one's memtable while it waits. So it may
        // return once an earlier flush has ended, and each call waits for at least one.
        for _ in 0..MAX_FLUSHES {
            let flushed = self
                .db
                .inner
                .flush_cfs_opt(&families.each_ref(), &FlushOptions::default());
            flushed.map_err(|error| failed("a flush", &error))?;
            if self.db.is_flushed() {
                break;
            }
        }
        Ok(())
    }

    /// RocksDB's sequence number of the last write to its WAL.
    pub(crate) fn sequence(&self) -> u64 {
        let ended = self.journal.get().map(|(_, sequence)| *sequence);
        ended.unwrap_or_else(|| self.db.inner.latest_sequence_number())
    }
}
