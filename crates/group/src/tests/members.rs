//! Joining, reconciling, resuming, leaving.

use std::assert_matches;

use tidelog_types::ErrorCode;

use super::*;

#[test]
fn the_first_member_gets_everything_at_once() {
    let mut bench = Bench::new(&[3]);
    let effects = bench.join(1, join(1));
    assert_eq!(
        effects,
        [joined(1, 1, 1), assign(1, 1, 1, &[p(1, 0), p(1, 1), p(1, 2)])]
    );
}

/// G14: revoke, acknowledge, assign, in this order.
#[test]
fn partition_moves_only_after_release() {
    let mut bench = Bench::new(&[2]);
    bench.join(1, join(1));
    let effects = bench.join(2, join(2));
    assert_eq!(
        effects,
        [joined(2, 2, 2), assign(1, 2, 1, &[p(1, 0)]), assign(2, 1, 2, &[])]
    );
    // The member is still at its old epoch, so it can commit for the revoked partition.
    assert_eq!(bench.commit(Some((1, 1)), &[("t1", 1, 7)]).len(), 1);
    assert_eq!(bench.committed(p(1, 1)), Some(7));

    let effects = bench.revoked(1, 2, &[p(1, 0)]);
    assert_eq!(
        effects,
        [assign(1, 3, 2, &[p(1, 0)]), assign(2, 2, 2, &[p(1, 1)])]
    );
    assert_eq!(
        bench.coordinator.describe(&group_id(), 0).unwrap().phase,
        GroupPhase::Stable
    );
}

#[test]
fn an_acknowledgement_of_an_older_assignment_frees_nothing() {
    let mut bench = Bench::new(&[2]);
    bench.join(1, join(1));
    bench.join(2, join(2));
    // Assignment version 1 contained both partitions. Acknowledging it with no owned partitions
    // frees nothing, because the member may still take them.
    assert_eq!(bench.revoked(1, 1, &[]), []);
    let owner = bench
        .coordinator
        .committed()
        .group(&group_id())
        .unwrap()
        .owner(p(1, 1))
        .cloned();
    assert_eq!(owner, Some(member_id(1)));
}

#[test]
fn acknowledgement_still_owning_partition_frees_nothing() {
    let mut bench = Bench::new(&[2]);
    bench.join(1, join(1));
    bench.join(2, join(2));
    assert_eq!(bench.revoked(1, 2, &[p(1, 0), p(1, 1)]), []);
}

#[test]
fn nothing_is_sent_before_replication() {
    let mut bench = Bench::new(&[2]);
    bench.hold = true;
    assert_eq!(bench.join(1, join(1)), []);
    // A response that depends on unreplicated records waits for them, even if it writes nothing
    // itself.
    assert_eq!(bench.heartbeat(1, 1), []);
    assert!(bench.coordinator.describe(&group_id(), 0).is_err());
    let effects = bench.replicate();
    assert_eq!(effects.len(), 3);
    assert_eq!(effects[0], joined(1, 1, 1));
    assert!(bench.coordinator.describe(&group_id(), 0).is_ok());
}

#[test]
fn leave_reassigns_partitions_at_once() {
    let mut bench = Bench::new(&[2]);
    bench.join(1, join(1));
    bench.join(2, join(2));
    bench.revoked(1, 2, &[p(1, 0)]);
    let effects = bench.run(Command::Leave {
        stream: StreamId(1),
        keep_instance: false,
    });
    assert_eq!(
        effects,
        [
            Effect::End {
                stream: StreamId(1),
                error: None
            },
            assign(2, 3, 3, &[p(1, 0), p(1, 1)])
        ]
    );
}

#[test]
fn a_broken_stream_is_resumed_with_the_same_assignment() {
    let mut bench = Bench::new(&[2]);
    bench.join(1, join(1));
    assert_eq!(bench.run(Command::Disconnected { stream: StreamId(1) }), []);
    let owned = set(&[p(1, 0), p(1, 1)]);
    let effects = bench.join(
        5,
        Join {
            epoch: MemberEpoch(1),
            owned,
            ..join(1)
        },
    );
    assert_eq!(effects, [joined(5, 1, 1), assign(5, 1, 1, &[p(1, 0), p(1, 1)])]);
}

