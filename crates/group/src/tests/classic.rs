//! Classic groups: parked joins, the leader's assignment, and member removal.

use std::collections::BTreeMap;

use tidelog_types::ErrorCode;

use super::*;

pub(super) const SESSION: Duration = Duration::from_secs(10);
pub(super) const REBALANCE: Duration = Duration::from_mins(1);
/// The initial rebalance delay.
pub(super) const INITIAL_DELAY: Duration = Duration::from_secs(3);

/// Builds a join that offers `protocols`, each with a subscription to t1.
pub(super) fn classic_join(member: Option<u8>, fresh: u8, protocols: &[&str]) -> ClassicJoin {
    let protocol = |name: &&str| ClassicProtocol {
        name: (*name).into(),
        metadata: format!("{name}: t1").into_bytes().into(),
    };
    ClassicJoin {
        member: member.map(member_id),
        fresh: member_id(fresh),
        requires_known_id: false,
        may_skip_assignment: false,
        instance_id: None,
        client_id: "test".to_owned(),
        client_host: "127.0.0.1".to_owned(),
        session_timeout: SESSION,
        rebalance_timeout: REBALANCE,
        protocol_type: "consumer".into(),
        protocols: protocols.iter().map(protocol).collect(),
    }
}

pub(super) fn new(fresh: u8) -> ClassicJoin {
    classic_join(None, fresh, &["range"])
}

pub(super) fn again(member: u8) -> ClassicJoin {
    classic_join(Some(member), 99, &["range"])
}

pub(super) fn named(join: ClassicJoin, instance: &str) -> ClassicJoin {
    ClassicJoin {
        instance_id: Some(instance.parse().unwrap()),
        ..join
    }
}

impl Bench {
    pub(super) fn send(&mut self, request: u64, asks: ClassicRequest) -> Vec<Effect> {
        self.run(Command::Classic {
            request: RequestId(request),
            group: group_id(),
            body: asks,
        })
    }

    pub(super) fn classic(&mut self, request: u64, join: ClassicJoin) -> Vec<Effect> {
        self.send(request, ClassicRequest::Join(Box::new(join)))
    }

    pub(super) fn sync(
        &mut self,
        request: u64,
        member: u8,
        generation: i32,
        assigned: &[(u8, &str)],
    ) -> Vec<Effect> {
        let assignment =
            |(member, assignment): &(u8, &str)| (member_id(*member), Arc::from(assignment.as_bytes()));
        let sync = ClassicSync {
            member: member_id(member),
            generation,
            instance_id: None,
            protocol_type: None,
            protocol: None,
            assignments: assigned.iter().map(assignment).collect::<BTreeMap<_, _>>(),
        };
        self.send(request, ClassicRequest::Sync(Box::new(sync)))
    }

    /// Sends a heartbeat and returns its error code, if any.
    pub(super) fn beat(&mut self, member: u8, generation: i32) -> Option<ErrorCode> {
        let beat = ClassicRequest::Heartbeat {
            member: member_id(member),
            generation,
            instance_id: None,
        };
        let effects = self.send(900, beat);
        outcome(&effects, 900)
            .expect("a heartbeat is answered at once")
            .err()
    }

    pub(super) fn leave(&mut self, member: u8) -> Vec<Effect> {
        let leaver = ClassicLeaver {
            member: Some(member_id(member)),
            instance_id: None,
        };
        self.send(901, ClassicRequest::Leave(vec![leaver]))
    }

    /// Creates a group with two members in generation 1. The first is the leader.
    pub(super) fn with_two() -> Self {
        let mut bench = Self::new(&[2]);
        bench.classic(1, new(1));
        bench.classic(2, new(2));
        // A member joined during the initial delay, so the delay is extended once.
        bench.pass(INITIAL_DELAY);
        let effects = bench.pass(INITIAL_DELAY);
        assert_eq!(generation(&effects, 1), (1, 1, 2));
        assert_eq!(generation(&effects, 2), (1, 1, 0));
        assert_eq!(bench.sync(3, 2, 1, &[]), [], "the leader has not assigned yet");
        let effects = bench.sync(4, 1, 1, &[(1, "0"), (2, "1")]);
        assert_eq!(
            (assigned(&effects, 4), assigned(&effects, 3)),
            ("0".into(), "1".into())
        );
        bench
    }
}

/// Returns the result of a request, or `None` if there is no response yet.
pub(super) fn outcome(effects: &[Effect], request: u64) -> Option<Result<(), ErrorCode>> {
    effects.iter().find_map(|effect| match effect {
        Effect::Reply { request: of, reply } if of.0 == request => Some(match reply {
            Reply::Classic(Err(refused)) => Err(refused.code),
            _ => Ok(()),
        }),
        _ => None,
    })
}

