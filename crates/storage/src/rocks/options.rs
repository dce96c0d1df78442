//! RocksDB options: the settings that safety requires, and the split of the memory budget.

use std::fs::OpenOptions;
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;
use std::time::Duration;

use rocksdb::{
    BlockBasedOptions, Cache, ColumnFamilyDescriptor, DB, DBCompressionType, DBRecoveryMode, InfoLogger,
    LogLevel, Options,
};
use tidelog_types::{BrokerId, ClusterId, DirectoryId};

use super::db::Family;

const KIB: usize = 1024;
const MIB: usize = 1024 * KIB;

/// Minimum memory budget, in bytes. A smaller budget is raised to it.
pub const MIN_MEMORY_BUDGET_BYTES: usize = 32 * MIB;
/// Minimum size of a value that is stored in a blob file, in bytes. RocksDB's compactions do not
/// rewrite values in blob files.
const MIN_BLOB_BYTES: u64 = KIB as u64;
/// Memtable size of the small families (state, times and meta), in bytes.
const SMALL_MEMTABLE_BYTES: usize = 4 * MIB;
/// Memtable size of the scratch database that a read-only store replays frames into, in bytes. It
/// is larger than any replay, and memory is allocated only as needed.
const SCRATCH_MEMTABLE_BYTES: usize = 4096 * MIB;
/// Bounds on the memtable size of `records`, in bytes.
const RECORDS_MEMTABLE_BYTES: std::ops::RangeInclusive<usize> = 4 * MIB..=128 * MIB;
/// Readahead when blobs are moved out of a blob file, in bytes.
const BLOB_READAHEAD_BYTES: u64 = 2 * 1024 * 1024;
/// All WALs together use at most the filesystem's size divided by this value, so that unflushed
/// data cannot fill a small disk.
const WAL_PART_OF_DISK: u64 = 16;
/// A blob file or log file uses at most the filesystem's size divided by this value, clamped to
/// `DATA_FILE_BYTES`. Files must be small because collecting a file's garbage needs space for a
/// copy of its live data, even on a nearly full disk.
const DATA_FILE_PART_OF_DISK: u64 = 256;
const DATA_FILE_BYTES: std::ops::RangeInclusive<u64> = MIB as u64..=256 * MIB as u64;
/// File size and file count of RocksDB's info log.
const INFO_LOG_BYTES: usize = 8 * MIB;
const INFO_LOG_FILES: usize = 4;
/// Default limit on the number of files that a database keeps open. The caller may set a lower
/// limit.
pub const MAX_OPEN_FILES: u32 = 512;

/// Options for opening a [`super::RocksStore`].
#[derive(Debug, Clone)]
pub struct RocksOptions {
    /// The broker that must own the directory. A fresh directory is assigned to it.
    pub broker: BrokerId,
    /// The cluster that the directory must belong to, if already known.
    pub cluster: Option<ClusterId>,
    /// The directory id that a fresh directory gets.
    pub fresh_directory: DirectoryId,
    /// Approximate limit on memtables, block cache and tail cache together under load, in bytes.
    /// Memory is allocated only when needed.
    pub memory_budget: usize,
    /// Number of files that RocksDB keeps open. It opens other files on demand. Files in active use
    /// (a log, a compaction's files) may add about ten more.
    pub max_open_files: u32,
    /// Interval at which the space below log starts is reclaimed. Trimming is rare and done in
    /// bulk.
    pub reclaim_interval: Duration,
    /// Minimum time between the beginnings of two rounds of erasure.
    pub erase_interval: Duration,
    /// True to reserve disk space so that the broker can start on a full disk. This takes about 330
    /// MiB with the default memory budget, and at most an eighth of the disk.
    pub keeps_ballast: bool,
    /// Free space below which the broker refuses writes, in bytes. Near this limit, the store
    /// collects garbage sooner and does not create its ballast file.
    pub reserve_bytes: u64,
    /// Size at which a log file or blob file is rolled, in bytes. On a small disk, files are rolled
    /// sooner.
    pub max_data_file_bytes: u64,
}

