//! Idempotent producers: a record is stored once, and its reported outcome is never wrong.

use tidelog_sim::Scenario;

use crate::seconds;

#[test]
pub(crate) fn retry_after_lost_response_is_stored_once() {
    let mut cluster = Scenario::of_brokers(6).topic(1, 3).build();
    let leader = cluster.leader();
    cluster.produce("a").is_acknowledged();
    cluster.silence_to_clients(leader);
    cluster.produce("b").is_not_acknowledged_for(seconds(2));
    assert_eq!(cluster.log_of(leader), ["a", "b"]);
    cluster.sever_clients(leader);
    cluster.heal();
    cluster.sent("b").is_acknowledged();
    assert_eq!(cluster.read_all(), ["a", "b"]);
    cluster.ends_well();
}

#[test]
pub(crate) fn retry_to_next_leader_is_stored_once() {
    let mut cluster = Scenario::of_brokers(6).topic(1, 3).build();
    let [leader, one, other] = cluster.replicas();
    cluster.produce("a").is_acknowledged();
    cluster.silence_to_clients(leader);
    cluster.produce("b");
    cluster.until(|now| now.log_of(one) == ["a", "b"] && now.log_of(other) == ["a", "b"]);
    cluster.kill(leader);
    cluster.sent("b").is_acknowledged();
    assert_eq!(cluster.read_all(), ["a", "b"]);
    cluster.ends_well();
}

#[test]
pub(crate) fn duplicate_is_acknowledged_only_after_replication() {
    let mut cluster = Scenario::of_brokers(6).topic(1, 3).build();
    let [leader, one, other] = cluster.replicas();
    cluster.cut(one, leader);
    cluster.cut(other, leader);
    cluster.produce("a");
    cluster.until(|now| now.log_of(leader) == ["a"]);
    cluster.sever_clients(leader);
    cluster.until(|now| now.stats().duplicates > 0);
    cluster.sent("a").is_not_acknowledged_for(seconds(1));
    cluster.heal();
    cluster.sent("a").is_acknowledged();
    cluster.ends_well();
}

#[test]
pub(crate) fn stored_record_without_response_is_in_doubt() {
    let mut cluster = Scenario::of_brokers(6).topic(1, 3).build();
    let leader = cluster.leader();
    cluster.produce("a").is_acknowledged();
    cluster.silence_to_clients(leader);
    cluster.produce("b").is_in_doubt();
    cluster.heal();
    assert_eq!(cluster.read_all(), ["a", "b"]);
    cluster.ends_well();
}

/// After the restart, the producer state comes from disk and already includes the batches that are
/// then truncated. The replica has no undo information for them in memory, so it must rebuild the
/// state from the log.
#[test]
pub(crate) fn truncation_after_restart_rebuilds_producer_state() {
    let mut cluster = Scenario::of_brokers(6).topic(1, 3).build();
    let [leader, one, other] = cluster.replicas();
    cluster.produce("a").is_acknowledged();
    cluster.cut(leader, one);
    cluster.cut(leader, other);
    cluster.produce("b");
    cluster.until(|now| now.log_of(leader) == ["a", "b"]);
    cluster.pass(seconds(1));
    cluster.kill(leader);
    cluster.until(|now| now.has_another_leader_than(leader));
    cluster.sent("b").is_acknowledged();
    let before = cluster.stats().rebuilds;
    cluster.heal();
    cluster.start(leader);
    cluster.until(|now| now.is_in_sync(leader));
    assert!(cluster.stats().rebuilds > before);
    cluster.ends_well();
}
