//! Tests of finding damaged batches and replacing them.

use tidelog_log::{Repair, Replace, Replacement};

use super::log_files::{LARGE, extents, flip, killed, log_file, open_small};
use super::*;

/// Returns the holes that a check of the whole log finds.
fn holes(store: &RocksStore, local: LocalPartition) -> Vec<(u64, u64)> {
    let (mut found, mut next) = (Vec::new(), Offset::ZERO);
    while next < store.load(local).unwrap().log_end {
        let step = store.verify(local, next, 2 * LARGE).unwrap();
        found.extend(step.hole.map(|hole| (hole.start.0, hole.end.0)));
        next = step.next;
    }
    found
}

fn batch(base: u64, payload_bytes: usize) -> BatchToAppend {
    let spec = BatchSpec {
        count: 10,
        payload_bytes,
        ..BatchSpec::at(Offset(base))
    };
    spec.build()
}

fn repair(store: &RocksStore, partition: LocalPartition, base: u64) {
    let batches = vec![batch(base, LARGE)];
    store.repair(Repair { partition, batches });
    store.sync().unwrap();
}

#[test]
fn damage_is_found_behind_the_cache_and_repaired_for_good() {
    let dir = tempfile::tempdir().unwrap();
    let (store, recorder) = open_small(dir.path());
    let local = store.create(partition(0)).unwrap();
    fill(&store, &recorder, local, 0, 40, LARGE);
    store.checkpoint(local, Offset(400));
    let places = extents(&store, local);
    store.shared.engine.flush().unwrap();
    for (base, at) in [(10, 1000), (20, 13), (100, 1000)] {
        flip(dir.path(), places[&base].file, places[&base].offset + at);
    }
    assert_eq!(holes(&store, local), [(10, 20), (20, 30), (100, 110)]);
    assert_eq!(store.damage().len(), 3);

    repair(&store, local, 20);
    repair(&store, local, 100);
    assert_eq!(holes(&store, local), [(10, 20)]);
    assert_eq!(store.damage().len(), 1);
    repair(&store, local, 10);
    let copy = killed(&store, dir.path());
    assert_eq!(holes(&open_small(copy.path()).0, local), []);
    assert_eq!(holes(&store, local), []);
    assert_eq!(store.damage(), []);

    store.shared.engine.faults.move_all_batches();
    store.reclaim().unwrap();
    assert!(!log_file(dir.path(), 1).exists());
    assert_eq!(read_bases(&store, local, 0).len(), 40);
}

#[test]
fn late_repair_leaves_compacted_batch_alone() {
    let dir = tempfile::tempdir().unwrap();
    let (store, recorder) = open_small(dir.path());
    let local = store.create(partition(0)).unwrap();
    fill(&store, &recorder, local, 0, 3, LARGE);
    let compacted = batch(10, 100);
    let batches = vec![Replacement {
        batch: compacted.clone(),
        replaced: vec![batch(10, LARGE).info],
    }];
    store.replace(Replace {
        partition: local,
        batches,
        erases: false,
    });
    repair(&store, local, 10);
    repair(&store, local, 30);
    let read = store.read(local, Offset(10), Offset::MAX, usize::MAX).unwrap();
    assert_eq!((&read.batches[0], read.next), (&compacted.bytes, Offset(30)));
}
