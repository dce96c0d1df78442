//! One test for each way to break an invariant. Each must fail with its mutant.

use std::assert_matches;
use std::time::Duration;

use tidelog_cluster::queue::QueueSettings;
use tidelog_cluster::{Change, level};
use tidelog_types::{ErrorCode, LeaderEpoch, Offset, PartitionIndex, Refusal};

use super::rig::{LOCK, Rig, place};
use super::{REJECT, RELEASE};
use crate::command::{CopyResult, DeadAction, DeadLetters, Outcome};
use crate::dispatch::{self, Coverage};
use crate::holds::Holds;
use crate::record::Disposition;
use crate::report::Phase;
use crate::scan::{Run, ScanResult};
use crate::{Command, Labels, Reply, Request, SessionId, Span};

const SECOND: Duration = Duration::from_secs(1);

fn rig(records: u64) -> Rig {
    Rig::new(QueueSettings::default(), records)
}

#[test]
fn q1_offset_beyond_the_read_is_handed_out_again() {
    let mut rig = rig(3);
    let got = rig.receive(1, 3);
    let coverage = Coverage {
        log_start: Offset(0),
        until: Offset(2),
        is_full: false,
    };
    for request in dispatch::settle(
        (got.grant, &got.acquired),
        place().partition,
        &[Offset(0)],
        Some(coverage),
    ) {
        assert_eq!(rig.call(request), Reply::Acknowledged(Vec::new()));
    }
    let paused = rig.receive(2, 3);
    assert!(paused.records().is_empty() && paused.acquired.hindrance.is_some());
    rig.pass(SECOND);
    assert_eq!(rig.receive(2, 3).records(), [(2, 1)]);
}

#[test]
fn q2_late_scan_revives_no_accepted_record() {
    let mut rig = rig(1);
    let got = rig.receive(1, 1);
    assert!(rig.ack(&got, 0, Outcome::Accept));
    let run = Run {
        span: Span::of(Offset(0)),
        visible_at_ms: 0,
        expires_at_ms: None,
        labels: Labels::default(),
    };
    let found = ScanResult {
        next: Offset(1),
        runs: vec![run],
        ..ScanResult::empty(Offset(0), rig.leader)
    };
    let (job, _) = rig.scan.clone().unwrap();
    rig.submit(Command::TakeOver {
        place: place(),
        job,
        result: Ok(found),
    });
    assert_eq!(rig.receive(1, 1).records(), []);
}

#[test]
fn q2_accept_is_confirmed_only_when_replicated() {
    let mut rig = rig(1);
    let got = rig.receive(1, 1);
    rig.replicates = false;
    let requests = [0, 1].map(|_| rig.send(got.ack(0, Outcome::Accept)));
    assert_eq!(requests.map(|id| rig.reply(id)), [None, None]);
    rig.fail_over(0);
    assert_eq!(rig.phase(0), Phase::Acquired);
    assert!(rig.ack(&got, 0, Outcome::Accept) && rig.ack(&got, 0, Outcome::Accept));
}

#[test]
fn q2_end_goes_back_only_if_the_log_diverged() {
    let mut rig = rig(3);
    let got = rig.receive(1, 3);
    assert!(rig.ack(&got, 2, Outcome::Accept));
    rig.leader.high_watermark = Offset(1);
    rig.run();
    rig.publish(1);
    assert_eq!(rig.receive(2, 9).records(), [(3, 1)]);

    (rig.leader.high_watermark, rig.leader.end_of_epoch) = (Offset(1), Offset(1));
    rig.run();
    rig.publish(1);
    assert_eq!(
        (rig.counts(), rig.receive(2, 9).records()),
        ([1, 1, 0, 0], vec![(1, 1)])
    );
}

#[test]
fn q3_late_end_of_a_session_spares_its_successor() {
    let mut rig = rig(3);
    rig.receive(1, 3);
    let (old, held) = (SessionId(1), vec![(place().partition, Offset(1))]);
    assert_eq!(
        rig.call(Request::Resume {
            old,
            new: Some(SessionId(2)),
            held
        }),
        Reply::Changed(1)
    );
    rig.call(Request::Resume {
        old,
        new: None,
        held: Vec::new(),
    });
    assert_eq!(rig.receive(3, 3).records(), [(0, 1), (2, 1)]);
    rig.call(Request::Resume {
        old: SessionId(2),
        new: None,
        held: Vec::new(),
    });
    assert_eq!(rig.receive(3, 3).records(), [(1, 2)]);
}

