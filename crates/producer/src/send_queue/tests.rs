use super::*;

mod model;

/// A broker's error code, or `None` for a broken stream.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Error(Option<ErrorCode>);

impl Cause for Error {
    fn code(&self) -> Option<ErrorCode> {
        self.0
    }

    fn is_retriable(&self) -> bool {
        self.0.is_none_or(ErrorCode::is_retriable)
    }
}

const DEADLINE: Duration = Duration::from_mins(2);

fn settings(idempotent: bool) -> SendQueueSettings {
    SendQueueSettings {
        idempotent,
        max_in_flight: 5,
    }
}

fn identity(epoch: u16) -> Identity {
    Identity {
        id: ProducerId(7),
        epoch: ProducerEpoch(epoch),
    }
}

fn queue() -> SendQueue<Error> {
    SendQueue::new(settings(true), Some(identity(0)))
}

fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

/// A batch of ten records.
fn batch(id: BatchId) -> NewBatch {
    NewBatch {
        id,
        record_count: 10,
        deadline: DEADLINE,
    }
}

fn sent(batch: BatchId, epoch: u16, sequence: i32) -> Effect<Error> {
    let Identity { id, epoch } = identity(epoch);
    let base_sequence = Sequence::from_wire(sequence).unwrap();
    Effect::Send {
        batch,
        stamp: Some(ProducerStamp {
            id,
            epoch,
            base_sequence,
        }),
    }
}

fn complete(batch: BatchId, base_offset: u64) -> Effect<Error> {
    Effect::Complete { batch, base_offset }
}

fn stored(base_offset: u64) -> AttemptOutcome<Error> {
    AttemptOutcome::Stored { base_offset }
}

fn refusal(code: ErrorCode) -> Error {
    Error(Some(code))
}

fn refused(code: ErrorCode) -> AttemptOutcome<Error> {
    let error = refusal(code);
    AttemptOutcome::Refused {
        error,
        at_once: false,
    }
}

fn lost() -> AttemptOutcome<Error> {
    AttemptOutcome::Lost { error: Error(None) }
}

/// Returns a queue that has sent batches `0..count`.
fn queue_with(count: u64) -> SendQueue<Error> {
    let mut queue = queue();
    for id in 0..count {
        assert_eq!(queue.send(batch(id)), sent(id, 0, id as i32 * 10));
    }
    queue
}

/// Returns the failed batches, each with its error code (`None` for a timeout) and whether it may
/// have been written.
fn failures(effects: &[Effect<Error>]) -> Vec<(BatchId, Option<ErrorCode>, bool)> {
    let failure = |effect: &Effect<Error>| match effect {
        Effect::Fail {
            batch,
            why: FailureReason::TimedOut { .. },
            maybe_written,
        } => Some((*batch, None, *maybe_written)),
        Effect::Fail {
            batch,
            why: FailureReason::Refused(error),
            maybe_written,
        } => Some((*batch, error.code(), *maybe_written)),
        _ => None,
    };
    effects.iter().filter_map(failure).collect()
}

#[test]
fn sixth_batch_waits_for_first() {
    let mut queue = queue_with(5);
    assert!(!queue.takes_more(ms(0)));
    // Batch 0 is still outstanding, so the queue is full: the broker remembers only five batches.
    assert_eq!(queue.attempt_ended(1, stored(10), ms(1)), [complete(1, 10)]);
    assert!(!queue.takes_more(ms(1)));
    assert_eq!(queue.attempt_ended(0, stored(0), ms(1)), [complete(0, 0)]);
    assert!(queue.takes_more(ms(1)));
    assert_eq!(queue.send(batch(5)), sent(5, 0, 50));
    assert_eq!(queue.send(batch(6)), sent(6, 0, 60));
    assert!(!queue.takes_more(ms(1)));
}

#[test]
fn nothing_is_sent_without_identity() {
    let mut queue = SendQueue::<Error>::new(settings(true), None);
    assert!(queue.needs_identity() && !queue.takes_more(ms(0)));
    queue.set_identity(identity(0));
    assert!(queue.takes_more(ms(0)));
    let plain = SendQueue::<Error>::new(settings(false), None);
    assert!(plain.takes_more(ms(0)));
}

