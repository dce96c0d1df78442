//! Tests of replacing batches.

use tidelog_log::{Replace, Replacement};
use tidelog_types::BatchInfo;
use tidelog_types::BatchKind;

use super::*;

/// Returns the headers of the stored batches in `from..until`.
fn stored(store: &RocksStore, local: LocalPartition, from: u64, until: u64) -> Vec<BatchInfo> {
    let read = store
        .read(local, Offset(from), Offset(until), usize::MAX)
        .unwrap();
    let headers = read.batches.iter().map(|bytes| {
        let base = Offset(u64::from_be_bytes(bytes[..8].try_into().unwrap()));
        let header = BatchHeader::verify(bytes, base).unwrap();
        BatchInfo {
            base_offset: base,
            last_offset: header.last_offset,
            leader_epoch: header.leader_epoch,
            max_timestamp_ms: header.max_timestamp_ms,
            size_bytes: bytes.len() as u32,
            producer: None,
            kind: BatchKind::Plain,
        }
    });
    headers.collect()
}

/// Returns one batch without payload that replaces all batches in `from..until`.
pub(super) fn merged(store: &RocksStore, local: LocalPartition, from: u64, until: u64) -> Replacement {
    let replaced = stored(store, local, from, until);
    let spec = BatchSpec {
        count: (until - from) as u32,
        payload_bytes: 0,
        timestamp_ms: replaced.iter().map(|info| info.max_timestamp_ms).max().unwrap(),
        ..BatchSpec::at(Offset(from))
    };
    Replacement {
        batch: spec.build(),
        replaced,
    }
}

fn replace(partition: LocalPartition, batches: Vec<Replacement>) -> Replace {
    Replace {
        partition,
        batches,
        erases: false,
    }
}

#[test]
fn replacement_covers_old_batches_and_frees_space() {
    for format in FORMATS {
        let dir = tempfile::tempdir().unwrap();
        let (store, recorder) = open_as(dir.path(), format);
        let local = store.create(partition(0)).unwrap();
        fill(&store, &recorder, local, 0, 600, 50 * KIB);
        let (before, full) = (store.size_bytes(local).unwrap(), 600 * 50 * KIB as u64);
        wait_flushed(dir.path(), full);
        let (first, second) = (merged(&store, local, 0, 2900), merged(&store, local, 2910, 5900));
        let gone = first.replaced.iter().chain(&second.replaced);
        let gone_bytes: u64 = gone.map(|info| u64::from(info.size_bytes)).sum();
        store.replace(replace(local, vec![first, second]));

        let log = store.load(local).unwrap();
        assert_eq!((log.log_start, log.log_end), (Offset::ZERO, Offset(6000)));
        let left: Vec<u64> = [0, 2900, 2910]
            .into_iter()
            .chain((5900..6000).step_by(10))
            .collect();
        assert_eq!(read_bases(&store, local, 0), left);
        assert_eq!(
            read_bases(&store, local, 4000),
            left[2..],
            "the batch that holds it"
        );
        let size_bytes = before - gone_bytes + 2 * 61;
        assert_eq!(store.size_bytes(local), Ok(size_bytes));
        assert_eq!(store.offset_for_timestamp(local, 2905), Ok(Some(Offset(2910))));
        assert_eq!(store.offset_for_timestamp(local, 5900), Ok(Some(Offset(5900))));

        store.reclaim().unwrap();
        let freed = data_bytes(dir.path());
        assert!(freed < full / 3, "{full} bytes became {freed}");
        store.close().unwrap();
        drop(store);

        let (store, _) = open_as(dir.path(), format);
        assert_eq!(store.load(local), Ok(log));
        assert_eq!(read_bases(&store, local, 0), left);
        assert_eq!(store.size_bytes(local), Ok(size_bytes));
    }
}

#[test]
fn invalid_replacement_fails_store_without_writing() {
    let dir = tempfile::tempdir().unwrap();
    let fails = |spoil: fn(&mut Replacement), expected: &str| {
        let (store, recorder) = open(dir.path());
        let stored = store.partitions().unwrap();
        let local = stored
            .first()
            .map_or_else(|| store.create(partition(0)).unwrap(), |stored| stored.local);
        if stored.is_empty() {
            fill(&store, &recorder, local, 0, 10, KIB);
        }
        let mut batch = merged(&store, local, 20, 50);
        spoil(&mut batch);
        store.replace(replace(local, vec![batch]));
        recorder.wait_until("a failure", |heard| !heard.failures.is_empty());
        let StoreError::Bug { what: why, .. } = &recorder.reports().failures[0] else {
            panic!("{:?}", recorder.reports().failures);
        };
        assert!(why.contains(expected), "{why}");
        drop(store);
        let (store, _) = open(dir.path());
        assert_eq!(read_bases(&store, local, 20)[..3], [20, 30, 40]);
    };
    fails(
        |batch| batch.replaced[1].leader_epoch.0 += 1,
        "has the wrong leader epoch",
    );
    fails(|batch| batch.replaced.truncate(2), "maximum timestamp");
    fails(|batch| drop(batch.replaced.drain(..1)), "does not cover");
    fails(|batch| batch.replaced.swap(0, 1), "does not cover");
    fails(|batch| batch.replaced.clear(), "matches no existing batch");
    // Change only the batch's `info`. The header inside the batch's bytes is not checked here.
    let beyond = |batch: &mut Replacement| batch.batch.info.last_offset = Offset(100);
    fails(beyond, "can be compacted (0 to 100)");
}
