//! Scenarios in which old records are deleted from a log while some replica is away.

use tidelog_sim::Scenario;

use crate::seconds;

/// The deposed leader's records may never have been committed. The new leader has deleted its own
/// records at those offsets, so the two logs cannot be compared.
#[test]
pub(crate) fn replica_without_overlap_with_leader_resets_log() {
    let mut cluster = Scenario::of_brokers(6).topic(1, 3).build();
    let deposed = cluster.leader();
    cluster.produce("a").is_acknowledged();
    cluster.isolate(deposed);
    cluster.produce("b");
    cluster.until(|now| now.log_of(deposed) == ["a", "b"]);
    cluster.until(|now| now.has_another_leader_than(deposed));
    cluster.sent("b").is_acknowledged();
    cluster.produce("c").is_acknowledged();
    cluster.trim_to(1);
    cluster.heal();
    cluster.until(|now| now.is_in_sync(deposed));
    assert_eq!(cluster.log_of(deposed), ["c"]);
    cluster.ends_well();
}

/// The leader has deleted all its records of the epoch in which the replica's last record was
/// written.
#[test]
pub(crate) fn replica_ending_at_log_start_keeps_fetching() {
    let mut cluster = Scenario::of_brokers(6).topic(1, 3).build();
    let [first, leader, third] = cluster.replicas();
    cluster.produce("a").is_acknowledged();
    cluster.kill(first);
    cluster.until(|now| now.is_led_by(leader));
    cluster.start(first);
    cluster.until(|now| now.is_in_sync(first));
    cluster.pass(seconds(1));
    cluster.cut(leader, third);
    cluster.produce("b").is_acknowledged();
    cluster.trim_to(1);
    cluster.heal();
    cluster.until(|now| now.is_in_sync(third) && now.log_of(third).ends_with(&["b".to_owned()]));
    cluster.ends_well();
}
