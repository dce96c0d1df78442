//! A member keeps its partitions while it may be reading them, and no longer (G45).

use std::assert_matches;

use tidelog_types::lease::TERM;
use tidelog_types::{ErrorCode, Refusal};

use super::*;
use crate::limits::FAILOVER_SESSION;

const SECOND: Duration = Duration::from_secs(1);
const SESSION: Duration = Duration::from_secs(45);
const BROKEN: Command = Command::Broken { stream: StreamId(1) };

fn leasing(member: u8) -> Join {
    Join {
        uses_lease: true,
        ..join(member)
    }
}

fn named(member: u8) -> Join {
    Join {
        instance_id: Some("i".parse().unwrap()),
        ..leasing(member)
    }
}

fn resuming() -> Join {
    Join {
        epoch: MemberEpoch(1),
        owned: set(&[p(1, 0), p(1, 1)]),
        ..leasing(1)
    }
}

/// Returns a group at feature level 6 in which member 1 owns both partitions.
fn group_of(first: Join) -> Bench {
    let mut bench = Bench::new(&[2]);
    let mut topics = (*bench.topics).clone();
    topics.stores_leases = true;
    bench.show(topics);
    bench.join(1, first);
    bench
}

/// Returns the whole seconds until member 1 is removed.
fn time_to_removal(bench: &mut Bench) -> Duration {
    let is_removed = |_: &u32| {
        bench.pass(SECOND);
        let group = bench.coordinator.latest().group(&group_id()).unwrap();
        group.member(&member_id(1)).is_none()
    };
    SECOND * (1..100).find(is_removed).unwrap()
}

fn granted(term: Duration) -> [Effect; 1] {
    [Effect::HeartbeatResponse {
        stream: StreamId(1),
        epoch: MemberEpoch(1),
        lease: Some(term),
    }]
}

#[test]
fn member_that_still_holds_a_partition_gets_others_and_new_epochs() {
    let mut bench = group_of(leasing(1));
    bench.set_topics(&[3]);
    bench.join(2, join(2));
    bench.join(3, join(3));
    let current = |bench: &Bench| {
        let group = bench.coordinator.latest().group(&group_id()).unwrap();
        group.current(&member_id(1))
    };
    let first = current(&bench);
    assert_eq!((first.assigned.len(), first.revoking.len()), (1, 2));
    let mut owned: Vec<_> = first
        .assigned
        .iter()
        .chain(first.revoking.first())
        .copied()
        .collect();
    bench.revoked(1, 99, &owned);
    let second = current(&bench);
    assert!(second.epoch > first.epoch, "late commits for the freed one fail");
    for stream in [2, 3].map(StreamId) {
        let keep_instance = false;
        bench.run(Command::Leave {
            stream,
            keep_instance,
        });
    }
    bench.run_due();
    let third = current(&bench);
    assert_eq!((third.assigned.len(), third.revoking.len()), (2, 1));
    owned.pop();
    bench.revoked(1, 99, &owned);
    assert_eq!(current(&bench).assigned.len(), 3);
    assert!(current(&bench).epoch > third.epoch, "also for one that returns");
}

#[test]
fn member_that_dies_while_the_log_refuses_records_is_soon_removed() {
    let (stream, epoch) = (StreamId(1), MemberEpoch(1));
    let join = Box::new(resuming());
    for (refused, time) in [
        (Command::Heartbeat { stream, epoch }, TERM),
        (Command::Join { stream, join }, FAILOVER_SESSION),
    ] {
        let mut bench = group_of(leasing(1));
        let error = Refusal::new(ErrorCode::NotEnoughReplicas, "");
        bench.run(Coordinator::refused(&refused, error).then.unwrap());
        assert_eq!(time_to_removal(&mut bench), time);
    }
}

#[test]
fn broken_connection_shortens_session() {
    let mut bench = group_of(leasing(1));
    bench.join(2, join(2));
    bench.revoked(1, 2, &[p(1, 0)]);
    bench.run(BROKEN);
    assert_eq!(bench.pass(TERM / 2), []);
    assert_eq!(bench.pass(TERM / 2), [assign(2, 3, 3, &[p(1, 0), p(1, 1)])]);
}

#[test]
fn resumed_and_static_members_keep_full_session() {
    let mut bench = group_of(leasing(1));
    bench.run(BROKEN);
    bench.join(2, resuming());
    assert_eq!(time_to_removal(&mut bench), SESSION);

    let mut bench = group_of(named(1));
    bench.run(BROKEN);
    assert_eq!(time_to_removal(&mut bench), SESSION);
}

