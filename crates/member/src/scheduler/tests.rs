use tidelog_types::{PartitionIndex, TopicId};

use super::*;

const NOW: Duration = Duration::ZERO;
const PAUSE: Duration = Duration::from_millis(100);

fn p(index: u32) -> TopicIdPartition {
    TopicIdPartition {
        topic_id: TopicId::from_slice(&[1; 16]).unwrap(),
        partition: PartitionIndex(index),
    }
}

fn settings(order: Order) -> Settings {
    Settings {
        concurrency: 8,
        order,
        max_batch: 1,
        first_pause: PAUSE,
        max_pause: 4 * PAUSE,
        max_bytes: 1000,
    }
}

/// Admits a record of one byte for each letter, which is its key. A dash is no key.
fn admit(scheduler: &mut Scheduler<u64>, keys: &str) {
    for (offset, key) in (0..).zip(keys.bytes()) {
        let key = (key != b'-').then_some(key.into());
        scheduler.admit(p(0), Job::new(Offset(offset), key, 1, offset, NOW));
    }
}

fn with(settings: Settings, keys: &str) -> Scheduler<u64> {
    let mut scheduler = Scheduler::new(settings);
    admit(&mut scheduler, keys);
    scheduler
}

fn start_all(scheduler: &mut Scheduler<u64>) -> Vec<Turn<u64>> {
    std::iter::from_fn(|| scheduler.start(true, NOW)).collect()
}

fn offsets(turns: &[Turn<u64>]) -> Vec<u64> {
    turns.iter().flat_map(Turn::jobs).map(|job| job.value).collect()
}

#[test]
fn order_and_concurrency_decide_which_records_start() {
    let started = |order, keys| offsets(&start_all(&mut with(settings(order), keys)));
    assert_eq!(started(Order::Partition, "ab-"), [0]);
    assert_eq!(started(Order::Key, "aab--b"), [0, 2, 3, 4]);
    assert_eq!(started(Order::None, "aaaaaaaaaa"), [0, 1, 2, 3, 4, 5, 6, 7]);
    assert!(with(settings(Order::None), "a").start(false, NOW).is_none());
}

#[test]
fn failed_record_holds_only_its_key_with_growing_pauses() {
    let mut scheduler = with(settings(Order::Key), "aa");
    let mut now = NOW;
    for factor in [1, 2, 4, 4] {
        let turn = start_all(&mut scheduler).pop().unwrap();
        assert_eq!(turn.first.value, 0);
        scheduler.end(turn, Outcome::Failed, now);
        assert_eq!((scheduler.running(), scheduler.may_start()), (0, false));
        assert_eq!(scheduler.retry_due(now), Some(now + factor * PAUSE));
        now += factor * PAUSE;
        assert_eq!(scheduler.retry_due(now), None);
    }
    let turn = start_all(&mut scheduler).pop().unwrap();
    scheduler.end(turn, Outcome::Blocked, now);
    assert_eq!(
        (scheduler.retry_due(Duration::MAX), scheduler.may_start()),
        (None, false)
    );
    assert_eq!(scheduler.oldest(), Some((p(0), Offset(0), NOW)));
}

#[test]
fn records_of_a_failed_batch_run_one_by_one() {
    let batches = Settings {
        max_batch: 2,
        ..settings(Order::Partition)
    };
    let (mut scheduler, mut calls) = (with(batches, "-----"), Vec::new());
    for outcome in [Outcome::Blocked].into_iter().chain([Outcome::Finished; 4]) {
        let mut turns = start_all(&mut scheduler);
        calls.push(offsets(&turns));
        scheduler.end(turns.pop().unwrap(), outcome, NOW);
        scheduler.retry_due(PAUSE);
    }
    assert_eq!(calls, [&[0, 1][..], &[0], &[1], &[2, 3], &[4]]);
    assert_eq!(
        (scheduler.unfinished(), scheduler.partitions[&p(0)].bytes),
        (0, 0)
    );
}

#[test]
fn key_of_a_lost_turn_stays_busy_when_its_partition_returns() {
    let mut scheduler = with(settings(Order::Key), "aa");
    let lost = start_all(&mut scheduler).pop().unwrap();
    scheduler.lose(p(0));
    admit(&mut scheduler, "ab");
    assert!(!scheduler.is_current(&lost));
    assert_eq!(offsets(&start_all(&mut scheduler)), [1]);
    scheduler.end(lost, Outcome::Kept(5), NOW);
    assert!(scheduler.take_results().is_empty());
    assert_eq!(offsets(&start_all(&mut scheduler)), [0]);
}

#[test]
fn results_wait_for_earlier_records_and_end_at_a_dropped_one() {
    let mut scheduler = with(settings(Order::Key), "abac");
    let mut turns = start_all(&mut scheduler);
    for turn in turns.drain(1..) {
        scheduler.end(turn, Outcome::Kept(5), NOW);
    }
    assert!(scheduler.take_results().is_empty());
    scheduler.revoke(p(0));
    scheduler.end(turns.pop().unwrap(), Outcome::Kept(5), NOW);
    assert!(start_all(&mut scheduler).is_empty());
    assert_eq!(scheduler.take_results(), [0, 1]);
    assert_eq!(
        (scheduler.unfinished(), scheduler.partitions[&p(0)].bytes),
        (0, 0)
    );
}

#[test]
fn large_results_stop_later_records_until_they_are_taken() {
    let mut scheduler = with(settings(Order::Key), "abb");
    let mut turns = start_all(&mut scheduler);
    scheduler.end(turns.pop().unwrap(), Outcome::Kept(5000), NOW);
    assert!(start_all(&mut scheduler).is_empty());
    scheduler.end(turns.pop().unwrap(), Outcome::Kept(0), NOW);
    assert_eq!(scheduler.take_results(), [0, 1]);
    assert_eq!(offsets(&start_all(&mut scheduler)), [2]);
}

#[test]
fn full_partition_leaves_memory_to_the_others() {
    let mut scheduler = Scheduler::new(settings(Order::Partition));
    scheduler.set_partition_count(2);
    let job = |offset| Job::new(Offset(offset), None, 100, offset, NOW);
    let admitted = (0..)
        .take_while(|offset| scheduler.admit(p(0), job(*offset)))
        .take(99);
    assert_eq!(admitted.count() + 1, 5);
    assert!(!scheduler.wants_more(p(0)) && scheduler.wants_more(p(1)));
    assert!(scheduler.admit(p(1), job(0)));
}

#[test]
fn partition_that_filled_the_memory_alone_starves_no_later_one() {
    let mut scheduler = Scheduler::new(settings(Order::Partition));
    assert!(!scheduler.admit(p(0), Job::new(Offset(0), None, 1000, 0, NOW)));
    scheduler.set_partition_count(2);
    assert!(scheduler.admit(p(1), Job::new(Offset(0), None, 100, 0, NOW)) && scheduler.wants_more(p(1)));
}
