//! R7 and P19: tests when replicas join and leave the ISR.

use super::*;

pub(super) fn proposal(partition_epoch: u32, isr: &[u32]) -> IsrProposal {
    let isr = isr
        .iter()
        .map(|n| (id(*n), BrokerEpoch(u64::from(*n) * 10)))
        .collect();
    IsrProposal {
        leader_epoch: LeaderEpoch(5),
        partition_epoch: PartitionEpoch(partition_epoch),
        isr,
    }
}

#[test]
fn r7_caught_up_replica_joins() {
    let mut replica = replica_on(1, three_epochs());
    apply(&mut replica, &registration(1, 5, 1, &[1, 2]));
    let (_, effects) = replica.follower_fetch(&fetch(3, 6, Some(3), 5), T0).unwrap();
    assert_eq!(effects, [], "it is below the start of the leader's epoch");
    let (_, effects) = replica.follower_fetch(&fetch(3, 6, Some(3), 6), T0).unwrap();
    assert_eq!(effects, [Effect::ProposeIsr(proposal(1, &[1, 2, 3]))]);
    let (_, effects) = replica.follower_fetch(&fetch(3, 6, Some(3), 6), T0).unwrap();
    assert_eq!(effects, [], "one proposal is in flight");
}

#[test]
fn r7_only_current_broker_epoch_joins() {
    let mut leader = leader(&[1, 2]);
    let stale = FollowerFetch {
        broker_epoch: BrokerEpoch(29),
        ..fetch(3, 0, None, 0)
    };
    assert_eq!(
        code(leader.follower_fetch(&stale, T0)),
        ErrorCode::StaleBrokerEpoch
    );
    let unknown = FollowerFetch {
        broker_epoch: BrokerEpoch(31),
        ..stale
    };
    assert_eq!(
        leader.follower_fetch(&unknown, T0).unwrap().1,
        [],
        "its registration has not been seen"
    );
}

#[test]
fn r7_lagging_replica_leaves() {
    let mut leader = leader(&[1, 2, 3]);
    append(&mut leader, 1);
    leader.written(Offset(1));
    leader
        .follower_fetch(&fetch(2, 1, Some(5), 1), Duration::from_secs(9))
        .unwrap();
    leader
        .follower_fetch(&fetch(3, 0, None, 0), Duration::from_secs(9))
        .unwrap();
    let last_seen = |_| Duration::from_secs(9);
    assert_eq!(leader.tick(Duration::from_secs(10), &last_seen), []);
    let effects = leader.tick(Duration::from_millis(10_001), &last_seen);
    assert_eq!(effects, [Effect::ProposeIsr(proposal(1, &[1, 2]))]);
}

#[test]
fn r7_leader_that_delays_all_followers_keeps_them_longer() {
    let mut leader = leader(&[1, 2, 3]);
    append(&mut leader, 1);
    leader.written(Offset(1));
    let mut tick = |seconds| {
        let now = Duration::from_secs(seconds);
        leader.tick(now, &|_| now)
    };
    assert!((1..=60).all(|seconds| tick(seconds).is_empty()));
    assert_eq!(tick(61), [Effect::ProposeIsr(proposal(1, &[1]))]);
}

/// A replica that was removed for lagging must make progress before it rejoins. Having all
/// committed records is not enough, because with too few in-sync replicas nothing new is committed.
#[test]
fn r7_removed_replica_rejoins_after_progress() {
    let mut leader = leader(&[1, 2]);
    append(&mut leader, 1);
    append(&mut leader, 1);
    append(&mut leader, 1);
    leader.written(Offset(3));
    let at = Duration::from_secs;
    leader.follower_fetch(&fetch(2, 1, Some(5), 1), at(1)).unwrap();
    let alone = proposal(1, &[1]);
    let last_seen = |_| at(20);
    assert_eq!(
        leader.tick(at(20), &last_seen),
        [Effect::ProposeIsr(alone.clone())]
    );
    let committed = IsrChangeOutcome::Committed(registration(1, 5, 2, &[1]));
    let effects = leader.isr_changed(&alone, &committed, at(20));
    assert_eq!(effects, [Effect::FailProduces(LostProduces::NotEnoughReplicas)]);
    assert_eq!(leader.tick(at(21), &last_seen), [], "it stands still");
    let (_, effects) = leader.follower_fetch(&fetch(2, 1, Some(5), 1), at(22)).unwrap();
    assert_eq!(effects, [], "and says so");
    let (_, effects) = leader.follower_fetch(&fetch(2, 2, Some(5), 2), at(23)).unwrap();
    assert_eq!(effects, [Effect::ProposeIsr(proposal(2, &[1, 2]))]);
}