#[test]
fn partial_batch_goes_when_idle_or_after_response() {
    let mut queue = queue();
    assert!(queue.takes_partial());
    queue.send(batch(0));
    assert!(!queue.takes_partial());
    queue.send(batch(1));
    queue.attempt_ended(0, stored(0), ms(1));
    assert!(queue.takes_partial());
    queue.send(batch(2));
    assert!(!queue.takes_partial());
}

#[test]
fn a_retry_keeps_stamps_and_order() {
    let mut queue = queue_with(3);
    let none: [Effect<Error>; 0] = [];
    assert_eq!(
        queue.attempt_ended(0, refused(ErrorCode::NotLeaderOrFollower), ms(0)),
        none
    );
    assert_eq!(
        queue.attempt_ended(1, refused(ErrorCode::OutOfOrderSequenceNumber), ms(0)),
        none
    );
    assert_eq!(queue.next_wake(ms(0)), Some(ms(20)));
    assert_eq!(queue.resend(ms(19)), none);
    assert!(!queue.takes_more(ms(20)));
    // Batch 2 is still in flight, but that does not keep batches 0 and 1 from being resent.
    assert_eq!(queue.resend(ms(20)), [sent(0, 0, 0), sent(1, 0, 10)]);
    assert_eq!(
        queue.attempt_ended(2, refused(ErrorCode::OutOfOrderSequenceNumber), ms(21)),
        none
    );
    assert_eq!(queue.resend(ms(21)), [sent(2, 0, 20)]);
    let answers = [0, 1, 2].map(|id| queue.attempt_ended(id, stored(id * 10), ms(22)));
    assert_eq!(
        answers.concat(),
        [complete(0, 0), complete(1, 10), complete(2, 20)]
    );
    assert!(queue.is_empty());
}

#[test]
fn out_of_order_batch_waits_for_predecessor_retry() {
    let mut queue = queue_with(2);
    queue.attempt_ended(1, refused(ErrorCode::OutOfOrderSequenceNumber), ms(0));
    // Batch 0 has not been resent since batch 1 was refused, so resending batch 1 now would only
    // fail again.
    assert_eq!(queue.resend(ms(1)), []);
    queue.attempt_ended(0, refused(ErrorCode::NotEnoughReplicas), ms(1));
    assert_eq!(queue.resend(ms(30)), [sent(0, 0, 0), sent(1, 0, 10)]);
}

#[test]
fn backoff_grows_and_new_leader_cancels_it() {
    let mut queue = queue_with(1);
    for (at, pause) in [(0, 20), (20, 40), (60, 80)] {
        queue.attempt_ended(0, refused(ErrorCode::NotEnoughReplicas), ms(at));
        assert_eq!(queue.resend(ms(at + pause - 1)), []);
        assert_eq!(queue.resend(ms(at + pause)), [sent(0, 0, 0)]);
    }
    queue.attempt_ended(0, lost(), ms(140));
    queue.leader_changed();
    assert_eq!(queue.resend(ms(140)), [sent(0, 0, 0)]);
    assert_eq!(queue.attempt_ended(0, stored(4), ms(150)), [complete(0, 4)]);
    queue.send(batch(1));
    queue.attempt_ended(1, refused(ErrorCode::NotEnoughReplicas), ms(150));
    assert_eq!(queue.next_wake(ms(150)), Some(ms(170)));
    // Once the backoff has ended, the next wake-up is the deadline. Returning the past backoff time
    // would make the timer fire in a busy loop.
    assert_eq!(queue.next_wake(ms(170)), Some(DEADLINE));
}

