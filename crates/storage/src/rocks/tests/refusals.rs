//! Tests of directories that are refused and left untouched.

use std::assert_matches;

use super::*;

#[test]
fn directory_has_one_process_broker_and_cluster() {
    let dir = tempfile::tempdir().unwrap();
    let (store, _) = open(dir.path());
    let error = refusal(dir.path(), options());
    assert_matches!(error, OpenError::Locked { .. }, "{error}");
    assert!(!error.to_string().contains('\n'));

    let ours = ClusterId(Uuid::from_u128(10));
    let theirs = ClusterId(Uuid::from_u128(11));
    store.adopt_cluster(ours).unwrap();
    store.adopt_cluster(ours).unwrap();
    assert_matches!(store.adopt_cluster(theirs), Err(OpenError::ForeignCluster { .. }));
    assert_eq!(store.directory().cluster, Some(ours));
    drop(store);

    let other_broker = RocksOptions {
        broker: BrokerId::new(2).unwrap(),
        ..options()
    };
    let error = refusal(dir.path(), other_broker);
    assert!(
        error.to_string().contains("belongs to broker 1, not 2"),
        "{error}"
    );
    let error = refusal(
        dir.path(),
        RocksOptions {
            cluster: Some(theirs),
            ..options()
        },
    );
    assert_matches!(error, OpenError::ForeignCluster { found, .. } if found == ours,
        "{error}");

    let again = RocksOptions {
        fresh_directory: DirectoryId(Uuid::from_u128(8)),
        ..options()
    };
    let store = RocksStore::open(dir.path(), again, Arc::new(Recorder::default())).unwrap();
    assert_eq!(
        store.directory().directory,
        DirectoryId(Uuid::from_u128(7)),
        "the fresh id is for fresh directories"
    );
}

#[test]
fn lost_writes_and_files_are_refused_without_changes() {
    let dir = tempfile::tempdir().unwrap();
    let (store, recorder) = open_as(dir.path(), Format::Wal);
    let local = store.create(partition(0)).unwrap();
    fill(&store, &recorder, local, 0, 20, KIB);
    drop(store);

    let mark_path = dir.path().join("mark");
    let found = {
        let layout = Layout::new(dir.path());
        recovery::open_read_only(&layout, &Budget::of(0))
            .unwrap()
            .inner
            .latest_sequence_number()
    };
    let mut mark = SyncMark::open(&mark_path).unwrap();
    mark.record(found + 1).unwrap();
    drop(mark);
    for _ in 0..2 {
        let error = refusal(dir.path(), options());
        assert_matches!(error, OpenError::LostWrites { marked, .. } if marked == found + 1,
            "{error}");
    }
    std::fs::remove_file(&mark_path).unwrap();
    let error = refusal(dir.path(), options());
    assert_matches!(error, OpenError::Incomplete { .. }, "{error}");
}

#[test]
fn truncated_wal_is_detected_by_mark() {
    let dir = tempfile::tempdir().unwrap();
    let (store, recorder) = open_as(dir.path(), Format::Wal);
    let local = store.create(partition(0)).unwrap();
    fill(&store, &recorder, local, 0, 20, KIB);
    let synced = store.shared.tickets.synced_sequence();
    drop(store);
    let mut mark = SyncMark::open(&dir.path().join("mark")).unwrap();
    if mark.sequence() < synced {
        mark.record(synced).unwrap();
    }
    let wal = std::fs::read_dir(dir.path().join("db"))
        .unwrap()
        .map(|file| file.unwrap().path())
        .filter(|path| path.extension().is_some_and(|end| end == "log"))
        .max()
        .unwrap();
    let file = std::fs::OpenOptions::new().write(true).open(&wal).unwrap();
    file.set_len(file.metadata().unwrap().len() - 5 * KIB as u64)
        .unwrap();
    let error = refusal(dir.path(), options());
    assert_matches!(error, OpenError::LostWrites { .. }, "{error}");
}

