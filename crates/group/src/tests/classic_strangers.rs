//! Classic groups with misbehaving members: dead, dishonest, too numerous, or never syncing.

use tidelog_types::ErrorCode;

use super::classic::*;
use super::*;

/// KIP-345: two processes run with the same instance id. The older one must stop, not take its
/// place back.
#[test]
fn a_replaced_static_member_is_fenced_when_it_commits() {
    let mut bench = Bench::new(&[1]);
    bench.classic(1, named(new(1), "till-1"));
    bench.pass(FIRST);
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
fn what_members_say_is_bounded_one_by_one_and_together() {
    let mut bench = Bench::new(&[1]);
    let says = |join: ClassicJoin, name: usize, metadata: usize| ClassicJoin {
        protocols: vec![ClassicProtocol {
            name: "n".repeat(name).into(),
            metadata: vec![0; metadata].into(),
        }],
        ..join
    };
    for (name, metadata) in [(1, 1024 * 1024), (1024 * 1024, 1)] {
        let effects = bench.classic(1, says(new(1), name, metadata));
        assert_eq!(told(&effects, 1), Some(Err(ErrorCode::InvalidRequest)));
    }
    for member in 1..=15 {
        let effects = bench.classic(member.into(), says(new(member), 1, 200 * 1024));
        assert_eq!(told(&effects, member.into()), None, "{member} is held");
    }
    let effects = bench.classic(16, says(new(16), 1, 200 * 1024));
    assert_eq!(told(&effects, 16), Some(Err(ErrorCode::GroupMaxSizeReached)));
    let effects = bench.classic(17, says(again(15), 1, 250 * 1024));
    assert_eq!(told(&effects, 17), None, "what it said before does not count");
    let effects = bench.classic(18, says(again(14), 1, 255 * 1024));
    assert_eq!(told(&effects, 18), Some(Err(ErrorCode::GroupMaxSizeReached)));
}

#[test]
fn ids_that_nobody_came_back_for_lock_no_group() {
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
        asks_for_id: true,
        ..new(fresh)
    };
    for fresh in 1..=3 {
        bench.classic(fresh.into(), asks(fresh));
    }
    assert_eq!(told(&bench.classic(4, again(3)), 4), None, "it was given that id");
    let forgotten = bench.classic(5, again(1));
    assert_eq!(told(&forgotten, 5), Some(Err(ErrorCode::UnknownMemberId)));
    assert_eq!(told(&bench.classic(6, again(2)), 6), None);
    let effects = bench.classic(7, new(7));
    assert_eq!(told(&effects, 7), Some(Err(ErrorCode::GroupMaxSizeReached)));
    // Two members that joined and died do not take the places of their replacements.
    bench.pass(FIRST);
    bench.pass(FIRST);
    bench.sync(20, 2, 1, &[(2, "all")]);
    let held = [bench.classic(8, again(2)), bench.classic(9, new(9))];
    assert_eq!(held, [vec![], vec![]], "the third may be dead");
}

#[test]
fn an_id_that_was_only_promised_keeps_no_other_member_out() {
    let mut bench = Bench::new(&[1]);
    let asks = ClassicJoin {
        asks_for_id: true,
        ..new(1)
    };
    bench.classic(1, asks);
    let effects = bench.join(1, join(7));
    assert_eq!(refusal(&effects), None);
    assert_eq!(refusal(&bench.commit(Some((7, 1)), &[("t1", 0, 5)])), None);
    let refused = bench.classic(2, again(1));
    assert_eq!(told(&refused, 2), Some(Err(ErrorCode::InconsistentGroupProtocol)));
}

#[test]
fn groups_that_only_ever_join_are_bounded() {
    let mut bench = Bench::new(&[1]);
    let mut ask = |number: usize| {
        let asks = ClassicJoin {
            asks_for_id: true,
            ..new(1)
        };
        let effects = bench.run(Command::Classic {
            request: RequestId(1),
            group: format!("group-{number}").parse().unwrap(),
            asks: ClassicAsk::Join(Box::new(asks)),
        });
        told(&effects, 1)
    };
    for number in 0..limits::MAX_GROUPS {
        assert_eq!(ask(number), Some(Ok(())));
    }
    assert_eq!(ask(limits::MAX_GROUPS), Some(Err(ErrorCode::GroupMaxSizeReached)));
}

/// The client behind a parked join may have given up without notice.
#[test]
fn a_new_member_is_waited_upon_for_five_minutes() {
    let mut bench = Bench::new(&[1]);
    let patient = |join: ClassicJoin| ClassicJoin {
        rebalance_timeout: Duration::from_mins(10),
        ..join
    };
    bench.classic(1, patient(new(1)));
    bench.pass(FIRST);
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
    assert_eq!(told(&effects, 3), Some(Err(ErrorCode::UnknownMemberId)));
    assert_eq!(generation(&bench.classic(4, patient(again(1))), 4), (2, 1, 1));
}

#[test]
fn a_member_that_never_asks_for_its_assignment_goes() {
    let mut bench = Bench::new(&[1]);
    bench.classic(1, new(1));
    bench.classic(2, new(2));
    bench.pass(FIRST);
    bench.pass(FIRST);
    bench.sync(3, 1, 1, &[(2, "all")]);
    for _ in 0..12 {
        assert_eq!((bench.beat(1, 1), bench.beat(2, 1)), (None, None));
        bench.pass(REBALANCE / 12);
    }
    assert_eq!(bench.beat(1, 1), Some(ErrorCode::RebalanceInProgress));
    assert_eq!(bench.beat(2, 1), Some(ErrorCode::UnknownMemberId));
}

#[test]
fn offsets_stay_for_a_week_after_the_last_member_even_if_nothing_was_assigned() {
    let mut bench = Bench::new(&[1]);
    bench.commit(None, &[("t1", 0, 5)]);
    let day = Duration::from_hours(24);
    bench.pass(6 * day);
    bench.classic(1, new(1));
    bench.leave(1);
    bench.pass(FIRST);
    bench.pass(6 * day);
    assert_eq!(bench.committed(p(1, 0)), Some(5));
    bench.pass(2 * day);
    assert_eq!(bench.committed(p(1, 0)), None);
}