#[test]
fn q3_resumption_survives_lost_and_late_attempts() {
    let mut rig = rig(2);
    let old = SessionId(100);
    rig.receive(old.0, 2);
    let resume = |rig: &mut Rig, attempt| {
        let held = [0, 1].map(|at| (place().partition, Offset(at))).to_vec();
        let new = old.successor(attempt);
        rig.call(Request::Resume { old, new, held })
    };
    // The worker does not get the first answer. Its second attempt arrives after the third.
    assert_eq!(resume(&mut rig, 1), Reply::Changed(2));
    assert_eq!(resume(&mut rig, 3), Reply::Changed(2));
    assert_eq!(resume(&mut rig, 2), Reply::Changed(0));
    for old in (100..103).map(SessionId) {
        let (new, held) = (None, Vec::new());
        rig.call(Request::Resume { old, new, held });
    }
    assert_eq!(rig.counts(), [0, 2, 0, 0]);
}

#[test]
fn q6_release_keeps_its_delay_after_the_session_has_ended() {
    let mut rig = rig(1);
    let got = rig.receive(1, 1);
    let (old, new, held) = (SessionId(1), None, Vec::new());
    rig.call(Request::Resume { old, new, held });
    let (delay, reason) = (Some(LOCK), None);
    assert!(rig.ack(&got, 0, Outcome::Release { delay, reason }));
    assert_eq!(rig.counts(), [0, 0, 1, 0]);
    rig.pass(LOCK);
    assert_eq!(rig.receive(2, 1).records(), [(0, 2)]);
}

#[test]
fn q3_deposed_coordinator_confirms_no_resumption() {
    let mut rig = rig(1);
    rig.replicates = false;
    let (old, held) = (SessionId(1), vec![(place().partition, Offset(0))]);
    let new = Some(SessionId(2));
    let request = rig.send(Request::Resume { old, new, held });
    assert_eq!(rig.reply(request), None);
    rig.replicates = true;
    rig.run();
    assert_eq!(rig.reply(request), Some(Ok(Reply::Changed(0))));
}

#[test]
fn q3_lock_outlasts_a_successor_whose_clock_is_ahead() {
    let mut rig = rig(1);
    rig.receive(1, 1);
    rig.fail_over(120_000);
    rig.pass(LOCK.saturating_sub(SECOND));
    assert_eq!(rig.receive(2, 1).records(), []);
    rig.pass(SECOND);
    assert_eq!(rig.receive(2, 1).records().len(), 1);
}

#[test]
fn q4_running_delivery_counts_after_a_failover() {
    let mut rig = rig(1);
    rig.receive(1, 1);
    rig.fail_over(0);
    rig.pass(LOCK);
    assert_eq!(rig.receive(2, 1).records(), [(0, 2)]);
}

#[test]
fn q4_repeated_request_gets_the_same_records() {
    let mut rig = rig(4);
    let acquire = rig.acquire(1, 2);
    rig.receive_by(acquire.clone());
    rig.fail_over(0);
    assert_eq!(rig.receive_by(acquire).records(), [(0, 1), (1, 1)]);
}

#[test]
fn q5_receipt_from_before_a_redrive_changes_nothing() {
    let mut rig = rig(1);
    let old = rig.receive(1, 1);
    assert!(rig.ack(&old, 0, REJECT) && rig.ack(&old, 0, REJECT));
    assert_eq!(
        rig.call(Request::Dead(DeadAction::Redrive, None)),
        Reply::Changed(1)
    );
    assert_eq!(rig.receive(2, 1).records(), [(0, 1)]);
    assert!(!rig.ack(&old, 0, Outcome::Accept));
    assert_eq!(rig.phase(0), Phase::Acquired);
}

#[test]
fn q6_delay_survives_a_failover() {
    let mut rig = rig(1);
    let got = rig.receive(1, 1);
    assert!(rig.ack(
        &got,
        0,
        Outcome::Release {
            delay: Some(60 * SECOND),
            reason: None
        }
    ));
    rig.fail_over(0);
    rig.pass(59 * SECOND);
    assert_eq!(rig.receive(1, 1).records(), []);
    rig.pass(SECOND);
    assert_eq!(rig.receive(1, 1).records(), [(0, 2)]);
}

