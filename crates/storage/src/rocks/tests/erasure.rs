//! Tests of erasure: removed records leave every file, and the others stay.

use std::time::Duration;

use tidelog_log::Replace;

use super::super::changes::write_unlogged;
use super::super::log_files::BAD_FILES;
use super::log_files::{LARGE, killed, log_file};
use super::*;

/// Payload sizes that end up in an SST file, a blob file and a log file.
const SIZES: [usize; 3] = [200, 2 * KIB, LARGE];
/// Length of the sample by which a batch is found in a file.
const SAMPLE_BYTES: usize = 64;

fn open_erasing(dir: &Path, format: Format) -> (Arc<RocksStore>, Arc<Recorder>) {
    let options = RocksOptions {
        erase_interval: Duration::from_millis(100),
        ..options()
    };
    open_with(dir, format, options)
}

/// Appends one batch of each size at `from`, and returns a sample of each payload.
fn write(store: &RocksStore, recorder: &Recorder, local: LocalPartition, from: u64) -> Vec<Vec<u8>> {
    let one = |(base, payload_bytes)| {
        let spec = BatchSpec {
            count: 10,
            payload_bytes,
            seed: (u64::from(local.0) << 32) + base + 1,
            ..BatchSpec::at(Offset(base))
        };
        let batch = spec.build();
        let sample = batch.bytes[batch.bytes.len() - SAMPLE_BYTES..].to_vec();
        store.append(append(local, vec![batch]));
        recorder.wait_durable(local, Offset(base + 10));
        sample
    };
    (from..).step_by(10).zip(SIZES).map(one).collect()
}

/// Returns the files in or below `dir` that hold any of the samples.
fn holders(dir: &Path, samples: &[Vec<u8>]) -> Vec<std::path::PathBuf> {
    let mut found = Vec::new();
    for path in std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()) {
        if path.is_dir() {
            found.extend(holders(&path, samples));
        } else if !path.ends_with("ballast") {
            let bytes = std::fs::read(&path).unwrap_or_default();
            let holds = |sample: &Vec<u8>| bytes.windows(SAMPLE_BYTES).any(|window| window == sample);
            found.extend(samples.iter().any(holds).then_some(path));
        }
    }
    found
}

fn assert_erased(store: &RocksStore, dir: &Path, samples: &[Vec<u8>]) {
    store.sync().unwrap();
    wait_until("nothing is pending", || store.pending_erasure().partitions == 0);
    assert_eq!(holders(dir, samples), [""; 0].map(Path::new));
}

/// Returns the number of a partition's batches that can be read from the disk.
fn readable(store: &RocksStore, local: LocalPartition) -> usize {
    store.shared.cache.remove(local);
    read_bases(store, local, 0).len()
}

#[test]
fn deleted_partition_leaves_every_file() {
    for format in FORMATS {
        let dir = tempfile::tempdir().unwrap();
        let (store, recorder) = open_erasing(dir.path(), format);
        let [before, gone, after] = [0, 1, 2].map(|index| store.create(partition(index)).unwrap());
        let mut samples = Vec::new();
        // The first batches are flushed, and the second are not.
        for from in [0, 30] {
            store.sync().unwrap();
            store.shared.engine.flush().unwrap();
            write(&store, &recorder, before, from);
            samples.extend(write(&store, &recorder, gone, from));
            write(&store, &recorder, after, from);
        }
        assert!(holders(dir.path(), &samples).len() >= 3);
        store.delete(gone).unwrap();
        assert_erased(&store, dir.path(), &samples);
        assert_eq!([before, after].map(|local| readable(&store, local)), [6, 6]);
    }
}

#[test]
fn blob_file_that_a_stop_left_unfinished_is_erased() {
    let dir = tempfile::tempdir().unwrap();
    let (store, recorder) = open_erasing(dir.path(), Format::Wal);
    let [gone, kept] = [0, 1].map(|index| store.create(partition(index)).unwrap());
    let samples = write(&store, &recorder, gone, 0);
    write(&store, &recorder, kept, 0);
    store.shared.engine.flush().unwrap();
    store.close().unwrap();
    drop(store);
    let mut blobs = holders(&dir.path().join("db"), &samples).into_iter();
    let blob = std::fs::read(blobs.find(|path| path.extension().unwrap() == "blob").unwrap()).unwrap();
    std::fs::write(dir.path().join("db/000999.blob"), &blob[..blob.len() - 40]).unwrap();
    std::fs::write(dir.path().join("db/000998.blob"), "").unwrap();
    let (store, _) = open_erasing(dir.path(), Format::Wal);
    store.delete(gone).unwrap();
    assert_erased(&store, dir.path(), &samples);
    assert_eq!(readable(&store, kept), 3);
}