impl RocksOptions {
    /// Returns the defaults: 512 MiB of memory, 512 open files, and space reclaimed once a minute.
    pub fn new(broker: BrokerId, cluster: Option<ClusterId>, fresh_directory: DirectoryId) -> Self {
        Self {
            broker,
            cluster,
            fresh_directory,
            memory_budget: 512 * MIB,
            max_open_files: MAX_OPEN_FILES,
            reclaim_interval: Duration::from_mins(1),
            erase_interval: Duration::from_secs(30),
            keeps_ballast: true,
            reserve_bytes: 0,
            max_data_file_bytes: *DATA_FILE_BYTES.end(),
        }
    }
}

/// The split of a memory budget, and the related disk limits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Budget {
    /// Size of one memtable of `records`, in bytes. At most three exist at a time.
    pub(crate) records_memtable: usize,
    /// Cache for index and key blocks, in bytes.
    pub(crate) block_cache: usize,
    /// Cache for recent batches, in bytes.
    pub(crate) tail_cache: usize,
    /// In format 1, the maximum total size of the WALs. In format 2, the amount written to log
    /// files between two index flushes. In bytes.
    pub(crate) wals: u64,
    /// Size of one blob file or log file, in bytes.
    pub(crate) data_file: u64,
}

impl Budget {
    pub(crate) fn of(memory_budget: usize) -> Self {
        let total = memory_budget.max(MIN_MEMORY_BUDGET_BYTES);
        let records_memtable =
            (total / 8).clamp(*RECORDS_MEMTABLE_BYTES.start(), *RECORDS_MEMTABLE_BYTES.end());
        Self {
            records_memtable,
            block_cache: total / 16,
            tail_cache: total / 4,
            wals: 4 * records_memtable as u64,
            data_file: *DATA_FILE_BYTES.end(),
        }
    }

    /// Returns the space that RocksDB preallocates for a new WAL, in bytes.
    pub(crate) fn wal_ahead(&self) -> u64 {
        (self.records_memtable as u64 / 10 * 11).min(self.wals)
    }

    /// Returns the size of the batches that may be moved into RocksDB between two flushes, in
    /// bytes. If they filled the memtables, RocksDB would stall the writer thread.
    pub(crate) fn moved_per_flush(&self) -> u64 {
        self.records_memtable as u64 / 2
    }

    /// Returns the disk space that startup may need before it can delete anything, in bytes: the
    /// content of all WALs, plus a new WAL. Startup exceeds this amount only briefly.
    pub(crate) fn start(&self) -> u64 {
        self.wals + self.wal_ahead()
    }

    /// Returns this budget with the WAL and data file sizes limited by the disk's size.
    pub(crate) fn on_disk(self, total_bytes: u64) -> Self {
        let smallest = SMALL_MEMTABLE_BYTES as u64;
        Self {
            wals: self.wals.min((total_bytes / WAL_PART_OF_DISK).max(smallest)),
            data_file: (total_bytes / DATA_FILE_PART_OF_DISK)
                .clamp(*DATA_FILE_BYTES.start(), *DATA_FILE_BYTES.end()),
            ..self
        }
    }
}

/// Returns RocksDB options under which synced writes survive a crash, and lost writes are detected.
/// Both the record database and the metadata database use these options. The caller configures
/// memory and column families.
///
/// - The WAL is enabled, written out on every write, synced only on request, and never recycled.
/// - Recovery stops at the first damaged WAL record, so the result is a prefix of what was written.
///   [`super::SyncMark`] decides whether that prefix is long enough.
/// - Closed WALs are tracked in the manifest, so a missing WAL is detected.
/// - There are two background jobs, so that flushes and compactions do not take all cores of a
///   small machine.
/// - RocksDB's info log is bounded, and its periodic statistics are off.
pub fn safe_options() -> Options {
    let mut options = Options::default();
    options.create_if_missing(true);
    options.create_missing_column_families(true);
    options.set_paranoid_checks(true);
    options.set_wal_recovery_mode(DBRecoveryMode::PointInTime);
    options.set_track_and_verify_wals_in_manifest(true);
    options.set_recycle_log_file_num(0);
    options.set_wal_bytes_per_sync(0);
    options.set_manual_wal_flush(false);
    options.set_unordered_write(false);
    options.set_allow_mmap_writes(false);
    options.set_compression_type(DBCompressionType::None);
    options.set_max_background_jobs(2);
    options.set_max_open_files(MAX_OPEN_FILES.cast_signed());
    options.set_max_log_file_size(INFO_LOG_BYTES);
    options.set_keep_log_file_num(INFO_LOG_FILES);
    options.set_stats_dump_period_sec(0);
    options.set_stats_persist_period_sec(0);
    options
}