fn joined_as(effects: &[Effect], request: u64) -> Option<ClassicResponse> {
    effects.iter().find_map(|effect| match effect {
        Effect::Reply {
            request: of,
            reply: Reply::Classic(Ok(joined)),
        } if of.0 == request => Some(joined.clone()),
        _ => None,
    })
}

/// Returns the generation, the leader's member number and the number of listed members from a join
/// response.
pub(super) fn generation(effects: &[Effect], request: u64) -> (u32, u8, usize) {
    let Some(ClassicResponse::Joined(outcome)) = joined_as(effects, request) else {
        panic!("request {request} was not answered with a generation: {effects:?}");
    };
    let leader = outcome.leader.unwrap();
    let leader = leader.as_str().strip_prefix("member-").unwrap().parse().unwrap();
    (outcome.generation, leader, outcome.members.len())
}

fn assigned(effects: &[Effect], request: u64) -> String {
    let found = effects.iter().find_map(|effect| match effect {
        Effect::Reply {
            request: of,
            reply: Reply::Classic(Ok(ClassicResponse::Assigned(assigned))),
        } if of.0 == request => Some(assigned.assignment.to_vec()),
        _ => None,
    });
    String::from_utf8(found.expect("an assignment")).unwrap()
}

#[test]
fn restored_topic_starts_a_rebalance() {
    let mut bench = Bench::with_two();
    bench.commit(Some((1, 1)), &[("t1", 0, 5)]);
    bench.show(Topics::default().with_deleted([(topic_id(1), 2)]));
    assert_eq!(bench.beat(1, 1), None);
    bench.set_topics(&[2]);
    assert_eq!(bench.beat(1, 1), Some(ErrorCode::RebalanceInProgress));
}

#[test]
fn member_that_left_is_not_described() {
    let mut bench = Bench::with_two();
    let members = |bench: &Bench| {
        let described = bench.coordinator.describe(&group_id(), 0).unwrap();
        let members = described.members.iter().map(|member| member.member.clone());
        assert_eq!(described.classic.unwrap().members.len(), members.len());
        members.collect::<Vec<_>>()
    };
    assert_eq!(members(&bench), [member_id(1), member_id(2)]);
    bench.leave(1);
    assert_eq!(
        members(&bench),
        [member_id(2)],
        "though the other has not joined anew"
    );
}

#[test]
fn members_join_together_and_their_leader_assigns() {
    let mut bench = Bench::with_two();
    assert_eq!((bench.beat(1, 1), bench.beat(2, 1)), (None, None));
    assert_eq!(bench.beat(2, 2), Some(ErrorCode::IllegalGeneration));
    // A third member joins. The others learn of the rebalance and rejoin.
    assert_eq!(bench.classic(10, new(3)), []);
    assert_eq!(bench.beat(1, 1), Some(ErrorCode::RebalanceInProgress));
    assert_eq!(bench.classic(11, again(1)), []);
    let effects = bench.classic(12, again(2));
    let outcome = [10, 11, 12].map(|request| generation(&effects, request));
    assert_eq!(outcome, [(2, 1, 0), (2, 1, 3), (2, 1, 0)]);
    let effects = bench.sync(13, 1, 2, &[(3, "both")]);
    assert_eq!(assigned(&effects, 13), "", "it gave itself nothing");
    assert_eq!(assigned(&bench.sync(14, 3, 2, &[]), 14), "both");
}

/// KG1: a member that did not join a generation gets no assignment in it.
#[test]
fn kafka_w25_absent_member_removed_repeated_join_idempotent() {
    let mut bench = Bench::with_two();
    bench.classic(10, again(1));
    let effects = bench.pass(REBALANCE);
    assert_eq!(generation(&effects, 10), (2, 1, 1));
    assert_eq!(bench.beat(2, 2), Some(ErrorCode::UnknownMemberId));
    // The response was lost. A repeated join gets the same generation.
    assert_eq!(generation(&bench.classic(11, again(1)), 11), (2, 1, 1));
    assert_eq!(bench.sync(12, 2, 1, &[]).len(), 1);
}

