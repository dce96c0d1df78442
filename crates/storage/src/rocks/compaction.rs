//! Manual compactions of RocksDB.

use rocksdb::{BottommostLevelCompaction, CompactOptions};

use super::db::Family;
use super::shared::SharedState;

/// The most that RocksDB rewrites in one compaction, in bytes.
pub(crate) const MAX_COMPACTION_BYTES: u64 = 1600 * 1024 * 1024;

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