#[test]
fn a_newer_stream_replaces_the_older() {
    let mut bench = Bench::new(&[1]);
    bench.join(1, join(1));
    let effects = bench.join(
        2,
        Join {
            epoch: MemberEpoch(1),
            ..join(1)
        },
    );
    assert_eq!(refusal(&effects), Some(ErrorCode::FencedMemberEpoch));
    assert_matches!(
        &effects[0],
        Effect::End {
            stream: StreamId(1),
            ..
        }
    );
    assert_eq!(bench.heartbeat(1, 1), [], "the older stream has no say any more");
    assert_eq!(bench.heartbeat(2, 1).len(), 1);
}

#[test]
fn old_epoch_resumes_only_with_own_partitions() {
    let mut bench = Bench::new(&[2]);
    bench.join(1, join(1));
    bench.join(2, join(2));
    bench.revoked(1, 2, &[p(1, 0)]);
    // The member is now at epoch 2 but sends 1, because the push of epoch 2 was lost.
    let with = |owned: &[TopicIdPartition], epoch| Join {
        epoch: MemberEpoch(epoch),
        owned: set(owned),
        ..join(1)
    };
    assert_eq!(
        refusal(&bench.join(7, with(&[p(1, 0), p(1, 1)], 1))),
        Some(ErrorCode::FencedMemberEpoch)
    );
    assert_eq!(
        refusal(&bench.join(7, with(&[p(1, 0)], 3))),
        Some(ErrorCode::FencedMemberEpoch)
    );
    let effects = bench.join(7, with(&[p(1, 0)], 1));
    assert_eq!(effects[1..], [joined(7, 1, 2), assign(7, 1, 2, &[p(1, 0)])]);
}

/// A partition is assigned to the member and then revoked, and the member misses both pushes.
#[test]
fn a_member_that_missed_several_assignments_resumes() {
    for polls in [false, true] {
        let mut bench = Bench::new(&[3]);
        bench.join(1, join(1));
        bench.join(2, join(2));
        bench.revoked(1, 2, &[p(1, 0), p(1, 1)]);
        let current = |bench: &Bench| {
            let group = bench.coordinator.latest().group(&group_id());
            group.unwrap().current(&member_id(1))
        };
        let heard = current(&bench);
        bench.run(Command::Disconnected { stream: StreamId(1) });
        bench.run(Command::Leave {
            stream: StreamId(2),
            keep_instance: false,
        });
        bench.join(3, join(3));
        bench.join(4, join(4));
        let missed = current(&bench);
        assert!(missed.epoch > heard.epoch && !missed.revoking.is_empty());
        let resumes = Join {
            epoch: heard.epoch,
            owned: (*heard.assigned).clone(),
            ..join(1)
        };
        let effects = if polls {
            bench.run(Command::PollJoin {
                request: RequestId(1),
                stream: StreamId(5),
                join: Box::new(resumes),
            })
        } else {
            bench.join(5, resumes)
        };
        assert_eq!(refusal(&effects), None, "{effects:?}");
    }
}

#[test]
fn resume_without_revoked_partition_releases_it() {
    let mut bench = Bench::new(&[2]);
    bench.join(1, join(1));
    bench.run(Command::Disconnected { stream: StreamId(1) });
    bench.join(2, join(2));
    let effects = bench.join(
        3,
        Join {
            epoch: MemberEpoch(1),
            owned: set(&[p(1, 0)]),
            ..join(1)
        },
    );
    assert_eq!(
        effects,
        [
            joined(3, 1, 2),
            assign(3, 1, 2, &[p(1, 0)]),
            assign(2, 2, 2, &[p(1, 1)])
        ]
    );
}

#[test]
fn a_member_that_starts_over_gets_a_new_epoch() {
    let mut bench = Bench::new(&[1]);
    bench.join(1, join(1));
    bench.run(Command::Disconnected { stream: StreamId(1) });
    assert_eq!(
        bench.join(2, join(1)),
        [joined(2, 1, 2), assign(2, 1, 2, &[p(1, 0)])]
    );
    assert_eq!(
        refusal(&bench.commit(Some((1, 1)), &[("t1", 0, 1)])),
        Some(ErrorCode::StaleMemberEpoch)
    );
}