#[test]
fn member_without_id_is_issued_one_first() {
    let mut bench = Bench::new(&[1]);
    let asks = |join: ClassicJoin| ClassicJoin {
        requires_known_id: true,
        ..join
    };
    let effects = bench.classic(1, asks(new(1)));
    assert_eq!(
        joined_as(&effects, 1),
        Some(ClassicResponse::MemberIdRequired(member_id(1)))
    );
    assert_eq!(bench.classic(2, asks(again(1))), []);
    assert_eq!(generation(&bench.pass(INITIAL_DELAY), 2), (1, 1, 1));
    let effects = bench.classic(3, asks(again(7)));
    assert_eq!(outcome(&effects, 3), Some(Err(ErrorCode::UnknownMemberId)));
    bench.sync(20, 1, 1, &[(1, "all")]);
    // An issued id that is never used delays the group by at most one session timeout.
    bench.classic(4, asks(new(2)));
    bench.classic(5, asks(again(1)));
    assert_eq!(generation(&bench.pass(SESSION), 5), (2, 1, 1));
}

#[test]
fn timeout_and_leave_start_rebalance() {
    let mut bench = Bench::with_two();
    bench.pass(SESSION * 9 / 10);
    assert_eq!(bench.beat(1, 1), None);
    bench.pass(Duration::from_secs(1));
    assert_eq!(
        bench.beat(1, 1),
        Some(ErrorCode::RebalanceInProgress),
        "the other was silent"
    );
    assert_eq!(generation(&bench.classic(10, again(1)), 10), (2, 1, 1));
    bench.sync(11, 1, 2, &[(1, "all")]);
    bench.leave(1);
    let group = bench.coordinator.committed().group(&group_id()).unwrap();
    assert_eq!((group.phase(), group.value().epoch.0), (GroupPhase::Empty, 3));
    let next = bench.coordinator.next_deadline();
    assert!(next > bench.now.monotonic + REBALANCE, "no timer is left");
}

#[test]
fn leader_that_does_not_assign_is_replaced() {
    let mut bench = Bench::with_two();
    bench.classic(10, again(1));
    bench.classic(11, again(2));
    bench.sync(12, 2, 2, &[]);
    // The leader keeps sending heartbeats, but never sends an assignment.
    for _ in 0..12 {
        bench.pass(REBALANCE / 13);
        assert_eq!(bench.beat(1, 2), None);
    }
    let effects = bench.pass(REBALANCE / 12);
    assert_eq!(outcome(&effects, 12), Some(Err(ErrorCode::RebalanceInProgress)));
    assert_eq!(generation(&bench.classic(13, again(2)), 13), (3, 2, 1));
}

/// KIP-345 and KG6: a static member may restart within its session.
#[test]
fn kafka_w24_a_static_member_keeps_its_place() {
    let mut bench = Bench::new(&[2]);
    bench.classic(1, named(new(1), "till-1"));
    bench.classic(2, named(new(2), "till-2"));
    bench.pass(INITIAL_DELAY);
    bench.pass(INITIAL_DELAY);
    bench.sync(3, 1, 1, &[(1, "0"), (2, "1")]);
    // Restart a follower, then the leader. The leader must not compute a new assignment.
    let effects = bench.classic(4, named(new(3), "till-2"));
    assert_eq!(generation(&effects, 4), (1, 1, 0));
    assert_eq!(assigned(&bench.sync(5, 3, 1, &[]), 5), "1");
    let effects = bench.classic(6, named(new(4), "till-1"));
    assert_eq!(
        generation(&effects, 6),
        (1, 1, 0),
        "it takes itself for a follower"
    );
    assert_eq!(assigned(&bench.sync(7, 4, 1, &[]), 7), "0");
    let newer = ClassicJoin {
        may_skip_assignment: true,
        ..named(new(5), "till-1")
    };
    let effects = bench.classic(8, newer);
    assert_eq!(generation(&effects, 8), (1, 5, 2));
    assert_eq!(bench.beat(3, 1), None, "nobody else noticed");
    let effects = bench.classic(9, named(again(4), "till-1"));
    assert_eq!(outcome(&effects, 9), Some(Err(ErrorCode::FencedInstanceId)));
}

/// KG2, KG7: the next coordinator knows the last assignment.
#[test]
fn new_coordinator_continues_in_last_assigned_generation() {
    let mut bench = Bench::with_two();
    let before = bench.coordinator.committed().clone();
    // An unfinished rebalance is lost in the failover.
    bench.classic(10, new(3));
    bench.fail_over();
    assert_eq!(*bench.coordinator.committed(), before);
    assert_eq!(
        (bench.beat(1, 1), bench.beat(3, 1)),
        (None, Some(ErrorCode::UnknownMemberId))
    );
    assert_eq!(assigned(&bench.sync(11, 2, 1, &[]), 11), "1");
    bench.pass(SESSION);
    assert_eq!(
        bench.beat(1, 1),
        Some(ErrorCode::UnknownMemberId),
        "a session each, and no more"
    );
}

