//! Garbage collection of RocksDB's blob files.
//!
//! A blob file is deleted once all its content is garbage, which is the normal case if all topics
//! have the same retention. Files that are only partly garbage need a collection. RocksDB's
//! built-in collection moves every live blob of the oldest files in *every* compaction, whether or
//! not those files contain garbage. With log data, that rewrites a quarter of all data every few
//! flushes. So the built-in collection is disabled, and this module enables it for one compaction
//! at a time, once there is a lot of garbage.
//!
//! Each such compaction handles only a limited number of the oldest files, for two reasons. RocksDB
//! compacts nothing else meanwhile, and stalls writes when it falls behind. And on a nearly full
//! disk, each pass must free the space that the next pass needs.

use std::time::{Duration, Instant};

use rocksdb::properties::LIVE_SST_FILES_SIZE;
use rocksdb::{AsColumnFamilyRef, DB};
use tidelog_types::LocalPartition;

use super::compaction::{MAX_COMPACTION_BYTES, compact};
use super::db::Family;
use super::shared::SharedState;
use super::{database_files, keys};

/// Maximum amount of blob data that one compaction rewrites, as a multiple of the memtable size.
/// `BLOBS_PER_KEYS` may raise the limit. About this many memtables are flushed during the
/// compaction, and RocksDB slows writes down once it is 20 flushes behind.
const MEMTABLES_PER_PASS: u64 = 8;
/// A compaction may rewrite blobs of up to this many times the total size of all keys. Every
/// compaction also rewrites all keys, so with a lot of key data it is cheaper to run fewer, larger
/// compactions.
const BLOBS_PER_KEYS: u64 = 4;
/// Time for which a collection runs before it yields to other reclaim work.
const TIME_SLICE: Duration = Duration::from_secs(10);

/// A garbage collection of blob files. It passes over the files once, oldest first, while the
/// garbage is above the limit.
pub(crate) struct BlobGc {
    pass_bytes: u64,
    /// Number of files still to process. 0 if no collection is in progress.
    left: u64,
}

impl BlobGc {
    /// Creates an idle collector for a database with memtables of this size.
    pub(crate) fn new(memtable_bytes: u64) -> Self {
        Self {
            pass_bytes: MEMTABLES_PER_PASS * memtable_bytes,
            left: 0,
        }
    }

    pub(crate) fn is_under_way(&self) -> bool {
        self.left > 0
    }

    /// Continues the collection for one time slice, or starts one if there is too much garbage.
    pub(crate) fn resume(&mut self, shared: &SharedState) -> Result<(), rocksdb::Error> {
        let db = &shared.engine.db.inner;
        let records = shared.engine.db.family(Family::Records);
        let began = Instant::now();
        let mut left = match self.left {
            0 => BlobFiles::read(db, &records)?.count(),
            left => left,
        };
        // An error ends the collection.
        self.left = 0;
        while left > 0 {
            let blobs = BlobFiles::read(db, &records)?;
            let is_over_limit = shared
                .room
                .garbage_limit()
                .is_reached(blobs.garbage_bytes, blobs.total_bytes);
            if !is_over_limit || shared.to_reclaim.is_stopped() {
                break;
            }
            let free_bytes = shared.room.disk().map_or(0, |disk| disk.free_bytes);
            let Some(files) = blobs.files_for_a_pass(free_bytes, self.pass_bytes) else {
                tracing::warn!(
                    free_bytes,
                    "cannot reclaim the space of deleted records, because the disk has no room for a \
                     temporary copy; free some disk space"
                );
                break;
            };
            tracing::debug!(
                garbage_bytes = blobs.garbage_bytes,
                files,
                "reclaiming the space of deleted records"
            );
            collect(shared, blobs.part(files))?;
            left = left.saturating_sub(files);
            if began.elapsed() >= TIME_SLICE {
                self.left = left;
                break;
            }
        }
        Ok(())
    }
}

/// Rewrites at most `max_files` of the oldest blob files, and about `pass_bytes`. Returns false if
/// the disk has no room for that.
pub(crate) fn collect_oldest(
    shared: &SharedState,
    max_files: u64,
    pass_bytes: u64,
) -> Result<bool, rocksdb::Error> {
    let db = &shared.engine.db;
    let blobs = BlobFiles::read(&db.inner, &db.family(Family::Records))?;
    let free_bytes = shared.room.disk().map_or(0, |disk| disk.free_bytes);
    match blobs.files_for_a_pass(free_bytes, pass_bytes) {
        Some(files) => collect(shared, blobs.part(files.min(max_files))).map(|()| true),
        None => Ok(false),
    }
}

