//! Classic groups with misbehaving members: dead, dishonest, too numerous, or never syncing.

use tidelog_types::ErrorCode;

use super::classic::*;
use super::*;

/// KIP-345: two processes run with the same instance id. The older process must stop, and must not
/// replace the newer process again.
#[test]
fn replaced_static_member_is_fenced_on_commit() {
    let mut bench = Bench::new(&[1]);
    bench.classic(1, named(new(1), "till-1"));
    bench.pass(INITIAL_DELAY);
    bench.sync(2, 1, 1, &[(1, "0")]);
    bench.classic(3, named(new(2), "till-1"));
    let mut commit = |member| {
        refusal(&bench.run(Command::Commit {
            request: RequestId(4),
            group: group_id(),
            member: Some((member_id(member), MemberEpoch(1))),
            instance_id: Some("till-1".parse().unwrap()),
            offsets: vec![to_commit("t1", None, 0, 5)],
        }))
    };
    assert_eq!(commit(1), Some(ErrorCode::FencedInstanceId));
    assert_eq!(commit(2), None);
}

#[test]
fn metadata_is_bounded_per_member_and_group() {
    let mut bench = Bench::new(&[1]);
    let with_sizes = |join: ClassicJoin, name: usize, metadata: usize| ClassicJoin {
        protocols: vec![ClassicProtocol {
            name: "n".repeat(name).into(),
            metadata: vec![0; metadata].into(),
        }],
        ..join
    };
    for (name, metadata) in [(1, 1024 * 1024), (1024 * 1024, 1)] {
        let effects = bench.classic(1, with_sizes(new(1), name, metadata));
        assert_eq!(outcome(&effects, 1), Some(Err(ErrorCode::InvalidRequest)));
    }
    for member in 1..=15 {
        let effects = bench.classic(member.into(), with_sizes(new(member), 1, 200 * 1024));
        assert_eq!(outcome(&effects, member.into()), None, "{member} is held");
    }
    let effects = bench.classic(16, with_sizes(new(16), 1, 200 * 1024));
    assert_eq!(outcome(&effects, 16), Some(Err(ErrorCode::GroupMaxSizeReached)));
    let effects = bench.classic(17, with_sizes(again(15), 1, 250 * 1024));
    assert_eq!(outcome(&effects, 17), None, "what it said before does not count");
    let effects = bench.classic(18, with_sizes(again(14), 1, 255 * 1024));
    assert_eq!(outcome(&effects, 18), Some(Err(ErrorCode::GroupMaxSizeReached)));
}

#[test]
fn unused_member_ids_do_not_block_group() {
    let mut bench = Bench::new(&[1]);
    bench.coordinator = Coordinator::new(
        GroupConfig {
            max_members: 2,
            ..GroupConfig::default()
        },
        Arc::clone(&bench.topics),
    );
    bench.coordinator.start(Offset::ZERO, bench.now);
    let asks = |fresh| ClassicJoin {
        requires_known_id: true,
        ..new(fresh)
    };
    for fresh in 1..=3 {
        bench.classic(fresh.into(), asks(fresh));
    }
    assert_eq!(
        outcome(&bench.classic(4, again(3)), 4),
        None,
        "it was given that id"
    );
    let forgotten = bench.classic(5, again(1));
    assert_eq!(outcome(&forgotten, 5), Some(Err(ErrorCode::UnknownMemberId)));
    assert_eq!(outcome(&bench.classic(6, again(2)), 6), None);
    let effects = bench.classic(7, new(7));
    assert_eq!(outcome(&effects, 7), Some(Err(ErrorCode::GroupMaxSizeReached)));
    // Two members that joined and then died do not count against the member limit when their
    // replacements join.
    bench.pass(INITIAL_DELAY);
    bench.pass(INITIAL_DELAY);
    bench.sync(20, 2, 1, &[(2, "all")]);
    let held = [bench.classic(8, again(2)), bench.classic(9, new(9))];
    assert_eq!(held, [vec![], vec![]], "the third may be dead");
}

