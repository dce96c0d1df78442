//! Tests of building a new index from the log files.

use std::collections::BTreeMap;
use std::ops::Range;

use tidelog_types::LeaderEpoch;

use super::log_files::{LARGE, log_file, open_small};
use super::*;

fn build(dir: &Path) -> Option<NewIndex> {
    let empty_batches = |gap: Range<Offset>, epoch| {
        let count = (gap.end.0 - gap.start.0).try_into().unwrap();
        Ok(vec![
            BatchSpec {
                count,
                epoch,
                ..BatchSpec::at(gap.start)
            }
            .build(),
        ])
    };
    let owners = BTreeMap::from([(options().fresh_directory, options().broker)]);
    NewIndex::build(
        dir,
        (None, &owners),
        Filler {
            empty_batches,
            now_ms: 1,
        },
    )
    .unwrap()
}

fn led_by(epoch: u32, base: u64, count: u32) -> BatchToAppend {
    let epoch = LeaderEpoch(epoch);
    BatchSpec {
        count,
        epoch,
        payload_bytes: LARGE,
        ..BatchSpec::at(Offset(base))
    }
    .build()
}

#[test]
fn all_log_files_give_the_same_logs_again() {
    let dir = tempfile::tempdir().unwrap();
    let (store, recorder) = open(dir.path());
    let [large, small, deleted] = [0, 1, 2].map(|index| store.create(partition(index)).unwrap());
    for (local, bytes) in [(large, LARGE), (small, 10), (deleted, LARGE)] {
        fill(&store, &recorder, local, 0, 5, bytes);
    }
    store.discard(deleted).unwrap();
    store.sync().unwrap();
    let before = [large, small].map(|local| (store.load(local).unwrap(), read_bases(&store, local, 0)));
    let lost = log_files::killed(&store, dir.path());
    assert!(build(lost.path()).is_none(), "its index is intact");

    std::fs::remove_file(lost.path().join("db/CURRENT")).unwrap();
    let untouched = contents(lost.path());
    drop(build(lost.path()).unwrap());
    assert_eq!(contents(lost.path()), untouched);
    let new = build(lost.path()).unwrap();
    assert_eq!(new.deleted_files, 0);
    assert_eq!(new.logs, [(partition(0), vec![]), (partition(1), vec![])].into());
    new.install().unwrap();
    let (store, _) = open(lost.path());
    assert_eq!(
        [large, small].map(|local| (store.load(local).unwrap(), read_bases(&store, local, 0))),
        before
    );
    assert!(store.create(partition(2)).unwrap() > deleted);
}

#[test]
fn deleted_log_files_leave_named_gaps_and_no_replaced_batch() {
    let dir = tempfile::tempdir().unwrap();
    let (store, recorder) = open_small(dir.path());
    let local = store.create(partition(0)).unwrap();
    let write_file = |batches: Vec<BatchToAppend>| {
        let end = batches.last().unwrap().info.end_offset();
        store.append(append(local, batches));
        recorder.wait_durable(local, end);
        store.shared.call(Command::Roll).unwrap();
    };
    write_file(vec![led_by(1, 0, 10)]);
    write_file(vec![led_by(1, 10, 10), led_by(1, 20, 10), led_by(1, 30, 10)]);
    // The third file has a truncation, and the next leader's first batch.
    store.truncate(Truncate {
        partition: local,
        to: Offset(20),
        producers: Vec::new(),
        forgotten: Vec::new(),
    });
    write_file(vec![led_by(2, 20, 5)]);
    write_file(vec![led_by(2, 25, 20)]);
    store.close().unwrap();
    drop(store);
    for file in [1, 3] {
        std::fs::remove_file(log_file(dir.path(), file)).unwrap();
    }
    std::fs::remove_dir_all(dir.path().join("db")).unwrap();

    let new = build(dir.path()).unwrap();
    assert_eq!(new.deleted_files, 2);
    assert_eq!(
        new.logs[&partition(0)],
        [Offset(0)..Offset(10), Offset(20)..Offset(25)]
    );
    new.install().unwrap();
    let (store, recorder) = open_small(dir.path());
    let log = store.load(local).unwrap();
    let epochs: Vec<_> = log
        .epochs
        .iter()
        .map(|entry| (entry.epoch.0, entry.start_offset.0))
        .collect();
    assert_eq!(
        (log.log_start, log.log_end, epochs),
        (Offset(10), Offset(45), vec![(1, 10), (2, 25)])
    );
    store.append(append(local, vec![led_by(3, 45, 1)]));
    recorder.wait_durable(local, Offset(46));
    assert_eq!(read_bases(&store, local, 10), [10, 20, 25, 45]);
}

#[test]
fn damaged_table_and_missing_manifest_are_rebuilt_in_turn() {
    let dir = tempfile::tempdir().unwrap();
    let (store, recorder) = open(dir.path());
    let local = store.create(partition(0)).unwrap();
    fill(&store, &recorder, local, 0, 5, LARGE);
    let before = read_bases(&store, local, 0);
    store.close().unwrap();
    drop(store);
    for part in [".sst", "MANIFEST"] {
        for file in std::fs::read_dir(dir.path().join("db")).unwrap() {
            let path = file.unwrap().path();
            if !path.file_name().unwrap().to_string_lossy().contains(part) {
                continue;
            }
            let mut bytes = std::fs::read(&path).unwrap();
            bytes[3] ^= 1;
            std::fs::remove_file(&path).unwrap();
            if part == ".sst" {
                std::fs::write(&path, bytes).unwrap();
            }
        }
        build(dir.path()).expect(part).install().unwrap();
        let (store, _) = open(dir.path());
        assert_eq!(read_bases(&store, local, 0), before);
        store.close().unwrap();
    }
}
