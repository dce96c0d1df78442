//! Tests of a tiered replica (R31, R32, R34 to R36), and of a restore point's hold.

use std::assert_matches;

use tidelog_types::ClusterId;
use tidelog_types::archive::{Archive, Extent, SegmentName, SegmentRef};

use super::*;
use crate::ProducerTable;
use crate::archived::{TailNeed, TailStart};

/// An evictable archive of epoch 3.
fn archive(start: u64, end: u64) -> Archive {
    let name = SegmentName {
        cluster: ClusterId::from_slice(&[1; 16]).unwrap(),
        generation: 0,
        end: Offset(end),
        random: 0,
    };
    Archive {
        start: Offset(start),
        end: Offset(end),
        newest: Some(SegmentRef {
            name,
            footer: Extent::default(),
        }),
        last_epoch: Some(LeaderEpoch(3)),
        is_evictable: true,
        ..Archive::default()
    }
}

/// A replica with committed records of one epoch.
fn holding(local: u32, end: u64, epoch: u32) -> Replica {
    let epochs = vec![EpochEntry {
        epoch: LeaderEpoch(epoch),
        start_offset: Offset::ZERO,
    }];
    replica_on(
        local,
        PartitionLog {
            log_end: Offset(end),
            high_watermark: Offset(end),
            epochs,
            ..PartitionLog::default()
        },
    )
}

/// Applies an image in which broker 1 leads in epoch 5.
fn set(replica: &mut Replica, archive: impl Into<Option<Archive>>) -> Vec<Effect> {
    let assignment = Assignment {
        registration: &registration(1, 5, 1, &[1, 2]),
        broker_epoch: alive()[&replica.local],
        metadata_index: 100,
        alive: &alive(),
        slow: None,
    };
    replica.apply_with_archive(&assignment, archive.into(), false, T0)
}

fn tail(end: u64) -> TailStart {
    let stamp = ProducerStamp {
        id: ProducerId(7),
        epoch: ProducerEpoch(0),
        base_sequence: Sequence::ZERO,
    };
    let mut table = ProducerTable::default();
    table.replay(
        &BatchInfo {
            producer: Some(stamp),
            ..batch(0, 1, 3)
        },
        T0,
    );
    TailStart {
        generation: 0,
        end: Offset(end),
        producers: Some(table.states()),
    }
}

fn trimmed(offset: u64) -> Effect {
    Effect::Trim {
        log_start: Offset(offset),
    }
}

#[test]
fn r31_eviction_stops_at_archive_and_keeps_log_start() {
    let mut replica = holding(1, 10, 3);
    set(
        &mut replica,
        Archive {
            is_evictable: false,
            ..archive(0, 6)
        },
    );
    assert_eq!(replica.evict(0, Offset(9)), []);
    set(&mut replica, archive(0, 6));
    assert_eq!(replica.evict(0, Offset(9)), [trimmed(6)]);
    let read = replica
        .consumer_read(None, Offset(2), Isolation::Committed)
        .unwrap();
    assert_eq!((read.log_start, read.has_aborts), (Offset::ZERO, true));
}

#[test]
fn r31_follower_defers_trim_until_its_metadata_allows() {
    let mut replica = holding(2, 10, 3);
    set(&mut replica, archive(0, 4));
    assert_eq!(
        fetched(&mut replica, prefix(&[], 10, 8)).effects,
        [Effect::ArchiveWork, trimmed(4)]
    );
    assert_eq!(replica.next_fetch().unwrap().log_start, Offset(8));
    assert_eq!(
        set(&mut replica, archive(0, 9)),
        [Effect::ArchiveWork, trimmed(8)]
    );
}

#[test]
fn r32_deletion_hides_at_once_and_is_confirmed_by_metadata() {
    let mut replica = holding(1, 10, 3);
    set(&mut replica, archive(0, 6));
    assert_eq!(
        replica.delete_records(None, Offset(4)).unwrap(),
        (false, vec![Effect::ArchiveWork])
    );
    assert_eq!(
        (replica.log().log_start(), replica.raised_start()),
        (Offset(4), Some(Offset(4)))
    );
    assert_eq!(
        set(&mut replica, archive(4, 6)),
        [Effect::ArchiveWork, trimmed(4), Effect::CommittedStart(Offset(4))]
    );
}

