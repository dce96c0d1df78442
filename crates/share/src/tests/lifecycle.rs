//! Times, limits, and what operators do to a queue.

use std::assert_matches;
use std::time::Duration;

use tidelog_cluster::change::Change;
use tidelog_cluster::image::{ClusterImage, MetadataIndex};
use tidelog_cluster::queue::QueueSettings;
use tidelog_types::{ErrorCode, LeaderEpoch, Offset, PartitionIndex};

use super::rig::{LOCK, Rig, metadata, place};
use super::{REJECT, RELEASE};
use crate::command::{CopyResult, Outcome};
use crate::record::{DeadCause, Disposition};
use crate::report::{Hindrance, Phase};
use crate::scan::{DELIVER_AT_HEADER, EXPIRES_AT_HEADER};
use crate::{Command, Grant, Labels, Limits, Receipt, Reply, Request, SessionId, Span};

const SECOND: Duration = Duration::from_secs(1);

#[test]
fn backlog_of_ten_million_is_one_entry() {
    let mut rig = Rig::new(QueueSettings::default(), 10_000_000);
    assert_eq!(
        (rig.counts(), rig.report().partitions[0].entries),
        ([10_000, 0, 0, 0], 1)
    );
    assert_eq!(rig.phase(10_000), Phase::NotScanned);
}

#[test]
fn headers_schedule_and_expire_records_unless_malformed() {
    let mut rig = Rig::new(QueueSettings::default(), 0);
    let soon = (rig.now.wall_ms + 5000).to_string();
    let headers = [
        (DELIVER_AT_HEADER, soon.clone()),
        (EXPIRES_AT_HEADER, soon),
        (DELIVER_AT_HEADER, "x".into()),
    ];
    rig.headers = (0..).zip(headers).collect();
    rig.publish(3);
    assert_eq!(rig.counts(), [2, 0, 1, 0]);
    rig.pass(5 * SECOND);
    assert_eq!(rig.receive(1, 9).records(), [(0, 1), (2, 1)]);
    assert_eq!(rig.phase(1), Phase::Dead(DeadCause::Expired));
}

#[test]
fn backoff_doubles_up_to_its_limit() {
    let mut rig = Rig::new(
        QueueSettings {
            backoff: SECOND,
            max_backoff: 3 * SECOND,
            ..QueueSettings::default()
        },
        1,
    );
    for seconds in [1, 2, 3, 3] {
        let got = rig.receive(1, 1);
        assert!(rig.ack(&got, 0, RELEASE));
        rig.pass((seconds - 1) * SECOND);
        assert_eq!(rig.phase(0), Phase::Delayed);
        rig.pass(SECOND);
    }
    let got = rig.receive(1, 1);
    assert!(rig.ack(&got, 0, RELEASE));
    assert_eq!(rig.phase(0), Phase::Dead(DeadCause::DeliveryLimit));
}

#[test]
fn empty_reply_names_the_lock_limit() {
    let mut rig = Rig::new(
        QueueSettings {
            max_locks: 2,
            ..QueueSettings::default()
        },
        5,
    );
    assert_eq!(rig.receive(1, 9).records().len(), 2);
    assert_eq!(
        rig.receive(2, 9).acquired.hindrance,
        Some((place().partition, Hindrance::LockLimit(2)))
    );
}

#[test]
fn unwritable_state_is_an_error_and_no_empty_reply() {
    let mut rig = Rig::new(QueueSettings::default(), 1);
    rig.is_writable = false;
    let acquire = rig.acquire(1, 1);
    let id = rig.send(Request::Acquire(acquire));
    assert_eq!(
        rig.reply(id).unwrap().unwrap_err().code,
        ErrorCode::CoordinatorNotAvailable
    );
    rig.is_writable = true;
    rig.pass(SECOND);
    assert_eq!(rig.receive(1, 1).records(), [(0, 1)]);
}