/// Opens a database read-only, without even writing to RocksDB's info log. It shows the state at
/// the time of opening, as recovery would find it.
pub fn open_unchanged(path: &Path, families: Vec<ColumnFamilyDescriptor>) -> Result<DB, rocksdb::Error> {
    let mut options = safe_options();
    options.create_if_missing(false);
    options.create_missing_column_families(false);
    options.set_info_logger(InfoLogger::new_callback_logger(LogLevel::Fatal, |_, _| {}));
    DB::open_cf_descriptors_read_only(&options, path, families, false)
}

/// True if files in `dir` can be written with direct I/O. This is probed, because tmpfs and some
/// overlay filesystems do not support it.
pub fn direct_io_works(dir: &Path) -> bool {
    const BLOCK: usize = 4096;
    let path = dir.join(".direct-io-probe");
    let tried = || -> std::io::Result<()> {
        let flag = rustix::fs::OFlags::DIRECT.bits().cast_signed();
        let mut file = OpenOptions::new()
            .write(true)
            .create(true)
            .truncate(true)
            .custom_flags(flag)
            .open(&path)?;
        let buffer = vec![0u8; 2 * BLOCK];
        let skip = buffer.as_ptr().align_offset(BLOCK);
        file.write_all(&buffer[skip..skip + BLOCK])
    };
    let works = tried().is_ok();
    // Ignore errors. The probe file does not exist if opening it failed, and a leftover probe file
    // is harmless.
    let _ = std::fs::remove_file(&path);
    works
}

/// Returns the share of the open file limit that is used for reading log files.
pub(crate) fn open_log_files(max_open_files: u32) -> u32 {
    (max_open_files / 8).max(1)
}

/// Opens a database for a read-only store that must replay frames. The frames go to memtables, and
/// no data file is written. `path` must be a private scratch folder.
pub(crate) fn open_scratch(path: &Path) -> Result<DB, rocksdb::Error> {
    let unflushed = "avoid_flush_during_recovery=true;avoid_flush_during_shutdown=true";
    let options = safe_options().get_options_from_string(unflushed)?;
    let cache = Cache::new_lru_cache(Budget::of(MIN_MEMORY_BUDGET_BYTES).block_cache);
    let names = Family::ALL.map(Family::name).into_iter();
    let families = names.chain([rocksdb::DEFAULT_COLUMN_FAMILY_NAME]).map(|name| {
        let mut options = family_options(&cache);
        options.set_write_buffer_size(SCRATCH_MEMTABLE_BYTES);
        options.set_disable_auto_compactions(true);
        ColumnFamilyDescriptor::new(name, options)
    });
    DB::open_cf_descriptors(&options, path, families)
}

/// The options of the store's database.
pub(crate) fn store_options(budget: &Budget, max_open_files: u32, direct_io: bool) -> Options {
    let mut options = safe_options();
    // Without the WAL, the families are consistent only if they are flushed together.
    options.set_atomic_flush(true);
    // Logs are read sequentially, so let the kernel read ahead in blob files.
    options.set_advise_random_on_open(false);
    options.set_max_open_files((max_open_files - open_log_files(max_open_files)).cast_signed());
    options.set_use_direct_io_for_flush_and_compaction(direct_io);
    // Without this limit, rarely written families would pin WALs forever.
    options.set_max_total_wal_size(budget.wals);
    options
}