#[test]
fn r34_follower_awaits_metadata_and_keeps_producers() {
    let mut replica = holding(2, 2, 3);
    set(&mut replica, archive(0, 4));
    fetched(
        &mut replica,
        FetchResult::BeforeLogStart {
            is_evicted: true,
            log_start: Offset(6),
        },
    );
    assert_eq!((replica.tail_need(), replica.next_fetch()), (None, None));
    set(&mut replica, archive(0, 8));
    assert_eq!(replica.tail_need(), Some(TailNeed::Required));
    assert_eq!(replica.start_from(tail(4), T0), []);
    let reset = Effect::ResetLog {
        start: Offset(8),
        producers: tail(8).producers.unwrap(),
    };
    assert_eq!(replica.start_from(tail(8), T0), [reset, Effect::FetchAgain]);
    assert!(replica.log().producers().get(ProducerId(7)).is_some());
}

#[test]
fn p25_follower_without_archive_takes_no_eviction_for_deletion() {
    let mut replica = holding(2, 2, 3);
    set(&mut replica, None);
    let refused = replica.fetched(FetchedFromLeader {
        leader_epoch: LeaderEpoch(5),
        response: FetchResult::BeforeLogStart {
            log_start: Offset(6),
            is_evicted: true,
        },
        now: T0,
    });
    assert_eq!(refused.err(), Some(InvalidFetch::UnknownArchive));
    assert_eq!(replica.log().log_end(), Offset(2));
}

#[test]
fn r34_follower_that_has_caught_up_is_not_reset() {
    let mut replica = replica_on(3, PartitionLog::default());
    set(&mut replica, archive(0, 4));
    assert_eq!(replica.tail_need(), Some(TailNeed::Optional { is_new: true }));
    fetched(&mut replica, prefix(&[batch(0, 4, 3), batch(4, 1, 3)], 5, 0));
    replica.durable(Offset(5), T0);
    assert_eq!(replica.start_from(tail(4), T0), []);
}

#[test]
fn r34_follower_reports_its_durable_reset_by_a_fetch() {
    let mut replica = replica_on(3, PartitionLog::default());
    set(&mut replica, archive(0, 4));
    replica.start_from(tail(4), T0);
    replica.durable(Offset(4), T0);
    assert!(replica.durable_start(Offset(4), T0).contains(&Effect::FetchAgain));
    assert_eq!(replica.next_fetch().unwrap().durable_end, Offset(4));
}

#[test]
fn r34_response_from_before_the_reset_is_refused() {
    let mut replica = replica_on(3, PartitionLog::default());
    set(&mut replica, archive(0, 4));
    replica.start_from(tail(4), T0);
    let (leader_epoch, batches) = (LeaderEpoch(5), [batch(0, 2, 3)]);
    let late = FetchedFromLeader {
        leader_epoch,
        response: prefix(&batches, 5, 0),
        now: T0,
    };
    assert_matches!(replica.fetched(late), Err(InvalidFetch::Stale { .. }));
}

#[test]
fn r5_compacted_log_that_loses_committed_records_is_copied_again() {
    for (is_compacted, end) in [(false, 6), (true, 0)] {
        let mut replica = holding(2, 10, 3);
        let assignment = Assignment {
            registration: &registration(1, 5, 1, &[1]),
            broker_epoch: alive()[&replica.local],
            metadata_index: 100,
            alive: &alive(),
            slow: None,
        };
        replica.apply_with_archive(&assignment, None, is_compacted, T0);
        fetched(
            &mut replica,
            FetchResult::Diverging(DivergingEpoch {
                epoch: LeaderEpoch(3),
                end_offset: Offset(6),
            }),
        );
        assert_eq!(replica.log().log_end(), Offset(end));
    }
}

fn truncating_to_six() -> Replica {
    let mut replica = holding(2, 10, 3);
    apply(&mut replica, &registration(1, 5, 1, &[1]));
    let diverging = DivergingEpoch {
        epoch: LeaderEpoch(3),
        end_offset: Offset(6),
    };
    fetched(&mut replica, FetchResult::Diverging(diverging));
    replica
}

