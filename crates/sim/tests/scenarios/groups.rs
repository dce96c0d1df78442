//! Consumer groups: partition ownership and committed offsets.

use tidelog_sim::Scenario;

use crate::seconds;

#[test]
pub(crate) fn commit_of_member_stalled_through_rebalance_is_refused() {
    let mut cluster = Scenario::of_brokers(3).topic(2, 3).members(2).build();
    let [sleeper, other] = cluster.members();
    cluster.produce("a").is_acknowledged();
    cluster.until(|now| now.owes_commit(sleeper));
    cluster.stall(sleeper, seconds(2));
    cluster.leave(other);
    cluster.until(|now| now.stats().zombie_commits > 0);
    cluster.ends_well();
}

#[test]
pub(crate) fn silent_member_loses_its_partitions() {
    let mut cluster = Scenario::of_brokers(3).topic(2, 3).members(2).build();
    let [silent, other] = cluster.members();
    cluster.stall(silent, seconds(20));
    cluster.until(|now| now.owned_by(other) == 2);
    assert_eq!(cluster.stats().members_removed, 1);
    cluster.wake(silent);
    cluster.until(|now| now.owned_by(silent) == 1 && now.owned_by(other) == 1);
    cluster.ends_well();
}

#[test]
pub(crate) fn partition_moves_only_after_owner_releases_it() {
    let mut cluster = Scenario::of_brokers(3).topic(2, 3).members(2).build();
    let [newcomer, owner] = cluster.members();
    cluster.stall(newcomer, seconds(20));
    cluster.until(|now| now.owned_by(owner) == 2);
    cluster.stall(owner, seconds(4));
    cluster.wake(newcomer);
    cluster.until(|now| now.owned_by(newcomer) == 0);
    cluster.throughout(seconds(3), |now| now.owned_by(newcomer) == 0);
    cluster.until(|now| now.owned_by(newcomer) == 1 && now.owned_by(owner) == 1);
    cluster.ends_well();
}

#[test]
pub(crate) fn member_not_reading_is_disconnected_and_rejoins() {
    let mut cluster = Scenario::of_brokers(3).topic(2, 3).members(2).build();
    cluster.stop_members_reading(true);
    cluster.until(|now| now.stats().slow_members > 1);
    cluster.stop_members_reading(false);
    let [one, other] = cluster.members();
    cluster.until(|now| now.owned_by(one) == 1 && now.owned_by(other) == 1);
    cluster.ends_well();
}

#[test]
pub(crate) fn committed_offsets_survive_coordinator_move() {
    let mut cluster = Scenario::of_brokers(3).topic(1, 3).build();
    // Commit often enough that the next coordinator needs several reads to load the log.
    (1..=7).for_each(|offset| cluster.commit(offset));
    let coordinator = cluster.coordinator();
    cluster.kill(coordinator);
    cluster.until(|now| now.has_another_coordinator_than(coordinator));
    assert_eq!(cluster.committed(), Some(7));
    cluster.ends_well();
}

#[test]
pub(crate) fn committed_offsets_survive_coordinator_reload() {
    let mut cluster = Scenario::of_brokers(3).topic(1, 3).build();
    cluster.commit(7);
    cluster.interrupt_coordinators(true);
    assert!(!cluster.delete_group(), "it never comes to that");
    assert!(cluster.stats().interrupted_coordinators > 0);
    cluster.interrupt_coordinators(false);
    assert_eq!(cluster.committed(), Some(7));
    cluster.ends_well();
}

#[test]
pub(crate) fn a_deleted_group_has_no_offsets() {
    let mut cluster = Scenario::of_brokers(3).topic(1, 3).build();
    cluster.commit(7);
    assert_eq!(cluster.committed(), Some(7));
    assert!(cluster.delete_group());
    assert_eq!(cluster.committed(), None);
    cluster.ends_well();
}

/// The coordinator's log accepts the first records of the group deletion and refuses the rest.
#[test]
pub(crate) fn partly_appended_deletion_fails_and_can_be_retried() {
    let mut cluster = Scenario::of_brokers(3).topic(6, 3).build();
    cluster.commit(7);
    cluster.cut_decisions(true);
    assert!(!cluster.delete_group());
    assert!(cluster.stats().cut_decisions > 0);
    cluster.cut_decisions(false);
    assert!(cluster.delete_group());
    assert_eq!(cluster.committed(), None);
    cluster.ends_well();
}