#[test]
fn an_unknown_member_cannot_resume() {
    let mut bench = Bench::new(&[1]);
    let effects = bench.join(
        1,
        Join {
            epoch: MemberEpoch(3),
            ..join(1)
        },
    );
    assert_eq!(refusal(&effects), Some(ErrorCode::UnknownMemberId));
    assert_eq!(bench.log, [], "a refusal leaves no trace");
}

#[test]
fn a_heartbeat_of_a_future_epoch_is_fenced() {
    let mut bench = Bench::new(&[1]);
    bench.join(1, join(1));
    assert_eq!(
        refusal(&bench.heartbeat(1, 9)),
        Some(ErrorCode::FencedMemberEpoch)
    );
}

fn static_join(member: u8) -> Join {
    Join {
        instance_id: Some("i".parse().unwrap()),
        ..join(member)
    }
}

#[test]
fn static_successor_inherits_only_the_topics_that_it_subscribes_to() {
    let mut bench = Bench::new(&[1, 1]);
    let joining = |member, names| Join {
        subscription: subscription(names),
        ..static_join(member)
    };
    bench.join(1, joining(1, &["t1", "t2"]));
    bench.run(Command::Disconnected { stream: StreamId(1) });
    let effects = bench.join(2, joining(2, &["t2"]));
    assert_eq!(effects[..2], [joined(2, 2, 2), assign(2, 1, 2, &[p(2, 0)])]);
}

#[test]
fn broken_stream_releases_instance_id() {
    let mut bench = Bench::new(&[2]);
    bench.join(1, static_join(1));
    bench.join(2, join(2));
    bench.revoked(1, 2, &[p(1, 0)]);
    assert_eq!(
        refusal(&bench.join(3, static_join(3))),
        Some(ErrorCode::UnreleasedInstanceId)
    );

    bench.run(Command::Disconnected { stream: StreamId(1) });
    let effects = bench.join(4, static_join(3));
    assert_eq!(
        effects,
        [joined(4, 3, 3), assign(4, 1, 3, &[p(1, 0)])],
        "and the other member notices nothing"
    );
    // The replaced member tries to resume.
    let back = Join {
        epoch: MemberEpoch(2),
        ..static_join(1)
    };
    assert_eq!(refusal(&bench.join(5, back)), Some(ErrorCode::FencedInstanceId));
    assert_eq!(
        refusal(&bench.commit(Some((1, 2)), &[("t1", 0, 1)])),
        Some(ErrorCode::UnknownMemberId)
    );
}

/// The member first joins without an instance id. When it rejoins from scratch, it requests the
/// instance id of a connected member.
#[test]
fn rejoin_cannot_take_connected_members_instance_id() {
    let mut bench = Bench::new(&[2]);
    bench.join(1, static_join(1));
    bench.join(2, join(2));
    let before = bench.log.clone();
    let effects = bench.join(3, static_join(2));
    assert_eq!(refusal(&effects), Some(ErrorCode::UnreleasedInstanceId));
    assert_eq!(bench.log, before, "a refusal leaves no trace");

    // A member can still rejoin from scratch with its own instance id, or without one.
    bench.run(Command::Disconnected { stream: StreamId(1) });
    assert!(bench.join(4, static_join(1)).contains(&joined(4, 1, 3)));
    assert!(bench.join(5, join(2)).contains(&joined(5, 2, 4)));
}

#[test]
fn rejoin_with_released_instance_id_evicts_holder() {
    let mut bench = Bench::new(&[2]);
    bench.join(1, static_join(1));
    bench.join(2, join(2));
    bench.revoked(1, 2, &[p(1, 0)]);
    bench.run(Command::Disconnected { stream: StreamId(1) });
    assert!(bench.join(3, static_join(2)).contains(&joined(3, 2, 3)));
    let group = bench.coordinator.latest().group(&group_id()).unwrap();
    assert!(has_single_instances(group));
    assert_eq!(group.instance(&"i".parse().unwrap()), Some(&member_id(2)));
    assert_eq!(*group.current(&member_id(2)).assigned, set(&[p(1, 0), p(1, 1)]));
    let back = Join {
        epoch: MemberEpoch(2),
        ..static_join(1)
    };
    assert_eq!(refusal(&bench.join(4, back)), Some(ErrorCode::FencedInstanceId));
}