#[test]
fn q8_refused_dead_letter_stays_and_holds_up_no_other() {
    let dead_letter_topic = Some("dead".parse().unwrap());
    let mut rig = Rig::new(
        QueueSettings {
            dead_letter_topic,
            ..QueueSettings::default()
        },
        2,
    );
    let got = rig.receive(1, 2);
    assert!(rig.ack(&got, 0, REJECT) && rig.ack(&got, 1, REJECT));
    let finish = |rig: &mut Rig, offset, result: Option<CopyResult>| {
        let DeadLetters { job, letters, .. } = rig.copies.take().expect("a job");
        assert!(letters.iter().map(|letter| letter.offset.0).eq([offset]));
        let error =
            (result == Some(CopyResult::Refused)).then(|| Refusal::new(ErrorCode::MessageTooLarge, "large"));
        let copies = result
            .map(|result| (Offset(offset), result))
            .into_iter()
            .collect();
        rig.submit(Command::DeadLettersWritten {
            place: place(),
            job,
            copies,
            error,
        });
    };
    let written = Some(CopyResult::Written(PartitionIndex(0), Offset(7)));
    finish(&mut rig, 0, dispatch::failed_copy(true));
    finish(&mut rig, 1, written);
    assert_eq!(
        rig.phase(1),
        Phase::Done(Some(Disposition::DeadLetter(PartitionIndex(0), Offset(7))))
    );
    assert!(rig.counts() == [0, 0, 0, 1] && rig.report().partitions[0].hindrance.is_some());
    rig.pass(60 * SECOND);
    finish(&mut rig, 0, written);
    assert!(rig.counts() == [0; 4] && rig.report().partitions[0].hindrance.is_none());
}

#[test]
fn q9_last_repetition_goes_alone_to_an_empty_session() {
    let mut rig = Rig::new(with_deliveries(2), 4);
    rig.receive(3, 1);
    rig.pass(LOCK / 2);
    let got = rig.receive(1, 1);
    rig.pass(LOCK / 2);
    assert_eq!(
        rig.receive(1, 9).records(),
        [],
        "the only session must become empty"
    );
    assert!(rig.ack(&got, 1, Outcome::Accept));
    assert_eq!(rig.receive(1, 9).records(), [(0, 2)]);
    assert_eq!(rig.receive(1, 9).records(), []);
    assert_eq!(rig.receive(2, 9).records(), [(2, 1), (3, 1)]);
    rig.pass(LOCK);
    assert_eq!(rig.counts(), [2, 0, 0, 1]);
}

fn with_deliveries(limit: u32) -> QueueSettings {
    QueueSettings {
        delivery_limit: Some(limit),
        ..QueueSettings::default()
    }
}

#[test]
fn last_repetition_of_a_released_record_stops_no_other() {
    let mut rig = Rig::new(with_deliveries(2), 3);
    rig.change(Change::FeatureLevel(level::SEVENTH));
    let got = rig.receive(1, 2);
    assert!(rig.ack(&got, 0, RELEASE));
    rig.fail_over(0);
    assert_eq!(rig.receive(1, 9).records(), [(0, 2), (2, 1)]);
    rig.publish(1);
    assert_eq!(rig.receive(1, 9).records(), [(3, 1)]);
}

#[test]
fn record_stays_suspect_after_a_release_and_its_worker_shows_as_drained() {
    let mut rig = Rig::new(with_deliveries(3), 2);
    rig.change(Change::FeatureLevel(level::SEVENTH));
    rig.receive(3, 1);
    rig.pass(LOCK);
    let got = rig.receive(1, 2);
    let is_drained = |rig: &mut Rig| {
        let mut acquire = rig.acquire(1, 9);
        acquire.wait = LOCK / 4;
        let waiting = rig.send(Request::Acquire(acquire));
        assert_eq!(rig.reply(waiting), None);
        let is_drained = rig.report().workers.iter().any(|worker| worker.is_drained);
        rig.pass(LOCK / 4);
        is_drained
    };
    assert!(!is_drained(&mut rig));
    // A repeated release counts once.
    assert!(rig.ack(&got, 0, RELEASE) && rig.ack(&got, 0, RELEASE));
    assert!(is_drained(&mut rig));
    assert!(rig.ack(&got, 1, Outcome::Accept));
    assert_eq!(rig.receive(1, 9).records(), [(0, 3)]);
    assert!(is_drained(&mut rig));
}

