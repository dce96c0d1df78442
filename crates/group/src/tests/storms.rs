//! Join storms: the cost of many concurrent joins and leaves to the other members.

use tidelog_types::ErrorCode;

use super::*;

const MEMBERS: u8 = 200;

/// Creates a stable group of 200 members that share 100 partitions.
fn crowd() -> Bench {
    let mut bench = Bench::new(&[100]);
    bench.is_busy = true;
    for member in 1..=MEMBERS {
        bench.join(member.into(), join(member));
    }
    bench.is_busy = false;
    bench.run_due();
    assert_eq!(phase(&bench), GroupPhase::Stable);
    bench
}

fn phase(bench: &Bench) -> GroupPhase {
    bench.coordinator.describe(&group_id(), 0).unwrap().phase
}

fn epochs(bench: &Bench) -> Vec<MemberEpoch> {
    let group = bench.coordinator.latest().group(&group_id()).unwrap();
    (1..=MEMBERS).map(|n| group.member_epoch(&member_id(n))).collect()
}

fn assignments(log: &[(Record, Offset)]) -> usize {
    let is_one = |record: &Record| match record {
        Record::Group { value, .. } => value.is_some_and(|value| !value.is_assignment_due),
        _ => false,
    };
    log.iter().filter(|(record, _)| is_one(record)).count()
}

#[test]
fn concurrent_joins_share_one_assignment() {
    let bench = crowd();
    assert_eq!(assignments(&bench.log), 1);
    // Each join writes three records: the member's metadata, the member's epoch and the group
    // epoch. The assignment then writes one group record, plus two records (target and current
    // assignment) for each of the 100 members that got a partition.
    assert_eq!(bench.log.len(), usize::from(MEMBERS) * 3 + 1 + 2 * 100);
}

#[test]
fn join_that_moves_nothing_affects_no_other_member() {
    let mut bench = crowd();
    let (before, records) = (epochs(&bench), bench.log.len());
    let effects = bench.join(999, join(MEMBERS + 1));
    assert_eq!(effects.len(), 2, "the newcomer alone hears: {effects:?}");
    assert_eq!(bench.log.len() - records, 4);
    assert_eq!(epochs(&bench), before);
    assert_eq!(phase(&bench), GroupPhase::Stable);
}

#[test]
fn no_push_before_first_assignment() {
    let mut bench = Bench::new(&[2]);
    bench.is_busy = true;
    assert_eq!(bench.join(1, join(1)), [joined(1, 1, 1)]);
    assert_eq!(phase(&bench), GroupPhase::Assigning);
    assert_eq!(bench.run_due(), [assign(1, 1, 1, &[p(1, 0), p(1, 1)])]);
}

#[test]
fn new_coordinator_computes_due_assignment() {
    let mut bench = Bench::new(&[2]);
    bench.is_busy = true;
    bench.join(1, join(1));
    bench.fail_over();
    bench.run_due();
    let group = bench.coordinator.committed().group(&group_id()).unwrap();
    assert_eq!(*group.target(&member_id(1)), set(&[p(1, 0), p(1, 1)]));
}

/// G12: a member owns a partition, loses it and gets it back. A commit from its first period of
/// ownership must be refused, because another member has since committed a higher offset.
#[test]
fn a_commit_of_an_earlier_ownership_is_refused() {
    let mut bench = Bench::new(&[2]);
    bench.join(1, join(1));
    bench.join(2, join(2));
    bench.revoked(1, 2, &[p(1, 0)]);
    assert_eq!(refusal(&bench.commit(Some((2, 2)), &[("t1", 1, 9)])), None);
    bench.run(Command::Leave {
        stream: StreamId(2),
        keep_instance: false,
    });
    let group = bench.coordinator.latest().group(&group_id()).unwrap();
    assert_eq!(group.owner(p(1, 1)), Some(&member_id(1)));
    for epoch in [1, 2] {
        let late = bench.commit(Some((1, epoch)), &[("t1", 1, 3)]);
        assert_eq!(refusal(&late), Some(ErrorCode::StaleMemberEpoch));
    }
    assert_eq!(bench.committed(p(1, 1)), Some(9));
}
