//! Tests of the reported size of logs.

use super::*;
use crate::rocks::times::INTERVAL_BYTES;

/// Size of a batch of [`fill`] without its payload, in bytes.
const HEADER_BYTES: u64 = 61;

/// Returns the size of `batches` batches of [`fill`].
fn of(batches: u64, payload_bytes: usize) -> u64 {
    batches * (HEADER_BYTES + payload_bytes as u64)
}

fn truncate(store: &RocksStore, partition: LocalPartition, to: u64) {
    store.truncate(Truncate {
        partition,
        to: Offset(to),
        producers: Vec::new(),
        forgotten: Vec::new(),
    });
}

/// Returns the log's size after all queued commands are written.
fn size(store: &RocksStore, local: LocalPartition) -> u64 {
    store.load(local).unwrap();
    store.size_bytes(local).unwrap()
}

/// Empties the values of all timestamp index entries, which is how earlier Tidelog versions wrote
/// them. Returns the number of entries.
pub(crate) fn empty_index(store: &RocksStore) -> u64 {
    let db = &store.shared.engine.db;
    let times = db.family(Family::Times);
    let mut iterator = db.inner.raw_iterator_cf(&times);
    iterator.seek_to_first();
    let mut entries = 0;
    while let Some(key) = iterator.key() {
        db.inner.put_cf(&times, key, []).unwrap();
        entries += 1;
        iterator.next();
    }
    entries
}

#[test]
fn size_is_sum_of_batches() {
    let dir = tempfile::tempdir().unwrap();
    let (store, recorder) = open(dir.path());
    let (local, other) = (
        store.create(partition(0)).unwrap(),
        store.create(partition(1)).unwrap(),
    );
    assert_eq!(size(&store, local), 0);
    fill(&store, &recorder, local, 0, 3, KIB);
    assert_eq!(
        size(&store, local),
        of(3, KIB),
        "before there is an entry of the index"
    );
    fill(&store, &recorder, other, 0, 10, 100 * KIB);
    fill(&store, &recorder, local, 30, 40, 50 * KIB);
    let all = of(3, KIB) + of(40, 50 * KIB);
    assert_eq!(size(&store, local), all);
    drop(store);

    let (store, recorder) = open(dir.path());
    assert_eq!(store.size_bytes(local), Ok(all), "as before the restart");
    assert_eq!(store.size_bytes(other), Ok(of(10, 100 * KIB)));
    // Offset 415 is inside a batch, which is removed as a whole.
    truncate(&store, local, 415);
    let left = of(3, KIB) + of(38, 50 * KIB);
    assert_eq!(size(&store, local), left);
    fill(&store, &recorder, local, 410, 7, 300 * KIB);
    assert_eq!(size(&store, local), left + of(7, 300 * KIB));
    store.close().unwrap();
    drop(store);

    let (store, _recorder) = open(dir.path());
    assert_eq!(store.size_bytes(local), Ok(left + of(7, 300 * KIB)));
    truncate(&store, local, 0);
    assert_eq!(size(&store, local), 0);
    store.delete(other).unwrap();
    assert_eq!(store.size_bytes(other), Err(StoreError::UnknownPartition(other)));
}

#[test]
fn trimmed_batches_are_not_counted() {
    let dir = tempfile::tempdir().unwrap();
    let (store, recorder) = open(dir.path());
    let local = store.create(partition(0)).unwrap();
    fill(&store, &recorder, local, 0, 100, 50 * KIB);
    let near = |reported: u64, batches: u64| {
        let exact = of(batches, 50 * KIB);
        assert!(
            (exact..exact + INTERVAL_BYTES).contains(&reported),
            "{reported} for {exact}"
        );
    };
    // The batch at 500 spans the log start.
    store.trim(local, Offset(505));
    near(size(&store, local), 50);
    store.trim(local, Offset(507));
    near(size(&store, local), 50);
    let before = size(&store, local);
    store.reclaim().unwrap();
    assert_eq!(size(&store, local), before, "freeing the space changes nothing");
    store.trim(local, Offset(910));
    near(size(&store, local), 9);
    drop(store);

    let (store, _) = open(dir.path());
    near(store.size_bytes(local).unwrap(), 9);
    store.reclaim().unwrap();
    drop(store);

    let (store, recorder) = open(dir.path());
    near(store.size_bytes(local).unwrap(), 9);
    store.reset_log(empty_from(local, 2000));
    assert_eq!(size(&store, local), 0, "the log begins anew");
    fill(&store, &recorder, local, 2000, 8, 50 * KIB);
    assert_eq!(size(&store, local), of(8, 50 * KIB));
    drop(store);
    let (store, _) = open(dir.path());
    assert_eq!(store.size_bytes(local), Ok(of(8, 50 * KIB)));
}

/// A batch that is as large as an interval has its own timestamp index entry. This includes the
/// batch that spans the log start.
#[test]
fn batch_spanning_log_start_is_counted() {
    let dir = tempfile::tempdir().unwrap();
    let (store, recorder) = open(dir.path());
    let local = store.create(partition(0)).unwrap();
    fill(&store, &recorder, local, 0, 10, 300 * KIB);
    for (log_start, batches) in [(25, 8), (29, 8), (30, 7), (99, 1), (100, 0)] {
        store.trim(local, Offset(log_start));
        assert_eq!(size(&store, local), of(batches, 300 * KIB), "from {log_start} on");
        if log_start == 29 {
            store.reclaim().unwrap();
            assert_eq!(size(&store, local), of(batches, 300 * KIB));
        }
    }
    drop(store);
    let (store, _) = open(dir.path());
    assert_eq!(store.size_bytes(local), Ok(0));
}

#[test]
fn old_index_entries_count_as_minimum_interval() {
    let dir = tempfile::tempdir().unwrap();
    let (store, recorder) = open_as(dir.path(), Format::Wal);
    let local = store.create(partition(0)).unwrap();
    fill(&store, &recorder, local, 0, 50, 50 * KIB);
    let entries = empty_index(&store);
    // Six batches make one interval, and two batches are left over.
    assert_eq!(entries, 8);
    drop(store);

    let (store, recorder) = open(dir.path());
    let counted = |entries: u64, batches| entries * INTERVAL_BYTES + of(batches, 50 * KIB);
    assert_eq!(size(&store, local), counted(8, 2));
    fill(&store, &recorder, local, 500, 10, 50 * KIB);
    assert_eq!(
        size(&store, local),
        counted(8, 12),
        "what is new is counted as it is"
    );
    assert_eq!(read_bases(&store, local, 590), [590]);
    truncate(&store, local, 450);
    assert_eq!(size(&store, local), counted(7, 3));
    store.trim(local, Offset(120));
    assert_eq!(size(&store, local), counted(5, 3));
    store.reclaim().unwrap();
    drop(store);
    let (store, _) = open(dir.path());
    assert_eq!(store.size_bytes(local), Ok(counted(5, 3)));
}

#[test]
fn reserved_blocks_are_neither_used_nor_free() {
    let space = disk_space::space_of(&rustix::fs::StatVfs {
        f_frsize: 10,
        f_blocks: 100,
        f_bfree: 80,
        f_bavail: 30,
        ..rustix::fs::statvfs(".").unwrap()
    });
    assert_eq!((space.used_bytes, space.free_bytes), (200, 300));
}