#[test]
fn q11_waiting_worker_gets_a_record_whose_lock_ends() {
    let mut rig = rig(1);
    rig.receive(1, 1);
    let mut acquire = rig.acquire(2, 1);
    acquire.wait = 10 * LOCK;
    let waiting = rig.send(Request::Acquire(acquire));
    assert_eq!(rig.reply(waiting), None);
    rig.pass(LOCK);
    assert_matches!(rig.reply(waiting), Some(Ok(Reply::Handout(got))) if got.ranges[0].delivery == 2);
}

#[test]
fn q12_redrive_opens_no_record_that_retention_may_delete() {
    let (mut rig, partition) = (rig(4), place().partition);
    let got = rig.receive(1, 3);
    assert!((0..3).all(|offset| rig.ack(&got, offset, Outcome::Accept)));
    let hold = |rig: &mut Rig, until| rig.call(Request::Hold(partition, Offset(until)));
    let reopens = |rig: &mut Rig, offset| {
        rig.call(Request::Reopen(vec![(
            partition,
            Offset(offset),
            Labels::default(),
        )])) == Reply::Acknowledged(Vec::new())
    };
    assert_eq!(hold(&mut rig, 1), Reply::Hold(Offset(1)));
    rig.fail_over(0);
    assert!(!reopens(&mut rig, 0));
    assert!(reopens(&mut rig, 2));
    assert_eq!(hold(&mut rig, 4), Reply::Hold(Offset(2)));
    assert_eq!(rig.receive(1, 3).records(), [(2, 1), (3, 1)]);
}

#[test]
fn q12_answer_serves_once_and_not_after_a_new_start() {
    let mut holds = Holds::default();
    let (partition, queues, epoch) = (place().partition, [place().queue], LeaderEpoch(0));
    let ask = |holds: &mut Holds| {
        let number = holds.ask(partition, epoch, queues.to_vec());
        holds.answer(partition, number, Some(Offset(1)));
    };
    ask(&mut holds);
    holds.discard(partition);
    assert_eq!(holds.take(partition, epoch, &queues), None);
    ask(&mut holds);
    assert_eq!(holds.take(partition, epoch, &queues), Some(Offset(1)));
    assert_eq!(holds.take(partition, epoch, &queues), None);
}

#[cfg(feature = "mutants")]
#[test]
fn each_mutant_fails_its_test() {
    use tidelog_types::mutant::{Mutant, switch_here};
    let tests: [(Mutant, fn()); 15] = [
        (
            Mutant::ReadWithoutScanEpoch,
            super::ahead::q2_read_leaves_out_the_record_that_replaced_a_granted_one,
        ),
        (
            Mutant::AcceptUnread,
            q1_offset_beyond_the_read_is_handed_out_again,
        ),
        (Mutant::TakeOverAnywhere, q2_late_scan_revives_no_accepted_record),
        (
            Mutant::RespondBeforeReplicated,
            q2_accept_is_confirmed_only_when_replicated,
        ),
        (
            Mutant::RewindToHighWatermark,
            q2_end_goes_back_only_if_the_log_diverged,
        ),
        (
            Mutant::ReleaseByMember,
            q3_late_end_of_a_session_spares_its_successor,
        ),
        (
            Mutant::TrustStoredTime,
            q3_lock_outlasts_a_successor_whose_clock_is_ahead,
        ),
        (
            Mutant::ForgetRunningDeliveries,
            q4_running_delivery_counts_after_a_failover,
        ),
        (Mutant::GrantTwice, q4_repeated_request_gets_the_same_records),
        (
            Mutant::ReceiptByCount,
            q5_receipt_from_before_a_redrive_changes_nothing,
        ),
        (Mutant::ForgetStoredTimes, q6_delay_survives_a_failover),
        (
            Mutant::RemoveBeforeWritten,
            q8_refused_dead_letter_stays_and_holds_up_no_other,
        ),
        (
            Mutant::BatchLastDelivery,
            q9_last_repetition_goes_alone_to_an_empty_session,
        ),
        (
            Mutant::ForgetToWake,
            q11_waiting_worker_gets_a_record_whose_lock_ends,
        ),
        (
            Mutant::KeepOldHold,
            q12_redrive_opens_no_record_that_retention_may_delete,
        ),
    ];
    for (mutant, test) in tests {
        test();
        switch_here(Some(mutant));
        let broken = std::panic::catch_unwind(test);
        switch_here(None);
        assert!(broken.is_err(), "{mutant:?} went unnoticed");
    }
}
