//! Leader election and fencing, and what a fenced broker may still do.

use tidelog_sim::{Cluster, Scenario};

use crate::{ms, seconds};

#[test]
pub(crate) fn leader_paused_beyond_session_acknowledges_nothing() {
    let mut cluster = Scenario::of_brokers(3).topic(1, 3).build();
    cluster.produce("a").is_acknowledged();
    let leader = cluster.leader();
    cluster.pause(leader);
    cluster.produce("b");
    cluster.until(|now| now.has_another_leader_than(leader));
    cluster.sent("b").is_acknowledged();
    cluster.resume(leader);
    cluster.until(|now| now.is_in_sync(leader));
    assert_eq!(cluster.read_all(), ["a", "b"]);
    cluster.ends_well();
}

#[test]
pub(crate) fn isolated_leader_fences_itself() {
    let mut cluster = Scenario::of_brokers(6).topic(1, 3).build();
    let leader = cluster.leader();
    let before = cluster.stats().self_fencings;
    cluster.isolate(leader);
    cluster.within(seconds(4), |now| now.stats().self_fencings > before);
    cluster.until(|now| now.has_another_leader_than(leader));
    cluster.produce("a").is_acknowledged();
    cluster.ends_well();
}

#[test]
pub(crate) fn metadata_leader_without_majority_fences_itself() {
    let mut cluster = Scenario::of_brokers(3).topic(1, 3).build();
    let leader = cluster.metadata_leader();
    let before = cluster.stats().self_fencings;
    cluster.isolate(leader);
    cluster.within(seconds(6), |now| now.stats().self_fencings > before);
    cluster.until(|now| now.has_another_metadata_leader_than(leader) && now.is_fenced(leader));
    cluster.produce("a").is_acknowledged();
    cluster.ends_well();
}

/// The unreachable voter can still call the other brokers, so plain Raft would treat it as a
/// healthy candidate.
#[test]
pub(crate) fn unreachable_voter_loses_partition_without_metadata_election() {
    let mut cluster = Scenario::of_brokers(3).topic(1, 3).build();
    let (leader, metadata) = (cluster.leader(), cluster.metadata_leader());
    let term = cluster.metadata_term();
    cluster.make_unreachable(leader);
    cluster.produce("a");
    cluster.within(seconds(6), |now| now.has_another_leader_than(leader));
    cluster.sent("a").is_acknowledged();
    cluster.throughout(seconds(10), |now| {
        now.is_fenced(leader) && now.metadata_term() == term
    });
    cluster.heal();
    cluster.until(|now| now.is_in_sync(leader));
    cluster.pass(seconds(3));
    assert_eq!(
        (cluster.metadata_leader(), cluster.metadata_term()),
        (metadata, term)
    );
    cluster.ends_well();
}

#[test]
pub(crate) fn unreachable_metadata_leader_is_replaced() {
    let mut cluster = Scenario::of_brokers(3).topic(1, 3).build();
    let unreachable = cluster.metadata_leader();
    cluster.make_unreachable(unreachable);
    cluster.within(seconds(7), |now| {
        now.has_another_metadata_leader_than(unreachable)
    });
    cluster.within(seconds(6), |now| {
        now.is_fenced(unreachable) && !now.has_no_leader()
    });
    cluster.produce("a").is_acknowledged();
    let term = cluster.metadata_term();
    cluster.heal();
    cluster.until(|now| now.is_in_sync(unreachable));
    cluster.pass(seconds(12));
    assert_eq!(cluster.metadata_term(), term, "its return causes no election");
    cluster.ends_well();
}

#[test]
pub(crate) fn returning_isolated_voter_causes_no_election() {
    let mut cluster = Scenario::of_brokers(3).topic(1, 3).build();
    let [voter, _] = cluster.other_voters();
    let term = cluster.metadata_term();
    cluster.isolate(voter);
    cluster.pass(seconds(10));
    cluster.heal();
    cluster.until(|now| now.is_in_sync(voter));
    cluster.pass(seconds(3));
    assert_eq!(cluster.metadata_term(), term);
    cluster.ends_well();
}

#[test]
pub(crate) fn unreachable_voter_is_never_elected() {
    let mut cluster = Scenario::of_brokers(3).topic(1, 3).build();
    let leader = cluster.metadata_leader();
    let [unreachable, _] = cluster.other_voters();
    cluster.make_unreachable(unreachable);
    cluster.pass(seconds(2));
    cluster.kill(leader);
    cluster.throughout(seconds(5), Cluster::has_no_metadata_leader);
    cluster.start(leader);
    cluster.until(|now| now.has_another_metadata_leader_than(unreachable));
    cluster.ends_well();
}