#[test]
fn full_list_drops_dead_records_only_without_a_hold() {
    for holds_retention in [false, true] {
        let limits = Limits {
            list_entries: 3,
            ..Limits::default()
        };
        let mut rig = Rig::with_limits(
            QueueSettings {
                holds_retention,
                ..QueueSettings::default()
            },
            limits,
            9,
        );
        for _ in 0..5 {
            let got = rig.receive(1, 1);
            for (offset, _) in got.records() {
                assert!(rig.ack(&got, offset, REJECT));
            }
        }
        let report = rig.report();
        let is_full = matches!(report.partitions[0].hindrance, Some(Hindrance::ListFull(_)));
        assert_eq!(
            (is_full, report.totals.drops[crate::DropReason::ListFull] == 0),
            (holds_retention, holds_retention)
        );
    }
}

#[test]
fn purge_waits_for_the_rewind_at_a_new_leader() {
    let id = place().partition;
    let ends = vec![(id, Offset(3))];
    for purge in [Request::Purge(ends.clone()), Request::PurgeWaiting(ends)] {
        let mut rig = Rig::new(QueueSettings::default(), 4);
        let mut image = ClusterImage::clone(&rig.metadata);
        let mut registration = image.partition(id).unwrap().clone();
        registration.leader_epoch = LeaderEpoch(1);
        let (partition, unclean) = (id, false);
        image.replay(
            MetadataIndex(99),
            &[Change::Partition {
                partition,
                registration,
                unclean,
            }],
        );
        rig.follow(image.into());
        let early = rig.send(purge.clone());
        assert!(rig.reply(early).unwrap().unwrap_err().code.is_retriable());

        // The new leader has kept one record, and has got two others since.
        (rig.leader.leader_epoch, rig.leader.end_of_epoch) = (LeaderEpoch(1), Offset(1));
        rig.leader.high_watermark = Offset(1);
        rig.run();
        rig.publish(2);
        assert_eq!(rig.call(purge), Reply::Changed(3));
        rig.publish(1);
        assert_eq!(rig.receive(1, 9).records(), [(3, 1)]);
    }
}

#[test]
fn purge_trim_and_new_start_move_the_bounds() {
    let (mut rig, partition) = (Rig::new(QueueSettings::default(), 10), place().partition);
    let got = rig.receive(1, 4);
    assert!(rig.ack(&got, 0, Outcome::Accept));
    assert_eq!(
        rig.call(Request::Trimmed(partition, Offset(3))),
        Reply::Changed(2)
    );
    assert_eq!(
        rig.call(Request::Purge(vec![(partition, Offset(8))])),
        Reply::Changed(5)
    );
    assert_eq!(
        (rig.counts(), rig.report().totals.drops.deleted()),
        ([2, 0, 0, 0], 2)
    );
    assert!(!rig.ack(&got, 3, RELEASE));
    rig.call(Request::SetStart(vec![(partition, Offset(5))]));
    assert_eq!(rig.receive(1, 1).records(), [(5, 1)]);
}

#[test]
fn state_is_dropped_only_by_metadata_that_knew_the_queue() {
    let mut rig = Rig::new(QueueSettings::default(), 3);
    rig.metadata = metadata(9, None);
    rig.fail_over(0);
    assert_eq!(rig.executor.machine().stored().count(), 2);
    rig.follow(metadata(10, Some(QueueSettings::default())));
    assert_eq!(rig.receive(1, 1).records(), [(0, 1)]);
    rig.follow(metadata(11, None));
    assert_eq!((rig.executor.machine().queue_count(), rig.scan), (0, None));
}

#[test]
fn receipt_round_trips_and_damaged_one_is_refused() {
    let receipt = Receipt {
        queue: place().queue,
        partition: place().partition,
        offset: Offset(41),
        epoch: LeaderEpoch(3),
        grant: Grant(u64::MAX),
    };
    let text = receipt.to_string();
    assert_eq!(text.parse(), Ok(receipt));
    for damaged in ["", "r", "rü", &text[..40], &text[1..], &format!("{text}AAAA")] {
        assert_eq!(
            damaged.parse::<Receipt>().unwrap_err().code,
            ErrorCode::InvalidRequest
        );
    }
}