#[test]
fn leader_hint_skips_backoff_only_twice() {
    let mut queue = queue_with(1);
    let hint = || AttemptOutcome::Refused {
        error: refusal(ErrorCode::NotLeaderOrFollower),
        at_once: true,
    };
    for _ in 0..2 {
        queue.attempt_ended(0, hint(), ms(5));
        assert_eq!(queue.resend(ms(5)), [sent(0, 0, 0)]);
    }
    queue.attempt_ended(0, hint(), ms(5));
    assert_eq!(queue.resend(ms(5)), []);
}

#[test]
fn lost_stream_resends_all_batches_unchanged() {
    let mut queue = queue_with(3);
    for id in 0..3 {
        assert_eq!(queue.attempt_ended(id, lost(), ms(0)), []);
    }
    // The three batches were lost with the same stream, so the backoff counts only one failure.
    assert_eq!(queue.next_wake(ms(0)), Some(ms(20)));
    assert_eq!(
        queue.resend(ms(20)),
        [sent(0, 0, 0), sent(1, 0, 10), sent(2, 0, 20)]
    );
}

#[test]
fn unknown_producer_raises_epoch_and_renumbers() {
    let mut queue = queue_with(2);
    assert_eq!(
        queue.attempt_ended(0, refused(ErrorCode::UnknownProducerId), ms(0)),
        []
    );
    assert!(!queue.takes_more(ms(0)));
    // The epoch is raised only once no attempt is in flight.
    assert_eq!(
        queue.attempt_ended(1, refused(ErrorCode::UnknownProducerId), ms(1)),
        [Effect::RaiseEpoch(identity(0))]
    );
    assert_eq!(queue.resend(ms(1)), []);
    queue.set_identity(identity(1));
    assert_eq!(queue.resend(ms(2)), [sent(0, 1, 0), sent(1, 1, 10)]);
    assert_eq!(queue.attempt_ended(0, stored(50), ms(3)), [complete(0, 50)]);
    assert_eq!(queue.send(batch(2)), sent(2, 1, 20));
}

#[test]
fn sequence_error_is_final_only_at_head() {
    let mut queue = queue_with(2);
    // Responses may arrive in any order. The broker refused batch 1 before batch 0 was retried, but
    // that refusal arrives last.
    queue.attempt_ended(0, refused(ErrorCode::NotLeaderOrFollower), ms(0));
    assert_eq!(queue.resend(ms(20)), [sent(0, 0, 0)]);
    assert_eq!(queue.attempt_ended(0, stored(0), ms(21)), [complete(0, 0)]);
    assert_eq!(
        queue.attempt_ended(1, refused(ErrorCode::OutOfOrderSequenceNumber), ms(22)),
        []
    );
    assert_eq!(queue.resend(ms(22)), [sent(1, 0, 10)]);
    assert_eq!(
        queue.attempt_ended(1, refused(ErrorCode::OutOfOrderSequenceNumber), ms(23)),
        [Effect::RaiseEpoch(identity(0))]
    );
}

#[test]
fn batches_after_unappended_batch_are_void() {
    let mut queue = queue_with(3);
    let effects = queue.attempt_ended(0, refused(ErrorCode::MessageTooLarge), ms(0));
    let too_large = Some(ErrorCode::MessageTooLarge);
    assert_eq!(failures(&effects), [(0, too_large, false)]);
    // Batch 1's response is lost, but it cannot have been appended, because batch 0 was not.
    assert_eq!(queue.attempt_ended(1, lost(), ms(1)), []);
    assert_eq!(
        queue.attempt_ended(2, refused(ErrorCode::OutOfOrderSequenceNumber), ms(2)),
        [Effect::RaiseEpoch(identity(0))]
    );
    queue.set_identity(identity(1));
    assert_eq!(queue.resend(ms(2)), [sent(1, 1, 0), sent(2, 1, 10)]);
}

fn split(parts: &[(BatchId, u32)]) -> AttemptOutcome<Error> {
    let part = |&(id, record_count): &(BatchId, u32)| Part { id, record_count };
    AttemptOutcome::Split {
        error: refusal(ErrorCode::MessageTooLarge),
        into: parts.iter().map(part).collect(),
    }
}

