//! Transactions: lost coordinators, late requests, and the offsets that they commit.

use tidelog_sim::Dialect::{New, Old};
use tidelog_sim::{Cluster, Scenario};
use tidelog_types::ErrorCode;
use tidelog_types::TransactionOutcome::{Abort, Commit};

use crate::seconds;

const NOTHING: [&str; 0] = [];

fn cluster() -> Cluster {
    Scenario::of_brokers(3).topic(1, 3).with_transactions(3).build()
}

#[test]
pub(crate) fn commit_survives_its_coordinator() {
    let mut cluster = cluster();
    let mut producer = cluster.init(0, New).unwrap();
    cluster.write(&mut producer, 0, "a").unwrap();
    cluster.write(&mut producer, 1, "b").unwrap();
    cluster.lose_markers(true);
    cluster.end(&mut producer, Commit).unwrap();
    assert_eq!(cluster.read_committed(0), NOTHING);
    cluster.kill(cluster.transaction_coordinator());
    cluster.lose_markers(false);
    cluster.until(Cluster::is_stable);
    assert_eq!([0, 1].map(|index| cluster.read_committed(index)), [["a"], ["b"]]);
    cluster.ends_well();
}

#[test]
pub(crate) fn late_batch_does_not_reopen_its_transaction() {
    for dialect in [Old, New] {
        let mut cluster = cluster();
        let mut producer = cluster.init(0, dialect).unwrap();
        cluster.write(&mut producer, 0, "a").unwrap();
        let mut late = producer.clone();
        cluster.end(&mut producer, Commit).unwrap();
        cluster.until(Cluster::is_stable);
        let refused = cluster.write_without_adding(&mut late, 0, "late").unwrap_err();
        assert!(!refused.is_retriable(), "{refused}");
        assert!(cluster.is_stable());
        assert_eq!(cluster.read_committed(0), ["a"]);
        cluster.ends_well();
    }
}

#[test]
pub(crate) fn permit_is_void_behind_its_marker() {
    let mut cluster = cluster();
    let mut producer = cluster.init(0, Old).unwrap();
    cluster.hold_permits(true);
    assert_eq!(
        cluster.write(&mut producer, 0, "late"),
        Err(ErrorCode::RequestTimedOut)
    );
    cluster.end(&mut producer, Abort).unwrap();
    let leader = cluster.leader();
    cluster.until(|now| now.stats().aborted_transactions == 1 && now.end_of(leader) == 1);
    cluster.hold_permits(false);
    cluster.throughout(seconds(5), |now| now.end_of(leader) == 1);
    cluster.ends_well();
}

#[test]
pub(crate) fn marker_sent_twice_ends_one_transaction() {
    let mut cluster = cluster();
    let mut producer = cluster.init(0, Old).unwrap();
    cluster.write(&mut producer, 0, "a").unwrap();
    cluster.end(&mut producer, Commit).unwrap();
    cluster.write(&mut producer, 0, "b").unwrap();
    assert!(cluster.send_marker(cluster.leader(), &producer, (1, Commit)));
    assert_eq!(cluster.read_committed(0), ["a"]);
    cluster.end(&mut producer, Abort).unwrap();
    cluster.until(Cluster::is_stable);
    assert_eq!(cluster.read_committed(0), ["a"]);
    cluster.ends_well();
}

/// The first leader loses its marker, and gets it again at a later offset.
#[test]
pub(crate) fn aborted_record_stays_unread_after_a_truncation() {
    let mut cluster = cluster();
    let [mut aborting, mut other] = [0, 1].map(|id| cluster.init(id, Old).unwrap());
    cluster.write(&mut aborting, 0, "a").unwrap();
    cluster.lose_markers(true);
    cluster.end(&mut aborting, Abort).unwrap();
    let first = cluster.leader();
    cluster.isolate(first);
    assert!(!cluster.send_marker(first, &aborting, (1, Abort)));
    assert_eq!(cluster.end_of(first), 2);
    cluster.until(|now| now.has_another_leader_than(first));
    cluster.write(&mut other, 0, "b").unwrap();
    cluster.lose_markers(false);
    cluster.end(&mut other, Commit).unwrap();
    cluster.heal();
    cluster.until(|now| now.is_in_sync(first) && now.is_stable());
    cluster.elect_preferred_leaders();
    cluster.until(|now| now.is_led_by(first) && now.is_stable());
    assert_eq!(cluster.read_committed(0), ["b"]);
    cluster.ends_well();
}

#[test]
pub(crate) fn new_instance_waits_for_the_records_of_the_last_one() {
    let mut cluster = cluster();
    let mut last = cluster.init(0, New).unwrap();
    cluster.write(&mut last, 0, "a").unwrap();
    cluster.lose_markers(true);
    cluster.end(&mut last, Commit).unwrap();
    assert_eq!(
        cluster.init(0, New).err(),
        Some(ErrorCode::ConcurrentTransactions)
    );
    cluster.lose_markers(false);
    cluster.init(0, New).unwrap();
    assert_eq!(cluster.read_committed(0), ["a"]);
    assert_eq!(cluster.write(&mut last, 0, "b"), Err(ErrorCode::ProducerFenced));
    cluster.ends_well();
}