#[test]
fn new_coordinator_does_not_wait_for_a_member_that_is_gone() {
    for has_left in [true, false] {
        let mut bench = Bench::with_two();
        if has_left {
            bench.leave(2);
        } else {
            bench.pass(SESSION / 2);
            bench.beat(1, 1);
            bench.pass(SESSION / 2);
        }
        bench.fail_over();
        assert_eq!(bench.beat(1, 1), Some(ErrorCode::RebalanceInProgress));
        assert_eq!(generation(&bench.classic(10, again(1)), 10), (2, 1, 1));
    }
}

#[test]
fn assignment_is_sent_only_once_replicated() {
    let mut bench = Bench::new(&[1]);
    bench.classic(1, new(1));
    bench.pass(INITIAL_DELAY);
    bench.hold = true;
    assert_eq!(bench.sync(2, 1, 1, &[(1, "0")]), []);
    assert_eq!(assigned(&bench.replicate(), 2), "0");
}

#[test]
fn majority_protocol_wins_and_incompatible_member_is_refused() {
    let mut bench = Bench::new(&[1]);
    bench.classic(1, classic_join(None, 1, &["sticky", "range", "own"]));
    bench.classic(2, classic_join(None, 2, &["range", "sticky"]));
    bench.classic(3, classic_join(None, 3, &["range", "sticky"]));
    let effects = bench.classic(4, classic_join(None, 4, &["own"]));
    assert_eq!(
        outcome(&effects, 4),
        Some(Err(ErrorCode::InconsistentGroupProtocol))
    );
    bench.pass(INITIAL_DELAY);
    let effects = bench.pass(INITIAL_DELAY);
    let Some(ClassicResponse::Joined(outcome)) = joined_as(&effects, 1) else {
        panic!("{effects:?}");
    };
    assert_eq!(outcome.protocol.as_deref(), Some("range"));
    assert_eq!(&*outcome.members[1].metadata, b"range: t1");
}

/// KG3, KG4: commits are fenced by generation.
#[test]
fn commits_are_fenced_by_generation() {
    let mut bench = Bench::with_two();
    let code = |effects: Vec<Effect>| refusal(&effects);
    assert_eq!(code(bench.commit(Some((1, 1)), &[("t1", 0, 5)])), None);
    assert_eq!(bench.committed(p(1, 0)), Some(5));
    assert_eq!(
        code(bench.commit(None, &[("t1", 0, 6)])),
        Some(ErrorCode::UnknownMemberId)
    );
    assert_eq!(
        code(bench.commit(Some((1, 2)), &[("t1", 0, 6)])),
        Some(ErrorCode::IllegalGeneration)
    );
    bench.classic(10, again(1));
    assert_eq!(
        code(bench.commit(Some((2, 1)), &[("t1", 1, 7)])),
        None,
        "others still join"
    );
    bench.classic(11, again(2));
    let between = code(bench.commit(Some((2, 2)), &[("t1", 1, 8)]));
    assert_eq!(between, Some(ErrorCode::RebalanceInProgress));
    assert_eq!(
        code(bench.commit(Some((2, 1)), &[("t1", 1, 8)])),
        Some(ErrorCode::IllegalGeneration)
    );
}

#[test]
fn protocols_cannot_mix_but_empty_group_can_switch() {
    let mut bench = Bench::with_two();
    bench.commit(Some((1, 1)), &[("t1", 0, 5)]);
    let effects = bench.join(1, join(7));
    assert_eq!(refusal(&effects), Some(ErrorCode::GroupIdNotFound));
    bench.leave(1);
    bench.leave(2);
    let effects = bench.join(2, join(7));
    assert!(
        effects
            .iter()
            .any(|effect| matches!(effect, Effect::Joined { epoch, .. } if epoch.0 > 2))
    );
    assert_eq!(bench.committed(p(1, 0)), Some(5), "its offsets stay");
    let refused = bench.classic(20, new(1));
    assert_eq!(
        outcome(&refused, 20),
        Some(Err(ErrorCode::InconsistentGroupProtocol))
    );
    assert!(
        bench
            .coordinator
            .committed()
            .group(&group_id())
            .unwrap()
            .classic()
            .is_none()
    );
}

#[test]
fn out_of_range_session_timeout_is_refused() {
    let mut bench = Bench::new(&[1]);
    for secs in [0, 5, 1801] {
        let join = ClassicJoin {
            session_timeout: Duration::from_secs(secs),
            ..new(1)
        };
        let effects = bench.classic(1, join);
        assert_eq!(outcome(&effects, 1), Some(Err(ErrorCode::InvalidSessionTimeout)));
    }
}
