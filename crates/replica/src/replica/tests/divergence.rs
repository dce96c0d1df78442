//! R5: a follower finds the prefix that its log shares with the leader's, and truncates the rest.

use std::assert_matches;

use super::*;

fn diverging(epoch: u32, end: u64) -> FetchResult<&'static [BatchInfo]> {
    FetchResult::Diverging(DivergingEpoch {
        epoch: LeaderEpoch(epoch),
        end_offset: Offset(end),
    })
}

fn truncate(to: u64) -> Effect {
    Effect::Truncate {
        to: Offset(to),
        producers: vec![],
        forgotten: vec![],
    }
}

fn reset_log(start: u64) -> Effect {
    let start = Offset(start);
    Effect::ResetLog {
        start,
        producers: crate::ProducerTable::default().reset(start),
    }
}

#[test]
fn r5_leader_reports_divergence_point() {
    let mut leader = replica_on(1, three_epochs());
    apply(&mut leader, &registration(1, 5, 1, &[1, 2, 3]));
    let mut response = |offset, last| {
        leader
            .follower_fetch(&fetch(2, offset, Some(last), 0), T0)
            .unwrap()
            .0
    };
    let parts = |epoch, end| {
        FetchResult::Diverging(DivergingEpoch {
            epoch: LeaderEpoch(epoch),
            end_offset: Offset(end),
        })
    };
    assert_eq!(response(5, 2), parts(2, 4), "its epoch 2 went on for longer");
    assert_eq!(response(5, 4), parts(3, 6), "epoch 4 is unknown here");
    assert_matches!(response(4, 2), FetchResult::Batches { .. });
    assert_eq!(
        leader.log().high_watermark(),
        Offset(0),
        "what diverges counts for nothing"
    );
}

#[test]
fn r5_follower_truncates_to_lower_epoch_end() {
    let mut follower = replica_on(2, three_epochs());
    apply(&mut follower, &registration(1, 5, 1, &[1, 2]));
    assert_eq!(fetched(&mut follower, diverging(2, 9)).effects, [truncate(4)]);
    assert_eq!(follower.next_fetch(), None, "a crash may bring the tail back");
    assert_eq!(follower.durable(Offset(4), T0), [Effect::FetchAgain]);
    assert_eq!(fetched(&mut follower, diverging(1, 1)).effects, [truncate(1)]);
    follower.durable(Offset(1), T0);
    let position = follower.next_fetch().unwrap();
    assert_eq!(
        (position.fetch_offset, position.last_fetched_epoch),
        (Offset(1), Some(LeaderEpoch(1)))
    );
}

/// The follower has no epoch 2, and must not truncate to the leader's end of that epoch. That
/// offset may fall inside one of the follower's batches of epoch 1, and a store truncates only
/// whole batches.
#[test]
fn r5_unknown_epoch_truncates_to_own_and_refetches() {
    let entry = |epoch, start| EpochEntry {
        epoch: LeaderEpoch(epoch),
        start_offset: Offset(start),
    };
    let log = PartitionLog {
        log_end: Offset(9),
        epochs: vec![entry(1, 0), entry(3, 7)],
        ..PartitionLog::default()
    };
    let mut follower = replica_on(2, log);
    apply(&mut follower, &registration(1, 5, 1, &[1, 2]));
    assert_eq!(fetched(&mut follower, diverging(2, 5)).effects, [truncate(7)]);
    follower.durable(Offset(7), T0);
    assert_eq!(fetched(&mut follower, diverging(1, 3)).effects, [truncate(3)]);
}

#[test]
fn r5_truncation_waits_for_pending_writes() {
    let mut follower = replica_on(2, PartitionLog::default());
    apply(&mut follower, &registration(1, 5, 1, &[1, 2]));
    let batches = [batch(0, 2, 4), batch(2, 2, 5)];
    let response = prefix(&batches, 0, 0);
    assert_eq!(fetched(&mut follower, response).epochs.len(), 2);
    apply(&mut follower, &registration(3, 6, 2, &[2, 3]));
    assert_eq!(fetched(&mut follower, diverging(4, 2)).effects, []);
    assert_eq!(follower.next_fetch(), None);
    assert_eq!(follower.durable(Offset(2), T0), [Effect::Durable(Offset(2))]);
    assert_eq!(
        follower.durable(Offset(4), T0),
        [Effect::Durable(Offset(4)), truncate(2)]
    );
}