#[test]
fn crowded_coordinator_still_delivers_and_keeps_dead_records() {
    let limits = Limits {
        coordinator_entries: 2,
        crowded_list_entries: 1,
        ..Limits::default()
    };
    let mut rig = Rig::with_limits(QueueSettings::default(), limits, 9);
    for offset in 0..9 {
        let got = rig.receive(1, 1);
        assert!(got.records() == [(offset, 1)] && rig.ack(&got, offset, REJECT));
    }
    assert_eq!(rig.counts(), [0, 0, 0, 9]);
}

#[test]
fn copy_needs_a_writable_state_and_is_void_after_a_redrive() {
    let dead_letter_topic = Some("dead".parse().unwrap());
    let mut rig = Rig::new(
        QueueSettings {
            dead_letter_topic,
            ..QueueSettings::default()
        },
        1,
    );
    let reject = |rig: &mut Rig| {
        let got = rig.receive(1, 1);
        assert!(rig.ack(&got, 0, REJECT));
        Command::DeadLettersWritten {
            place: place(),
            job: rig.copies.take().expect("a job").job,
            copies: vec![(Offset(0), CopyResult::Written(PartitionIndex(0), Offset(0)))],
            error: None,
        }
    };
    let late = reject(&mut rig);
    rig.call(Request::Reopen(vec![(
        place().partition,
        Offset(0),
        Labels::default(),
    )]));
    let current = reject(&mut rig);
    rig.submit(late);
    assert_eq!(rig.counts(), [0, 0, 0, 1]);
    rig.is_writable = false;
    rig.submit(current);
    rig.pass(10 * SECOND);
    assert_eq!(rig.copies, None);
}

#[test]
fn reversed_or_huge_range_fails_alone() {
    let mut rig = Rig::new(QueueSettings::default(), 1);
    let Request::Acknowledge(mut all) = rig.receive(1, 1).ack(0, Outcome::Accept) else {
        panic!("another request");
    };
    for span in [Span::new(Offset(5), Offset(3)), Span::ALL] {
        all.insert(0, all[0].clone());
        all[0].span = span;
    }
    let reply = rig.call(Request::Acknowledge(all));
    assert_matches!(reply, Reply::Acknowledged(failed) if failed.len() == 2);
    assert_eq!(rig.counts(), [0; 4]);
}

#[test]
fn resumed_session_gets_no_further_records() {
    let mut rig = Rig::new(QueueSettings::default(), 1);
    let (old, new, held) = (SessionId(1), Some(SessionId(2)), Vec::new());
    rig.call(Request::Resume { old, new, held });
    let acquire = rig.acquire(1, 1);
    let late = rig.send(Request::Acquire(acquire));
    assert_eq!(rig.reply(late), Some(Err(crate::refusals::resumed())));
    assert_eq!(rig.receive(2, 1).records(), [(0, 1)]);
}

#[test]
fn second_copy_of_a_dead_letter_opens_no_accepted_record() {
    let dead_letter_topic = "dead".parse().ok();
    let mut rig = Rig::new(
        QueueSettings {
            dead_letter_topic,
            ..QueueSettings::default()
        },
        1,
    );
    let got = rig.receive(1, 1);
    assert!(rig.ack(&got, 0, REJECT));
    let job = rig.copies.take().unwrap().job;
    let copies = vec![(Offset(0), CopyResult::Written(PartitionIndex(0), Offset(0)))];
    rig.submit(Command::DeadLettersWritten {
        place: place(),
        job,
        copies,
        error: None,
    });
    let reopen = Request::Reopen(vec![(place().partition, Offset(0), Labels::default())]);
    assert_eq!(rig.call(reopen.clone()), Reply::Acknowledged(Vec::new()));
    let got = rig.receive(1, 1);
    assert!(rig.ack(&got, 0, Outcome::Accept));
    rig.fail_over(0);
    let reply = rig.call(reopen);
    assert_matches!(&reply, Reply::Acknowledged(all) if all[0].1.code == ErrorCode::InvalidRecordState);
    assert_eq!(rig.phase(0), Phase::Done(Some(Disposition::Accepted)));
}

