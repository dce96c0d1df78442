//! Runs the conformance suite, and tests what it omits: single steps, crashes and failures.

mod crashes;

use std::assert_matches;

use tidelog_types::{PartitionIndex, TopicId};
use uuid::Uuid;

use super::*;
use crate::Progress;
use crate::conformance::{BatchSpec, Recorder, Subject, check};

struct InMemory(Arc<MemoryStore>);

impl Subject for InMemory {
    fn fresh(listener: Arc<dyn StoreListener>) -> Self {
        Self(MemoryStore::new(listener))
    }

    fn store(&self) -> &dyn LogStore {
        &*self.0
    }

    fn wait_durable(&self, recorder: &Recorder, partition: LocalPartition, log_start: Offset, end: Offset) {
        self.0.step_sync();
        let reports = recorder.reports();
        assert_eq!(reports.durable_ends().get(&partition), Some(&end));
        assert_eq!(reports.durable_starts().get(&partition), Some(&log_start));
    }

    fn restart(self, orderly: bool, _listener: Arc<dyn StoreListener>) -> Self {
        if orderly {
            self.0.restart().unwrap();
        } else {
            // Sync first. Checkpoints produce no durability report, so the suite could not wait for
            // them.
            self.0.step_sync();
            self.0.crash(0);
        }
        self
    }
}

#[test]
fn the_memory_store_conforms() {
    check::<InMemory>(256);
}

fn partition(index: u32) -> TopicIdPartition {
    TopicIdPartition {
        topic_id: TopicId(Uuid::from_u128(1)),
        partition: PartitionIndex(index),
    }
}

fn stepped() -> (Arc<MemoryStore>, Arc<Recorder>, LocalPartition) {
    let recorder = Arc::new(Recorder::default());
    let store = MemoryStore::new(Arc::clone(&recorder) as Arc<dyn StoreListener>);
    let local = store.create(partition(0)).unwrap();
    (store, recorder, local)
}

fn append(store: &MemoryStore, partition: LocalPartition, base: u64) {
    let batches = vec![BatchSpec::at(Offset(base)).build()];
    store.append(Append {
        partition,
        batches,
        epochs: Vec::new(),
        producers: Vec::new(),
        append_ms: 0,
        aborts: Vec::new(),
    });
}

fn readable(store: &MemoryStore, local: LocalPartition) -> usize {
    store
        .read(local, Offset(0), Offset::MAX, usize::MAX)
        .unwrap()
        .batches
        .len()
}

#[test]
fn queued_is_unreadable_and_written_is_not_durable() {
    let (store, recorder, local) = stepped();
    append(&store, local, 0);
    assert!(store.queued_bytes() > 0);
    assert_eq!(readable(&store, local), 0);
    assert!(store.step_write());
    assert!(!store.step_write());
    assert_eq!((readable(&store, local), store.queued_bytes()), (1, 0));
    assert_eq!(recorder.reports().durable, []);
    assert!(store.step_sync());
    assert!(!store.step_sync());
    assert_eq!(
        recorder.reports().durable,
        [Progress {
            partition: local,
            log_start: Offset::ZERO,
            end: Offset(1)
        }]
    );
}

#[test]
fn append_with_gap_poisons_store() {
    let (store, recorder, local) = stepped();
    append(&store, local, 0);
    store.step_write();
    // The second batch leaves a gap.
    store.append(Append {
        partition: local,
        batches: [1, 5].map(|base| BatchSpec::at(Offset(base)).build()).into(),
        epochs: Vec::new(),
        producers: Vec::new(),
        append_ms: 0,
        aborts: Vec::new(),
    });
    store.step_write();
    let failures = recorder.reports().failures;
    assert_matches!(&failures[..], [StoreError::Failed(why)] if why.as_str().contains("begins at offset 5"),
        "{failures:?}");
    store.fail("again");
    assert_eq!(recorder.reports().failures, failures);
    assert!(!store.step_sync());
    assert!(store.read(local, Offset(0), Offset::MAX, 1).is_err());
    assert!(store.create(partition(1)).is_err());
    store.crash(usize::MAX);
    assert_eq!(
        readable(&store, local),
        1,
        "nothing of a refused append is written"
    );
}

#[test]
#[should_panic(expected = "ends at offset 1, below its committed offset 2")]
fn log_ending_below_high_watermark_fails_to_open() {
    let (store, _, local) = stepped();
    append(&store, local, 0);
    store.checkpoint(local, Offset(2));
    store.restart().unwrap();
}