#[test]
fn r5_log_that_is_cut_inside_a_merged_batch_is_copied_again() {
    let leaderless = PartitionRegistration {
        leader: None,
        ..registration(1, 6, 2, &[1])
    };
    for meanwhile in [registration(1, 5, 1, &[1]), leaderless] {
        let mut replica = truncating_to_six();
        apply(&mut replica, &meanwhile);
        let loss = Effect::TruncatedCommitted {
            new_end: Offset(4),
            high_watermark: Offset(6),
        };
        assert!(replica.durable(Offset(4), T0).contains(&loss));
        apply(&mut replica, &registration(3, 7, 3, &[3]));
        replica.durable(Offset(0), T0);
        assert_eq!(replica.next_fetch().unwrap().fetch_offset, Offset(0));
    }
}

#[test]
fn r5_election_waits_for_the_end_that_a_truncation_leaves() {
    for end in [Offset(4), Offset(6)] {
        let mut replica = truncating_to_six();
        apply(&mut replica, &registration(2, 6, 2, &[2]));
        assert!(!replica.is_leader());
        let elected = Effect::BecameLeader {
            epoch: LeaderEpoch(6),
            start_offset: end,
        };
        assert!(replica.durable(end, T0).contains(&elected));
        apply(&mut replica, &registration(3, 7, 3, &[2, 3]));
        assert_eq!(replica.next_fetch().unwrap().fetch_offset, end);
    }
}

#[test]
fn r35_short_or_diverged_log_resets_before_it_leads() {
    for mut replica in [holding(1, 4, 3), holding(1, 10, 2)] {
        set(&mut replica, archive(0, 6));
        replica.start_from(tail(6), T0);
        replica.durable(Offset(6), T0);
        assert!(!replica.is_leader());
        let led = Effect::BecameLeader {
            epoch: LeaderEpoch(5),
            start_offset: Offset(6),
        };
        assert_eq!(
            replica.durable_start(Offset(6), T0),
            [Effect::DurableStart(Offset(6)), led]
        );
        let (response, _) = replica.follower_fetch(&fetch(2, 6, Some(3), 6), T0).unwrap();
        assert!(response.batches().is_some(), "a whole follower needs no reset");
    }
}

#[test]
fn r35_elected_replica_first_stores_its_committed_records() {
    let mut replica = holding(1, 6, 3);
    apply(&mut replica, &registration(2, 4, 0, &[2]));
    fetched(&mut replica, prefix(&[batch(6, 2, 4)], 8, 0));
    set(&mut replica, archive(0, 6));
    assert!(!replica.is_leader());
    replica.durable(Offset(8), T0);
    assert!(replica.is_leader());
}

#[test]
fn r36_delete_horizon_waits_for_bucket() {
    let mut replica = holding(1, 10, 3);
    set(&mut replica, archive(0, 6));
    replica.cleaned_to(Offset(9));
    for follower in [2, 3] {
        replica
            .follower_fetch(
                &FollowerFetch {
                    clean_end: Offset(9),
                    ..fetch(follower, 10, Some(3), 10)
                },
                T0,
            )
            .unwrap();
    }
    for (next_generation, horizon) in [(Some(9), 0), (None, 5)] {
        set(
            &mut replica,
            Archive {
                clean_end: Offset(5),
                next_generation,
                ..archive(0, 6)
            },
        );
        assert_eq!(replica.cleanable_range().delete_horizon, Offset(horizon));
    }
}

#[test]
fn cut_holds_compaction_and_trims_until_released() {
    let mut replica = holding(1, 10, 3);
    apply(&mut replica, &registration(1, 5, 1, &[1, 2]));
    replica.hold_at_cut();
    append(&mut replica, 2);
    replica.durable(Offset(12), T0);
    replica.follower_fetch(&fetch(2, 12, Some(5), 12), T0).unwrap();
    assert_eq!(replica.trim(None, Offset(10)).unwrap(), []);
    assert_eq!(replica.cleanable_range().until, Offset(10));
    assert_eq!(replica.release_cut(), [trimmed(10)]);
    assert_eq!(replica.cleanable_range().until, Offset(12));
}
