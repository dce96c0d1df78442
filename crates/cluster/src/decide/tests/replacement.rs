//! Replacements in a cluster of five. The first partition begins on brokers 1, 2 and 3.

use std::assert_matches;
use std::sync::Arc;
use std::time::Duration;

use super::*;
use crate::level::FOURTH;
use crate::moves::MAX_MOVES_AT_ONCE;
use crate::replacement::{DiskUsage, Obstacle, Plan, Replacement, Stage, Survey};

const AFTER: Duration = Duration::from_mins(30);
const SIZE_BYTES: u64 = 100;

struct Leader {
    log: Log,
    rule: Replacement,
    now: Duration,
    /// The room of each broker that responds.
    rooms: Vec<(u32, u64)>,
}

impl Leader {
    fn of(log: Log) -> Self {
        Self {
            log,
            rule: Replacement::new(Some(AFTER)),
            now: Duration::ZERO,
            rooms: (1..=5).map(|broker| (broker, 1 << 40)).collect(),
        }
    }

    fn without(dead: &[u32]) -> Self {
        let mut log = Log::with_topic(3, &[]);
        for broker in dead {
            log.fence(*broker);
        }
        Self::of(log)
    }

    /// Brokers 1, 2 and 3 hold all partitions, and broker 3 is down.
    fn with_partitions(count: u32) -> Self {
        let mut log = Log::with_brokers(3);
        log.apply(Command::CreateTopic(topic("t", count, 3, &[])))
            .unwrap();
        log.start(4, 1);
        log.start(5, 1);
        log.fence(3);
        Self::of(log)
    }

    fn plan_after(&mut self, time: Duration) -> Option<Plan> {
        let image = &self.log.image;
        self.rule.follow(image, self.now);
        self.now += time;
        let usage = |&(broker, room_bytes): &(u32, u64)| {
            let held = image
                .kept_partitions()
                .filter(|(_, known)| known.isr.contains(&id(broker)));
            let replica_bytes = held.map(|(partition, _)| (partition, SIZE_BYTES)).collect();
            (
                id(broker),
                DiskUsage {
                    room_bytes,
                    replica_bytes,
                },
            )
        };
        let survey: Survey = self.rooms.iter().map(usage).collect();
        Some(self.rule.begin_review(self.now)?.plan(image, &survey))
    }

    /// Lets time pass, applies all commands, and returns the stage of each reported broker.
    fn pass(&mut self, time: Duration) -> Vec<Stage> {
        if let Some(plan) = self.plan_after(time) {
            self.rule.end_review(plan, self.now);
        }
        while let Some(command) = self.rule.next_command(&self.log.image) {
            let output = self.log.apply(command).unwrap();
            assert_matches!(output, CommandOutput::PartitionsMoved { refused } if refused.is_empty());
        }
        self.rule.reports().iter().map(|report| report.stage).collect()
    }

    fn target(&self) -> Vec<u32> {
        self.log
            .partition()
            .target()
            .iter()
            .map(|broker| broker.get())
            .collect()
    }

    fn broker(&mut self, broker: u32) -> &mut BrokerImage {
        Arc::make_mut(self.log.image.brokers.get_mut(&id(broker)).unwrap())
    }
}

#[test]
fn r26_replica_moves_once_the_time_has_passed() {
    let mut leader = Leader::without(&[3]);
    assert_eq!(leader.pass(AFTER / 2), [Stage::Waiting(AFTER / 2)]);
    assert_eq!(leader.target(), [1, 2, 3]);
    assert_eq!(leader.pass(AFTER / 2), [Stage::Moving(1)]);
    assert_eq!(leader.target(), [1, 2, 4]);
    leader.log.set_isr(&[1, 2, 4]);
    assert_eq!(leader.pass(AFTER), [Stage::Empty]);
    leader.log.start(3, 1);
    assert!(leader.pass(AFTER).is_empty());
    assert_eq!(leader.rule.next_wake(), None);
}

#[test]
fn r26_unfencing_restarts_the_timer_but_registering_does_not() {
    let mut leader = Leader::without(&[3]);
    leader.pass(AFTER / 2);
    leader.log.start(3, 1);
    leader.pass(Duration::ZERO);
    leader.log.fence(3);
    assert_eq!(leader.pass(AFTER / 2), [Stage::Waiting(AFTER / 2)]);
    leader.log.register(3, 1);
    assert_eq!(leader.pass(AFTER / 2), [Stage::Moving(1)]);
}

#[test]
fn r26_nothing_is_reviewed_if_off_or_below_level_five() {
    let (mut off, mut old) = (Leader::without(&[3]), Leader::without(&[3]));
    off.rule = Replacement::new(None);
    old.log.image.feature_level = FOURTH;
    assert!(off.plan_after(AFTER).is_none() && old.plan_after(AFTER).is_none());
}

