//! Scenarios for the metadata log.

use tidelog_sim::Scenario;

#[test]
pub(crate) fn leader_election_needs_majority_of_voters() {
    let mut cluster = Scenario::of_brokers(6).topic(1, 3).build();
    let [one, other] = cluster.other_voters();
    let leader = cluster.leader();
    cluster.kill(one);
    cluster.kill(other);
    cluster.kill(leader);
    cluster.throughout(crate::seconds(10), |now| now.is_led_by(leader));
    cluster.start(one);
    cluster.until(|now| now.has_another_leader_than(leader));
    cluster.ends_well();
}

#[test]
pub(crate) fn voter_with_lost_disk_rejoins_as_new_node() {
    let mut cluster = Scenario::of_brokers(3).topic(1, 3).build();
    let [voter, _] = cluster.other_voters();
    cluster.lose_disk(voter);
    cluster.until(|now| now.votes(voter));
    let leader = cluster.metadata_leader();
    cluster.kill(leader);
    cluster.until(|now| now.has_another_metadata_leader_than(leader));
    cluster.ends_well();
}

#[test]
pub(crate) fn rolled_back_leader_yields_to_most_current_voter() {
    let mut cluster = Scenario::of_brokers(3).topic(1, 3).build();
    let leader = cluster.metadata_leader();
    let [knows, lacks] = cluster.other_voters();
    cluster.cut(leader, lacks);
    cluster.set_min_insync(leader, 1);
    cluster.until(|now| now.min_insync() == 1);
    cluster.cut_power(&[leader, knows, lacks]);
    cluster.roll_back_to_match(leader, lacks);
    cluster.heal();
    // Let the messages that the cut had held back arrive now. They are dropped, because no broker
    // is running.
    cluster.pass(std::time::Duration::from_millis(100));
    cluster.start(leader);
    cluster.start(lacks);
    // The two running brokers form a majority, but neither has the acknowledged metadata entry.
    cluster.pass(std::time::Duration::from_millis(700));
    cluster.start(knows);
    cluster.until(|now| !now.has_no_metadata_leader());
    assert_eq!(cluster.metadata_leader(), knows);
    cluster.ends_well();
}