#[test]
fn redriven_record_is_remembered_although_its_death_was_forgotten() {
    let settings = QueueSettings {
        dead_letter_topic: "dead".parse().ok(),
        ..QueueSettings::default()
    };
    let limits = Limits {
        finished_entries: 2,
        ..Limits::default()
    };
    let mut rig = Rig::with_limits(settings, limits, 5);
    let kill = |rig: &mut Rig, offset| {
        rig.pass(SECOND);
        let got = rig.receive(1, 1);
        assert!(rig.ack(&got, offset, REJECT));
        let job = rig.copies.take().unwrap().job;
        let written = CopyResult::Written(PartitionIndex(0), Offset(offset));
        rig.submit(Command::DeadLettersWritten {
            place: place(),
            job,
            copies: vec![(Offset(offset), written)],
            error: None,
        });
    };
    for offset in 0..4 {
        kill(&mut rig, offset);
    }
    let reopen = Request::Reopen(vec![(place().partition, Offset(0), Labels::default())]);
    assert_eq!(rig.call(reopen.clone()), Reply::Acknowledged(Vec::new()));
    rig.pass(SECOND);
    let got = rig.receive(1, 1);
    assert!(rig.ack(&got, 0, Outcome::Accept));
    kill(&mut rig, 4);
    let reply = rig.call(reopen);
    assert_matches!(&reply, Reply::Acknowledged(all) if all.len() == 1);
}

#[test]
fn backoff_follows_the_end_of_a_lock_and_keeps_the_receipt() {
    let backoff = 200 * SECOND;
    let mut rig = Rig::new(
        QueueSettings {
            backoff,
            ..QueueSettings::default()
        },
        1,
    );
    let is_due_in = |rig: &mut Rig, seconds: u32| {
        rig.pass((seconds - 1) * SECOND);
        assert_eq!((rig.phase(0), rig.counts()), (Phase::Delayed, [0, 0, 1, 0]));
        assert_eq!(rig.receive(2, 1).records(), []);
        rig.pass(SECOND);
        assert_eq!(rig.counts(), [1, 0, 0, 0]);
    };
    rig.receive(1, 1);
    rig.pass(LOCK);
    is_due_in(&mut rig, 200);
    let got = rig.receive(1, 1);
    assert!(rig.ack(
        &got,
        0,
        Outcome::Renew {
            lock: Some(Duration::ZERO)
        }
    ));
    is_due_in(&mut rig, 400);
    rig.receive(1, 1);
    rig.pass(LOCK + backoff);
    rig.fail_over(0);
    is_due_in(&mut rig, 600);
    let got = rig.receive(1, 1);
    rig.pass(LOCK + SECOND);
    assert!(rig.ack(&got, 0, Outcome::Accept));
    assert_eq!(rig.counts(), [0; 4]);
}

#[test]
fn sqs_deletes_with_the_receipt_of_any_delivery() {
    let mut rig = Rig::new(QueueSettings::default(), 1);
    let first = rig.receive(1, 1);
    rig.pass(LOCK);
    let second = rig.receive(2, 1);
    assert!(!rig.ack(&first, 0, Outcome::Accept));
    assert!(rig.ack(&first, 0, Outcome::Delete));
    assert_eq!(rig.counts(), [0; 4]);
    assert!(rig.ack(&second, 0, Outcome::Delete));
}

#[test]
fn lower_limit_leaves_a_released_record_one_delivery() {
    let mut rig = Rig::new(QueueSettings::default(), 1);
    for _ in 0..3 {
        let got = rig.receive(1, 1);
        assert!(rig.ack(&got, 0, RELEASE));
    }
    let settings = QueueSettings {
        delivery_limit: Some(2),
        ..QueueSettings::default()
    };
    rig.follow(metadata(12, Some(settings)));
    let got = rig.receive(1, 1);
    assert_eq!(got.records(), [(0, 4)]);
    assert!(rig.ack(&got, 0, RELEASE));
    assert_eq!(rig.counts(), [0, 0, 0, 1]);
}
