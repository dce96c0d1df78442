//! Replication: acknowledged records survive, and unacknowledged ones may be lost.

use tidelog_sim::Scenario;

use crate::{ms, seconds};

#[test]
pub(crate) fn a_record_acknowledged_before_the_leader_dies_is_read_from_its_successor() {
    let mut cluster = Scenario::of_brokers(3).topic(1, 3).build();
    cluster.produce("a").is_acknowledged();
    let leader = cluster.leader();
    cluster.kill(leader);
    cluster.until(|now| now.has_another_leader_than(leader));
    assert_eq!(cluster.read_all(), ["a"]);
    cluster.ends_well();
}

#[test]
pub(crate) fn a_record_that_every_log_and_no_disk_has_when_the_power_fails_was_not_acknowledged() {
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
pub(crate) fn two_replicas_that_lose_an_unsynced_tail_are_caught_up_by_the_third() {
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
pub(crate) fn a_follower_that_lost_its_disk_leaves_the_isr_and_is_caught_up() {
    let mut cluster = Scenario::of_brokers(3).topic(1, 3).build();
    cluster.produce("a").is_acknowledged();
    let [_, follower, _] = cluster.replicas();
    cluster.lose_disk(follower);
    cluster.until(|now| !now.is_in_sync(follower));
    cluster.until(|now| now.is_in_sync(follower));
    assert_eq!(cluster.log_of(follower), ["a"]);
    cluster.ends_well();
}

/// The leader still remembers the position of the lost disk.
#[test]
pub(crate) fn a_follower_that_lost_its_disk_is_not_in_sync_before_it_says_what_it_has() {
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
pub(crate) fn a_follower_that_the_leader_no_longer_hears_leaves_the_isr_until_it_does() {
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

/// Both streams that the follower opened during the pause are queued, and the leader sometimes
/// handles the older one last.
#[test]
pub(crate) fn a_leader_that_was_paused_answers_the_newest_stream_of_a_follower() {
    let mut cluster = Scenario::of_brokers(6).topic_with_min_insync(1, 2, 2).build();
    let [leader, follower] = cluster.replicas();
    for round in 0..50 {
        // Short-lived streams are reopened with a growing backoff.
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
pub(crate) fn with_too_few_replicas_in_sync_a_record_is_refused_until_they_are_back() {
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
pub(crate) fn a_leader_heeds_a_higher_minimum_from_the_moment_it_is_set() {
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
pub(crate) fn a_record_that_waits_while_the_isr_becomes_too_small_is_not_acknowledged() {
    let mut cluster = Scenario::of_brokers(6).topic_with_min_insync(1, 3, 3).build();
    let [_, follower, _] = cluster.replicas();
    cluster.produce("a").is_acknowledged();
    cluster.kill(follower);
    cluster.produce("b").is_in_doubt();
    assert!(!cluster.is_in_sync(follower));
    cluster.ends_well();
}

#[test]
pub(crate) fn consumers_wait_for_what_only_the_leader_has() {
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
pub(crate) fn a_deposed_leader_cuts_off_what_it_alone_has() {
    let mut cluster = Scenario::of_brokers(6).topic(1, 3).build();
    let leader = cluster.leader();
    cluster.produce("a").is_acknowledged();
    cluster.isolate(leader);
    cluster.produce("b");
    cluster.until(|now| now.log_of(leader) == ["a", "b"]);
    cluster.until(|now| now.has_another_leader_than(leader));
    cluster.sent("b").is_acknowledged();
    let before = cluster.seen().truncations;
    cluster.heal();
    cluster.until(|now| now.is_in_sync(leader));
    assert!(cluster.seen().truncations > before, "its b is of an older epoch");
    assert_eq!(cluster.log_of(leader), ["a", "b"]);
    cluster.ends_well();
}

/// A follower's delayed fetch arrives during the leader's second leadership, after the record that
/// it reports was truncated. Random seeds rarely hit this.
#[test]
pub(crate) fn what_a_follower_said_of_its_log_in_an_older_epoch_counts_no_more() {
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
    // Hold back the follower's next fetch, which reports b as durable.
    cluster.cut(third, leader);
    cluster.produce("c");
    cluster.until(|now| now.log_of(third) == ["a", "b", "c"]);
    cluster.elect_preferred_leaders();
    cluster.until(|now| now.log_of(third) == ["a"]);
    // The follower must not send a newer position first.
    cluster.cut(metadata, third);
    cluster.kill(preferred);
    cluster.until(|now| now.is_led_by(leader));
    cluster.pass(ms(100));
    cluster.mend(third, leader);
    cluster.pass(ms(100));
    cluster.heal();
    cluster.sent("c").is_acknowledged();
    cluster.ends_well();
}

/// The successor has every record, but does not yet know that they are committed.
#[test]
pub(crate) fn a_replica_that_lacks_what_the_former_leader_acknowledged_does_not_join_early() {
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

/// The follower has one extra record, and does not know that the one before it is committed.
#[test]
pub(crate) fn a_follower_cuts_off_no_more_than_its_next_leader_lacks() {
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
pub(crate) fn a_successor_tells_no_end_before_it_knows_what_is_committed() {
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
pub(crate) fn a_follower_asks_again_when_its_leader_had_not_heard_yet_that_it_leads() {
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
pub(crate) fn a_broken_connection_between_two_brokers_costs_the_follower_nothing() {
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
pub(crate) fn a_link_to_a_dead_leader_is_given_up() {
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