#[test]
fn r7_stalled_leader_does_not_shrink_isr() {
    let mut leader = leader(&[1, 2]);
    append(&mut leader, 1);
    leader.follower_fetch(&fetch(2, 0, None, 0), T0).unwrap();
    let late = Duration::from_mins(1);
    assert_eq!(leader.tick(late, &|_| late), []);
}

#[test]
fn r7_silent_idle_replica_rejoins_on_heartbeat() {
    let mut leader = leader(&[1, 2]);
    leader.follower_fetch(&fetch(2, 0, None, 0), T0).unwrap();
    let at = Duration::from_secs;
    let alone = proposal(1, &[1]);
    assert_eq!(leader.tick(at(20), &|_| T0), [Effect::ProposeIsr(alone.clone())]);
    let committed = IsrChangeOutcome::Committed(registration(1, 5, 2, &[1]));
    leader.isr_changed(&alone, &committed, at(20));
    assert_eq!(leader.tick(at(21), &|_| T0), [], "nobody hears of it");
    let again = [Effect::ProposeIsr(proposal(2, &[1, 2]))];
    assert_eq!(leader.tick(at(22), &|_| at(22)), again);
}

#[test]
fn r7_idle_replica_stays_while_broker_heartbeats() {
    let mut leader = leader(&[1, 2]);
    leader.follower_fetch(&fetch(2, 0, None, 0), T0).unwrap();
    let late = Duration::from_mins(1);
    assert_eq!(leader.tick(late, &|_| late), []);
    append(&mut leader, 1);
    assert_eq!(leader.tick(late, &|_| late), []);
}

#[test]
fn r7_small_steady_lag_is_tolerated() {
    let mut leader = leader(&[1, 2]);
    for second in 0..60 {
        let now = Duration::from_secs(second);
        leader.append(&request(1), now).unwrap();
        let reached = second.saturating_sub(3);
        leader
            .follower_fetch(&fetch(2, reached, (reached > 0).then_some(5), reached), now)
            .unwrap();
        assert_eq!(leader.tick(now, &|_| now), [], "second {second}");
    }
}

#[test]
fn r7_only_committed_isr_change_takes_effect() {
    let mut leader = leader(&[1, 2]);
    leader.follower_fetch(&fetch(3, 0, None, 0), T0).unwrap();
    let proposed = proposal(1, &[1, 2, 3]);
    leader.isr_changed(
        &proposed,
        &IsrChangeOutcome::Committed(registration(1, 5, 2, &[1, 2, 3])),
        T0,
    );
    assert_eq!(leader.status().isr, ids(&[1, 2, 3]));

    let mut refused = self::leader(&[1, 2]);
    refused.follower_fetch(&fetch(3, 0, None, 0), T0).unwrap();
    refused.isr_changed(
        &proposed,
        &IsrChangeOutcome::Rejected(ErrorCode::IneligibleReplica),
        T0,
    );
    assert_eq!(refused.maximal_isr(), ids(&[1, 2]));
}

#[test]
fn p19_unknown_outcome_counts_until_fenced() {
    let mut leader = leader(&[1, 2]);
    leader.follower_fetch(&fetch(3, 0, None, 0), T0).unwrap();
    let proposed = proposal(1, &[1, 2, 3]);
    leader.isr_changed(&proposed, &IsrChangeOutcome::Unknown, T0);
    let later = Duration::from_millis(500);
    assert_eq!(
        leader.tick(later, &|_| later),
        [Effect::ProposeIsr(proposed.clone())]
    );
    leader.isr_changed(
        &proposed,
        &IsrChangeOutcome::Rejected(ErrorCode::IneligibleReplica),
        later,
    );
    assert_eq!(
        leader.maximal_isr(),
        ids(&[1, 2, 3]),
        "the first attempt may still arrive"
    );
    let later = Duration::from_secs(1);
    let as_it_is = proposal(1, &[1, 2]);
    assert_eq!(
        leader.tick(later, &|_| later),
        [Effect::ProposeIsr(as_it_is.clone())]
    );
    leader.isr_changed(
        &as_it_is,
        &IsrChangeOutcome::Committed(registration(1, 5, 2, &[1, 2])),
        later,
    );
    assert_eq!(leader.status().isr, ids(&[1, 2]));
}
