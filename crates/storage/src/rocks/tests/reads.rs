//! Tests of reads from memory and from disk.

use super::*;

#[test]
fn appends_are_readable_from_memory_and_disk() {
    let dir = tempfile::tempdir().unwrap();
    let (store, recorder) = open(dir.path());
    let local = store.create(partition(0)).unwrap();
    let entry = EpochEntry {
        epoch: LeaderEpoch(0),
        start_offset: Offset(0),
    };
    let batches: Vec<_> = [100, 2 * KIB, 64 * KIB]
        .into_iter()
        .zip(0..)
        .map(|(payload_bytes, base)| {
            BatchSpec {
                payload_bytes,
                ..BatchSpec::at(Offset(base))
            }
            .build()
        })
        .collect();
    store.append(Append {
        epochs: vec![entry],
        ..append(local, batches.clone())
    });
    recorder.wait_durable(local, Offset(3));
    assert_eq!(
        recorder.reports().written,
        [Progress {
            partition: local,
            log_start: Offset::ZERO,
            end: Offset(3)
        }]
    );
    wait_until("the queue is empty", || store.queued_bytes() == 0);

    let expected: Vec<_> = batches.iter().map(|batch| batch.bytes.clone()).collect();
    let cached = store
        .read_cached(local, Offset(0), Offset::MAX, usize::MAX)
        .unwrap();
    assert_eq!((cached.batches, cached.next), (expected.clone(), Offset(3)));
    store.close().unwrap();
    assert!(matches!(
        store.read(local, Offset(0), Offset::MAX, 1),
        Err(StoreError::Closed)
    ));
    drop(store);

    let (store, _recorder) = open(dir.path());
    assert!(store.directory().was_clean);
    assert!(
        store
            .read_cached(local, Offset(0), Offset::MAX, usize::MAX)
            .is_none()
    );
    assert_eq!(
        store
            .read(local, Offset(0), Offset::MAX, usize::MAX)
            .unwrap()
            .batches,
        expected
    );
    let log = store.load(local).unwrap();
    assert_eq!((log.log_end, log.epochs), (Offset(3), vec![entry]));
}

#[test]
fn damage_below_checkpoint_fails_read() {
    let dir = tempfile::tempdir().unwrap();
    let (store, recorder) = open_as(dir.path(), Format::Wal);
    let local = store.create(partition(0)).unwrap();
    fill(&store, &recorder, local, 0, 6, KIB);
    store.checkpoint(local, Offset(60));
    let db = &store.shared.engine.db;
    let key = keys::record_key(local, Offset(20));
    let mut damaged = db.get(Family::Records, &key).unwrap().unwrap();
    damaged[70] ^= 0x80;
    db.inner
        .put_cf(&db.family(Family::Records), key, &damaged)
        .unwrap();
    store.close().unwrap();
    drop(store);
    let (store, _) = open_as(dir.path(), Format::Wal);
    let before = store.read(local, Offset(5), Offset::MAX, usize::MAX).unwrap();
    assert_eq!(
        (before.batches.len(), before.next),
        (2, Offset(20)),
        "what stands before it"
    );
    let error = store
        .read(local, Offset(20), Offset::MAX, usize::MAX)
        .unwrap_err();
    assert!(
        matches!(
            error,
            StoreError::Corrupt {
                offset: Offset(20),
                ..
            }
        ),
        "{error}"
    );
    assert_eq!(read_bases(&store, local, 30), [30, 40, 50]);
}

#[test]
fn read_only_open_changes_nothing() {
    for format in FORMATS {
        let dir = tempfile::tempdir().unwrap();
        let (store, recorder) = open_as(dir.path(), format);
        let local = store.create(partition(0)).unwrap();
        fill(&store, &recorder, local, 0, 10, KIB);
        store.trim(local, Offset(15));
        drop(store);
        let listing = || {
            let mut files: Vec<_> = std::fs::read_dir(dir.path().join("db"))
                .unwrap()
                .map(|file| file.unwrap())
                .map(|file| {
                    (
                        file.file_name(),
                        file.metadata().unwrap().modified().unwrap(),
                        file.metadata().unwrap().len(),
                    )
                })
                .collect();
            files.sort();
            files
        };
        let before = listing();
        let inside = RocksStore::open_read_only(dir.path()).unwrap();
        assert_eq!(
            inside.partitions(),
            [StoredPartition {
                local,
                partition: partition(0)
            }]
        );
        let log = inside.load(local).unwrap();
        assert_eq!((log.log_start, log.log_end), (Offset(15), Offset(100)));
        assert_eq!(inside.batches(local, Offset(42)).unwrap().count(), 6);
        assert_eq!(inside.directory().broker, BrokerId::new(1).unwrap());
        drop(inside);
        assert_eq!(listing(), before);
        let empty = tempfile::tempdir().unwrap();
        assert!(matches!(
            RocksStore::open_read_only(empty.path()),
            Err(OpenError::Missing { .. })
        ));
    }
}

