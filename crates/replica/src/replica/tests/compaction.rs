//! Tests that tombstones are removed once no replica needs them.

use super::*;

/// Ten records of epoch 1, committed and durable.
fn ten() -> PartitionLog {
    PartitionLog {
        log_end: Offset(10),
        high_watermark: Offset(10),
        epochs: vec![EpochEntry {
            epoch: LeaderEpoch(1),
            start_offset: Offset(0),
        }],
        ..PartitionLog::default()
    }
}

/// Builds a fetch at offset 10 that reports needing no tombstones below `clean_end`.
fn clean(from: u32, clean_end: u64) -> FollowerFetch {
    FollowerFetch {
        clean_end: Offset(clean_end),
        ..fetch(from, 10, Some(1), 10)
    }
}

#[test]
fn delete_horizon_waits_for_all_replicas() {
    let mut leader = replica_on(1, ten());
    apply(&mut leader, &registration(1, 5, 1, &[1, 2]));
    let horizon = |leader: &Replica| leader.cleanable_range().delete_horizon;
    assert_eq!(leader.cleaned_to(Offset(8)), []);
    leader.follower_fetch(&clean(2, 9), T0).unwrap();
    assert_eq!(horizon(&leader), Offset(0), "broker 3 has not said anything");
    let (_, effects) = leader.follower_fetch(&clean(3, 5), T0).unwrap();
    assert!(effects.contains(&Effect::DeleteHorizon(Offset(5))), "{effects:?}");
    assert_eq!(leader.progress().unwrap().offsets.delete_horizon, Offset(5));
    // A restarted follower at first reports a clean end of 0. That does not lower the delete
    // horizon.
    let restarted = FollowerFetch {
        broker_epoch: BrokerEpoch(99),
        ..clean(3, 0)
    };
    leader.follower_fetch(&restarted, T0).unwrap();
    assert_eq!(leader.cleaned_to(Offset(10)), [Effect::DeleteHorizon(Offset(5))]);
    assert_eq!(horizon(&leader), Offset(5));
}

#[test]
fn follower_reports_clean_end_and_caps_horizon() {
    let mut follower = replica_on(2, ten());
    apply(&mut follower, &registration(1, 5, 1, &[1, 2]));
    let batches: [BatchInfo; 0] = [];
    let response = |horizon| FetchResult::Batches {
        batches: &batches[..],
        progress: LeaderProgress {
            high_watermark: Offset(10),
            log_start: Offset(0),
            delete_horizon: Offset(horizon),
        },
    };
    fetched(&mut follower, response(7));
    assert_eq!(
        follower.cleanable_range().delete_horizon,
        Offset(0),
        "it has said nothing: that was meant for another log"
    );
    assert_eq!(follower.cleaned_to(Offset(6)), [Effect::CleanEnd(Offset(6))]);
    assert_eq!(follower.cleaned_to(Offset(6)), [], "that was said");
    assert_eq!(follower.next_fetch().unwrap().clean_end, Offset(6));
    fetched(&mut follower, response(5));
    assert_eq!(follower.cleanable_range().delete_horizon, Offset(5));
}

#[test]
fn log_reset_clears_compaction_state() {
    let mut follower = replica_on(2, ten());
    apply(&mut follower, &registration(1, 5, 1, &[1, 2]));
    follower.cleaned_to(Offset(9));
    let before = follower.cleanable_range();
    fetched(
        &mut follower,
        FetchResult::BeforeLogStart {
            is_evicted: false,
            log_start: Offset(20),
        },
    );
    let now = follower.cleanable_range();
    assert_eq!((now.delete_horizon, now.cuts), (Offset(0), before.cuts + 1));
    assert_eq!(follower.next_fetch().unwrap().clean_end, Offset(0));
}