fn replaced(batch: BatchId) -> Effect<Error> {
    let error = refusal(ErrorCode::MessageTooLarge);
    Effect::Split { batch, error }
}

#[test]
fn split_keeps_position_and_renumbers_later_batches() {
    let mut queue = queue_with(3);
    queue.attempt_ended(0, stored(0), ms(0));
    assert_eq!(
        queue.attempt_ended(1, split(&[(7, 4), (8, 5)]), ms(0)),
        [replaced(1)]
    );
    assert_eq!(queue.resend(ms(0)), []);
    let raise = [Effect::RaiseEpoch(identity(0))];
    assert_eq!(
        queue.attempt_ended(2, refused(ErrorCode::OutOfOrderSequenceNumber), ms(0)),
        raise
    );
    queue.set_identity(identity(1));
    assert_eq!(queue.resend(ms(0)), [sent(7, 1, 0), sent(8, 1, 4), sent(2, 1, 9)]);
}

#[test]
fn split_parts_respect_in_flight_limit() {
    let mut queue = SendQueue::new(settings(false), None);
    queue.send(batch(0));
    let parts: Vec<_> = (1..=8).map(|id| (id, 1)).collect();
    assert_eq!(queue.attempt_ended(0, split(&parts), ms(0)), [replaced(0)]);
    let plain = |batch| Effect::Send { batch, stamp: None };
    assert_eq!(queue.resend(ms(0)), [1, 2, 3, 4, 5].map(plain));
    queue.attempt_ended(2, stored(1), ms(1));
    assert_eq!(queue.resend(ms(1)), []);
    queue.attempt_ended(1, stored(0), ms(1));
    assert_eq!(queue.resend(ms(1)), [6, 7].map(plain));
    assert!(!queue.takes_more(ms(1)));
}

#[test]
fn possibly_written_batch_is_not_split() {
    let mut queue = queue_with(1);
    queue.attempt_ended(0, lost(), ms(0));
    queue.resend(ms(20));
    let effects = queue.attempt_ended(0, split(&[(1, 5), (2, 5)]), ms(21));
    assert_eq!(failures(&effects), [(0, Some(ErrorCode::MessageTooLarge), true)]);
}

#[test]
fn possibly_written_batch_is_never_renumbered() {
    let mut queue = queue_with(3);
    for id in 0..2 {
        queue.attempt_ended(id, lost(), ms(0));
    }
    queue.attempt_ended(2, refused(ErrorCode::NotLeaderOrFollower), ms(0));
    queue.entries[0].deadline = ms(10);
    // Batch 0 expires without a response. Batch 1 is retried with its old sequence, to learn
    // whether it is in the log.
    assert_eq!(failures(&queue.expire(ms(10))), [(0, None, true)]);
    assert_eq!(queue.resend(ms(20)), [sent(1, 0, 10)]);
    let effects = queue.attempt_ended(1, refused(ErrorCode::OutOfOrderSequenceNumber), ms(21));
    let out_of_order = Some(ErrorCode::OutOfOrderSequenceNumber);
    assert_eq!(failures(&effects), [(1, out_of_order, true)]);
    assert_eq!(effects[1..], [Effect::RaiseEpoch(identity(0))]);
    queue.set_identity(identity(1));
    assert_eq!(queue.resend(ms(21)), [sent(2, 1, 0)]);
}

#[test]
fn stored_batch_after_gap_completes() {
    let mut queue = queue_with(2);
    for id in 0..2 {
        queue.attempt_ended(id, lost(), ms(0));
    }
    queue.entries[0].deadline = ms(10);
    queue.expire(ms(10));
    queue.resend(ms(20));
    assert_eq!(
        queue.attempt_ended(1, stored(10), ms(21)),
        [complete(1, 10), Effect::RaiseEpoch(identity(0))]
    );
}

