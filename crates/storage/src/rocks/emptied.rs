//! Tracks deleted keys that are still in SST files: keys below log starts, keys removed by log
//! compaction, and keys of deleted partitions.
//!
//! Only a RocksDB compaction removes them, and it also rewrites the live keys in the same files.
//! Compacting after every trim would write many times the produced data, so the compaction waits
//! until it can free a lot. Large batches are stored in log files and blob files, so a few keys may
//! hold a lot of data.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::{Duration, Instant};

use rocksdb::CStrLike;
use rocksdb::properties::LIVE_SST_FILES_SIZE;
use tidelog_types::{LocalPartition, Offset};

use super::db::{Db, Family};
use super::{keys, log_files};

/// A compaction is worthwhile once it removes one in this many bytes of keys.
const PART_OF_KEYS: u64 = 4;
/// A compaction is worthwhile once it frees one in this many bytes of batches.
const PART_OF_BATCHES: u64 = 4;
/// A compaction is worthwhile once it frees this many times the size of all keys, which it
/// rewrites.
const BATCHES_PER_KEYS: u64 = 16;
/// Lower bound of the threshold on freed batch bytes.
const MIN_MUCH_BYTES: u64 = 16 * 1024 * 1024;
/// Maximum time until deleted keys are compacted, however few they are.
const LONGEST_WAIT: Duration = Duration::from_hours(6);

/// The key ranges deleted since the last compaction.
#[derive(Debug, Default)]
pub(crate) struct Emptied {
    offsets: BTreeMap<LocalPartition, Range<Offset>>,
    since: Option<Instant>,
    /// Size of the deleted batches, computed from the log sizes.
    pub(crate) gone_bytes: u64,
}

impl Emptied {
    /// Records that most or all of a partition's keys in `offsets` were deleted.
    pub(crate) fn add(&mut self, local: LocalPartition, offsets: Range<Offset>) {
        let known = self.offsets.entry(local).or_insert_with(|| offsets.clone());
        *known = offsets.start.min(known.start)..offsets.end.max(known.end);
        self.since.get_or_insert_with(Instant::now);
    }

    /// Returns the first and the last partition with deleted keys, and resets the state. They are
    /// compacted together: partitions share SST files, so separate compactions would rewrite the
    /// same files repeatedly.
    pub(crate) fn take(&mut self) -> Option<(LocalPartition, LocalPartition)> {
        let first = *self.offsets.first_key_value()?.0;
        let last = *self.offsets.last_key_value()?.0;
        *self = Self::default();
        Some((first, last))
    }

    /// True if a compaction is worth its writes now.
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
        let emptied_bytes = db.inner.get_approximate_sizes_cf(&records, &ranges).iter().sum();
        self.gone_bytes >= much_bytes(db) || are_much(emptied_bytes, key_bytes(db), since.elapsed())
    }
}

/// Returns the number of deleted batch bytes at which a compaction is worth its writes.
pub(crate) fn much_bytes(db: &Db) -> u64 {
    let blob_bytes = of_records(db, "rocksdb.live-blob-file-size");
    much(
        key_bytes(db),
        blob_bytes + log_files::total_bytes(db.files.folder()),
    )
}

fn much(key_bytes: u64, batch_bytes: u64) -> u64 {
    let part = (key_bytes + batch_bytes) / PART_OF_BATCHES;
    part.min(key_bytes * BATCHES_PER_KEYS).max(MIN_MUCH_BYTES)
}

fn key_bytes(db: &Db) -> u64 {
    of_records(db, LIVE_SST_FILES_SIZE)
}

fn of_records(db: &Db, property: impl CStrLike) -> u64 {
    let value = db
        .inner
        .property_int_value_cf(&db.family(Family::Records), property);
    value.ok().flatten().unwrap_or(0)
}

fn are_much(emptied_bytes: u64, all_bytes: u64, waited: Duration) -> bool {
    let part = emptied_bytes.saturating_mul(PART_OF_KEYS);
    waited >= LONGEST_WAIT || (emptied_bytes > 0 && part >= all_bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_go_when_they_are_a_quarter_of_all_or_have_waited_long() {
        assert!(are_much(25, 100, Duration::ZERO) && !are_much(24, 100, Duration::ZERO));
        assert!(are_much(0, 100, LONGEST_WAIT));
        assert!(!are_much(0, 0, Duration::ZERO), "none of them is in a file yet");
    }

    #[test]
    fn large_batches_go_as_soon_as_their_keys_are_little_beside_them() {
        const GIB: u64 = 1024 * 1024 * 1024;
        assert_eq!(much(0, 0), MIN_MUCH_BYTES);
        assert_eq!(much(GIB / 10, 1000 * GIB), GIB / 10 * 16);
        assert_eq!(much(100 * GIB, 900 * GIB), 250 * GIB);
    }

    #[test]
    fn partitions_are_compacted_from_the_first_to_the_last_of_them() {
        let mut emptied = Emptied::default();
        assert_eq!(emptied.take(), None);
        for local in [5, 2, 9] {
            emptied.add(LocalPartition(local), Offset(0)..Offset(1));
        }
        assert_eq!(emptied.take(), Some((LocalPartition(2), LocalPartition(9))));
        assert_eq!(emptied.take(), None, "once");
    }
}
