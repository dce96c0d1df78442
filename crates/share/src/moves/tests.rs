//! Tests of the rules of a move task.

use tidelog_types::{LeaderEpoch, PartitionIndex, QueueId, TopicId};

use super::*;
use crate::ids::Grant;

fn receipt(offset: u64) -> Receipt {
    Receipt {
        queue: QueueId::from_slice(&[1; 16]).unwrap(),
        partition: TopicIdPartition {
            topic_id: TopicId::from_slice(&[2; 16]).unwrap(),
            partition: PartitionIndex(0),
        },
        offset: Offset(offset),
        epoch: LeaderEpoch(0),
        grant: Grant(1),
    }
}

fn start(to_move: u64) -> MoveProgress {
    let task = MoveTask {
        id: 1,
        state: MoveState::Running,
        destination: None,
        max_per_second: None,
        moved: 0,
        to_move,
        started_ms: 0,
        updated_ms: 0,
        failure: String::new(),
    };
    MoveProgress::new(
        task,
        BTreeMap::from([(receipt(0).partition, Offset(0)..Offset(to_move))]),
    )
}

fn timeout() -> Refusal {
    Refusal::new(ErrorCode::RequestTimedOut, "the leader is slow")
}

fn too_large() -> Refusal {
    Refusal::new(ErrorCode::InvalidRequest, "it is too large")
}

#[test]
fn task_takes_only_the_records_of_its_start() {
    assert_eq!(
        start(3).spans(),
        [(receipt(0).partition, Span::new(Offset(0), Offset(2)))]
    );
    assert!(start(0).spans().is_empty());
}

#[test]
fn interrupted_record_is_given_back_and_moved_later() {
    let mut progress = start(2);
    let verdicts = progress.settle([(receipt(0), Ok(())), (receipt(1), Err(timeout()))]);
    assert_eq!(
        verdicts,
        [(receipt(0), Outcome::Accept), (receipt(1), Outcome::Unused)]
    );
    assert_eq!(progress.end_step(None), Err(timeout()));
    assert!(progress.expects_more());

    progress.settle([(receipt(1), Ok(()))]);
    assert_eq!(progress.end_step(None), Ok(true));
    assert!(!progress.expects_more());
    progress.end(Ok(MoveState::Completed));
    assert_eq!(
        (progress.task.state, progress.task.moved),
        (MoveState::Completed, 2)
    );
}

#[test]
fn refused_record_stays_locked_and_fails_the_task() {
    let mut progress = start(2);
    assert!(progress.settle([(receipt(1), Err(too_large()))]).is_empty());
    assert_eq!(progress.end_step(None), Ok(true));
    assert_eq!(
        progress.acknowledge_left(&Outcome::Unused),
        [receipt(1).acknowledgement(Outcome::Unused)]
    );
    progress.end(Ok(MoveState::Completed));
    assert_eq!(progress.task.state, MoveState::Failed);
    assert_eq!(
        progress.task.failure,
        "the record at offset 1 was not moved, because it is too large"
    );
}

#[test]
fn task_gives_up_after_too_many_refused_records() {
    let mut progress = start(1000);
    progress.settle((1..MAX_LEFT as u64).map(|offset| (receipt(offset), Err(too_large()))));
    assert_eq!(progress.end_step(None), Ok(true));
    progress.settle([(receipt(0), Err(too_large()))]);
    assert_eq!(progress.end_step(None), Ok(false));
}

#[test]
fn lost_acknowledgement_ends_the_task() {
    let mut progress = start(1);
    progress.settle([(receipt(0), Ok(()))]);
    assert!(
        !progress
            .end_step(Some(timeout()))
            .unwrap_err()
            .code
            .is_retriable()
    );
}

#[test]
fn stuck_dead_letters_do_not_hinder_a_move() {
    let check = |why| check_unhindered(Some(&Hindrance::InPartition("t-0".to_owned(), Box::new(why))));
    assert_eq!(check(Hindrance::DeadLettersStuck("it is full".into())), Ok(()));
    assert!(check(Hindrance::NoLeader).unwrap_err().code.is_retriable());
}

#[test]
fn old_original_is_copied_and_order_copies_the_rest() {
    let letters = [(true, 51), (true, 50), (false, 51)].map(|(has_content, age_ms)| ReturningLetter {
        has_content,
        age_ms,
        retention_ms: Some(100),
    });
    let copies = |holds_retention, is_ordered, copies_others| {
        let mut queue = QueueSettings {
            holds_retention,
            ..QueueSettings::default()
        };
        queue.ranking.orders_by_key = is_ordered;
        prefer_copies(&queue, &letters, copies_others)
    };
    assert_eq!(copies(false, false, true), [true, false, false]);
    assert_eq!(copies(false, true, false), [true, true, false]);
    assert_eq!(copies(true, true, false), [false, false, false]);
    assert_eq!(copies(true, true, true), [true, true, false]);
}

#[test]
fn task_goes_on_while_one_of_its_records_waits() {
    let waits = |unfinished, unscanned, (available, acquired), is_ordered| {
        let counts = Counts {
            available,
            acquired,
            ..Counts::default()
        };
        has_waiting(
            Some((Offset(unfinished), Offset(unscanned))),
            counts,
            Offset(1),
            is_ordered,
        )
    };
    assert!(waits(0, 2, (1, 1), true), "behind a locked record");
    assert!(waits(1, 2, (1, 0), true), "that lock has just ended");
    assert!(waits(1, 1, (0, 0), false), "not scanned yet");
    assert!(!waits(1, 2, (0, 1), true), "another worker has it");
    assert!(!waits(1, 3, (1, 1), false), "so too, and a newer one waits");
    assert!(!waits(2, 3, (1, 0), true), "only a newer one waits");
}

#[test]
fn original_near_the_end_of_its_retention_stays_dead() {
    let goes = |age_ms, holds_retention| {
        let letter = ReturningLetter {
            has_content: true,
            age_ms,
            retention_ms: Some(100),
        };
        letter.is_about_to_go(&QueueSettings {
            holds_retention,
            ..QueueSettings::default()
        })
    };
    assert_eq!(
        [goes(90, false), goes(91, false), goes(91, true)],
        [false, true, false]
    );
}
