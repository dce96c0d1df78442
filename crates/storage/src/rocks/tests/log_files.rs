//! Tests of format 2: single writes, damage handling and space reclamation.

use std::assert_matches;
use std::collections::BTreeMap;
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;

use tidelog_log::Replace;

use super::super::changes::LONG_RUN_BYTES;
use super::super::entries::{Entries, Value};
use super::super::log_files::{self as files, Extent};
use super::*;

pub(super) const LARGE: usize = 50 * KIB;
const FILE_BYTES: u64 = 1024 * 1024;

/// Opens a store with log files of 1 MiB.
pub(super) fn open_small(dir: &Path) -> (Arc<RocksStore>, Arc<Recorder>) {
    let options = RocksOptions {
        max_data_file_bytes: FILE_BYTES,
        ..options()
    };
    open_with(dir, Format::LogFiles, options)
}

/// Returns the extents of a partition's referenced batches, by base offset.
pub(super) fn extents(store: &RocksStore, local: LocalPartition) -> BTreeMap<u64, Extent> {
    store.sync().unwrap();
    let entries = Entries::new(&store.shared.engine.db, local, Offset::ZERO, Offset::MAX);
    let extent = |entry: Result<_, _>| match entry.unwrap() {
        entries::Entry {
            base,
            value: Value::Reference(reference),
        } => Some((base.0, reference.extent)),
        _ => None,
    };
    entries.filter_map(extent).collect()
}

pub(super) fn log_file(dir: &Path, file: u32) -> PathBuf {
    files::path(&dir.join("batches"), file)
}

pub(super) fn flip(dir: &Path, file: u32, offset: u32) {
    let open = File::options().read(true).write(true).open(log_file(dir, file));
    let (open, mut byte) = (open.unwrap(), [0]);
    open.read_exact_at(&mut byte, offset.into()).unwrap();
    open.write_all_at(&[byte[0] ^ 1], offset.into()).unwrap();
}

/// Returns a copy of the files that a kill would leave of an idle store, with an up-to-date sync
/// mark.
pub(super) fn killed(store: &RocksStore, dir: &Path) -> tempfile::TempDir {
    store.sync().unwrap();
    let engine = &store.shared.engine;
    engine.journal().unwrap().keep_mark(&engine.waits).unwrap();
    copy_of(dir)
}

fn is_corrupt_at(store: &RocksStore, local: LocalPartition, base: u64) -> bool {
    let read = store.read(local, Offset(base), Offset::MAX, usize::MAX);
    matches!(read, Err(StoreError::Corrupt { offset, .. }) if offset == Offset(base))
}

#[test]
fn large_batches_are_written_once() {
    let dir = tempfile::tempdir().unwrap();
    let (store, recorder) = open(dir.path());
    let [large, small] = [0, 1].map(|index| store.create(partition(index)).unwrap());
    fill(&store, &recorder, large, 0, 100, LARGE);
    fill(&store, &recorder, small, 0, 1, LONG_RUN_BYTES / 2);
    assert_eq!(
        (extents(&store, large).len(), extents(&store, small).len()),
        (100, 0)
    );
    store.close().unwrap();
    let index_bytes = data_bytes(dir.path()) - files::total_bytes(&dir.path().join("batches"));
    assert!(index_bytes < LARGE as u64, "{index_bytes}");
}

#[test]
fn format_change_keeps_batches() {
    let dir = tempfile::tempdir().unwrap();
    let (store, recorder) = open_as(dir.path(), Format::Wal);
    let local = store.create(partition(0)).unwrap();
    fill(&store, &recorder, local, 0, 3, LARGE);
    let foreign = dir.path().join("batches/notes.txt");
    std::fs::create_dir(dir.path().join("batches")).unwrap();
    std::fs::write(&foreign, "somebody else's").unwrap();
    let refused = store.use_log_files().unwrap_err();
    assert!(
        matches!(refused, OpenError::Io { .. }) && refused.to_string().contains("notes.txt"),
        "{refused}"
    );
    fill(&store, &recorder, local, 30, 1, LARGE);
    assert_eq!(store.directory().format_version, 1);

    std::fs::remove_file(foreign).unwrap();
    store.use_log_files().unwrap();
    store.use_log_files().unwrap();
    fill(&store, &recorder, local, 40, 2, LARGE);
    assert!(extents(&store, local).into_keys().eq([40, 50]));
    let copy = killed(&store, dir.path());
    let (store, _) = open_as(copy.path(), Format::Wal);
    assert_eq!(store.directory().format_version, 2);
    assert_eq!(read_bases(&store, local, 0), [0, 10, 20, 30, 40, 50]);
}

