//! Replication: acknowledged records survive, and unacknowledged ones may be lost.

use tidelog_sim::Scenario;

use crate::{ms, seconds};

#[test]
pub(crate) fn acknowledged_record_survives_leader_crash() {
    let mut cluster = Scenario::of_brokers(3).topic(1, 3).build();
    cluster.produce("a").is_acknowledged();
    let leader = cluster.leader();
    cluster.kill(leader);
    cluster.until(|now| now.has_another_leader_than(leader));
    assert_eq!(cluster.read_all(), ["a"]);
    cluster.ends_well();
}

#[test]
pub(crate) fn unsynced_record_is_not_acknowledged_before_power_loss() {
    let mut cluster = Scenario::of_brokers(3).topic(1, 3).build();
    cluster.produce("a").is_acknowledged();
    let all: [_; 3] = cluster.replicas();
    for broker in all {
        cluster.slow_disk(broker);
    }
    cluster.produce("b");
    cluster.until(|now| all.iter().all(|broker| now.log_of(*broker) == ["a", "b"]));
    cluster.cut_power(&all);
    assert!(all.iter().all(|broker| cluster.log_of(*broker) == ["a"]));
    for broker in all {
        cluster.start(broker);
    }
    cluster.sent("b").is_acknowledged();
    assert_eq!(cluster.read_all(), ["a", "b"]);
    cluster.ends_well();
}

#[test]
pub(crate) fn a_leader_waits_for_its_own_disk_too() {
    let mut cluster = Scenario::of_brokers(6).topic(1, 3).build();
    let leader = cluster.leader();
    cluster.produce("a").is_acknowledged();
    cluster.slow_disk(leader);
    cluster.produce("b").is_acknowledged();
    cluster.cut_power(&[leader]);
    assert_eq!(cluster.log_of(leader), ["a", "b"]);
    cluster.ends_well();
}

#[test]
pub(crate) fn replicas_losing_unsynced_tail_catch_up() {
    let mut cluster = Scenario::of_brokers(6).topic(1, 3).build();
    let [leader, follower, third] = cluster.replicas();
    cluster.slow_disk(leader);
    cluster.slow_disk(follower);
    cluster.produce("a");
    cluster.until(|now| {
        [leader, follower, third]
            .iter()
            .all(|broker| now.log_of(*broker) == ["a"])
    });
    cluster.pass(ms(50));
    cluster.cut_power(&[leader, follower]);
    cluster.until(|now| now.is_led_by(third));
    cluster.start(leader);
    cluster.start(follower);
    cluster.sent("a").is_acknowledged();
    cluster.until(|now| now.log_of(leader) == ["a"] && now.log_of(follower) == ["a"]);
    cluster.ends_well();
}

#[test]
pub(crate) fn follower_with_lost_disk_leaves_isr_then_recovers() {
    let mut cluster = Scenario::of_brokers(3).topic(1, 3).build();
    cluster.produce("a").is_acknowledged();
    let [_, follower, _] = cluster.replicas();
    cluster.lose_disk(follower);
    cluster.until(|now| !now.is_in_sync(follower));
    cluster.until(|now| now.is_in_sync(follower));
    assert_eq!(cluster.log_of(follower), ["a"]);
    cluster.ends_well();
}

/// The leader still remembers the fetch position that the follower had before it lost its disk.
#[test]
pub(crate) fn wiped_follower_must_fetch_before_joining_isr() {
    let mut cluster = Scenario::of_brokers(6).topic(1, 3).build();
    let [leader, follower, _] = cluster.replicas();
    cluster.produce("a").is_acknowledged();
    cluster.lose_disk(follower);
    cluster.cut(follower, leader);
    cluster.until(|now| !now.is_in_sync(follower));
    cluster.until(|now| !now.is_fenced(follower));
    cluster.throughout(seconds(1), |now| !now.is_in_sync(follower));
    cluster.heal();
    cluster.until(|now| now.is_in_sync(follower));
    cluster.ends_well();
}

#[test]
pub(crate) fn silent_follower_leaves_isr_until_it_fetches() {
    let mut cluster = Scenario::of_brokers(6).topic(1, 3).build();
    let [leader, follower, _] = cluster.replicas();
    cluster.cut(follower, leader);
    cluster.produce("a").is_acknowledged();
    assert!(
        !cluster.is_in_sync(follower),
        "else it was acknowledged without it"
    );
    cluster.heal();
    cluster.until(|now| now.is_in_sync(follower) && now.log_of(follower) == ["a"]);
    cluster.ends_well();
}

