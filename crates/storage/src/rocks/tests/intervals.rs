//! Tests of the reported age of logs.

use tidelog_log::Replace;
use tidelog_types::{LogInterval, UNKNOWN_APPEND_MS};

use super::replaced::merged;
use super::*;
use crate::rocks::times::INTERVAL_MS;

/// An arbitrary time, in milliseconds since 1970.
const BEGAN_MS: i64 = 1_700_000_000_000;

/// Appends one batch of ten records at `append_ms`.
fn append_at(store: &RocksStore, local: LocalPartition, base: u64, append_ms: i64, timestamp_ms: i64) {
    let spec = BatchSpec {
        count: 10,
        timestamp_ms,
        ..BatchSpec::at(Offset(base))
    };
    store.append(Append {
        append_ms,
        ..append(local, vec![spec.build()])
    });
}

fn ends(reported: &[LogInterval]) -> Vec<(u64, i64)> {
    let end = |interval: &LogInterval| (interval.last_batch.0, interval.append_ms - BEGAN_MS);
    reported.iter().map(end).collect()
}

#[test]
fn slow_log_gets_intervals_by_time() {
    let dir = tempfile::tempdir().unwrap();
    let (store, _recorder) = open(dir.path());
    let local = store.create(partition(0)).unwrap();
    let late = INTERVAL_MS as i64;
    let appends = [0, 1, late, late + 1, 3 * late, 3 * late + 2];
    for (base, after) in (0..).step_by(10).zip(appends) {
        append_at(&store, local, base, BEGAN_MS + after, 0);
    }
    let reported = store.intervals(local, usize::MAX).unwrap();
    assert_eq!(ends(&reported.intervals), [(20, late), (40, 3 * late)]);
    assert_eq!(reported.tail.unwrap().append_ms, BEGAN_MS + 3 * late + 2);
    store.close().unwrap();
    drop(store);

    let (store, _recorder) = open(dir.path());
    let reported = store.intervals(local, usize::MAX).unwrap();
    assert_eq!(
        ends(&reported.intervals),
        [(20, late), (40, 3 * late)],
        "what is in the index stays as old as it was"
    );
    let tail = reported.tail.unwrap();
    assert_eq!(
        tail.append_ms, UNKNOWN_APPEND_MS,
        "nobody knows how old the rest is"
    );
}

/// Log compaction merges many batches into one. An earlier record, whose key is no longer written,
/// must keep its original age.
#[test]
fn merging_batches_keeps_age_of_earlier_records() {
    let dir = tempfile::tempdir().unwrap();
    let (store, _recorder) = open(dir.path());
    let local = store.create(partition(0)).unwrap();
    let late = INTERVAL_MS as i64;
    for at in 0..6 {
        append_at(&store, local, at as u64 * 10, BEGAN_MS + at * late, 0);
    }
    store.load(local).unwrap();
    for until in [30, 50] {
        let batches = vec![merged(&store, local, 10, until)];
        let partition = local;
        store.replace(Replace {
            partition,
            batches,
            erases: false,
        });
    }
    let reported = store.intervals(local, usize::MAX).unwrap();
    // The first interval holds the batches at 0 and 10.
    assert_eq!(ends(&reported.intervals), [(10, late), (50, 5 * late)]);
}

/// A follower needs the append times, so that its copy of the log has the same age as the leader's
/// log.
#[test]
fn disk_reads_report_append_time() {
    let dir = tempfile::tempdir().unwrap();
    let (store, _recorder) = open(dir.path());
    let local = store.create(partition(0)).unwrap();
    // The appends are far enough apart that each closes an interval. The third has a timestamp far
    // in the future, which later timestamp index entries inherit.
    let late = INTERVAL_MS as i64;
    for at in 0..8 {
        let timestamp_ms = if at == 2 { i64::MAX } else { at * 5 };
        append_at(&store, local, at as u64 * 10, BEGAN_MS + at * late, timestamp_ms);
    }
    store.load(local).unwrap();
    store.shared.cache.remove(local);
    let reported = |base: u64| {
        let read = store.read(local, Offset(base), Offset(base + 10), 1).unwrap();
        read.append_ms.unwrap() - BEGAN_MS
    };
    // The first batch creates no timestamp index entry. It belongs to the interval that the second
    // batch closes.
    assert_eq!(reported(0), late);
    for at in 1..8 {
        assert_eq!(reported(at as u64 * 10), at * late, "batch {at}");
    }
}

/// Earlier Tidelog versions stored no append times.
#[test]
fn log_from_earlier_version_has_unknown_age() {
    let dir = tempfile::tempdir().unwrap();
    let (store, recorder) = open_as(dir.path(), Format::Wal);
    let local = store.create(partition(0)).unwrap();
    fill(&store, &recorder, local, 0, 12, 50 * KIB);
    sizes::empty_index(&store);
    drop(store);
    let (store, _) = open(dir.path());
    let reported = store.intervals(local, usize::MAX).unwrap();
    assert_eq!(reported.intervals.len(), 2);
    assert!(
        reported
            .intervals
            .iter()
            .all(|interval| interval.append_ms == UNKNOWN_APPEND_MS)
    );
}

#[test]
fn interval_merged_into_batch_below_log_start_is_still_listed() {
    let dir = tempfile::tempdir().unwrap();
    let (store, _recorder) = open(dir.path());
    let local = store.create(partition(0)).unwrap();
    let late = INTERVAL_MS as i64;
    // Intervals end with the batches at 10 and 30. The log then starts inside the batch at 20.
    for (base, after) in (0..).step_by(10).zip([0, late, late, 2 * late]) {
        append_at(&store, local, base, BEGAN_MS + after, 0);
    }
    store.load(local).unwrap();
    let batches = vec![merged(&store, local, 20, 40)];
    store.trim(local, Offset(25));
    store.replace(Replace {
        erases: false,
        partition: local,
        batches,
    });
    let reported = store.intervals(local, usize::MAX).unwrap();
    assert_eq!(ends(&reported.intervals), [(20, 2 * late)]);
    assert_eq!(reported.intervals[0].size_bytes, reported.size_bytes);
}