#[test]
fn read_only_view_survives_broker_deletions() {
    for format in FORMATS {
        let dir = tempfile::tempdir().unwrap();
        let (store, recorder) = open_as(dir.path(), format);
        let local = store.create(partition(0)).unwrap();
        fill(&store, &recorder, local, 0, 100, 100 * KIB);
        let before = RocksStore::open_read_only(dir.path()).unwrap();
        // The files that the read-only store uses are now deleted and replaced by new files.
        store.trim(local, Offset(1000));
        fill(&store, &recorder, local, 1000, 300, 100 * KIB);
        store.reclaim().unwrap();
        let read: Result<Vec<_>, _> = before.batches(local, Offset(0)).unwrap().collect();
        assert_eq!(read.unwrap().len(), 100);
        drop(before);
        drop(store);
        let names = std::fs::read_dir(dir.path())
            .unwrap()
            .map(|entry| entry.unwrap().file_name());
        assert!(
            !names
                .into_iter()
                .any(|name| name.to_string_lossy().starts_with("look-"))
        );
    }
}

#[test]
fn read_only_view_is_consistent_during_writes() {
    for format in FORMATS {
        let dir = tempfile::tempdir().unwrap();
        let (store, recorder) = open_as(dir.path(), format);
        let local = store.create(partition(0)).unwrap();
        let stop = std::sync::atomic::AtomicBool::new(false);
        std::thread::scope(|scope| {
            scope.spawn(|| {
                let mut base = 0;
                while !stop.load(std::sync::atomic::Ordering::Relaxed) {
                    fill(&store, &recorder, local, base, 20, 100 * KIB);
                    base += 200;
                    store.trim(local, Offset(base.saturating_sub(1000)));
                }
            });
            let looks = (0..40).map(|_| {
                let inside = RocksStore::open_read_only(dir.path())?;
                let log = inside.load(local).unwrap();
                let batches = inside.batches(local, log.log_start).unwrap();
                assert_eq!(batches.filter(Result::is_err).count(), 0);
                Ok(())
            });
            let looks: Result<Vec<()>, OpenError> = looks.collect();
            stop.store(true, std::sync::atomic::Ordering::Relaxed);
            looks.unwrap();
        });
    }
}

#[test]
fn abandoned_link_folder_is_removed_at_start() {
    let dir = tempfile::tempdir().unwrap();
    let left = dir.path().join("look-1-0");
    std::fs::create_dir(&left).unwrap();
    let (store, _) = open(dir.path());
    assert!(!left.exists());
    let inside = RocksStore::open_read_only(dir.path()).unwrap();
    drop(store);
    let (_store, _) = open(dir.path());
    assert!(
        inside.partitions().is_empty(),
        "a look that goes on keeps its files"
    );
}

#[test]
fn timestamps_are_found_through_sparse_index() {
    let dir = tempfile::tempdir().unwrap();
    let (store, recorder) = open(dir.path());
    let local = store.create(partition(0)).unwrap();
    // Timestamps rise by 10 per batch, except for one far in the future at offset 500.
    for base in (0..1000).step_by(10) {
        let timestamp_ms = if base == 500 { 100_000 } else { base };
        let spec = BatchSpec {
            count: 10,
            payload_bytes: 50 * KIB,
            timestamp_ms,
            ..BatchSpec::at(Offset(base as u64))
        };
        store.append(append(local, vec![spec.build()]));
    }
    recorder.wait_durable(local, Offset(1000));
    let check = |store: &RocksStore| {
        let find = |at| {
            store
                .offset_for_timestamp(local, at)
                .unwrap()
                .map(|offset| offset.0)
        };
        assert_eq!(find(-1), Some(0));
        assert_eq!(find(0), Some(0));
        assert_eq!(find(41), Some(50));
        assert_eq!(find(490), Some(490));
        assert_eq!(find(491), Some(500));
        assert_eq!(find(99_999), Some(500));
        assert_eq!(find(100_001), None);
    };
    check(&store);
    drop(store);
    let (store, recorder) = open(dir.path());
    check(&store);
    let gone = Truncate {
        partition: local,
        to: Offset(495),
        producers: Vec::new(),
        forgotten: Vec::new(),
    };
    store.truncate(gone);
    recorder.wait_durable(local, Offset(490));
    assert_eq!(store.offset_for_timestamp(local, 480).unwrap(), Some(Offset(480)));
    assert_eq!(
        store.offset_for_timestamp(local, 481).unwrap(),
        None,
        "the batch ahead of its time is gone"
    );
    // A batch appended in place of the truncated batches is found too. No stale timestamp index
    // entry makes the search skip it.
    let late = BatchSpec {
        count: 10,
        timestamp_ms: 200_000,
        ..BatchSpec::at(Offset(490))
    };
    let later = BatchSpec {
        count: 10,
        timestamp_ms: 500,
        ..BatchSpec::at(Offset(500))
    };
    store.append(append(local, vec![late.build(), later.build()]));
    recorder.wait_durable(local, Offset(510));
    assert_eq!(
        store.offset_for_timestamp(local, 150_000).unwrap(),
        Some(Offset(490))
    );
    store.trim(local, Offset(200));
    store.reclaim().unwrap();
    assert_eq!(store.offset_for_timestamp(local, 3).unwrap(), Some(Offset(200)));
}
