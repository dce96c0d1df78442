//! Partitions that move to other brokers.

use tidelog_sim::Scenario;
use tidelog_sim::scenario::Cluster;
use tidelog_types::BrokerId;

use crate::seconds;

/// Begins to replace the third replica, at a rate that lets only "a" of the log "a", "b" through.
/// Returns the old replicas and the new ones.
fn stalled_move() -> (Cluster, [BrokerId; 3], [BrokerId; 3]) {
    let mut cluster = Scenario::of_brokers(4).topic(1, 3).with_small_fetches().build();
    cluster.set_move_rate(Some(1));
    cluster.produce("a").is_acknowledged();
    cluster.produce("b").is_acknowledged();
    let old @ [leader, second, _] = cluster.replicas();
    let new = [leader, second, cluster.spare_broker()];
    cluster.move_to(&new);
    cluster.until(|now| now.holds(new[2], now.last_topic()) && now.log_of(new[2]) == ["a"]);
    (cluster, old, new)
}

#[test]
pub(crate) fn leader_hands_over_and_deletes_its_replica() {
    let mut cluster = Scenario::of_brokers(4).topic(1, 3).build();
    cluster.produce("a").is_acknowledged();
    let ([old, second, third], new) = (cluster.replicas(), cluster.spare_broker());
    cluster.move_to(&[new, second, third]);
    cluster.until(|now| now.is_at(&[new, second, third]) && !now.lists_removed_replicas());
    assert!(cluster.is_led_by(new) && !cluster.holds(old, cluster.last_topic()));
    cluster.produce("b").is_acknowledged();
    assert_eq!(cluster.read_all(), ["a", "b"]);
    cluster.ends_well();
}

#[test]
pub(crate) fn move_waits_for_its_new_replica() {
    let (mut cluster, [.., leaving], new) = stalled_move();
    cluster.kill(leaving);
    cluster.until(|now| !now.is_in_sync(leaving));
    cluster.throughout(seconds(3), Cluster::is_moving);
    cluster.set_move_rate(None);
    cluster.until(|now| now.is_at(&new));
    assert_eq!(cluster.log_of(new[2]), ["a", "b"]);
    cluster.ends_well();
}

#[test]
pub(crate) fn broker_that_was_down_gets_partition_back_empty() {
    let mut cluster = Scenario::of_brokers(4).topic(1, 3).compacted().build();
    cluster.produce("a").is_acknowledged();
    let ([leader, second, away], new) = (cluster.replicas(), cluster.spare_broker());
    cluster.kill(away);
    cluster.move_to(&[leader, second, new]);
    cluster.until(|now| now.is_at(&[leader, second, new]));
    cluster.delete_key_of("a", "gone").is_acknowledged();
    cluster.throughout(seconds(10), Cluster::lists_removed_replicas);
    cluster.start(away);
    cluster.until(|now| !now.lists_removed_replicas() && !now.is_fenced(away));
    cluster.move_to(&[away, leader, second]);
    cluster.until(|now| now.is_at(&[away, leader, second]));
    cluster.until(|now| !now.log_of(away).contains(&"a".to_owned()));
    cluster.ends_well();
}

#[test]
pub(crate) fn lowest_rate_delays_no_producer() {
    let (mut cluster, old, [.., new]) = stalled_move();
    cluster.produce("c").is_acknowledged();
    cluster.throughout(seconds(5), |now| now.is_moving() && now.log_of(new) == ["a"]);
    cluster.cancel_move();
    cluster.until(|now| now.is_at(&old) && !now.holds(new, now.last_topic()));
    cluster.set_move_rate(None);
    cluster.ends_well();
}

#[test]
pub(crate) fn one_replica_becomes_three_without_refusing_writes() {
    let mut cluster = Scenario::of_brokers(3).topic(1, 1).build();
    cluster.produce("a").is_acknowledged();
    let (first, all) = (cluster.leader(), cluster.brokers());
    cluster.move_to(&all);
    cluster.produce("b").is_acknowledged();
    cluster.until(|now| now.is_at(&all));
    cluster.lose_disk(first);
    cluster.until(|now| now.has_another_leader_than(first));
    assert_eq!(cluster.read_all(), ["a", "b"]);
    cluster.ends_well();
}

#[test]
pub(crate) fn move_of_deleted_topic_goes_on_after_restore() {
    let (mut cluster, _, new) = stalled_move();
    cluster.delete_topic();
    cluster.set_move_rate(None);
    cluster.restore_topic();
    cluster.until(|now| now.is_at(&new));
    assert_eq!(cluster.log_of(new[2]), ["a", "b"]);
    cluster.ends_well();
}

#[test]
pub(crate) fn removed_broker_returns_only_empty() {
    let mut cluster = Scenario::of_brokers(4).topic(1, 3).build();
    cluster.produce("a").is_acknowledged();
    let ([leader, second, dead], new) = (cluster.replicas(), cluster.spare_broker());
    cluster.kill(dead);
    cluster.until(|now| now.is_fenced(dead));
    cluster.retire(dead);
    cluster.move_to(&[leader, second, new]);
    cluster.hand_over_to(&[leader, second, new]);
    cluster.until(|now| !now.has_broker(dead));
    cluster.start(dead);
    cluster.throughout(seconds(10), |now| !now.has_broker(dead));
    cluster.lose_disk(dead);
    cluster.until(|now| now.has_broker(dead) && !now.is_fenced(dead));
    cluster.move_to(&[dead, leader, second]);
    cluster.until(|now| now.is_at(&[dead, leader, second]));
    assert_eq!(cluster.log_of(dead), ["a"]);
    cluster.ends_well();
}

#[test]
pub(crate) fn metadata_leader_hands_over_its_vote() {
    let mut cluster = Scenario::of_brokers(4).topic(1, 3).build();
    let old = cluster.metadata_leader();
    let others: Vec<_> = cluster
        .brokers()
        .into_iter()
        .filter(|broker| *broker != old)
        .collect();
    cluster.hand_over_to(&others);
    cluster.until(|now| !now.has_no_metadata_leader() && now.metadata_leader() != old);
    assert!(others.iter().all(|broker| cluster.votes(*broker)) && !cluster.votes(old));
    cluster.produce("a").is_acknowledged();
    cluster.ends_well();
}
