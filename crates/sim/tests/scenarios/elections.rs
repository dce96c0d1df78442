//! Leader election and fencing, and what a fenced broker may still do.

use tidelog_sim::{Cluster, Scenario};

use crate::{ms, seconds};

#[test]
pub(crate) fn a_leader_that_was_paused_beyond_its_session_acknowledges_nothing_afterwards() {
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
pub(crate) fn a_leader_that_nobody_answers_fences_itself() {
    let mut cluster = Scenario::of_brokers(6).topic(1, 3).build();
    let leader = cluster.leader();
    let before = cluster.seen().self_fencings;
    cluster.isolate(leader);
    cluster.within(seconds(4), |now| now.seen().self_fencings > before);
    cluster.until(|now| now.has_another_leader_than(leader));
    cluster.produce("a").is_acknowledged();
    cluster.ends_well();
}

#[test]
pub(crate) fn a_metadata_leader_without_a_majority_fences_itself_too() {
    let mut cluster = Scenario::of_brokers(3).topic(1, 3).build();
    let leader = cluster.metadata_leader();
    let before = cluster.seen().self_fencings;
    cluster.isolate(leader);
    cluster.within(seconds(6), |now| now.seen().self_fencings > before);
    cluster.until(|now| now.has_another_metadata_leader_than(leader) && now.is_fenced(leader));
    cluster.produce("a").is_acknowledged();
    cluster.ends_well();
}

/// The voter can still call the others, so plain Raft would treat it as a healthy candidate.
#[test]
pub(crate) fn a_voter_that_nobody_reaches_changes_no_metadata_leader_and_others_lead_its_partition() {
    let mut cluster = Scenario::of_brokers(3).topic(1, 3).build();
    let (leader, metadata) = (cluster.leader(), cluster.metadata_leader());
    let term = cluster.metadata_term();
    cluster.deafen(leader);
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
pub(crate) fn a_metadata_leader_that_nobody_reaches_is_succeeded_and_the_others_go_on() {
    let mut cluster = Scenario::of_brokers(3).topic(1, 3).build();
    let deaf = cluster.metadata_leader();
    cluster.deafen(deaf);
    cluster.within(seconds(7), |now| now.has_another_metadata_leader_than(deaf));
    cluster.within(seconds(6), |now| now.is_fenced(deaf) && !now.has_no_leader());
    cluster.produce("a").is_acknowledged();
    let term = cluster.metadata_term();
    cluster.heal();
    cluster.until(|now| now.is_in_sync(deaf));
    cluster.pass(seconds(12));
    assert_eq!(cluster.metadata_term(), term, "its return causes no election");
    cluster.ends_well();
}

#[test]
pub(crate) fn a_voter_that_was_cut_off_both_ways_causes_no_election_when_it_returns() {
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
pub(crate) fn a_voter_that_nobody_reaches_is_not_elected_even_if_nobody_else_can_be() {
    let mut cluster = Scenario::of_brokers(3).topic(1, 3).build();
    let leader = cluster.metadata_leader();
    let [deaf, _] = cluster.other_voters();
    cluster.deafen(deaf);
    cluster.pass(seconds(2));
    cluster.kill(leader);
    cluster.throughout(seconds(5), Cluster::has_no_metadata_leader);
    cluster.start(leader);
    cluster.until(|now| now.has_another_metadata_leader_than(deaf));
    cluster.ends_well();
}

/// The metadata leader can still reach the broker, but its partitions cannot be replicated.
#[test]
pub(crate) fn a_leader_that_most_brokers_call_in_vain_is_fenced_too() {
    let mut cluster = Scenario::of_brokers(5).topic(20, 3).build();
    let (leader, metadata) = (cluster.leader(), cluster.metadata_leader());
    cluster.deafen(leader);
    cluster.mend_dials(metadata, leader);
    cluster.until(|now| now.has_another_leader_than(leader));
    cluster.produce("a").is_acknowledged();
    cluster.throughout(seconds(5), |now| now.is_fenced(leader));
    cluster.ends_well();
}

#[test]
pub(crate) fn a_dead_broker_is_fenced_before_its_session_is_over() {
    let mut cluster = Scenario::of_brokers(6).topic(1, 3).build();
    let leader = cluster.leader();
    cluster.kill(leader);
    cluster.within(ms(1500), |now| now.is_fenced(leader));
    cluster.ends_well();
}

/// The broker's stream was to the old metadata leader, so the new one never sees it break.
#[test]
pub(crate) fn a_broker_that_dies_with_its_metadata_leader_is_fenced_soon_by_the_next() {
    let mut cluster = Scenario::of_brokers(6).topic(1, 3).build();
    let (leader, metadata) = (cluster.leader(), cluster.metadata_leader());
    cluster.kill(metadata);
    cluster.kill(leader);
    cluster.until(|now| now.has_another_metadata_leader_than(metadata));
    cluster.within(ms(1200), |now| now.is_fenced(leader) && now.is_fenced(metadata));
    cluster.ends_well();
}

#[test]
pub(crate) fn a_leader_that_restarts_within_a_moment_leads_in_a_new_epoch() {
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
pub(crate) fn the_last_replica_that_has_everything_is_waited_for() {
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
pub(crate) fn an_orderly_stop_moves_the_leadership_away_first() {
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
pub(crate) fn a_leadership_goes_back_to_the_preferred_leader_once_that_is_in_sync() {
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
pub(crate) fn a_broker_whose_disk_fails_ends_and_another_one_leads() {
    let mut cluster = Scenario::of_brokers(6).topic(1, 3).build();
    let leader = cluster.leader();
    cluster.fail_sync(leader);
    cluster.produce("a").is_acknowledged();
    assert!(cluster.has_another_leader_than(leader));
    cluster.ends_well();
}