#[test]
fn member_without_lease_keeps_session_after_broken_connection() {
    let mut bench = group_of(join(1));
    bench.run(BROKEN);
    assert_eq!(time_to_removal(&mut bench), SESSION);
}

#[test]
fn new_coordinator_waits_briefly_only_for_stored_leases() {
    let mut below_level = Bench::new(&[2]);
    below_level.join(1, leasing(1));
    for (mut bench, wait) in [
        (group_of(leasing(1)), FAILOVER_SESSION),
        (group_of(named(1)), SESSION),
        (group_of(join(1)), SESSION),
        (below_level, SESSION),
    ] {
        bench.fail_over();
        assert_eq!(time_to_removal(&mut bench), wait);
    }
}

#[test]
fn coordinator_that_cannot_replicate_stops_renewing() {
    let mut bench = group_of(leasing(1));
    let written = bench.log.len();
    bench.hold = true;
    bench.pass(SECOND);
    assert_eq!(bench.heartbeat(1, 1), granted(TERM));
    bench.pass(SECOND);
    assert_eq!(bench.heartbeat(1, 1), []);
    assert_eq!(bench.heartbeat(1, 1), []);
    assert_eq!(bench.log.len(), written + 1, "one record serves all heartbeats");
    assert_eq!(bench.replicate(), [granted(TERM), granted(TERM)].concat());
}

#[test]
fn coordinator_that_cannot_replicate_resumes_no_member() {
    let mut bench = group_of(leasing(1));
    bench.run(BROKEN);
    bench.hold = true;
    assert_eq!(bench.join(2, resuming()), []);
    assert_matches!(
        bench.replicate()[0],
        Effect::Joined {
            lease: Some(TERM),
            ..
        }
    );
}

#[cfg(feature = "mutants")]
#[test]
fn mutant_that_renews_unconfirmed_is_caught() {
    tidelog_types::mutant::switch_here(Some(tidelog_types::Mutant::RenewUnconfirmed));
    assert!(std::panic::catch_unwind(coordinator_that_cannot_replicate_stops_renewing).is_err());
}

#[test]
fn member_stays_while_the_log_refuses_its_resumption() {
    let mut bench = group_of(leasing(1));
    bench.fail_over();
    let command = Command::Join {
        stream: StreamId(2),
        join: Box::new(resuming()),
    };
    for _ in 0..2 * SESSION.as_secs() {
        bench.pass(SECOND);
        let outcome = Coordinator::refused(&command, Refusal::new(ErrorCode::DiskFull, "full"));
        bench.run(outcome.then.unwrap());
    }
    assert_eq!(time_to_removal(&mut bench), FAILOVER_SESSION);
}

#[test]
fn lease_ends_with_the_time_to_release_partitions() {
    let mut bench = group_of(Join {
        max_poll_interval: 10 * SECOND,
        ..leasing(1)
    });
    bench.join(2, join(2));
    bench.pass(9 * SECOND);
    assert_eq!(bench.heartbeat(1, 1), granted(SECOND));
    assert_eq!(time_to_removal(&mut bench), SECOND);
}

#[test]
fn slow_member_is_removed_only_after_its_lease() {
    let mut bench = group_of(Join {
        max_poll_interval: SECOND,
        ..leasing(1)
    });
    bench.join(2, join(2));
    assert_eq!(bench.heartbeat(1, 1), granted(SECOND));
    assert_eq!(time_to_removal(&mut bench), TERM);
}

#[test]
fn removal_by_an_operator_waits_for_the_lease() {
    let mut bench = group_of(named(1));
    let effects = bench.run(Command::Remove {
        request: RequestId(1),
        group: group_id(),
        member: member_id(1),
        stream: None,
        keep_instance: false,
    });
    assert_eq!(refusal(&effects), Some(ErrorCode::UnknownMemberId));
    assert_eq!(time_to_removal(&mut bench), TERM);
}

#[test]
fn instance_id_is_released_when_its_lease_ends() {
    let leave = Command::Leave {
        stream: StreamId(1),
        keep_instance: true,
    };
    for (end, seconds) in [(Some(leave), 0), (Some(BROKEN), 3), (None, 5)] {
        let mut bench = group_of(named(1));
        match end {
            Some(command) => drop(bench.run(command)),
            None => bench.fail_over(),
        }
        for _ in 0..seconds {
            assert_eq!(
                refusal(&bench.join(2, named(2))),
                Some(ErrorCode::UnreleasedInstanceId)
            );
            bench.pass(SECOND);
        }
        assert_eq!(refusal(&bench.join(2, named(2))), None);
    }
}