#[test]
fn replaced_batches_are_erased_only_on_request() {
    for format in FORMATS {
        let dir = tempfile::tempdir().unwrap();
        let (store, recorder) = open_erasing(dir.path(), format);
        let local = store.create(partition(0)).unwrap();
        let samples = [0, 30, 60].map(|from| write(&store, &recorder, local, from));
        store.sync().unwrap();
        store.shared.engine.flush().unwrap();
        let replace = |from, erases| {
            store.replace(Replace {
                partition: local,
                batches: vec![replaced::merged(&store, local, from, from + 30)],
                erases,
            });
            store.sync().unwrap();
        };
        replace(0, false);
        assert_eq!(store.pending_erasure(), PendingErasure::default());
        replace(30, true);
        assert_erased(&store, dir.path(), &samples[..2].concat());
        assert_eq!(readable(&store, local), 5);
    }
}

#[test]
fn erasure_survives_kill_and_spares_other_files() {
    // Older Tidelog versions did not list the contents of their files.
    for has_lists in [true, false] {
        let dir = tempfile::tempdir().unwrap();
        let (store, recorder) = open(dir.path());
        let [gone, kept] = [0, 1].map(|index| store.create(partition(index)).unwrap());
        write(&store, &recorder, kept, 0);
        store.shared.call(Command::Roll).unwrap();
        write(&store, &recorder, kept, 30);
        // A short run has no span.
        fill(&store, &recorder, gone, 0, 1, 200);
        store.shared.call(Command::Roll).unwrap();
        if !has_lists {
            let mut changes = Changes::default();
            let [from, until] = [0, 3].map(|file| keys::file_start(MetaKind::Contents, file));
            changes.delete_range(Family::Meta, &from, &until);
            write_unlogged(&store.shared.engine.db, [&changes]).unwrap();
            store.shared.engine.flush().unwrap();
        }
        store.delete(gone).unwrap();
        assert_eq!(store.pending_erasure().partitions, 1);
        store.reclaim().unwrap();
        let copy = killed(&store, dir.path());

        let (store, _) = open_erasing(copy.path(), Format::LogFiles);
        assert_erased(&store, copy.path(), &[]);
        assert_eq!(
            [1, 2].map(|file| log_file(copy.path(), file).exists()),
            [true, false]
        );
        assert_eq!(readable(&store, kept), 6);
        drop(store);
        assert_eq!(open(copy.path()).0.pending_erasure().partitions, 0);
    }
}

#[test]
fn unreadable_live_batch_keeps_its_file_and_erasure_pending() {
    let dir = tempfile::tempdir().unwrap();
    let (store, recorder) = open_erasing(dir.path(), Format::LogFiles);
    let [gone, kept] = [0, 1].map(|index| store.create(partition(index)).unwrap());
    let mut samples = Vec::new();
    for from in [0, 30] {
        write(&store, &recorder, kept, from);
        samples.extend(write(&store, &recorder, gone, from));
        store.shared.call(Command::Roll).unwrap();
    }
    let bad = log_file(dir.path(), 1);
    BAD_FILES.lock().push(bad.clone());
    store.delete(gone).unwrap();
    wait_until("the other file is deleted", || !log_file(dir.path(), 2).exists());
    assert!(bad.exists());
    assert_eq!((store.pending_erasure().partitions, store.damage().len()), (1, 1));

    BAD_FILES.lock().retain(|path| *path != bad);
    assert_erased(&store, dir.path(), &samples);
    assert_eq!(readable(&store, kept), 6);
}

#[test]
fn gathered_partitions_rewrite_their_neighbour_once_after_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let (store, recorder) = open(dir.path());
    let kept = store.create(partition(0)).unwrap();
    fill(&store, &recorder, kept, 0, 8, 64 * KIB);
    for index in 1..=20 {
        let local = store.create(partition(index)).unwrap();
        fill(&store, &recorder, local, 0, 1, 200);
        match index % 2 {
            0 => store.delete(local).unwrap(),
            _ => store.discard(local).unwrap(),
        }
    }
    assert_eq!(store.pending_erasure().partitions, 10);
    let copy = killed(&store, dir.path());

    let (store, _) = open_erasing(copy.path(), Format::LogFiles);
    wait_until("nothing is pending", || store.pending_erasure().partitions == 0);
    let rewritten_kib = store.shared.erasures.rewritten_bytes() / 1024;
    assert!((512..1024).contains(&rewritten_kib), "{rewritten_kib}");
    assert_eq!(
        (store.partitions().unwrap().len(), readable(&store, kept)),
        (1, 8)
    );
}
