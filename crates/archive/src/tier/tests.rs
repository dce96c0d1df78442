//! Runs the whole task on one partition, in simulated time.

mod broker;

use futures::FutureExt as _;
use tidelog_replica::compaction::{CleanerState, OffsetMap, RetainedStats};
use tidelog_types::BatchKind::{Plain, Transactional};
use tidelog_types::Offset;

use self::broker::{Broker, id};
use super::*;

/// A disk that lacks 700 bytes, and never shows the effect of an eviction.
const FULL_DISK: DiskState = DiskState {
    total_bytes: 10_000,
    free_bytes: 4500,
    reserve_bytes: 0,
    keep_free_bytes: None,
};

/// Starts the task. The returned function lets seconds pass.
fn start(broker: &Broker) -> impl FnMut(u32) {
    let mut task = Box::pin(run(broker));
    move |seconds| {
        for _ in 0..10 * seconds {
            broker.now.set(broker.now() + broker.settings().tick);
            assert_eq!(task.as_mut().now_or_never(), None);
        }
    }
}

#[test]
fn full_segments_go_at_once_and_rest_by_age() {
    let broker = Broker::new(&[("segment.ms", "60000")]);
    let mut pass = start(&broker);
    for _ in 0..11 {
        broker.append(2, Plain);
        pass(2);
    }
    assert_eq!(
        (broker.offsets(), broker.status.borrow().backlog_bytes),
        ([0, 0, 20], 200)
    );
    pass(60);
    assert_eq!(
        (broker.offsets(), broker.archive().size_bytes()),
        ([0, 0, 22], 2200)
    );
    assert!(!broker.archive().is_evictable);
}

#[test]
fn r34_segment_has_producers_as_of_its_end() {
    let broker = Broker::new(&[]);
    broker.append(30, Plain);
    start(&broker)(2);
    assert_eq!(broker.segments.borrow().len(), 7);
    for (name, segment) in broker.segments.borrow().iter() {
        let remembered = segment.producers[0]
            .batches
            .iter()
            .map(|batch| batch.base_offset.0);
        assert!(remembered.eq(name.end.0.saturating_sub(5)..name.end.0));
    }
}

#[test]
fn open_transaction_holds_up_uploads_and_is_reported() {
    let broker = Broker::new(&[]);
    broker.append(5, Plain);
    broker.append(8, Transactional);
    start(&broker)(125);
    assert_eq!(broker.offsets(), [0, 0, 4]);
    assert_eq!(broker.status.borrow().held_by_transaction, [(id(), Offset(5))]);
}

#[test]
fn batches_within_id_window_are_not_uploaded() {
    let broker = Broker::new(&[("message.id.window.ms", "30000")]);
    let mut pass = start(&broker);
    for end in [0, 8, 16] {
        broker.append(8, Plain);
        pass(20);
        assert_eq!(broker.offsets(), [0, 0, end]);
    }
}

#[test]
fn r38_nothing_is_written_or_evicted_without_claim() {
    let broker = Broker::new(&[("local.retention.bytes", "0")]);
    let mut pass = start(&broker);
    broker.append(10, Plain);
    for (may_write, offsets) in [(false, [0, 0, 0]), (true, [0, 8, 8])] {
        broker.may_write.set(may_write);
        pass(10);
        assert_eq!(broker.offsets(), offsets);
    }
}

#[test]
fn r32_evicted_records_expire_by_size_and_by_age() {
    let broker = Broker::new(&[
        ("local.retention.bytes", "0"),
        ("retention.bytes", "1500"),
        ("retention.ms", "60000"),
    ]);
    let mut pass = start(&broker);
    broker.append(10, Plain);
    pass(30);
    broker.append(11, Plain);
    pass(10);
    assert_eq!(
        (broker.offsets(), broker.archive().size_bytes()),
        ([5, 20, 20], 1500)
    );
    pass(30);
    assert_eq!(broker.offsets(), [10, 20, 20]);
}

#[test]
fn r32_trim_commits_while_upload_hangs() {
    let broker = Broker::new(&[]);
    let mut pass = start(&broker);
    broker.is_hanging.set(true);
    broker.append(8, Plain);
    pass(1);
    broker.drive(id(), |replica| replica.trim(None, Offset(5)).unwrap());
    pass(1);
    assert_eq!(broker.offsets(), [5, 5, 5]);
    broker.is_hanging.set(false);
    pass(1);
    assert_eq!(
        (broker.offsets(), broker.archive().size_bytes()),
        ([5, 5, 8], 300)
    );
}

#[test]
fn full_disk_evicts_its_excess_once_a_lost_segment_is_back() {
    let broker = Broker::new(&[]);
    let mut pass = start(&broker);
    broker.append(40, Plain);
    broker.disk.set(Some(FULL_DISK));
    pass(10);
    assert_eq!(broker.offsets(), [0, 8, 40]);
    broker
        .segments
        .borrow_mut()
        .retain(|name, _| name.end != Offset(12));
    broker.append(8, Plain);
    pass(10);
    assert_eq!(broker.offsets(), [0, 16, 48]);
    assert!(broker.segments.borrow().keys().any(|name| name.end == Offset(12)));
    assert_eq!(broker.status.borrow().missing, []);
}

#[test]
fn r31_eviction_stops_at_lost_segment_that_cannot_be_uploaded_again() {
    let broker = Broker::new(&[]);
    let mut pass = start(&broker);
    broker.append(40, Plain);
    broker.disk.set(Some(FULL_DISK));
    pass(10);
    // The disk keeps only half of the segment from 8 to 12.
    let generation = broker.archive().generation;
    broker.drive(id(), |replica| replica.evict(generation, Offset(10)));
    let all = broker.segments.borrow().clone();
    broker
        .segments
        .borrow_mut()
        .retain(|name, _| name.end != Offset(12));
    broker.append(8, Plain);
    pass(60);
    assert_eq!(broker.offsets(), [0, 10, 48]);
    assert_eq!(broker.status.borrow().missing, [(id(), Offset(10))]);

    broker.segments.borrow_mut().extend(all);
    pass(10);
    assert!(broker.offsets()[1] >= 12);
    assert_eq!(broker.status.borrow().missing, []);
}

#[test]
fn lost_segment_of_whole_log_is_uploaded_again() {
    let broker = Broker::new(&[]);
    let mut pass = start(&broker);
    broker.append(40, Plain);
    pass(2);
    broker.segments.borrow_mut().clear();
    broker.disk.set(Some(FULL_DISK));
    pass(10);
    assert_eq!(
        (broker.offsets(), broker.segments.borrow().len()),
        ([0, 8, 40], 10)
    );
    assert_eq!(*broker.status.borrow(), Status::default());
}

#[test]
fn r36_erasing_pass_replaces_archive_and_covers_tail() {
    let broker = Broker::new(&[("cleanup.policy", "compact")]);
    let mut pass = start(&broker);
    broker.append(10, Plain);
    broker.disk.set(Some(FULL_DISK));
    broker.drive(id(), |replica| {
        let (range, mut cleaner) = (replica.cleanable_range(), CleanerState::default());
        cleaner.done(
            &range,
            &OffsetMap::new(&range, range.until, 1),
            RetainedStats::default(),
        );
        replica.compacted(&cleaner, true, true)
    });
    assert!(broker.replica.borrow().log().awaits_erasure());
    pass(5);
    assert_eq!(
        (broker.offsets(), broker.archive().clean_end),
        ([0, 0, 10], Offset(10))
    );
    assert!(!broker.replica.borrow().log().awaits_erasure());
}