#[test]
fn unused_member_id_does_not_block_newer_protocol() {
    let mut bench = Bench::new(&[1]);
    let asks = ClassicJoin {
        requires_known_id: true,
        ..new(1)
    };
    bench.classic(1, asks);
    let effects = bench.join(1, join(7));
    assert_eq!(refusal(&effects), None);
    assert_eq!(refusal(&bench.commit(Some((7, 1)), &[("t1", 0, 5)])), None);
    let refused = bench.classic(2, again(1));
    assert_eq!(
        outcome(&refused, 2),
        Some(Err(ErrorCode::InconsistentGroupProtocol))
    );
}

#[test]
fn groups_that_only_ever_join_are_bounded() {
    let mut bench = Bench::new(&[1]);
    let mut ask = |number: usize| {
        let asks = ClassicJoin {
            requires_known_id: true,
            ..new(1)
        };
        let effects = bench.run(Command::Classic {
            request: RequestId(1),
            group: format!("group-{number}").parse().unwrap(),
            body: ClassicRequest::Join(Box::new(asks)),
        });
        outcome(&effects, 1)
    };
    for number in 0..limits::MAX_GROUPS {
        assert_eq!(ask(number), Some(Ok(())));
    }
    assert_eq!(ask(limits::MAX_GROUPS), Some(Err(ErrorCode::GroupMaxSizeReached)));
}

/// The client behind a parked join may have given up without notice.
#[test]
fn new_member_join_times_out_after_five_minutes() {
    let mut bench = Bench::new(&[1]);
    let patient = |join: ClassicJoin| ClassicJoin {
        rebalance_timeout: Duration::from_mins(10),
        ..join
    };
    bench.classic(1, patient(new(1)));
    bench.pass(INITIAL_DELAY);
    bench.sync(2, 1, 1, &[(1, "0")]);
    bench.classic(3, patient(new(2)));
    let minutes = |bench: &mut Bench, minutes: u64| {
        let mut effects = Vec::new();
        for _ in 0..minutes * 12 {
            effects.extend(bench.pass(Duration::from_secs(5)));
            assert_eq!(bench.beat(1, 1), Some(ErrorCode::RebalanceInProgress));
        }
        effects
    };
    assert_eq!(minutes(&mut bench, 4), []);
    let effects = minutes(&mut bench, 1);
    assert_eq!(outcome(&effects, 3), Some(Err(ErrorCode::UnknownMemberId)));
    assert_eq!(generation(&bench.classic(4, patient(again(1))), 4), (2, 1, 1));
}

#[test]
fn member_that_never_syncs_is_removed() {
    let mut bench = Bench::new(&[1]);
    bench.classic(1, new(1));
    bench.classic(2, new(2));
    bench.pass(INITIAL_DELAY);
    bench.pass(INITIAL_DELAY);
    bench.sync(3, 1, 1, &[(2, "all")]);
    for _ in 0..12 {
        assert_eq!((bench.beat(1, 1), bench.beat(2, 1)), (None, None));
        bench.pass(REBALANCE / 12);
    }
    assert_eq!(bench.beat(1, 1), Some(ErrorCode::RebalanceInProgress));
    assert_eq!(bench.beat(2, 1), Some(ErrorCode::UnknownMemberId));
}

#[test]
fn unassigned_member_still_restarts_offset_retention() {
    let mut bench = upkeep::with_a_week_of_retention(&[1]);
    bench.commit(None, &[("t1", 0, 5)]);
    let day = Duration::from_hours(24);
    bench.pass(6 * day);
    bench.classic(1, new(1));
    bench.leave(1);
    bench.pass(INITIAL_DELAY);
    bench.pass(6 * day);
    assert_eq!(bench.committed(p(1, 0)), Some(5));
    bench.pass(2 * day);
    assert_eq!(bench.committed(p(1, 0)), None);
}
