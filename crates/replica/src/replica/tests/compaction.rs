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
fn deletions_go_below_what_every_replica_says_whether_it_is_in_sync_or_not() {
    let mut leader = replica_on(1, ten());
    apply(&mut leader, &registration(1, 5, 1, &[1, 2]));
    let horizon = |leader: &Replica| leader.settled().delete_horizon;
    assert_eq!(leader.cleaned_to(Offset(8)), []);
    leader.follower_fetch(&clean(2, 9), T0).unwrap();
    assert_eq!(horizon(&leader), Offset(0), "broker 3 has not said anything");
    let (_, effects) = leader.follower_fetch(&clean(3, 5), T0).unwrap();
    assert!(effects.contains(&Effect::DeleteHorizon(Offset(5))), "{effects:?}");
    assert_eq!(leader.progress().unwrap().told.delete_horizon, Offset(5));
    // A restarted follower reports no clean end at first. The horizon already reached stays valid.
    let anew = FollowerFetch {
        broker_epoch: BrokerEpoch(99),
        ..clean(3, 0)
    };
    leader.follower_fetch(&anew, T0).unwrap();
    assert_eq!(leader.cleaned_to(Offset(10)), [Effect::DeleteHorizon(Offset(5))]);
    assert_eq!(horizon(&leader), Offset(5));
}

#[test]
fn a_follower_says_how_clean_it_is_and_removes_deletions_no_further() {
    let mut follower = replica_on(2, ten());
    apply(&mut follower, &registration(1, 5, 1, &[1, 2]));
    let batches: [BatchInfo; 0] = [];
    let told = |horizon| Fetched::Batches {
        batches: &batches[..],
        told: Told {
            high_watermark: Offset(10),
            log_start: Offset(0),
            delete_horizon: Offset(horizon),
        },
    };
    fetched(&mut follower, told(7));
    assert_eq!(
        follower.settled().delete_horizon,
        Offset(0),
        "it has said nothing: that was meant for another log"
    );
    assert_eq!(follower.cleaned_to(Offset(6)), [Effect::CleanEnd(Offset(6))]);
    assert_eq!(follower.cleaned_to(Offset(6)), [], "that was said");
    assert_eq!(follower.next_fetch().unwrap().clean_end, Offset(6));
    fetched(&mut follower, told(5));
    assert_eq!(follower.settled().delete_horizon, Offset(5));
}

#[test]
fn what_was_said_of_a_log_ends_when_it_begins_anew() {
    let mut follower = replica_on(2, ten());
    apply(&mut follower, &registration(1, 5, 1, &[1, 2]));
    follower.cleaned_to(Offset(9));
    let before = follower.settled();
    fetched(
        &mut follower,
        Fetched::BeforeLogStart {
            log_start: Offset(20),
        },
    );
    let now = follower.settled();
    assert_eq!((now.delete_horizon, now.cuts), (Offset(0), before.cuts + 1));
    assert_eq!(follower.next_fetch().unwrap().clean_end, Offset(0));
}
