use std::collections::BTreeSet;

use proptest::prelude::*;

use super::*;

const EPOCH: LeaderEpoch = LeaderEpoch(3);

fn handed(offsets: impl IntoIterator<Item = u64>) -> Marks {
    let mut marks = Marks::from(Offset(10));
    for offset in offsets {
        marks.handed_out(Offset(offset), EPOCH);
    }
    marks
}

fn committable(marks: &Marks) -> Option<u64> {
    marks.committable().map(|committable| committable.offset.0)
}

#[test]
fn start_offset_is_committed_once() {
    let mut marks = handed(10..16);
    assert_eq!(marks.uncommitted_start(), None);
    marks.require_start_commit();
    assert_eq!(marks.uncommitted_start().unwrap().offset, Offset(10));
    marks.committed(Offset(10));
    assert_eq!(marks.uncommitted_start(), None);
}

#[test]
fn only_contiguous_marks_are_committable() {
    let mut marks = handed(10..16);
    assert_eq!(committable(&marks), None);
    marks.mark(Offset(11));
    marks.mark(Offset(13));
    assert_eq!(committable(&marks), None);
    marks.mark(Offset(10));
    assert_eq!(committable(&marks), Some(12));
    marks.mark(Offset(12));
    assert_eq!(committable(&marks), Some(14));
    marks.committed(Offset(14));
    assert_eq!(committable(&marks), None);
    assert!(!marks.is_settled());
}

#[test]
fn offset_gaps_do_not_block_commits() {
    let mut marks = handed([12, 15]);
    marks.mark(Offset(12));
    assert_eq!(committable(&marks), Some(15));
    marks.mark(Offset(15));
    marks.skip_to(Offset(20));
    assert_eq!(committable(&marks), Some(20));
    assert!(marks.is_settled());
}

#[test]
fn marks_of_undelivered_records_are_ignored() {
    let mut marks = handed(10..12);
    marks.mark(Offset(12));
    marks.mark(Offset(9));
    assert_eq!(marks.committable(), None);
    marks.mark_below(Offset(99));
    marks.mark(Offset(11));
    assert!(marks.is_settled());
}

#[test]
fn commit_carries_epoch_of_last_processed_record() {
    let mut marks = handed(10..12);
    marks.handed_out(Offset(12), LeaderEpoch(7));
    marks.mark(Offset(10));
    marks.mark(Offset(11));
    let epoch = |marks: &Marks| marks.committable().unwrap().leader_epoch;
    assert_eq!(epoch(&marks), Some(EPOCH));
    marks.mark(Offset(12));
    assert_eq!(epoch(&marks), Some(LeaderEpoch(7)));
}

proptest! {
    #[test]
    fn any_mark_order_commits_contiguous_run(
        gaps in prop::collection::vec(1_u64..3, 1..40),
        order in prop::collection::vec(0_usize..40, 0..80),
    ) {
        let mut offset = 9;
        let records: Vec<u64> = gaps.iter().map(|gap| { offset += gap; offset }).collect();
        let mut marks = handed(records.iter().copied());
        let mut done = BTreeSet::new();
        for index in order {
            let marked = records[index % records.len()];
            marks.mark(Offset(marked));
            done.insert(marked);
            let next = records.iter().find(|record| !done.contains(record));
            let expected = next.map_or(offset + 1, |next| *next);
            // A gap before the next record may or may not count as processed yet.
            let committed = committable(&marks);
            if let Some(committed) = committed {
                prop_assert!(committed <= expected);
                prop_assert!(records.iter().all(|r| *r >= committed || done.contains(r)));
                prop_assert!(records.iter().all(|r| *r < committed || *r >= expected));
            }
        }
    }
}

#[test]
fn inherited_ranges_are_finished_and_committed_again() {
    let mut marks = Marks::from(Offset(10));
    marks.inherit("tidelog:1:10:3:1+2,2+1");
    let epoch = LeaderEpoch(3);
    assert_eq!(
        [10, 11].map(|at| marks.handed_out(Offset(at), epoch)),
        [false, true]
    );
    assert_eq!((marks.unmarked_count(), marks.is_settled()), (1, false));
    marks.mark(Offset(10));
    assert_eq!((committable(&marks), marks.is_settled()), (Some(12), true));
    assert_eq!(marks.metadata_at(Offset(12)), "tidelog:1:12:3:0+1,2+1");
    let finished = [12, 13, 15, 16].map(|at| marks.handed_out(Offset(at), epoch));
    assert_eq!(finished, [true, false, true, false]);
}

#[test]
fn new_records_at_inherited_offsets_are_not_finished() {
    let mut marks = Marks::from(Offset(10));
    marks.inherit("tidelog:1:10:3:1+100");
    assert!(!marks.handed_out(Offset(10), LeaderEpoch(3)));
    marks.mark(Offset(10));
    assert_eq!(committable(&marks), Some(11));
    assert!(!marks.handed_out(Offset(11), LeaderEpoch(4)));
    assert_eq!(marks.metadata_at(Offset(11)), "");
}
