//! P34: tests that records deleted by a client never reappear.

use std::assert_matches;

use super::isr::proposal;
use super::*;

/// Broker 1 leads with this ISR, and all replicas have ten committed records.
fn leader_of_ten(isr: &[u32]) -> Replica {
    let mut leader = leader(isr);
    append(&mut leader, 10);
    leader.durable(Offset(10), T0);
    for follower in isr.iter().filter(|broker| **broker != 1) {
        leader
            .follower_fetch(&fetch(*follower, 10, Some(5), 10), T0)
            .unwrap();
    }
    assert_eq!(leader.log().high_watermark(), Offset(10));
    leader
}

fn has_deleted(follower: u32, start: u64) -> FollowerDurable {
    FollowerDurable {
        broker: id(follower),
        broker_epoch: alive()[&id(follower)],
        leader_epoch: LeaderEpoch(5),
        durable_start: Offset(start),
        clean_end: Offset::ZERO,
        durable_end: Offset(10),
    }
}

#[test]
fn deletion_commits_once_durable_on_all_members() {
    let mut leader = leader_of_ten(&[1, 2, 3]);
    let (is_committed, effects) = leader.delete_records(None, Offset(4)).unwrap();
    assert_eq!(
        (is_committed, effects),
        (false, vec![Effect::Trim { log_start: Offset(4) }])
    );
    assert_eq!(leader.follower_durable(&has_deleted(2, 4), T0).unwrap(), []);
    assert_eq!(
        leader.durable_start(Offset(4), T0),
        [Effect::DurableStart(Offset(4))]
    );
    assert_eq!(
        leader.follower_durable(&has_deleted(3, 4), T0).unwrap(),
        [Effect::CommittedStart(Offset(4))]
    );
    let again = leader.delete_records(None, Offset(3)).unwrap();
    assert_eq!(again, (true, vec![]), "as much is gone already");
}

/// Broker 1 leads with this ISR. It has committed records from offset 4 to 6, and has deleted the
/// earlier ones.
fn leader_from_four(isr: &[u32]) -> Replica {
    let log = PartitionLog {
        log_start: Offset(4),
        high_watermark: Offset(6),
        ..three_epochs()
    };
    let mut leader = replica_on(1, log);
    apply(&mut leader, &registration(1, 5, 1, isr));
    leader
}

/// A new leader may have applied a deletion as a follower that another ISR member has not applied
/// yet. The previous leader was still waiting for that member, so the new leader must wait too.
#[test]
fn new_leader_awaits_all_members_before_committing_deletion() {
    let mut leader = leader_from_four(&[1, 2]);
    let (_, effects) = leader.follower_fetch(&fetch(2, 6, Some(3), 6), T0).unwrap();
    assert_eq!(effects, []);
    assert!(!leader.delete_records(None, Offset(4)).unwrap().0);
    let deleted = FollowerDurable {
        durable_end: Offset(6),
        ..has_deleted(2, 4)
    };
    let committed = [Effect::CommittedStart(Offset(4))];
    assert_eq!(leader.follower_durable(&deleted, T0).unwrap(), committed);
}

#[test]
fn deletion_refused_above_high_watermark_or_under_min_isr() {
    let mut leader = leader_of_ten(&[1, 2]);
    assert_eq!(
        code(leader.delete_records(None, Offset(11))),
        ErrorCode::OffsetOutOfRange
    );
    apply(&mut leader, &registration(1, 5, 2, &[1]));
    assert_eq!(
        code(leader.delete_records(None, Offset(4))),
        ErrorCode::NotEnoughReplicas
    );
    assert_eq!(leader.log().log_start(), Offset::ZERO);
}

#[test]
fn r7_replica_joins_only_after_applying_deletion() {
    let mut leader = leader_of_ten(&[1, 2]);
    leader.delete_records(None, Offset(4)).unwrap();
    leader.durable_start(Offset(4), T0);
    leader.follower_durable(&has_deleted(2, 4), T0).unwrap();
    let (_, effects) = leader.follower_fetch(&fetch(3, 10, Some(5), 10), T0).unwrap();
    assert_eq!(effects, [], "it could lead one day, and has the records still");
    let effects = leader.follower_durable(&has_deleted(3, 4), T0).unwrap();
    assert_eq!(effects, [Effect::ProposeIsr(proposal(1, &[1, 2, 3]))]);
}

/// The store's report of a trim also contains the log end. If that report arrived after a
/// truncation, the old log end would wrongly mark newly appended records as durable.
#[test]
fn r5_truncation_waits_for_durable_trim() {
    let log = PartitionLog {
        high_watermark: Offset(2),
        ..three_epochs()
    };
    let mut replica = replica_on(1, log);
    apply(&mut replica, &registration(1, 4, 1, &[1]));
    replica.trim(None, Offset(2)).unwrap();
    apply(&mut replica, &registration(2, 5, 2, &[2]));
    let diverging = FetchResult::Diverging(DivergingEpoch {
        epoch: LeaderEpoch(2),
        end_offset: Offset(4),
    });
    assert_eq!(fetched(&mut replica, diverging).effects, []);
    assert_eq!(replica.durable(Offset(6), T0), []);
    let effects = replica.durable_start(Offset(2), T0);
    assert_eq!(effects[0], Effect::DurableStart(Offset(2)));
    assert_matches!(
        effects[1],
        Effect::RebuildProducers { .. } | Effect::Truncate { .. },
        "{effects:?}"
    );
}

/// Tidelog versions that support only feature level 1 do not report their durable log start.
#[test]
fn older_follower_joins_trimmed_log() {
    let mut leader = leader_from_four(&[1]);
    let mut joins = |durable_start| {
        let fetch = FollowerFetch {
            durable_start,
            ..fetch(2, 6, Some(3), 6)
        };
        let (_, effects) = leader.follower_fetch(&fetch, T0).unwrap();
        effects == [Effect::ProposeIsr(proposal(1, &[1, 2]))]
    };
    assert!(!joins(Some(Offset::ZERO)));
    assert!(joins(None));
}
