//! Tests of advancing the log start.

use std::time::Duration;

use super::*;

#[test]
fn trimmed_space_is_really_freed() {
    for format in FORMATS {
        let dir = tempfile::tempdir().unwrap();
        let (store, recorder) = open_as(dir.path(), format);
        let (a, b) = (
            store.create(partition(0)).unwrap(),
            store.create(partition(1)).unwrap(),
        );
        for round in 0..8 {
            fill(&store, &recorder, a, round * 1000, 100, 32 * KIB);
            fill(&store, &recorder, b, round * 10, 1, 32 * KIB);
        }
        let full = 8 * 101 * 32 * KIB as u64;
        wait_flushed(dir.path(), full);
        store.trim(a, Offset(7905));
        assert_eq!(
            read_bases(&store, a, 0),
            (790..800).map(|n| n * 10).collect::<Vec<_>>()
        );
        store.reclaim().unwrap();
        let left = data_bytes(dir.path());
        assert!(left < full / 3, "{full} bytes became {left}");
        assert_eq!(
            read_bases(&store, b, 0).len(),
            8,
            "what others hold in those files is kept"
        );
        store.delete(a).unwrap();
        store.reclaim().unwrap();
        drop(store);
        let (store, _) = open_as(dir.path(), format);
        assert_eq!(read_bases(&store, b, 0).len(), 8);
    }
}

/// A large trim must free its space early, although the next regular reclaim round is an hour away.
#[test]
fn large_trim_is_freed_early() {
    for format in FORMATS {
        let dir = tempfile::tempdir().unwrap();
        let options = RocksOptions {
            reclaim_interval: Duration::from_hours(1),
            ..options()
        };
        let (store, recorder) = open_with(dir.path(), format, options);
        let local = store.create(partition(0)).unwrap();
        fill(&store, &recorder, local, 0, 320, 100 * KIB);
        let written = 320 * 100 * KIB as u64;
        wait_flushed(dir.path(), written);
        store.trim(local, Offset(3100));
        wait_until("the files lose what was trimmed", || {
            data_bytes(dir.path()) < written / 4
        });
        assert_eq!(read_bases(&store, local, 0).len(), 10);
    }
}

/// All records of the log are trimmed, as retention does to an idle partition.
#[test]
fn emptied_log_continues_at_old_end() {
    let dir = tempfile::tempdir().unwrap();
    let (store, recorder) = open(dir.path());
    let local = store.create(partition(0)).unwrap();
    fill(&store, &recorder, local, 0, 10, 50 * KIB);
    store.checkpoint(local, Offset(100));
    store.trim(local, Offset(100));
    let emptied = store.load(local).unwrap();
    assert_eq!((emptied.log_start, emptied.log_end), (Offset(100), Offset(100)));
    assert_eq!(store.size_bytes(local), Ok(0));
    store.reclaim().unwrap();
    drop(store);

    let (store, recorder) = open(dir.path());
    assert_eq!(store.load(local), Ok(emptied));
    fill(&store, &recorder, local, 100, 1, KIB);
    assert_eq!(read_bases(&store, local, 0), [100]);
    let told = store.intervals(local, usize::MAX).unwrap();
    assert_eq!(told.size_bytes, store.size_bytes(local).unwrap());
}

#[test]
fn trim_is_reported_when_durable_and_survives_crash() {
    let dir = tempfile::tempdir().unwrap();
    let (store, recorder) = open(dir.path());
    let local = store.create(partition(0)).unwrap();
    fill(&store, &recorder, local, 0, 1, KIB);
    store.trim(local, Offset(5));
    recorder.wait_durable_start(local, Offset(5));
    assert_eq!(recorder.reports().durable_ends()[&local], Offset(10));
    // A trim below the log start is reported too, since a caller may be waiting for it.
    recorder.forget();
    store.trim(local, Offset(3));
    recorder.wait_durable_start(local, Offset(5));
    drop(store);
    let (store, _) = open(dir.path());
    assert_eq!(store.load(local).unwrap().log_start, Offset(5));
}

#[test]
fn log_resets_below_or_above_old_start() {
    let dir = tempfile::tempdir().unwrap();
    let (store, recorder) = open(dir.path());
    let local = store.create(partition(0)).unwrap();
    fill(&store, &recorder, local, 0, 10, KIB);
    // Schedule reclamation up to offset 60, then reset the log to a lower offset.
    store.trim(local, Offset(60));
    store.reset_log(empty_from(local, 40));
    recorder.wait_durable(local, Offset(40));
    fill(&store, &recorder, local, 40, 3, KIB);
    store.reclaim().unwrap();
    assert_eq!(read_bases(&store, local, 0), [40, 50, 60]);
    store.reset_log(empty_from(local, 500));
    recorder.wait_durable(local, Offset(500));
    drop(store);
    let (store, _) = open(dir.path());
    let log = store.load(local).unwrap();
    assert_eq!((log.log_start, log.log_end), (Offset(500), Offset(500)));
    assert!(read_bases(&store, local, 0).is_empty());
}
