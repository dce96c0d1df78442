//! Tests of the engine on a real disk.

mod conformance;
mod damage;
mod erasure;
mod intervals;
mod kill;
mod lifecycle;
mod log_files;
mod other_programs;
mod reads;
mod rebuilds;
mod refusals;
mod repairs;
mod replaced;
mod sizes;
mod trims;

use std::sync::{Arc, mpsc};

use tidelog_log::conformance::{BatchSpec, Recorder};
use tidelog_log::{BatchToAppend, Progress, ResetLog};
use tidelog_types::{
    BrokerId, ClusterId, DirectoryId, EpochEntry, LeaderEpoch, LocalPartition, Offset, PartitionIndex,
    TopicId, TopicIdPartition,
};
use uuid::Uuid;

use super::*;
use crate::batch_header::BatchHeader;

const KIB: usize = 1024;

fn options() -> RocksOptions {
    RocksOptions {
        memory_budget: MIN_MEMORY_BUDGET_BYTES,
        // Most tests expect files to stay.
        erase_interval: std::time::Duration::from_hours(24),
        ..RocksOptions::new(BrokerId::new(1).unwrap(), None, DirectoryId(Uuid::from_u128(7)))
    }
}

/// The storage format that a test directory is upgraded to when it is opened. A directory that
/// already has a newer format keeps it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Format {
    Wal,
    LogFiles,
}

const FORMATS: [Format; 2] = [Format::Wal, Format::LogFiles];

impl Format {
    fn open(self, dir: &Path, options: RocksOptions, listener: Arc<dyn StoreListener>) -> Arc<RocksStore> {
        let store = RocksStore::open(dir, options, listener).unwrap();
        if self == Self::LogFiles {
            store.use_log_files().unwrap();
        }
        store
    }
}

fn open(dir: &Path) -> (Arc<RocksStore>, Arc<Recorder>) {
    open_as(dir, Format::LogFiles)
}

fn open_as(dir: &Path, format: Format) -> (Arc<RocksStore>, Arc<Recorder>) {
    open_with(dir, format, options())
}

fn open_with(dir: &Path, format: Format, options: RocksOptions) -> (Arc<RocksStore>, Arc<Recorder>) {
    let recorder = Arc::new(Recorder::default());
    (format.open(dir, options, Arc::clone(&recorder) as _), recorder)
}

fn refusal(dir: &Path, options: RocksOptions) -> OpenError {
    RocksStore::open(dir, options, Arc::new(Recorder::default()))
        .map(|_| ())
        .unwrap_err()
}

fn partition(index: u32) -> TopicIdPartition {
    TopicIdPartition {
        topic_id: TopicId(Uuid::from_u128(1)),
        partition: PartitionIndex(index),
    }
}

fn append(partition: LocalPartition, batches: Vec<BatchToAppend>) -> Append {
    Append {
        partition,
        batches,
        epochs: Vec::new(),
        producers: Vec::new(),
        append_ms: 0,
        aborts: Vec::new(),
    }
}

/// Returns a command that resets a log to `start`, without producer state.
fn empty_from(partition: LocalPartition, start: u64) -> ResetLog {
    ResetLog {
        partition,
        start: Offset(start),
        producers: Vec::new(),
    }
}

/// Appends batches of ten records each, and waits until they are durable.
fn fill(
    store: &RocksStore,
    recorder: &Recorder,
    local: LocalPartition,
    from: u64,
    count: u64,
    payload_bytes: usize,
) {
    for base in (from..).step_by(10).take(count as usize) {
        let spec = BatchSpec {
            count: 10,
            payload_bytes,
            timestamp_ms: base as i64,
            ..BatchSpec::at(Offset(base))
        };
        store.append(append(local, vec![spec.build()]));
        // Wait for durability about once per MiB. Otherwise the appends would be grouped into one
        // huge write, which goes into a single memtable regardless of its size.
        let at_once = (1024 * KIB / payload_bytes.max(1)).max(1) as u64;
        if ((base - from) / 10).is_multiple_of(at_once) {
            recorder.wait_durable(local, Offset(base + 10));
        }
    }
    recorder.wait_durable(local, Offset(from + count * 10));
}

fn read_bases(store: &RocksStore, local: LocalPartition, from: u64) -> Vec<u64> {
    let read = store.read(local, Offset(from), Offset::MAX, usize::MAX).unwrap();
    read.batches
        .iter()
        .map(|batch| u64::from_be_bytes(batch[..8].try_into().unwrap()))
        .collect()
}

/// Returns the total size of the SST files, blob files and log files.
fn data_bytes(dir: &Path) -> u64 {
    let files = std::fs::read_dir(dir.join("db"))
        .unwrap()
        .map(|file| file.unwrap());
    let blobs = files.filter(|file| {
        [".blob", ".sst"]
            .iter()
            .any(|end| file.file_name().to_string_lossy().ends_with(end))
    });
    // A file may be deleted during the count.
    let sizes = blobs.filter_map(|file| file.metadata().ok());
    sizes.map(|file| file.len()).sum::<u64>() + super::log_files::total_bytes(&dir.join("batches"))
}

/// Waits for a condition, with a timeout long enough for a slow disk.
fn wait_until(what: &str, is_so: impl Fn() -> bool) {
    let deadline = std::time::Instant::now() + std::time::Duration::from_mins(5);
    while !is_so() {
        assert!(
            std::time::Instant::now() < deadline,
            "waited in vain until {what}"
        );
        std::thread::sleep(std::time::Duration::from_millis(20));
    }
}

/// Waits until the data files hold `written` bytes of batches, apart from about one memtable that
/// may still be unflushed. Records are durable earlier than that, in the write-ahead log.
fn wait_flushed(dir: &Path, written: u64) {
    const MEMTABLE_BYTES: u64 = 6 * 1024 * 1024;
    wait_until("the files hold the log", || {
        data_bytes(dir) + MEMTABLE_BYTES > written
    });
}

/// Returns the content of every file in a directory, except for the locks and the ballast.
fn contents(dir: &Path) -> std::collections::BTreeMap<std::path::PathBuf, Vec<u8>> {
    let mut found = std::collections::BTreeMap::new();
    for folder in [dir.to_owned(), dir.join("db"), dir.join("batches")] {
        for entry in std::fs::read_dir(folder).into_iter().flatten() {
            let path = entry.unwrap().path();
            if path.is_file()
                && !["lock", "db/LOCK", "ballast"]
                    .iter()
                    .any(|name| path.ends_with(name))
            {
                // An open store may delete the file meanwhile.
                found.extend(std::fs::read(&path).ok().map(|bytes| (path, bytes)));
            }
        }
    }
    found
}

/// Returns a consistent copy of a directory, despite RocksDB's background work.
fn copy_of(dir: &Path) -> tempfile::TempDir {
    let copy = tempfile::tempdir().unwrap();
    let mut readings = (0..100).map(|_| (contents(dir), contents(dir)));
    let (files, _) = readings
        .find(|(first, second)| first == second)
        .expect("it keeps changing");
    for (path, bytes) in files {
        let to = copy.path().join(path.strip_prefix(dir).unwrap());
        std::fs::create_dir_all(to.parent().unwrap()).unwrap();
        std::fs::write(to, bytes).unwrap();
    }
    copy
}