#[test]
fn flipped_bit_loses_only_its_batch() {
    // Damage either a record, or the leader epoch, which the batch's own checksum does not cover.
    for (payload_bytes, within) in [(LARGE, 13), (LARGE, 100), (KIB, 13), (KIB, 100)] {
        let dir = tempfile::tempdir().unwrap();
        let (store, recorder) = open(dir.path());
        let local = store.create(partition(0)).unwrap();
        for base in [0, 10, 20] {
            fill(&store, &recorder, local, base, 1, payload_bytes);
        }
        let second = store
            .read(local, Offset(10), Offset(20), 1)
            .unwrap()
            .batches
            .remove(0);
        store.checkpoint(local, Offset(30));
        let copy = killed(&store, dir.path());
        let bytes = std::fs::read(log_file(copy.path(), 1)).unwrap();
        let at = bytes.windows(61).position(|head| head == &second[..61]).unwrap();
        flip(copy.path(), 1, (at + within) as u32);

        let (store, _) = open(copy.path());
        assert_eq!(read_bases(&store, local, 0), [0]);
        assert!(is_corrupt_at(&store, local, 10));
        assert_eq!(read_bases(&store, local, 20), [20]);
    }
}

#[test]
fn damaged_frames_are_refused_without_changes() {
    let dir = tempfile::tempdir().unwrap();
    let (store, recorder) = open(dir.path());
    let local = store.create(partition(0)).unwrap();
    for base in [0, 10, 20] {
        fill(&store, &recorder, local, base, 1, LARGE);
    }
    let second = extents(&store, local)[&10];
    let changes = second.offset + second.bytes;
    let cut = |dir: &Path| {
        let file = File::options().write(true).open(log_file(dir, 1));
        file.unwrap().set_len(changes.into()).unwrap();
    };
    let damages: [&dyn Fn(&Path); 3] = [
        &|dir| flip(dir, 1, second.offset - 1),
        &|dir| flip(dir, 1, changes),
        &cut,
    ];
    for damage in damages {
        let copy = killed(&store, dir.path());
        damage(copy.path());
        let before = contents(copy.path());
        let error = refusal(copy.path(), options());
        assert!(
            matches!(error, OpenError::LostFrames { .. }) && error.is_lasting(),
            "{error}"
        );
        let inside = RocksStore::open_read_only(copy.path()).unwrap();
        assert!(inside.damage().is_some_and(|what| what.contains("00000001.log")));
        assert_eq!(inside.batches(local, Offset(0)).unwrap().count(), 1);
        drop(inside);
        assert_eq!(contents(copy.path()), before);
    }
}

#[test]
fn missing_files_are_refused_by_name() {
    let dir = tempfile::tempdir().unwrap();
    let (store, recorder) = open_small(dir.path());
    let local = store.create(partition(0)).unwrap();
    fill(&store, &recorder, local, 0, 60, LARGE);
    store.close().unwrap();
    for name in ["batches/mark", "batches/00000001.log"] {
        let copy = copy_of(dir.path());
        std::fs::remove_file(copy.path().join(name)).unwrap();
        let error = refusal(copy.path(), options());
        assert!(
            error.to_string().contains(&format!("`{name}` is missing")),
            "{error}"
        );
        let inside = RocksStore::open_read_only(copy.path()).unwrap();
        assert!(inside.damage().is_some_and(|what| what.contains(name)));
    }
    // A directory that has log files but no database must not be treated as a new directory.
    let copy = copy_of(dir.path());
    std::fs::remove_dir_all(copy.path().join("db")).unwrap();
    std::fs::remove_file(copy.path().join("mark")).unwrap();
    assert_matches!(refusal(copy.path(), options()), OpenError::Incomplete { .. });
}

#[test]
fn read_only_open_after_kill_replays_without_changes() {
    let dir = tempfile::tempdir().unwrap();
    let (store, recorder) = open_small(dir.path());
    let local = store.create(partition(0)).unwrap();
    fill(&store, &recorder, local, 0, 30, LARGE);
    store.reclaim().unwrap();
    store.shared.engine.flush().unwrap();
    fill(&store, &recorder, local, 300, 30, LARGE);
    fill(&store, &recorder, local, 600, 1, KIB);
    let copy = killed(&store, dir.path());
    let before = contents(copy.path());
    for dir in [dir.path(), copy.path()] {
        let inside = RocksStore::open_read_only(dir).unwrap();
        let batches: Result<Vec<_>, _> = inside.batches(local, Offset(0)).unwrap().collect();
        assert_eq!((batches.unwrap().len(), inside.damage()), (61, None));
    }
    assert_eq!(contents(copy.path()), before);
}