#[test]
fn expired_batch_stored_late_leaves_no_gap() {
    let mut queue = queue_with(2);
    assert_eq!(queue.next_wake(ms(0)), Some(DEADLINE));
    queue.entries[0].deadline = ms(10);
    assert_eq!(failures(&queue.expire(ms(10))), [(0, None, true)]);
    assert_eq!(queue.expire(ms(11)), []);
    assert_eq!(queue.attempt_ended(0, stored(0), ms(12)), []);
    assert_eq!(queue.attempt_ended(1, stored(10), ms(12)), [complete(1, 10)]);
    assert!(queue.takes_more(ms(12)));
}

#[test]
fn timeout_reports_whether_possibly_written() {
    let outcome = |answer: AttemptOutcome<Error>| {
        let mut queue = queue_with(1);
        queue.attempt_ended(0, answer, ms(0));
        failures(&queue.expire(DEADLINE))
    };
    let timed_out = |maybe_written| [(0, None, maybe_written)];
    assert_eq!(outcome(refused(ErrorCode::NotLeaderOrFollower)), timed_out(false));
    assert_eq!(outcome(refused(ErrorCode::NotEnoughReplicas)), timed_out(false));
    assert_eq!(
        outcome(refused(ErrorCode::NotEnoughReplicasAfterAppend)),
        timed_out(true)
    );
    assert_eq!(outcome(refused(ErrorCode::RequestTimedOut)), timed_out(true));
    assert_eq!(outcome(lost()), timed_out(true));
    assert_eq!(failures(&queue_with(1).expire(DEADLINE)), timed_out(true));
}

#[test]
fn definite_error_leaves_batch_unresolved() {
    let mut queue = queue_with(1);
    queue.attempt_ended(0, lost(), ms(0));
    queue.resend(ms(20));
    queue.attempt_ended(0, refused(ErrorCode::NotEnoughReplicas), ms(21));
    assert_eq!(failures(&queue.expire(DEADLINE)), [(0, None, true)]);
}

#[test]
fn a_timeout_names_the_last_failure() {
    let mut queue = queue_with(1);
    queue.attempt_ended(0, refused(ErrorCode::NotEnoughReplicas), ms(0));
    let last = Some(refusal(ErrorCode::NotEnoughReplicas));
    let failed = Effect::Fail {
        batch: 0,
        why: FailureReason::TimedOut { last },
        maybe_written: false,
    };
    assert_eq!(queue.expire(DEADLINE), [failed, Effect::RaiseEpoch(identity(0))]);
}

#[test]
fn duplicate_with_unknown_offset_leaves_no_gap() {
    let mut queue = queue_with(2);
    let effects = queue.attempt_ended(0, refused(ErrorCode::DuplicateSequenceNumber), ms(0));
    let duplicate = Some(ErrorCode::DuplicateSequenceNumber);
    assert_eq!(failures(&effects), [(0, duplicate, true)]);
    assert_eq!(queue.attempt_ended(1, stored(10), ms(0)), [complete(1, 10)]);
    assert!(queue.takes_more(ms(0)));
}

#[test]
fn abort_reports_possibly_written_batches() {
    let mut queue = queue_with(3);
    queue.attempt_ended(0, lost(), ms(0));
    queue.attempt_ended(1, refused(ErrorCode::NotEnoughReplicas), ms(0));
    assert_eq!(queue.abort(), [(0, true), (1, false), (2, true)]);
    assert!(queue.is_empty());
}

#[test]
fn non_idempotent_batch_is_retried_without_stamp() {
    let mut queue = SendQueue::new(settings(false), None);
    let plain = |batch| Effect::Send { batch, stamp: None };
    assert_eq!(queue.send(batch(0)), plain(0));
    assert_eq!(queue.send(batch(1)), plain(1));
    queue.attempt_ended(0, lost(), ms(0));
    assert_eq!(queue.resend(ms(20)), [plain(0)]);
    let effects = queue.attempt_ended(0, refused(ErrorCode::MessageTooLarge), ms(21));
    assert_eq!(failures(&effects), [(0, Some(ErrorCode::MessageTooLarge), true)]);
    // Without idempotence batches have no sequences, so there are no gaps.
    assert_eq!(effects.len(), 1);
    assert!(queue.takes_more(ms(21)));
}