#[test]
pub(crate) fn producer_that_slept_goes_on() {
    let mut cluster = cluster();
    let mut producer = cluster.init(0, New).unwrap();
    cluster.write(&mut producer, 0, "a").unwrap();
    cluster.throughout(seconds(15), |now| !now.is_stable());
    cluster.until(Cluster::is_stable);
    assert_eq!(
        cluster.end(&mut producer, Commit),
        Err(ErrorCode::TransactionAbortable)
    );
    cluster.end(&mut producer, Abort).unwrap();
    cluster.write(&mut producer, 0, "b").unwrap();
    cluster.end(&mut producer, Commit).unwrap();
    cluster.until(Cluster::is_stable);
    assert_eq!(cluster.read_committed(0), ["b"]);
    cluster.ends_well();
}

#[test]
pub(crate) fn restored_topic_has_what_was_committed_meanwhile() {
    let mut cluster = cluster();
    let mut producer = cluster.init(0, New).unwrap();
    cluster.write(&mut producer, 0, "a").unwrap();
    cluster.delete_topic();
    cluster.end(&mut producer, Commit).unwrap();
    cluster.pass(seconds(5));
    cluster.restore_topic();
    cluster.until(Cluster::is_stable);
    assert_eq!(cluster.read_committed(0), ["a"]);
    cluster.ends_well();
}

#[test]
pub(crate) fn transaction_ends_though_a_partition_has_no_leader() {
    let mut cluster = Scenario::of_brokers(3).topic(1, 3).with_transactions(1).build();
    let mut producer = cluster.init(0, New).unwrap();
    cluster.write(&mut producer, 0, "a").unwrap();
    cluster.write(&mut producer, 1, "b").unwrap();
    let leader = cluster.leader();
    cluster.kill(leader);
    cluster.until(Cluster::has_no_leader);
    cluster.end(&mut producer, Commit).unwrap();
    cluster.write(&mut producer, 1, "c").unwrap();
    assert_eq!(cluster.read_committed(1), ["b"]);
    cluster.end(&mut producer, Abort).unwrap();
    cluster.start(leader);
    cluster.until(Cluster::is_stable);
    assert_eq!(cluster.read_committed(0), ["a"]);
    cluster.ends_well();
}

#[test]
pub(crate) fn epochs_run_out() {
    let mut cluster = cluster();
    let mut producer = cluster.init(0, New).unwrap();
    let mut first = producer.clone();
    let names: Vec<_> = (0..20).map(|number| number.to_string()).collect();
    for name in &names {
        cluster.write(&mut producer, 0, name).unwrap();
        cluster.end(&mut producer, Commit).unwrap();
    }
    assert_ne!(producer.identity.id, first.identity.id);
    assert!(cluster.write(&mut first, 1, "late").is_err());
    cluster.until(Cluster::is_stable);
    assert_eq!(cluster.read_committed(0), names);
    cluster.ends_well();
}

#[test]
pub(crate) fn pending_offset_survives_its_coordinator_and_counts_only_if_committed() {
    let mut cluster = cluster();
    let mut producer = cluster.init(0, New).unwrap();
    cluster.write_offset(&producer, 3).unwrap();
    let coordinator = cluster.coordinator();
    cluster.kill(coordinator);
    cluster.until(|now| now.has_another_coordinator_than(coordinator));
    cluster.end(&mut producer, Commit).unwrap();
    cluster.write_offset(&producer, 5).unwrap();
    cluster.end(&mut producer, Abort).unwrap();
    assert_eq!(cluster.offset_of(&producer), Ok(Some(3)));
    cluster.ends_well();
}

#[test]
pub(crate) fn plain_commit_beats_an_older_pending_one() {
    let mut cluster = cluster();
    let mut producer = cluster.init(0, Old).unwrap();
    cluster.write_offset(&producer, 5).unwrap();
    cluster.commit_plainly(&producer, 2).unwrap();
    cluster.end(&mut producer, Commit).unwrap();
    // An init waits for the marker.
    let producer = cluster.init(0, Old).unwrap();
    assert_eq!(cluster.offset_of(&producer), Ok(Some(2)));
    cluster.ends_well();
}

#[test]
pub(crate) fn late_end_does_not_end_the_next_transaction() {
    let mut cluster = cluster();
    let mut producer = cluster.init(0, Old).unwrap();
    cluster.write(&mut producer, 0, "a").unwrap();
    let mut late = producer.clone();
    producer.connection += 1;
    cluster.end(&mut producer, Commit).unwrap();
    cluster.write(&mut producer, 0, "b").unwrap();
    assert_eq!(cluster.end(&mut late, Commit), Err(ErrorCode::RequestTimedOut));
    cluster.end(&mut producer, Abort).unwrap();
    cluster.until(Cluster::is_stable);
    assert_eq!(cluster.read_committed(0), ["a"]);
    cluster.ends_well();
}