#[test]
fn dead_files_are_deleted_without_moving_batches() {
    let dir = tempfile::tempdir().unwrap();
    let (store, recorder) = open_small(dir.path());
    let local = store.create(partition(0)).unwrap();
    fill(&store, &recorder, local, 0, 200, LARGE);
    let kept = extents(&store, local).split_off(&1500);
    store.trim(local, Offset(1500));
    store.reclaim().unwrap();
    assert_eq!(extents(&store, local), kept);
    let left = files::list(&dir.path().join("batches")).unwrap();
    assert_eq!(left[0], kept[&1500].file);
}

#[test]
fn files_of_short_runs_are_deleted_after_flush() {
    let dir = tempfile::tempdir().unwrap();
    let (store, recorder) = open_small(dir.path());
    let local = store.create(partition(0)).unwrap();
    for base in (0..3000).step_by(10) {
        fill(&store, &recorder, local, base, 1, LONG_RUN_BYTES / 2);
    }
    store.reclaim().unwrap();
    assert_eq!(files::list(&dir.path().join("batches")).unwrap(), [2]);
    let copy = killed(&store, dir.path());
    assert_eq!(read_bases(&open(copy.path()).0, local, 0).len(), 300);
}

/// Interleaves the batches of two partitions, then deletes one partition. Returns the remaining
/// partition.
fn mixed(store: &RocksStore, recorder: &Recorder) -> LocalPartition {
    let [gone, kept] = [0, 1].map(|index| store.create(partition(index)).unwrap());
    for round in 0..30 {
        fill(store, recorder, gone, round * 100, 10, LARGE);
        fill(store, recorder, kept, round * 10, 1, LARGE);
    }
    store.delete(gone).unwrap();
    kept
}

#[test]
fn reader_pins_files_while_batches_move() {
    let dir = tempfile::tempdir().unwrap();
    let (store, recorder) = open_small(dir.path());
    // Pin the log files from the start, so that the test does not depend on when the cleaner runs.
    let early = store.shared.engine.db.files.pin();
    let kept = mixed(&store, &recorder);
    let reading = Entries::new(&store.shared.engine.db, kept, Offset::ZERO, Offset::MAX);
    drop(early);
    let reclaiming = store.shared.to_reclaim.reclaim_now();
    wait_until("a batch is moved", || extents(&store, kept).len() < 30);
    assert_eq!(reading.batches().flatten().count(), 30);
    let _ = reclaiming.recv();
    assert!(!log_file(dir.path(), 1).exists());
    let copy = killed(&store, dir.path());
    assert_eq!(read_bases(&open(copy.path()).0, kept, 0).len(), 30);
}

#[test]
fn batches_of_a_leaving_log_are_moved_only_if_it_stays() {
    let dir = tempfile::tempdir().unwrap();
    let (store, recorder) = open_small(dir.path());
    let [gone, leaving] = [0, 1].map(|index| store.create(partition(index)).unwrap());
    for round in 0..30 {
        fill(&store, &recorder, gone, round * 100, 10, LARGE);
        fill(&store, &recorder, leaving, round * 10, 1, LARGE);
    }
    store.expect_deletions(&[leaving]);
    store.delete(gone).unwrap();
    store.reclaim().unwrap();
    assert_eq!(extents(&store, leaving).len(), 30);
    store.expect_deletions(&[]);
    wait_until("a batch is moved", || extents(&store, leaving).len() < 30);
    assert_eq!(read_bases(&store, leaving, 0).len(), 30);
}

#[test]
fn file_with_damaged_live_batch_is_kept() {
    let dir = tempfile::tempdir().unwrap();
    let (store, recorder) = open_small(dir.path());
    let [damaged, gone] = [0, 1].map(|index| store.create(partition(index)).unwrap());
    fill(&store, &recorder, damaged, 0, 1, LARGE);
    let extent = extents(&store, damaged)[&0];
    flip(dir.path(), extent.file, extent.offset + 100);
    // One large frame would leave file 2 as the one that is being written.
    for round in 0..12 {
        fill(&store, &recorder, gone, round * 50, 5, LARGE);
    }
    store.shared.engine.faults.move_all_batches();
    store.reclaim().unwrap();
    assert_eq!(extents(&store, damaged)[&0], extent);
    assert!(log_file(dir.path(), 1).exists() && !log_file(dir.path(), 2).exists());
}

#[test]
fn replaced_batches_count_as_garbage_after_kill() {
    let dir = tempfile::tempdir().unwrap();
    let (store, recorder) = open_small(dir.path());
    let local = store.create(partition(0)).unwrap();
    fill(&store, &recorder, local, 0, 100, LARGE);
    let first_kept = extents(&store, local)[&900].file;
    let batches = vec![replaced::merged(&store, local, 0, 900)];
    store.replace(Replace {
        partition: local,
        batches,
        erases: false,
    });
    let copy = killed(&store, dir.path());
    let (store, _) = open(copy.path());
    store.reclaim().unwrap();
    assert_eq!(files::list(&copy.path().join("batches")).unwrap()[0], first_kept);
}

