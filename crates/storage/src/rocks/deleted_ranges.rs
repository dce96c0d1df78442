//! Tracks deleted keys that are still in SST files: keys below log starts, keys removed by log
//! compaction, and keys of deleted partitions.
//!
//! Only a RocksDB compaction removes such keys, and that compaction also rewrites the live keys in
//! the same files. Compacting after every trim would write many times more data than was produced,
//! so the compaction is delayed until it can free a lot. Large batches are stored in log files and
//! blob files, so a few deleted keys may keep a lot of disk space in use.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::{Duration, Instant};

use rocksdb::CStrLike;
use rocksdb::properties::LIVE_SST_FILES_SIZE;
use tidelog_types::{LocalPartition, Offset};

use super::db::{Db, Family};
use super::{keys, log_files};

/// A RocksDB compaction is worthwhile once the deleted keys make up at least 1 / `PART_OF_KEYS` of
/// the size of all keys.
const PART_OF_KEYS: u64 = 4;
/// A RocksDB compaction is worthwhile once the deleted batches make up at least 1 /
/// `PART_OF_BATCHES` of all stored data.
const PART_OF_BATCHES: u64 = 4;
/// A RocksDB compaction rewrites all keys. It is worthwhile once the deleted batches are this many
/// times as large as all keys together.
const BATCHES_PER_KEYS: u64 = 16;
/// Minimum size of deleted batches that triggers a RocksDB compaction, in bytes.
const MIN_THRESHOLD_BYTES: u64 = 16 * 1024 * 1024;
/// Maximum time until deleted keys are compacted, however few they are.
const MAX_WAIT: Duration = Duration::from_hours(6);

/// The key ranges deleted since the last compaction.
#[derive(Debug, Default)]
pub(crate) struct DeletedRanges {
    offsets: BTreeMap<LocalPartition, Range<Offset>>,
    since: Option<Instant>,
    /// Size of the deleted batches, computed from the log sizes.
    pub(crate) gone_bytes: u64,
}

impl DeletedRanges {
    /// Records that most or all of a partition's keys in `offsets` were deleted.
    pub(crate) fn add(&mut self, local: LocalPartition, offsets: Range<Offset>) {
        let known = self.offsets.entry(local).or_insert_with(|| offsets.clone());
        *known = offsets.start.min(known.start)..offsets.end.max(known.end);
        self.since.get_or_insert_with(Instant::now);
    }

    /// Returns the first and the last partition with deleted keys, and resets the state. The caller
    /// compacts that whole partition range at once: partitions share SST files, so separate
    /// compactions would rewrite the same files repeatedly.
    pub(crate) fn take(&mut self) -> Option<(LocalPartition, LocalPartition)> {
        let first = *self.offsets.first_key_value()?.0;
        let last = *self.offsets.last_key_value()?.0;
        *self = Self::default();
        Some((first, last))
    }

    /// True if a RocksDB compaction would now free enough space to justify the data that it
    /// rewrites.
    pub(crate) fn is_worth_it(&self, db: &Db) -> bool {
        let Some(since) = self.since else {
            return false;
        };
        let bounds: Vec<_> = self
            .offsets
            .iter()
            .map(|(&local, gone)| [gone.start, gone.end].map(|offset| keys::record_key(local, offset)))
            .collect();
        let ranges: Vec<_> = bounds
            .iter()
            .map(|[from, until]| rocksdb::Range::new(from, until))
            .collect();
        let records = db.family(Family::Records);
        let deleted_bytes = db.inner.get_approximate_sizes_cf(&records, &ranges).iter().sum();
        self.gone_bytes >= threshold_bytes(db) || is_due(deleted_bytes, key_bytes(db), since.elapsed())
    }
}

/// Returns the size of deleted batches, in bytes, from which a RocksDB compaction is worthwhile.
pub(crate) fn threshold_bytes(db: &Db) -> u64 {
    let blob_bytes = of_records(db, "rocksdb.live-blob-file-size");
    threshold(
        key_bytes(db),
        blob_bytes + log_files::total_bytes(db.files.folder()),
    )
}

fn threshold(key_bytes: u64, batch_bytes: u64) -> u64 {
    let part = (key_bytes + batch_bytes) / PART_OF_BATCHES;
    part.min(key_bytes * BATCHES_PER_KEYS).max(MIN_THRESHOLD_BYTES)
}

/// Returns the size of the SST files of `records`, in bytes.
pub(crate) fn key_bytes(db: &Db) -> u64 {
    of_records(db, LIVE_SST_FILES_SIZE)
}

fn of_records(db: &Db, property: impl CStrLike) -> u64 {
    let value = db
        .inner
        .property_int_value_cf(&db.family(Family::Records), property);
    value.ok().flatten().unwrap_or(0)
}

fn is_due(deleted_bytes: u64, all_bytes: u64, waited: Duration) -> bool {
    let part = deleted_bytes.saturating_mul(PART_OF_KEYS);
    waited >= MAX_WAIT || (deleted_bytes > 0 && part >= all_bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn compaction_is_due_at_quarter_or_max_wait() {
        assert!(is_due(25, 100, Duration::ZERO) && !is_due(24, 100, Duration::ZERO));
        assert!(is_due(0, 100, MAX_WAIT));
        assert!(!is_due(0, 0, Duration::ZERO), "none of them is in a file yet");
    }

    #[test]
    fn threshold_depends_on_key_and_batch_sizes() {
        const GIB: u64 = 1024 * 1024 * 1024;
        assert_eq!(threshold(0, 0), MIN_THRESHOLD_BYTES);
        assert_eq!(threshold(GIB / 10, 1000 * GIB), GIB / 10 * 16);
        assert_eq!(threshold(100 * GIB, 900 * GIB), 250 * GIB);
    }

    #[test]
    fn take_spans_first_to_last_partition() {
        let mut deleted = DeletedRanges::default();
        assert_eq!(deleted.take(), None);
        for local in [5, 2, 9] {
            deleted.add(LocalPartition(local), Offset(0)..Offset(1));
        }
        assert_eq!(deleted.take(), Some((LocalPartition(2), LocalPartition(9))));
        assert_eq!(deleted.take(), None, "once");
    }
}