#[test]
fn r26_nothing_moves_while_two_brokers_are_down() {
    let mut leader = Leader::without(&[2, 3]);
    assert_eq!(leader.pass(AFTER), [Stage::Resting; 2]);
    assert_eq!(leader.rule.reports()[0].overdue_replicas, 1);
    leader.log.start(2, 1);
    assert_eq!(leader.pass(Duration::ZERO), [Stage::Moving(1)]);
}

#[test]
fn r26_leftover_of_earlier_loss_does_not_stop_the_next() {
    let mut leader = Leader::with_partitions(2);
    leader.rooms = vec![(1, 0), (2, 0), (4, SIZE_BYTES)];
    leader.pass(AFTER);
    leader.log.set_isr(&[1, 2, 4]);
    leader.log.fence(4);
    leader.rooms = vec![(1, 0), (2, 0), (5, 2 * SIZE_BYTES)];
    leader.pass(AFTER);
    assert_eq!(leader.pass(AFTER), [Stage::Moving(1); 2]);
    assert_eq!(leader.target(), [1, 2, 5]);
}

#[test]
fn r26_running_move_stays_until_it_waits_for_dead_broker() {
    let mut leader = Leader::of(Log::with_topic(3, &[("min.insync.replicas", "3")]));
    leader.log.move_to(&[1, 4, 3]);
    leader.log.fence(3);
    assert_eq!(leader.pass(AFTER), [Stage::Blocked(Obstacle::Move, 1)]);
    leader.log.set_isr(&[1, 2, 4]);
    leader.pass(AFTER);
    assert_eq!(leader.target(), [1, 4, 2]);
}

#[test]
fn r26_room_counts_planned_and_running_copies() {
    let mut leader = Leader::with_partitions(3);
    leader.rooms = vec![(1, 0), (2, 0), (4, SIZE_BYTES - 1), (5, 2 * SIZE_BYTES)];
    for _ in 0..2 {
        assert_eq!(leader.pass(AFTER), [Stage::Blocked(Obstacle::Room, 1)]);
    }
}

#[test]
fn r26_partition_loses_no_rack() {
    let mut leader = Leader::without(&[3]);
    for (broker, rack) in (1..).zip(["a", "b", "c", "a", "b"]) {
        leader.broker(broker).rack = Some(rack.to_owned());
    }
    assert_eq!(leader.pass(AFTER), [Stage::Blocked(Obstacle::Rack, 1)]);
    leader.broker(5).rack = Some("c".to_owned());
    leader.pass(AFTER);
    assert_eq!(leader.target(), [1, 2, 5]);
}

#[cfg(feature = "mutants")]
#[test]
fn mutants_of_racks_and_room_are_caught() {
    use tidelog_types::mutant::{Mutant, switch_here};
    switch_here(Some(Mutant::ReplaceIntoAnyRack));
    assert!(std::panic::catch_unwind(r26_partition_loses_no_rack).is_err());
    switch_here(Some(Mutant::ForgetRunningCopies));
    assert!(std::panic::catch_unwind(r26_room_counts_planned_and_running_copies).is_err());
    switch_here(None);
}

#[test]
fn r26_marked_broker_gets_replica_only_after_recovery() {
    let mut leader = Leader::without(&[3]);
    leader.broker(4).retiring = true;
    leader.broker(5).disk = DiskPace::Slow;
    assert_eq!(leader.pass(AFTER), [Stage::Blocked(Obstacle::Unfit, 1)]);
    leader.broker(5).disk = DiskPace::Healthy;
    leader.pass(AFTER);
    assert_eq!(leader.target(), [1, 2, 5]);
}

#[test]
fn r26_replica_stays_without_leader_spare_broker_or_size() {
    for (factor, obstacle) in [
        (1, Obstacle::Leader),
        (5, Obstacle::Brokers),
        (3, Obstacle::Silence),
    ] {
        let mut leader = Leader::of(Log::with_topic(factor, &[]));
        leader.log.fence(1);
        leader.rooms = vec![(4, SIZE_BYTES)];
        assert_eq!(leader.pass(AFTER), [Stage::Blocked(obstacle, 1)]);
    }
}

#[test]
fn r26_plan_is_dropped_after_a_return_or_another_move() {
    for returns in [true, false] {
        let mut leader = Leader::without(&[3]);
        let plan = leader.plan_after(AFTER).unwrap();
        if returns {
            leader.log.start(3, 1);
        } else {
            leader.log.move_to(&[1, 2, 5]);
        }
        leader.rule.follow(&leader.log.image, AFTER);
        leader.rule.end_review(plan, AFTER);
        assert!(leader.rule.next_command(&leader.log.image).is_none());
    }
}

#[test]
fn r26_large_plan_is_split_and_spread_evenly() {
    let count = MAX_MOVES_AT_ONCE + 2;
    let mut leader = Leader::with_partitions(count as u32);
    assert_eq!(leader.pass(AFTER), [Stage::Moving(count)]);
    let copies = [4, 5].map(|broker| crate::moves::copies(&leader.log.image, id(broker)).len());
    assert_eq!(copies, [count / 2; 2]);
}
