//! Tests of opening, closing and failing the store.

use std::assert_matches;

use super::*;

#[test]
fn local_number_is_never_reused() {
    let dir = tempfile::tempdir().unwrap();
    let (store, _) = open(dir.path());
    let first = store.create(partition(0)).unwrap();
    let again = StoreError::AlreadyExists {
        partition: partition(0),
        local: first,
    };
    assert_eq!(store.create(partition(0)), Err(again));
    store.delete(first).unwrap();
    assert_eq!(store.delete(first), Err(StoreError::UnknownPartition(first)));
    drop(store);
    let (store, _) = open(dir.path());
    assert_eq!(store.partitions().unwrap(), []);
    assert!(store.create(partition(0)).unwrap() > first);
}

#[test]
fn failed_write_poisons_store_permanently() {
    for format in FORMATS {
        let dir = tempfile::tempdir().unwrap();
        let (store, recorder) = open_as(dir.path(), format);
        let local = store.create(partition(0)).unwrap();
        fill(&store, &recorder, local, 0, 1, KIB);
        store.shared.engine.faults.fail_writes(true);
        store.append(append(local, vec![BatchSpec::at(Offset(10)).build()]));
        recorder.wait_until("failure", |events| !events.failures.is_empty());
        store.shared.engine.faults.fail_writes(false);

        store.append(append(local, vec![BatchSpec::at(Offset(10)).build()]));
        assert_matches!(store.create(partition(1)), Err(StoreError::Failed(_)));
        assert_matches!(store.load(local), Err(StoreError::Failed(_)));
        assert!(store.read_cached(local, Offset(0), Offset::MAX, 1).is_none());
        assert!(store.close().is_err());
        let events = recorder.reports();
        assert_eq!(events.failures.len(), 1);
        assert_eq!(events.written_ends()[&local], Offset(10));
        drop(store);
        let (store, _) = open_as(dir.path(), format);
        assert!(!store.directory().was_clean);
        assert_eq!(store.load(local).unwrap().log_end, Offset(10));
    }
}

#[test]
fn nothing_is_durable_after_failed_sync() {
    for format in FORMATS {
        let dir = tempfile::tempdir().unwrap();
        let (store, recorder) = open_as(dir.path(), format);
        let local = store.create(partition(0)).unwrap();
        fill(&store, &recorder, local, 0, 1, KIB);
        store.shared.engine.faults.fail_syncs(true);
        store.append(append(local, vec![BatchSpec::at(Offset(10)).build()]));
        recorder.wait_until("failure", |events| !events.failures.is_empty());
        // Clear the fault, so that only the poisoning can prevent a durable report.
        store.shared.engine.faults.fail_syncs(false);
        store.append(append(local, vec![BatchSpec::at(Offset(11)).build()]));
        assert!(store.close().is_err());
        let events = recorder.reports();
        assert_eq!(events.durable_ends()[&local], Offset(10));
        assert_eq!(events.failures.len(), 1);
    }
}

#[test]
fn append_with_gap_poisons_store() {
    let dir = tempfile::tempdir().unwrap();
    let (store, recorder) = open(dir.path());
    let local = store.create(partition(0)).unwrap();
    store.append(append(local, vec![BatchSpec::at(Offset(1)).build()]));
    recorder.wait_until("failure", |events| !events.failures.is_empty());
    let StoreError::Bug {
        partition: failed,
        what: why,
    } = &recorder.reports().failures[0]
    else {
        panic!("wrong failure")
    };
    assert!(why.contains("begins at offset 1"), "{why}");
    assert_eq!(*failed, Some(local));
}

#[test]
fn rocksdb_checksums_run_on_hardware() {
    let dir = tempfile::tempdir().unwrap();
    let (store, _) = open(dir.path());
    store.close().unwrap();
    let log = std::fs::read_to_string(dir.path().join("db/LOG")).unwrap();
    let line = log
        .lines()
        .find(|line| line.contains("Fast CRC32 supported"))
        .unwrap();
    assert!(
        line.contains("Supported on"),
        "built without hardware CRC-32C, see crates/rocksdb-build: {line}"
    );
}

#[test]
fn compaction_blocks_neither_mark_nor_close() {
    let dir = tempfile::tempdir().unwrap();
    let (store, recorder) = open(dir.path());
    let (gone, local) = (
        store.create(partition(0)).unwrap(),
        store.create(partition(1)).unwrap(),
    );
    fill(&store, &recorder, gone, 0, 20, 32 * KIB);
    store.shared.engine.faults.hold_compactions();
    store.delete(gone).unwrap();
    let reclaiming = store.shared.to_reclaim.reclaim_now();
    fill(&store, &recorder, local, 0, 5, KIB);

    let synced = store.shared.engine.journal().unwrap().syncer.synced();
    let marked = || SyncMark::peek(&dir.path().join("batches/mark")).unwrap();
    wait_until("the mark follows", || marked() >= synced);
    assert_eq!(
        reclaiming.try_recv(),
        Err(mpsc::TryRecvError::Empty),
        "it is compacting all the while"
    );
    store.close().unwrap();
    drop(store);
    let (store, _) = open(dir.path());
    assert!(store.directory().was_clean);
    assert_eq!(read_bases(&store, local, 0), [0, 10, 20, 30, 40]);
}

/// A listener that panics on a `written` or a `durable` report.
struct PanickingListener {
    recorder: Recorder,
    at_written: bool,
}

impl StoreListener for PanickingListener {
    fn written(&self, progress: &[Progress]) {
        assert!(!self.at_written, "broken on purpose");
        self.recorder.written(progress);
    }

    fn durable(&self, _: &[Progress]) {
        panic!("broken on purpose");
    }

    fn failed(&self, error: &StoreError) {
        self.recorder.failed(error);
    }
}

#[test]
fn thread_panic_poisons_store() {
    for at_written in [true, false] {
        let dir = tempfile::tempdir().unwrap();
        let listener = Arc::new(PanickingListener {
            recorder: Recorder::default(),
            at_written,
        });
        let store = RocksStore::open(
            dir.path(),
            options(),
            Arc::clone(&listener) as Arc<dyn StoreListener>,
        )
        .unwrap();
        let local = store.create(partition(0)).unwrap();
        store.append(append(local, vec![BatchSpec::at(Offset(0)).build()]));
        listener
            .recorder
            .wait_until("failure", |events| !events.failures.is_empty());
        let failures = listener.recorder.reports().failures;
        assert_eq!(failures, [threads::panicked()], "told once");
        assert_eq!(store.create(partition(1)), Err(threads::panicked()));
        assert_eq!(store.close(), Err(threads::panicked()));
    }
}

#[test]
fn free_space_is_reported() {
    let dir = tempfile::tempdir().unwrap();
    let (store, _) = open(dir.path());
    let space = store.space().unwrap();
    assert!(
        space.free_bytes > 0 && space.free_bytes <= space.total_bytes,
        "{space:?}"
    );
}

#[test]
fn partitions_created_together_are_empty_and_survive_restart() {
    let dir = tempfile::tempdir().unwrap();
    let (store, _) = open(dir.path());
    let locals = store.create_all(&[partition(0), partition(1)]).unwrap();
    drop(store);
    let (store, _) = open(dir.path());
    let again = StoreError::AlreadyExists {
        partition: partition(1),
        local: locals[1],
    };
    assert_eq!(store.create(partition(1)), Err(again));
    let log = store.load(locals[0]).unwrap();
    assert!(log.log_end == Offset::ZERO && log.epochs.is_empty());
    assert!(store.create(partition(2)).unwrap() > locals[1]);
}
