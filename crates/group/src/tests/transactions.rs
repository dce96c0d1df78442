//! Offsets that a transaction commits.

use tidelog_types::{ErrorCode, Marker, ProducerId, ProducerIdentity, TransactionNumber, TransactionOutcome};

use super::*;

fn pend(bench: &mut Bench, (producer, number): (u64, u64), offset: u64) -> Option<ErrorCode> {
    let permit = OffsetPermit {
        producer: ProducerId(producer),
        number: TransactionNumber(number),
        run: 0,
    };
    pend_as(bench, None, permit, offset)
}

fn pend_as(
    bench: &mut Bench,
    member: Option<(u8, u32)>,
    permit: OffsetPermit,
    offset: u64,
) -> Option<ErrorCode> {
    refusal(&bench.run(Command::CommitPending {
        request: RequestId(1),
        group: group_id(),
        member: member.map(|(member, epoch)| (member_id(member), MemberEpoch(epoch))),
        instance_id: None,
        offsets: vec![to_commit("t1", None, 0, offset)],
        permit,
    }))
}

fn end(bench: &mut Bench, (producer, number): (i64, u64), commits: bool) -> Vec<Effect> {
    let marker = Marker {
        producer: ProducerIdentity::from_wire(producer, 0).unwrap(),
        number: TransactionNumber(number),
        outcome: TransactionOutcome::of(commits),
    };
    bench.run(Command::EndTransaction {
        request: RequestId(1),
        marker,
    })
}

fn has_pending(bench: &Bench) -> bool {
    bench.coordinator.committed().pending().has_group(&group_id())
}

#[test]
fn offset_counts_only_with_its_commit_marker() {
    let mut bench = Bench::new(&[1]);
    assert_eq!(pend(&mut bench, (7, 1), 5), None);
    end(&mut bench, (7, 1), false);
    pend(&mut bench, (7, 2), 6);
    bench.fail_over();
    end(&mut bench, (7, 1), false);
    assert_eq!((bench.committed(p(1, 0)), has_pending(&bench)), (None, true));
    end(&mut bench, (7, 2), true);
    assert_eq!((bench.committed(p(1, 0)), has_pending(&bench)), (Some(6), false));
}

#[test]
fn newest_commit_wins_of_whichever_kind() {
    let mut bench = Bench::new(&[1]);
    pend(&mut bench, (7, 1), 5);
    bench.commit(None, &[("t1", 0, 3)]);
    end(&mut bench, (7, 1), true);
    assert_eq!(bench.committed(p(1, 0)), Some(3));
    pend(&mut bench, (8, 1), 8);
    pend(&mut bench, (7, 2), 7);
    end(&mut bench, (7, 2), true);
    end(&mut bench, (8, 1), true);
    assert_eq!((bench.committed(p(1, 0)), has_pending(&bench)), (Some(7), false));
}

#[test]
fn permit_is_void_behind_its_marker_and_in_another_run() {
    let mut bench = Bench::new(&[1]);
    end(&mut bench, (7, 1), false);
    assert_eq!(pend(&mut bench, (7, 1), 5), Some(ErrorCode::TransactionAbortable));
    let permit = OffsetPermit {
        producer: ProducerId(7),
        number: TransactionNumber(2),
        run: 1,
    };
    assert_eq!(
        pend_as(&mut bench, None, permit, 5),
        Some(ErrorCode::CoordinatorLoadInProgress)
    );
}

#[test]
fn former_member_is_refused_and_nameless_producer_is_not() {
    let mut bench = Bench::new(&[1]);
    bench.join(1, join(1));
    let permit = OffsetPermit {
        producer: ProducerId(7),
        number: TransactionNumber(1),
        run: 0,
    };
    assert_eq!(
        pend_as(&mut bench, Some((2, 1)), permit, 5),
        Some(ErrorCode::UnknownMemberId)
    );
    assert_eq!(pend_as(&mut bench, None, permit, 5), None);
}

#[test]
fn marker_without_offsets_still_waits_for_replication() {
    let mut bench = Bench::new(&[1]);
    bench.hold = true;
    assert_eq!(end(&mut bench, (7, 1), true), []);
    assert_eq!(bench.replicate().len(), 1);
    assert_eq!(*bench.coordinator.committed(), State::default());
}

#[test]
fn pending_offsets_keep_their_group_and_are_copied() {
    let mut bench = Bench::new(&[1]);
    pend(&mut bench, (7, 1), 5);
    let delete = Command::Delete {
        request: RequestId(1),
        group: group_id(),
    };
    assert_eq!(refusal(&bench.run(delete)), Some(ErrorCode::NonEmptyGroup));
    bench.pass(Duration::from_hours(30 * 24));
    let mut copied = State::default();
    let (copy, _) = bench.coordinator.copy(None, usize::MAX);
    copy.records.iter().for_each(|record| copied.replay(record));
    assert!(copied.group(&group_id()).is_some());
    assert_eq!(copied, *bench.coordinator.committed());
}

#[test]
fn copy_replaces_no_pending_offset() {
    let (mut bench, mut known) = (Bench::new(&[1]), Topics::clone(&topics(&[1])));
    known.has_positions = true;
    bench.show(known);
    assert_eq!(pend(&mut bench, (1, 1), 70), None);
    let copy = OffsetToCommit {
        is_copy: true,
        ..to_commit("t1", None, 0, 40)
    };
    assert_eq!(
        refusal(&bench.commit_all(None, vec![copy])),
        Some(ErrorCode::PolicyViolation)
    );
    end(&mut bench, (1, 1), true);
    assert_eq!(bench.committed(p(1, 0)), Some(70));
}