/// Rewrites the live blobs of the oldest blob files. `part` is the fraction of all blob files to
/// process.
fn collect(shared: &SharedState, part: f64) -> Result<(), rocksdb::Error> {
    let records = shared.engine.db.family(Family::Records);
    let _alone = shared.collecting.lock();
    let part = part.to_string();
    let switch = |on| {
        let options = [
            ("enable_blob_garbage_collection", on),
            ("blob_garbage_collection_age_cutoff", part.as_str()),
        ];
        shared.engine.db.inner.set_options_cf(&records, &options)
    };
    // Blob garbage collection may end up enabled even if this call fails, so always disable it
    // afterwards.
    let is_on = switch("true");
    if is_on.is_ok() {
        let (first, last) = (LocalPartition(0), LocalPartition(u32::MAX));
        compact(
            shared,
            &keys::partition_start(first),
            &keys::partition_start(last),
        );
    }
    switch("false").and(is_on)
}

/// Statistics of the blob files.
#[derive(Debug, Clone)]
struct BlobFiles {
    /// Size of each file, oldest first.
    sizes: Vec<u64>,
    total_bytes: u64,
    garbage_bytes: u64,
    /// Size of the SST files that hold the keys.
    key_bytes: u64,
}

impl BlobFiles {
    fn read(db: &DB, records: &impl AsColumnFamilyRef) -> Result<Self, rocksdb::Error> {
        let value = |name: &str| Ok(db.property_int_value_cf(records, name)?.unwrap_or(0));
        let files = database_files::blob_files(db)?;
        Ok(Self {
            sizes: files.iter().map(|file| file.bytes).collect(),
            total_bytes: value("rocksdb.live-blob-file-size")?,
            garbage_bytes: value("rocksdb.live-blob-file-garbage-size")?,
            key_bytes: db
                .property_int_value_cf(records, LIVE_SST_FILES_SIZE)?
                .unwrap_or(0),
        })
    }

    fn count(&self) -> u64 {
        self.sizes.len() as u64
    }

    /// Returns how many of the oldest blob files to collect in one pass, given the free disk space.
    /// Plans to use only three quarters of that space, for the copies of the keys and of the files,
    /// and assumes that each file is fully live. The margin is needed because other writes continue
    /// meanwhile, and a compaction that runs out of space would fail the store.
    fn files_for_a_pass(&self, free_bytes: u64, pass_bytes: u64) -> Option<u64> {
        let oldest_bytes = self.sizes.first().copied().unwrap_or(0);
        let max_bytes = pass_bytes.max(BLOBS_PER_KEYS * self.key_bytes).max(oldest_bytes);
        let beside_keys = (free_bytes / 4 * 3).checked_sub(self.key_bytes.min(MAX_COMPACTION_BYTES))?;
        let mut room = beside_keys.min(max_bytes);
        if self.total_bytes.saturating_sub(self.garbage_bytes) <= room {
            return Some(self.count());
        }
        let fitting = self.sizes.iter().map_while(|bytes| {
            room = room.checked_sub(*bytes)?;
            Some(())
        });
        let files = fitting.count() as u64;
        (files > 0).then_some(files)
    }

    /// Returns `files` as a fraction of all blob files.
    fn part(&self, files: u64) -> f64 {
        if files == self.count() {
            return 1.0;
        }
        // Add half a file, because RocksDB rounds down.
        (files as f64 + 0.5) / self.count() as f64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1024 * 1024;

    #[test]
    fn pass_size_is_limited_by_free_space() {
        let blobs = BlobFiles {
            sizes: vec![2 * MIB; 100],
            total_bytes: 200 * MIB,
            garbage_bytes: 120 * MIB,
            key_bytes: MIB,
        };
        let files = |free| blobs.files_for_a_pass(free * MIB, 1024 * MIB);
        assert_eq!(files(200), Some(100), "all that lives fits");
        assert_eq!(files(40), Some(14), "30 MiB are counted on, one for the keys");
        assert_eq!(files(4), Some(1));
        assert_eq!(files(3), None, "not one file fits");
        assert_eq!((blobs.part(100), blobs.part(15)), (1.0, 0.155));
    }

    #[test]
    fn pass_fits_with_its_keys_if_the_oldest_files_are_the_largest() {
        let blobs = BlobFiles {
            sizes: [[25 * MIB; 8], [MIB; 8]].concat(),
            total_bytes: 208 * MIB,
            garbage_bytes: MIB,
            key_bytes: 27 * MIB,
        };
        let files = |free| blobs.files_for_a_pass(free * MIB, 1024 * MIB);
        assert_eq!(files(136), Some(3));
        assert_eq!(files(32), None, "the keys alone take more");
    }

    #[test]
    fn pass_is_short_unless_keys_are_large() {
        let blobs = |key_bytes| BlobFiles {
            sizes: vec![100 * MIB; 1000],
            total_bytes: 100_000 * MIB,
            garbage_bytes: 50_000 * MIB,
            key_bytes,
        };
        let files = |key_bytes| blobs(key_bytes).files_for_a_pass(u64::MAX, 1000 * MIB);
        assert_eq!(files(MIB), Some(10));
        assert_eq!(files(1000 * MIB), Some(40));
        let short = blobs(MIB).files_for_a_pass(u64::MAX, 32 * MIB);
        assert_eq!(short, Some(1), "one file at least");
    }
}