/// The metadata leader can still reach the partition leader, but the followers cannot, so its
/// partitions cannot be replicated.
#[test]
pub(crate) fn leader_unreachable_for_most_brokers_is_fenced() {
    let mut cluster = Scenario::of_brokers(5).topic(20, 3).build();
    let (leader, metadata) = (cluster.leader(), cluster.metadata_leader());
    cluster.make_unreachable(leader);
    cluster.heal_dials(metadata, leader);
    cluster.until(|now| now.has_another_leader_than(leader));
    cluster.produce("a").is_acknowledged();
    cluster.throughout(seconds(5), |now| now.is_fenced(leader));
    cluster.ends_well();
}

#[test]
pub(crate) fn dead_broker_is_fenced_before_session_expires() {
    let mut cluster = Scenario::of_brokers(6).topic(1, 3).build();
    let leader = cluster.leader();
    cluster.kill(leader);
    cluster.within(ms(1500), |now| now.is_fenced(leader));
    cluster.ends_well();
}

/// The dead broker's heartbeat stream went to the old metadata leader, so the new metadata leader
/// never sees that stream break.
#[test]
pub(crate) fn broker_dying_with_metadata_leader_is_fenced_soon() {
    let mut cluster = Scenario::of_brokers(6).topic(1, 3).build();
    let (leader, metadata) = (cluster.leader(), cluster.metadata_leader());
    cluster.kill(metadata);
    cluster.kill(leader);
    cluster.until(|now| now.has_another_metadata_leader_than(metadata));
    cluster.within(ms(1200), |now| now.is_fenced(leader) && now.is_fenced(metadata));
    cluster.ends_well();
}

#[test]
pub(crate) fn quickly_restarted_leader_gets_new_epoch() {
    let mut cluster = Scenario::of_brokers(6).topic(1, 3).build();
    let [leader, one, other] = cluster.replicas();
    cluster.produce("a").is_acknowledged();
    cluster.cut(leader, one);
    cluster.cut(leader, other);
    cluster.produce("b");
    cluster.until(|now| now.log_of(leader) == ["a", "b"]);
    cluster.cut_power(&[leader]);
    cluster.start(leader);
    cluster.heal();
    cluster.sent("b").is_acknowledged();
    assert_eq!(cluster.read_all(), ["a", "b"]);
    cluster.ends_well();
}

#[test]
pub(crate) fn election_waits_for_last_complete_replica() {
    let mut cluster = Scenario::of_brokers(6).topic_with_min_insync(1, 3, 1).build();
    let [first, second, last] = cluster.replicas();
    cluster.kill(first);
    cluster.kill(second);
    cluster.until(|now| now.is_led_by(last) && !now.is_in_sync(first) && !now.is_in_sync(second));
    cluster.produce("a").is_acknowledged();
    cluster.kill(last);
    cluster.until(Cluster::has_no_leader);
    cluster.start(first);
    cluster.start(second);
    cluster.throughout(seconds(5), Cluster::has_no_leader);
    cluster.start(last);
    cluster.until(|now| now.is_led_by(last));
    assert_eq!(cluster.read_all(), ["a"]);
    cluster.ends_well();
}

#[test]
pub(crate) fn graceful_stop_moves_leadership_first() {
    let mut cluster = Scenario::of_brokers(6).topic(1, 3).build();
    let leader = cluster.leader();
    cluster.stop(leader);
    cluster.until(|now| now.has_another_leader_than(leader));
    assert!(cluster.is_up(leader), "it stops only after that");
    cluster.until(|now| !now.is_up(leader));
    cluster.produce("a").is_acknowledged();
    cluster.ends_well();
}

#[test]
pub(crate) fn leadership_returns_to_in_sync_preferred_leader() {
    let scenario = Scenario::of_brokers(6).topic(1, 3).balanced_every(seconds(3));
    let mut cluster = scenario.build();
    let preferred = cluster.leader();
    cluster.kill(preferred);
    cluster.until(|now| now.has_another_leader_than(preferred));
    cluster.start(preferred);
    cluster.until(|now| now.is_led_by(preferred));
    cluster.ends_well();
}

#[test]
pub(crate) fn disk_failure_stops_broker_and_moves_leadership() {
    let mut cluster = Scenario::of_brokers(6).topic(1, 3).build();
    let leader = cluster.leader();
    cluster.fail_sync(leader);
    cluster.produce("a").is_acknowledged();
    assert!(cluster.has_another_leader_than(leader));
    cluster.ends_well();
}