#[test]
fn hole_or_damage_after_checkpoint_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let (store, recorder) = open_as(dir.path(), Format::Wal);
    let local = store.create(partition(3)).unwrap();
    fill(&store, &recorder, local, 0, 6, KIB);
    store.checkpoint(local, Offset(25));
    store.load(local).unwrap();
    let db = &store.shared.engine.db;
    let records = db.family(Family::Records);
    let removed = db
        .inner
        .get_cf(&records, keys::record_key(local, Offset(40)))
        .unwrap()
        .unwrap();
    db.inner
        .delete_cf(&records, keys::record_key(local, Offset(40)))
        .unwrap();
    drop(records);
    drop(store);
    let error = refusal(dir.path(), options());
    let OpenError::Damaged {
        partition: named,
        offset,
        ..
    } = &error
    else {
        panic!("{error}")
    };
    assert_eq!((*named, *offset), (partition(3), Offset(40)));

    // A damaged batch is reported in the same way as a missing batch.
    let families = options::families(&Budget::of(0));
    let db = DB::open_cf_descriptors(&safe_options(), dir.path().join("db"), families).unwrap();
    let mut damaged = removed;
    damaged[100] ^= 1;
    db.put_cf(
        &db.cf_handle("records").unwrap(),
        keys::record_key(local, Offset(40)),
        &damaged,
    )
    .unwrap();
    drop(db);
    let error = refusal(dir.path(), options());
    assert!(
        error.to_string().contains("at offset 40: the batch's checksum"),
        "{error}"
    );

    let inside = RocksStore::open_read_only(dir.path()).unwrap();
    let found: Vec<_> = inside
        .batches(local, Offset(0))
        .unwrap()
        .map(|batch| batch.is_ok())
        .collect();
    assert_eq!(
        found,
        [true, true, true, true, false, true],
        "what is around the damage can be looked at"
    );
}

#[test]
fn refused_directory_is_unchanged() {
    let dir = tempfile::tempdir().unwrap();
    let (store, recorder) = open_as(dir.path(), Format::Wal);
    let local = store.create(partition(0)).unwrap();
    fill(&store, &recorder, local, 0, 6, KIB);
    store.checkpoint(local, Offset(25));
    store.load(local).unwrap();
    let db = &store.shared.engine.db;
    db.inner
        .delete_cf(&db.family(Family::Records), keys::record_key(local, Offset(40)))
        .unwrap();
    drop(store);
    let before = contents(dir.path());
    assert!(
        before
            .iter()
            .any(|(path, bytes)| path.extension().is_some_and(|end| end == "log") && !bytes.is_empty()),
        "there is a WAL that an opening would replay"
    );
    let error = refusal(dir.path(), options());
    assert_matches!(error, OpenError::Damaged { .. }, "{error}");
    assert!(
        error.to_string().contains("replace the data directory"),
        "{error}"
    );
    assert!(contents(dir.path()) == before, "a hole");

    let other = RocksOptions {
        broker: BrokerId::new(2).unwrap(),
        ..options()
    };
    refusal(dir.path(), other);
    assert!(contents(dir.path()) == before, "another broker's");

    let mut mark = SyncMark::open(&dir.path().join("mark")).unwrap();
    mark.record(mark.sequence() + 1000).unwrap();
    drop(mark);
    let before = contents(dir.path());
    let error = refusal(dir.path(), options());
    assert_matches!(error, OpenError::LostWrites { .. }, "{error}");
    assert!(contents(dir.path()) == before, "lost writes");
}

#[test]
fn corruption_at_startup_is_lasting_error() {
    let failed = |what: &str| Layout::new(Path::new("data")).store_error(StoreError::Failed(what.into()));
    let damaged = failed("reading the timestamp index failed: Corruption: block checksum mismatch");
    assert!(damaged.is_lasting() && damaged.to_string().contains("replace the data directory"));
    assert!(!failed("reading the timestamp index failed: IO error: Too many open files").is_lasting());
}

#[test]
fn remedy_does_not_depend_on_own_words_or_paths() {
    let text = |error| Layout::new(Path::new("data")).store_error(error).to_string();
    let entry = codec::DecodeError::Empty { what: "log start" };
    assert!(text(codec::unreadable(entry)).contains("replace the data directory"));
    let fact = "reading a; b/the database entry failed: Permission denied";
    let denied = text(StoreError::Failed(fact.into()));
    assert!(
        denied.contains(&format!("{fact}; run as the broker's user")),
        "{denied}"
    );
}