#[test]
fn r5_truncation_waits_for_previous_truncation() {
    let mut follower = replica_on(2, three_epochs());
    apply(&mut follower, &registration(1, 5, 1, &[1, 2]));
    fetched(&mut follower, diverging(2, 4));
    assert_eq!(
        fetched(&mut follower, diverging(1, 1)).effects,
        [],
        "4 is still to be told"
    );
    assert_eq!(follower.durable(Offset(4), T0), [truncate(1)]);
    // If the second truncation had not waited, the first truncation's report could arrive now and
    // mark these unsynced records as durable.
    let batches = [batch(1, 5, 5)];
    let response = prefix(&batches, 0, 0);
    fetched(&mut follower, response);
    follower.durable(Offset(1), T0);
    assert_eq!(follower.log().durable_end(), Offset(1));
    follower.durable(Offset(6), T0);
    assert_eq!(follower.log().durable_end(), Offset(6));
}

#[test]
fn r5_leader_progress_requires_confirmed_prefix() {
    let mut follower = replica_on(2, three_epochs());
    apply(&mut follower, &registration(1, 5, 1, &[1, 2]));
    let progress = FetchResult::Progress(LeaderProgress {
        high_watermark: Offset(6),
        ..LeaderProgress::default()
    });
    assert_eq!(
        fetched(&mut follower, progress).effects,
        [],
        "its tail may be another than the leader's"
    );
    let response = prefix(&[], 2, 0);
    assert_eq!(
        fetched(&mut follower, response).effects,
        [Effect::HighWatermark(Offset(2))]
    );
    assert_eq!(
        fetched(&mut follower, progress).effects,
        [Effect::HighWatermark(Offset(6))]
    );
    let late = FetchedFromLeader {
        leader_epoch: LeaderEpoch(5),
        response: diverging(1, 1),
        now: T0,
    };
    assert_eq!(
        follower.fetched(late),
        Err(InvalidFetch::Stale {
            answered: LeaderEpoch(5)
        })
    );
}

#[test]
fn r5_follower_below_leader_log_start_resets() {
    let mut leader = replica_on(
        1,
        PartitionLog {
            log_start: Offset(4),
            ..three_epochs()
        },
    );
    apply(&mut leader, &registration(1, 5, 1, &[1, 2]));
    let (response, _) = leader.follower_fetch(&fetch(2, 2, Some(1), 2), T0).unwrap();
    assert_eq!(
        response,
        FetchResult::BeforeLogStart {
            is_evicted: false,
            log_start: Offset(4)
        }
    );

    let mut follower = replica_on(2, PartitionLog::default());
    apply(&mut follower, &registration(1, 5, 1, &[1, 2]));
    let taken = fetched(
        &mut follower,
        FetchResult::BeforeLogStart {
            is_evicted: false,
            log_start: Offset(4),
        },
    );
    let anew = reset_log(4);
    assert_eq!(taken.effects, [anew, Effect::FetchAgain]);
    let reached = |follower: &Replica| {
        let position = follower.next_fetch().unwrap();
        (position.fetch_offset, position.durable_end)
    };
    assert_eq!(
        reached(&follower),
        (Offset(4), Offset(0)),
        "a crash may still take it back to where it was"
    );
    assert_eq!(follower.durable(Offset(4), T0), [Effect::Durable(Offset(4))]);
    let told = [Effect::DurableStart(Offset(4)), Effect::FetchAgain];
    assert_eq!(follower.durable_start(Offset(4), T0), told);
    assert_eq!(reached(&follower), (Offset(4), Offset(4)));
}

