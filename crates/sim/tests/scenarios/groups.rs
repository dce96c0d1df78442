//! Consumer groups: partition ownership and committed offsets.

use tidelog_sim::Scenario;

use crate::seconds;

#[test]
pub(crate) fn a_member_that_sleeps_through_a_change_of_the_group_commits_in_vain() {
    let mut cluster = Scenario::of_brokers(3).topic(2, 3).members(2).build();
    let [sleeper, other] = cluster.members();
    cluster.produce("a").is_acknowledged();
    cluster.until(|now| now.owes_commit(sleeper));
    cluster.stall(sleeper, seconds(2));
    cluster.leave(other);
    cluster.until(|now| now.seen().zombie_commits > 0);
    cluster.ends_well();
}

#[test]
pub(crate) fn a_member_that_falls_silent_loses_its_partitions_to_another() {
    let mut cluster = Scenario::of_brokers(3).topic(2, 3).members(2).build();
    let [silent, other] = cluster.members();
    cluster.stall(silent, seconds(20));
    cluster.until(|now| now.owned_by(other) == 2);
    assert_eq!(cluster.seen().members_removed, 1);
    cluster.wake(silent);
    cluster.until(|now| now.owned_by(silent) == 1 && now.owned_by(other) == 1);
    cluster.ends_well();
}

#[test]
pub(crate) fn a_partition_waits_for_its_owner_to_give_it_up() {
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
pub(crate) fn a_member_that_does_not_read_is_cut_off_and_joins_again() {
    let mut cluster = Scenario::of_brokers(3).topic(2, 3).members(2).build();
    cluster.deafen_members(true);
    cluster.until(|now| now.seen().slow_members > 1);
    cluster.deafen_members(false);
    let [one, other] = cluster.members();
    cluster.until(|now| now.owned_by(one) == 1 && now.owned_by(other) == 1);
    cluster.ends_well();
}

#[test]
pub(crate) fn committed_offsets_are_kept_when_the_coordinator_moves() {
    let mut cluster = Scenario::of_brokers(3).topic(1, 3).build();
    // Commit more batches than the next coordinator reads at once.
    (1..=7).for_each(|offset| cluster.commit(offset));
    let coordinator = cluster.coordinator();
    cluster.kill(coordinator);
    cluster.until(|now| now.has_another_coordinator_than(coordinator));
    assert_eq!(cluster.committed(), Some(7));
    cluster.ends_well();
}

#[test]
pub(crate) fn committed_offsets_are_kept_when_the_coordinator_loads_anew_where_it_is() {
    let mut cluster = Scenario::of_brokers(3).topic(1, 3).build();
    cluster.commit(7);
    cluster.interrupt_coordinators(true);
    assert!(!cluster.delete_group(), "it never comes to that");
    assert!(cluster.seen().interrupted_coordinators > 0);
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

/// The log accepts the first records of the deletion and refuses the rest.
#[test]
pub(crate) fn a_deletion_that_the_log_cuts_is_not_acknowledged_and_can_be_made_again() {
    let mut cluster = Scenario::of_brokers(3).topic(6, 3).build();
    cluster.commit(7);
    cluster.cut_decisions(true);
    assert!(!cluster.delete_group());
    assert!(cluster.seen().cut_decisions > 0);
    cluster.cut_decisions(false);
    assert!(cluster.delete_group());
    assert_eq!(cluster.committed(), None);
    cluster.ends_well();
}