/// The follower opens two streams while the leader is paused. After resuming, the leader sometimes
/// handles the older stream last.
#[test]
pub(crate) fn resumed_leader_serves_newest_follower_stream() {
    let mut cluster = Scenario::of_brokers(6).topic_with_min_insync(1, 2, 2).build();
    let [leader, follower] = cluster.replicas();
    for round in 0..50 {
        // Let the stream live for a while first. The follower reopens short-lived streams with a
        // growing backoff.
        cluster.pass(seconds(2));
        cluster.pause(leader);
        for _ in 0..2 {
            cluster.sever(follower, leader);
            cluster.pass(ms(500));
        }
        cluster.resume(leader);
        cluster.produce(&round.to_string()).is_acknowledged();
    }
    cluster.ends_well();
}

#[test]
pub(crate) fn produce_is_refused_below_min_isr() {
    let mut cluster = Scenario::of_brokers(3).topic_with_min_insync(1, 3, 3).build();
    let [_, follower, _] = cluster.replicas();
    cluster.kill(follower);
    cluster.until(|now| !now.is_in_sync(follower));
    cluster.pass(seconds(1));
    cluster.produce("a").is_refused();
    cluster.start(follower);
    cluster.produce("b").is_acknowledged();
    assert_eq!(cluster.read_all(), ["b"]);
    cluster.ends_well();
}

#[test]
pub(crate) fn raised_min_isr_takes_effect_immediately() {
    let mut cluster = Scenario::of_brokers(6).topic(1, 3).build();
    let [leader, follower, _] = cluster.replicas();
    cluster.produce("a").is_acknowledged();
    cluster.set_min_insync(leader, 3);
    cluster.until(|now| now.min_insync() == 3);
    cluster.kill(follower);
    cluster.until(|now| !now.is_in_sync(follower));
    cluster.pass(seconds(1));
    cluster.produce("b").is_refused();
    cluster.ends_well();
}

#[test]
pub(crate) fn pending_record_is_not_acknowledged_below_min_isr() {
    let mut cluster = Scenario::of_brokers(6).topic_with_min_insync(1, 3, 3).build();
    let [_, follower, _] = cluster.replicas();
    cluster.produce("a").is_acknowledged();
    cluster.kill(follower);
    cluster.produce("b").is_in_doubt();
    assert!(!cluster.is_in_sync(follower));
    cluster.ends_well();
}

#[test]
pub(crate) fn consumers_do_not_read_unreplicated_records() {
    let mut cluster = Scenario::of_brokers(6).topic(1, 3).build();
    let [leader, one, other] = cluster.replicas();
    cluster.produce("a").is_acknowledged();
    cluster.cut(one, leader);
    cluster.cut(other, leader);
    cluster.produce("b");
    cluster.until(|now| now.log_of(leader) == ["a", "b"]);
    assert_eq!(cluster.read_all(), ["a"]);
    cluster.heal();
    cluster.sent("b").is_acknowledged();
    assert_eq!(cluster.read_all(), ["a", "b"]);
    cluster.ends_well();
}

#[test]
pub(crate) fn deposed_leader_truncates_unreplicated_tail() {
    let mut cluster = Scenario::of_brokers(6).topic(1, 3).build();
    let leader = cluster.leader();
    cluster.produce("a").is_acknowledged();
    cluster.isolate(leader);
    cluster.produce("b");
    cluster.until(|now| now.log_of(leader) == ["a", "b"]);
    cluster.until(|now| now.has_another_leader_than(leader));
    cluster.sent("b").is_acknowledged();
    let before = cluster.stats().truncations;
    cluster.heal();
    cluster.until(|now| now.is_in_sync(leader));
    assert!(cluster.stats().truncations > before, "its b is of an older epoch");
    assert_eq!(cluster.log_of(leader), ["a", "b"]);
    cluster.ends_well();
}

/// A follower's fetch is delayed until its leader has lost and regained the leadership. By then the
/// record that the fetch reports as durable has been truncated. Random seeds rarely hit this case.
#[test]
pub(crate) fn follower_position_from_older_epoch_is_ignored() {
    let mut cluster = Scenario::of_brokers(6).topic(1, 3).build();
    let [preferred, leader, third] = cluster.replicas();
    let metadata = cluster.metadata_leader();
    cluster.produce("a").is_acknowledged();
    cluster.kill(preferred);
    cluster.until(|now| now.is_led_by(leader));
    cluster.start(preferred);
    cluster.until(|now| now.is_in_sync(preferred));
    cluster.pass(seconds(1));
    cluster.cut(leader, preferred);
    cluster.produce("b");
    cluster.until(|now| now.log_of(third) == ["a", "b"]);
    cluster.pass(ms(30));
    // Hold back the follower's next fetch, which reports record "b" as durable.
    cluster.cut(third, leader);
    cluster.produce("c");
    cluster.until(|now| now.log_of(third) == ["a", "b", "c"]);
    cluster.elect_preferred_leaders();
    cluster.until(|now| now.log_of(third) == ["a"]);
    // Cut the follower off from the metadata, so that it does not send a newer fetch position
    // before the delayed one arrives.
    cluster.cut(metadata, third);
    cluster.kill(preferred);
    cluster.until(|now| now.is_led_by(leader));
    cluster.pass(ms(100));
    cluster.heal_path(third, leader);
    cluster.pass(ms(100));
    cluster.heal();
    cluster.sent("c").is_acknowledged();
    cluster.ends_well();
}