#[test]
fn r5_r16_follower_sharing_nothing_resets() {
    let trimmed = PartitionLog {
        log_start: Offset(6),
        log_end: Offset(8),
        high_watermark: Offset(8),
        epochs: vec![EpochEntry {
            epoch: LeaderEpoch(3),
            start_offset: Offset(6),
        }],
        producers: Vec::new(),
        aborts_end: Offset::ZERO,
    };
    let mut leader = replica_on(1, trimmed);
    apply(&mut leader, &registration(1, 5, 1, &[1]));
    let anew = FetchResult::BeforeLogStart {
        is_evicted: false,
        log_start: Offset(6),
    };
    for offset in [6, 7] {
        let (response, _) = leader.follower_fetch(&fetch(2, offset, Some(2), 0), T0).unwrap();
        assert_eq!(response, anew, "up to 6 it may have what was never committed");
    }
    let (response, _) = leader.follower_fetch(&fetch(2, 7, Some(3), 0), T0).unwrap();
    assert_matches!(response, FetchResult::Batches { .. });
    let registered_anew = FollowerFetch {
        is_prefix: true,
        ..fetch(3, 6, Some(2), 0)
    };
    let (response, _) = leader.follower_fetch(&registered_anew, T0).unwrap();
    assert_matches!(
        response,
        FetchResult::Batches { .. },
        "this leader has seen what it has"
    );

    let mut follower = replica_on(2, three_epochs());
    apply(&mut follower, &registration(1, 5, 1, &[1]));
    let response = FetchResult::BeforeLogStart {
        is_evicted: false,
        log_start: Offset(6),
    };
    let taken = fetched(&mut follower, response);
    assert_eq!(taken.effects[0], reset_log(6));
    let position = follower.next_fetch().unwrap();
    assert_eq!(
        position.durable_end,
        Offset(0),
        "a crash may bring the old log back"
    );
    assert_eq!(
        (position.fetch_offset, position.last_fetched_epoch),
        (Offset(6), None)
    );
    // A second, identical response to a repeated fetch changes nothing.
    assert_eq!(fetched(&mut follower, response).effects, []);
    let batches = [batch(6, 2, 3)];
    let response_with_batches = prefix(&batches, 8, 6);
    fetched(&mut follower, response_with_batches);
    let late = follower.fetched(FetchedFromLeader {
        leader_epoch: LeaderEpoch(5),
        response,
        now: T0,
    });
    assert_matches!(late, Err(InvalidFetch::Stale { .. }));
}

#[test]
fn r5_reset_clears_epoch_of_empty_log() {
    let emptied = PartitionLog {
        log_start: Offset(6),
        log_end: Offset(6),
        high_watermark: Offset(6),
        epochs: vec![EpochEntry {
            epoch: LeaderEpoch(2),
            start_offset: Offset(6),
        }],
        producers: Vec::new(),
        aborts_end: Offset::ZERO,
    };
    let mut follower = replica_on(2, emptied);
    apply(&mut follower, &registration(1, 5, 1, &[1]));
    assert_eq!(
        follower.next_fetch().unwrap().last_fetched_epoch,
        Some(LeaderEpoch(2))
    );
    let response = FetchResult::BeforeLogStart {
        is_evicted: false,
        log_start: Offset(6),
    };
    fetched(&mut follower, response);
    let position = follower.next_fetch().unwrap();
    assert_eq!(
        (position.fetch_offset, position.last_fetched_epoch),
        (Offset(6), None),
        "else it would be told so for ever"
    );
}

#[test]
fn r5_confirmed_prefix_is_not_reset() {
    // The common prefix is confirmed while the leader still has those records.
    let before = PartitionLog {
        log_end: Offset(2),
        epochs: vec![EpochEntry {
            epoch: LeaderEpoch(4),
            start_offset: Offset(0),
        }],
        ..PartitionLog::default()
    };
    let mut leader = replica_on(1, before);
    apply(&mut leader, &registration(1, 5, 1, &[1, 2]));
    append(&mut leader, 2);
    leader.written(Offset(4));
    leader.durable(Offset(4), T0);
    leader.follower_fetch(&fetch(2, 2, Some(4), 2), T0).unwrap();
    leader.trim(None, Offset(2)).unwrap();
    let (response, _) = leader.follower_fetch(&fetch(2, 2, Some(4), 2), T0).unwrap();
    let goes_on = FetchResult::Batches {
        batches: LogRange {
            from: Offset(2),
            until: Offset(4),
        },
        progress: LeaderProgress {
            high_watermark: Offset(2),
            log_start: Offset(2),
            ..LeaderProgress::default()
        },
    };
    assert_eq!(response, goes_on);
    assert_eq!(leader.status().followers[0], (id(2), Some(Offset(2))));
}

#[test]
fn r5_follower_starting_past_leader_end_resets_lower() {
    let trimmed = PartitionLog {
        log_start: Offset(50),
        log_end: Offset(60),
        high_watermark: Offset(60),
        epochs: vec![EpochEntry {
            epoch: LeaderEpoch(3),
            start_offset: Offset(50),
        }],
        producers: Vec::new(),
        aborts_end: Offset::ZERO,
    };
    let mut follower = replica_on(2, trimmed);
    apply(&mut follower, &registration(1, 5, 1, &[1]));
    let diverging = DivergingEpoch {
        epoch: LeaderEpoch(2),
        end_offset: Offset(40),
    };
    let taken = fetched(&mut follower, FetchResult::Diverging(diverging));
    let anew = reset_log(40);
    assert_eq!(taken.effects, [anew, Effect::FetchAgain]);
    assert_eq!(follower.next_fetch().unwrap().fetch_offset, Offset(40));
}