/// The families, each with its options.
pub(crate) fn families(budget: &Budget) -> Vec<ColumnFamilyDescriptor> {
    let cache = Cache::new_lru_cache(budget.block_cache);
    let mut families: Vec<_> = Family::ALL
        .into_iter()
        .map(|family| {
            let options = match family {
                Family::Records => records_options(budget, &cache),
                // Give this family a larger memtable. Every append of an idempotent producer writes
                // to it, and one full memtable makes all families flush.
                Family::State => small_options(budget.records_memtable / 4, &cache),
                Family::Times | Family::Meta => small_options(0, &cache),
            };
            ColumnFamilyDescriptor::new(family.name(), options)
        })
        .collect();
    // The default family always exists, but is unused.
    families.push(ColumnFamilyDescriptor::new(
        rocksdb::DEFAULT_COLUMN_FAMILY_NAME,
        small_options(0, &cache),
    ));
    families
}

fn records_options(budget: &Budget, cache: &Cache) -> Options {
    let mut options = family_options(cache);
    options.set_write_buffer_size(budget.records_memtable);
    options.set_max_write_buffer_number(3);
    options.set_enable_blob_files(true);
    options.set_min_blob_size(MIN_BLOB_BYTES);
    options.set_blob_file_size(budget.data_file);
    options.set_blob_compression_type(DBCompressionType::None);
    // Without readahead, each moved blob is read separately.
    options.set_blob_compaction_readahead_size(BLOB_READAHEAD_BYTES);
    // The reclaim thread temporarily enables blob garbage collection for the oldest files when that
    // is worthwhile.
    options.set_enable_blob_gc(false);
    options.set_blob_gc_age_cutoff(1.0);
    options
}

fn small_options(memtable_bytes: usize, cache: &Cache) -> Options {
    let mut options = family_options(cache);
    options.set_write_buffer_size(memtable_bytes.max(SMALL_MEMTABLE_BYTES));
    // Use as many memtables as `records`, since all families switch memtables together.
    options.set_max_write_buffer_number(3);
    options
}

fn family_options(cache: &Cache) -> Options {
    let mut blocks = BlockBasedOptions::default();
    blocks.set_block_cache(cache);
    blocks.set_cache_index_and_filter_blocks(true);
    blocks.set_pin_l0_filter_and_index_blocks_in_cache(true);
    let mut options = Options::default();
    options.set_block_based_table_factory(&blocks);
    options.set_compression_type(DBCompressionType::None);
    options.set_bottommost_compression_type(DBCompressionType::None);
    options.set_level_compaction_dynamic_level_bytes(true);
    options
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_stay_within_memory_budget() {
        for budget in [64 * MIB, 256 * MIB, 512 * MIB, 4096 * MIB] {
            let parts = Budget::of(budget);
            let small = 4 * 3 * SMALL_MEMTABLE_BYTES;
            let memtables = 3 * (parts.records_memtable + parts.records_memtable / 4);
            let max = memtables + parts.block_cache + parts.tail_cache + small;
            assert!(max <= budget + small, "{budget}: {parts:?}");
        }
        assert_eq!(Budget::of(512 * MIB).records_memtable, 64 * MIB);
        assert_eq!(Budget::of(0), Budget::of(MIN_MEMORY_BUDGET_BYTES));
    }

    #[test]
    fn small_disk_limits_wal_and_file_sizes() {
        let budget = Budget::of(512 * MIB);
        let large = budget.on_disk(1024 * 1024 * MIB as u64);
        assert_eq!(
            (large.wals, large.data_file),
            (256 * MIB as u64, 256 * MIB as u64)
        );
        let small = budget.on_disk(320 * MIB as u64);
        assert_eq!(
            (small.wals, small.data_file),
            (20 * MIB as u64, 5 * MIB as u64 / 4)
        );
        let tiny = budget.on_disk(MIB as u64);
        assert_eq!((tiny.wals, tiny.data_file), (4 * MIB as u64, MIB as u64));
    }

    #[test]
    fn probing_direct_io_leaves_nothing_behind() {
        let dir = tempfile::tempdir().unwrap();
        let _ = direct_io_works(dir.path());
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
    }
}