#[test]
fn written_batch_is_readable_without_cache() {
    let dir = tempfile::tempdir().unwrap();
    let (store, recorder) = open(dir.path());
    let local = store.create(partition(0)).unwrap();
    for base in [0, 10, 20] {
        // The newest frame is not applied to the index until the next write.
        fill(&store, &recorder, local, base, 1, LARGE);
        store.shared.cache.remove(local);
        assert_eq!(read_bases(&store, local, 0).last(), Some(&base));
    }
}

#[test]
fn read_only_open_reports_damage_while_running() {
    let dir = tempfile::tempdir().unwrap();
    let (store, recorder) = open(dir.path());
    let local = store.create(partition(0)).unwrap();
    fill(&store, &recorder, local, 0, 1, LARGE);
    let extent = extents(&store, local)[&0];
    drop(killed(&store, dir.path()));
    flip(dir.path(), 1, extent.offset - 1);
    assert!(RocksStore::open_read_only(dir.path()).unwrap().damage().is_some());
}

#[test]
fn unreadable_file_does_not_block_other_deletions() {
    let dir = tempfile::tempdir().unwrap();
    let (store, recorder) = open_small(dir.path());
    let local = store.create(partition(0)).unwrap();
    fill(&store, &recorder, local, 0, 100, LARGE);
    files::BAD_FILES.lock().push(log_file(dir.path(), 1));
    store.shared.engine.faults.move_all_batches();
    store.reclaim().unwrap();
    assert!(log_file(dir.path(), 1).exists() && !log_file(dir.path(), 2).exists());
}

#[test]
fn io_error_is_damage_until_trimmed() {
    let dir = tempfile::tempdir().unwrap();
    let (store, recorder) = open_small(dir.path());
    let local = store.create(partition(0)).unwrap();
    fill(&store, &recorder, local, 0, 3, LARGE);
    store.shared.cache.remove(local);
    files::BAD_FILES.lock().push(log_file(dir.path(), 1));
    assert_eq!(store.damage(), []);
    assert!(is_corrupt_at(&store, local, 10));
    let [damage] = &store.damage()[..] else {
        panic!("{:?}", store.damage())
    };
    assert_eq!((damage.partition, damage.offset), (partition(0), Offset(10)));
    assert!(damage.what.contains("00000001.log cannot be read"), "{damage:?}");
    store.trim(local, Offset(20));
    assert_eq!(store.damage(), []);
}

#[test]
fn io_error_at_start_advises_replacing_directory() {
    let dir = tempfile::tempdir().unwrap();
    let (store, recorder) = open(dir.path());
    let local = store.create(partition(0)).unwrap();
    fill(&store, &recorder, local, 0, 3, LARGE);
    let copy = killed(&store, dir.path());
    files::BAD_FILES.lock().push(log_file(copy.path(), 1));
    let error = refusal(copy.path(), options());
    assert!(
        error.is_lasting() && error.to_string().contains("replace the data directory"),
        "{error}"
    );
}

#[test]
fn log_with_only_damaged_batches_does_not_look_empty() {
    let dir = tempfile::tempdir().unwrap();
    let (store, recorder) = open(dir.path());
    let local = store.create(partition(0)).unwrap();
    fill(&store, &recorder, local, 0, 1, LARGE);
    let extent = extents(&store, local)[&0];
    store.checkpoint(local, Offset(10));
    store.close().unwrap();
    drop(store);
    flip(dir.path(), extent.file, extent.offset + 100);
    let tail = open(dir.path()).0.intervals(local, 1).unwrap().tail;
    assert!(tail.is_some_and(|tail| tail.size_bytes > 0), "{tail:?}");
}

/// The cleaner deletes log files as soon as a flush returns.
#[test]
fn flush_that_follows_an_unfinished_one_waits_for_its_own_end() {
    let dir = tempfile::tempdir().unwrap();
    let (store, _) = open(dir.path());
    let (engine, mut unwaited) = (&store.shared.engine, rocksdb::FlushOptions::default());
    unwaited.set_wait(false);
    let families = Family::ALL.map(|family| engine.db.family(family));
    let touch = |family| {
        engine
            .db
            .inner
            .delete_cf(&engine.db.family(family), [u8::MAX; 32])
            .unwrap();
    };
    for round in 0..20 {
        touch(Family::Meta);
        engine.flush().unwrap();
        touch(Family::Times);
        touch(Family::Meta);
        engine
            .db
            .inner
            .flush_cfs_opt(&families.each_ref(), &unwaited)
            .unwrap();
        touch(Family::Meta);
        engine.flush().unwrap();
        assert!(engine.db.is_flushed(), "round {round}");
    }
}