#[test]
fn static_leave_keeps_partitions_until_session_expires() {
    let mut bench = Bench::new(&[2]);
    bench.join(1, static_join(1));
    bench.join(2, join(2));
    bench.revoked(1, 2, &[p(1, 0)]);
    let effects = bench.run(Command::Leave {
        stream: StreamId(1),
        keep_instance: true,
    });
    assert_eq!(
        effects,
        [Effect::End {
            stream: StreamId(1),
            error: None
        }]
    );
    bench.pass(Duration::from_secs(40));
    bench.heartbeat(2, 2);
    assert_eq!(
        bench.pass(Duration::from_secs(6)),
        [assign(2, 3, 3, &[p(1, 0), p(1, 1)])]
    );
}

#[test]
fn a_changed_subscription_is_reconciled() {
    let mut bench = Bench::new(&[1, 2]);
    bench.join(1, join(1));
    let subscription = subscription(&["t2", "missing"]);
    let effects = bench.run(Command::Subscribe {
        stream: StreamId(1),
        subscription,
    });
    let expected = Effect::Assign {
        stream: StreamId(1),
        version: AssignmentVersion(2),
        epoch: MemberEpoch(1),
        partitions: Arc::default(),
        unknown_topics: vec![name("missing")],
    };
    assert_eq!(effects, [expected]);
    let effects = bench.revoked(1, 2, &[]);
    assert_matches!(&effects[..], [Effect::Assign { partitions, .. }] if **partitions == set(&[p(2, 0), p(2, 1)]));
}

#[test]
fn a_full_group_refuses_the_next_member() {
    let mut bench = Bench::new(&[1]);
    let config = GroupConfig {
        max_members: 2,
        ..GroupConfig::default()
    };
    bench.coordinator = Coordinator::new(config, topics(&[1]));
    bench.join(1, join(1));
    bench.join(2, join(2));
    assert_eq!(
        refusal(&bench.join(3, join(3))),
        Some(ErrorCode::GroupMaxSizeReached)
    );
}

#[test]
fn new_coordinator_resumes_from_replicated_state() {
    let mut bench = Bench::new(&[2]);
    bench.join(1, join(1));
    bench.join(2, join(2));
    bench.fail_over();
    let owned = set(&[p(1, 0)]);
    let effects = bench.join(
        1,
        Join {
            epoch: MemberEpoch(1),
            owned,
            ..join(1)
        },
    );
    assert_eq!(effects, [joined(1, 1, 2), assign(1, 1, 2, &[p(1, 0)])]);
    let effects = bench.join(
        2,
        Join {
            epoch: MemberEpoch(2),
            ..join(2)
        },
    );
    assert_eq!(effects, [joined(2, 2, 2), assign(2, 1, 2, &[p(1, 1)])]);
}

#[test]
fn compacted_log_replays_in_any_order() {
    let mut bench = Bench::new(&[2]);
    bench.join(1, join(1));
    bench.join(2, join(2));
    bench.commit(Some((2, 2)), &[("t1", 0, 1)]);
    // Replaying only the latest record of each key, in any order, gives the same state.
    let mut newest: Vec<Record> = Vec::new();
    let key = |record: &Record| match record {
        Record::Group { .. } => "g".to_owned(),
        Record::Member { member, .. } => format!("m{member}"),
        Record::Target { member, .. } => format!("t{member}"),
        Record::Current { member, .. } => format!("c{member}"),
        Record::Creator { .. } => "creator".to_owned(),
        Record::Classic { .. } => "classic".to_owned(),
        Record::Offset { partition, .. } => format!("o{partition}"),
        Record::Pending { .. } | Record::Topic { .. } => unreachable!("this test has no such record"),
    };
    for (record, _) in &bench.log {
        newest.retain(|earlier| key(earlier) != key(record));
        newest.push(record.clone());
    }
    for order in [newest.clone(), newest.into_iter().rev().collect()] {
        let mut state = State::default();
        for record in &order {
            state.replay(record);
        }
        assert_eq!(&state, bench.coordinator.committed());
    }
}