/// The new leader has every record, but does not yet know that they are committed.
#[test]
pub(crate) fn replica_lacking_acknowledged_record_cannot_join_isr() {
    let mut cluster = Scenario::of_brokers(6).topic(1, 3).build();
    let [leader, successor, third] = cluster.replicas();
    cluster.produce("a").is_acknowledged();
    cluster.slow_disk(third);
    cluster.cut(leader, third);
    cluster.produce("b");
    cluster.until(|now| now.log_of(successor) == ["a", "b"]);
    cluster.cut(leader, successor);
    cluster.sent("b").is_acknowledged();
    cluster.kill(leader);
    cluster.until(|now| now.is_led_by(successor));
    assert_eq!(cluster.read_all(), ["a", "b"]);
    cluster.ends_well();
}

/// The follower has one record more than the new leader, and does not know that the record before
/// the extra one is committed.
#[test]
pub(crate) fn follower_truncates_only_what_new_leader_lacks() {
    let mut cluster = Scenario::of_brokers(6).topic(1, 3).build();
    let [leader, successor, third] = cluster.replicas();
    cluster.produce("a").is_acknowledged();
    cluster.slow_disk(leader);
    cluster.produce("b");
    cluster.until(|now| now.log_of(successor) == ["a", "b"]);
    cluster.cut(leader, successor);
    cluster.produce("c");
    cluster.until(|now| now.log_of(third) == ["a", "b", "c"]);
    cluster.cut(leader, third);
    cluster.sent("b").is_acknowledged();
    cluster.kill(leader);
    cluster.until(|now| now.is_led_by(successor));
    cluster.sent("c").is_acknowledged();
    assert_eq!(cluster.log_of(third), ["a", "b", "c"]);
    cluster.ends_well();
}

#[test]
pub(crate) fn new_leader_withholds_end_offset_until_committed() {
    let mut cluster = Scenario::of_brokers(6).topic(1, 3).build();
    let [leader, successor, third] = cluster.replicas();
    cluster.produce("a").is_acknowledged();
    cluster.cut(leader, third);
    cluster.produce("b");
    cluster.until(|now| now.log_of(successor) == ["a", "b"]);
    cluster.cut(leader, successor);
    cluster.sent("b").is_acknowledged();
    cluster.cut(successor, third);
    cluster.kill(leader);
    cluster.until(|now| now.is_led_by(successor));
    // Clients query the end offset continuously.
    cluster.pass(seconds(3));
    cluster.heal();
    assert_eq!(cluster.read_all(), ["a", "b"]);
    cluster.ends_well();
}

#[test]
pub(crate) fn follower_retries_fetch_refused_by_lagging_leader() {
    let mut cluster = Scenario::of_brokers(6).topic(1, 3).build();
    let [leader, successor, third] = cluster.replicas();
    let metadata = cluster.metadata_leader();
    cluster.kill(leader);
    cluster.cut(metadata, successor);
    cluster.until(|now| now.is_led_by(successor) && now.keeps_link(third, successor));
    cluster.pass(ms(300));
    cluster.heal();
    cluster.produce("a").is_acknowledged();
    assert!(cluster.is_in_sync(third));
    cluster.ends_well();
}

#[test]
pub(crate) fn follower_stays_in_sync_after_broken_connection() {
    let mut cluster = Scenario::of_brokers(6).topic(1, 3).build();
    let [leader, follower, _] = cluster.replicas();
    cluster.produce("a").is_acknowledged();
    cluster.sever(follower, leader);
    cluster.produce("b").is_acknowledged();
    assert!(cluster.is_in_sync(follower));
    assert_eq!(cluster.log_of(follower), ["a", "b"]);
    cluster.ends_well();
}

#[test]
pub(crate) fn link_to_dead_leader_is_closed() {
    let mut cluster = Scenario::of_brokers(6).topic(1, 3).build();
    let [leader, one, other] = cluster.replicas();
    cluster.produce("a").is_acknowledged();
    assert!(cluster.keeps_link(one, leader) && cluster.keeps_link(other, leader));
    cluster.kill(leader);
    cluster.until(|now| now.has_another_leader_than(leader));
    cluster.within(seconds(5), |now| {
        !now.keeps_link(one, leader) && !now.keeps_link(other, leader)
    });
    cluster.ends_well();
}
