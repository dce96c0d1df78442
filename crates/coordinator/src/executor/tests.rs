//! Tests the executor with a machine that sums numbers. The tests play the role of the log.

use std::assert_matches;

use tidelog_types::ErrorCode;

use super::*;
use crate::machine::RefusalOutcome;

/// Commands of the test machine. `Add` appends its numbers as one batch. `AddEach` allows its
/// numbers to be split over several batches. `Due` is the command that the machine schedules
/// itself, and adds one number.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Command {
    Add(Vec<u64>),
    AddEach(Vec<u64>),
    Due(u64),
    Query,
    Gone,
}

#[derive(Debug, PartialEq, Eq)]
struct Decision {
    records: Vec<u64>,
    replies: Vec<Reply>,
    is_splittable: bool,
    /// True if this decision is a snapshot. Its record holds the current total, so applying it must
    /// not add to the total.
    is_copy: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Reply {
    Sum(u64),
    Refused(ErrorCode),
}

/// A machine whose state is the sum of all appended records.
#[derive(Debug, Default)]
struct Sum {
    total: u64,
    pending: VecDeque<(Offset, Vec<Reply>)>,
    end: Offset,
    due: Option<u64>,
    postponed: Vec<Command>,
    gone_count: usize,
    took: Duration,
    min_log_bytes: usize,
}

impl Machine for Sum {
    type Command = Command;
    type Record = u64;
    type Decision = Decision;
    type Effect = Reply;
    type Key = ();

    fn replay(&mut self, record: &u64) {
        self.total += record;
    }

    fn start(&mut self, end: Offset, _now: Now) {
        self.end = end;
    }

    fn decide(&self, command: &Command, _now: Now) -> Decision {
        let (records, is_splittable) = match command {
            Command::Add(numbers) => (numbers.clone(), false),
            Command::AddEach(numbers) => (numbers.clone(), true),
            Command::Due(number) => (vec![*number], false),
            Command::Query | Command::Gone => (Vec::new(), false),
        };
        let sum = Reply::Sum(self.total + records.iter().sum::<u64>());
        let replies = if *command == Command::Gone {
            Vec::new()
        } else {
            vec![sum]
        };
        Decision {
            records,
            replies,
            is_splittable,
            is_copy: false,
        }
    }

    fn records(decision: &Decision) -> &[u64] {
        &decision.records
    }

    fn is_splittable(decision: &Decision) -> bool {
        decision.is_splittable
    }

    fn first_records(mut decision: Decision, count: usize) -> Decision {
        decision.records.truncate(count);
        decision.replies.clear();
        decision
    }

    fn apply(&mut self, decision: Decision, end: Option<Offset>, _now: Now) {
        self.end = end.unwrap_or(self.end);
        if !decision.is_copy {
            self.total += decision.records.iter().sum::<u64>();
        }
        self.gone_count += usize::from(decision.records.is_empty() && decision.replies.is_empty());
        self.pending.push_back((self.end, decision.replies));
    }

    fn advance(&mut self, high_watermark: Offset) -> Vec<Reply> {
        let mut replies = Vec::new();
        while let Some((_, more)) = self.pending.pop_front_if(|(end, _)| *end <= high_watermark) {
            replies.extend(more);
        }
        replies
    }

    fn copy(&self, after: Option<&()>, _bytes: usize) -> (Decision, Option<()>) {
        assert_eq!(after, None, "there is one key");
        let copy = Decision {
            records: vec![self.total],
            replies: Vec::new(),
            is_splittable: true,
            is_copy: true,
        };
        (copy, None)
    }

    fn size_bytes(_record: &u64) -> usize {
        8
    }

    fn min_log_bytes(&self) -> usize {
        self.min_log_bytes
    }

    fn pending_count(&self) -> usize {
        self.pending.len()
    }

    fn due(&mut self, _now: Now) -> Option<Command> {
        self.due.take().map(Command::Due)
    }

    fn took(&mut self, elapsed: Duration, _now: Now) {
        self.took = elapsed;
    }

    fn postpone(&mut self, command: &Command, _now: Now) {
        self.postponed.push(command.clone());
    }

    fn next_deadline(&self) -> Duration {
        Duration::MAX
    }

    fn refused(_command: &Command, error: Refusal) -> RefusalOutcome<Self> {
        RefusalOutcome {
            effects: vec![Reply::Refused(error.code)],
            then: Some(Command::Gone),
        }
    }

    fn undelivered(_effect: &Reply) -> Option<Command> {
        Some(Command::Gone)
    }

    fn refusal(why: NotServed) -> Refusal {
        match why {
            NotServed::Log(error) => error,
            NotServed::TooLarge(why) => Refusal::new(ErrorCode::InvalidRequest, why),
            NotServed::NotHere | NotServed::Loading => Refusal::new(ErrorCode::NotCoordinator, ""),
        }
    }
}

const NOW: Now = Now {
    monotonic: Duration::ZERO,
    wall_ms: 0,
};

fn executor() -> Executor<Sum> {
    executor_with_log(usize::MAX)
}

/// Returns an executor that trims its log once it reaches `min_log_bytes`.
fn executor_with_log(min_log_bytes: usize) -> Executor<Sum> {
    let machine = Sum {
        min_log_bytes,
        ..Sum::default()
    };
    Executor::new(machine, Offset(10), Some(0), NOW)
}

fn full() -> Refusal {
    Refusal::new(ErrorCode::DiskFull, "full")
}

/// Asserts that the next step is to append `wanted`.
fn must_append(executor: &mut Executor<Sum>, wanted: &[u64], whole: bool) {
    let step = executor.next(NOW);
    let append = Step::Append {
        records: wanted,
        single_batch: whole,
    };
    assert_eq!(step, Some(append));
}

/// Returns all effects that are sent before the next append.
fn replies(executor: &mut Executor<Sum>) -> Vec<Reply> {
    let mut replies = Vec::new();
    while let Some(Step::Send(effect)) = executor.next(NOW) {
        replies.push(effect);
    }
    replies
}

#[test]
fn effects_await_high_watermark_while_next_command_runs() {
    let mut executor = executor();
    executor.take(Command::Add(vec![1, 2]), NOW);
    must_append(&mut executor, &[1, 2], true);
    executor.appended(2, Offset(12));
    executor.take(Command::Add(vec![4]), NOW);
    must_append(&mut executor, &[4], true);
    executor.appended(1, Offset(13));
    executor.take(Command::Query, NOW);
    assert_eq!(
        executor.next(NOW),
        None,
        "what it asks for builds on what is not replicated"
    );
    assert!(executor.awaits_replication());
    executor.advance(Offset(12));
    assert_eq!(replies(&mut executor), [Reply::Sum(3)]);
    executor.advance(Offset(13));
    assert_eq!(replies(&mut executor), [Reply::Sum(7), Reply::Sum(7)]);
    assert!(!executor.awaits_replication());
    assert_eq!(
        (executor.high_watermark(), executor.log_end()),
        (Offset(13), Offset(13))
    );
}

#[test]
fn refused_decision_is_dropped_and_reported_immediately() {
    let mut executor = executor();
    executor.take(Command::Add(vec![1]), NOW);
    must_append(&mut executor, &[1], true);
    executor.refused(full());
    assert_eq!(replies(&mut executor), [Reply::Refused(ErrorCode::DiskFull)]);
    assert_eq!((executor.machine().total, executor.machine().gone_count), (0, 1));
    assert!(executor.machine().postponed.is_empty());
    executor.take(Command::Add(vec![2; 3]), NOW);
    executor.too_large("three numbers".into());
    assert_eq!(
        replies(&mut executor),
        [Reply::Refused(ErrorCode::InvalidRequest)]
    );
}

#[test]
fn partly_appended_decision_applies_without_effects() {
    let mut executor = executor();
    executor.take(Command::AddEach(vec![1, 2, 4]), NOW);
    must_append(&mut executor, &[1, 2, 4], false);
    executor.appended(1, Offset(11));
    assert!(executor.is_appending());
    must_append(&mut executor, &[2, 4], false);
    executor.appended(1, Offset(12));
    must_append(&mut executor, &[4], false);
    executor.refused(full());
    assert_eq!(replies(&mut executor), [Reply::Refused(ErrorCode::DiskFull)]);
    assert_eq!(
        (executor.machine().total, executor.machine().end),
        (3, Offset(12))
    );
    executor.take(Command::Query, NOW);
    assert_eq!(replies(&mut executor), []);
    executor.advance(Offset(12));
    assert_eq!(replies(&mut executor), [Reply::Sum(3)]);
}

#[test]
fn several_batches_are_one_decision() {
    let mut executor = executor();
    executor.take(Command::AddEach(vec![1, 2, 4]), NOW);
    executor.appended(2, Offset(12));
    executor.advance(Offset(12));
    must_append(&mut executor, &[4], false);
    executor.appended(1, Offset(13));
    assert_eq!(replies(&mut executor), []);
    executor.advance(Offset(13));
    assert_eq!(replies(&mut executor), [Reply::Sum(7)]);
}

#[test]
#[should_panic(expected = "records of an atomic write")]
fn unsplittable_decision_must_be_appended_whole() {
    let mut executor = executor();
    executor.take(Command::Add(vec![1, 2]), NOW);
    executor.appended(1, Offset(11));
}

#[test]
fn due_command_runs_last_and_is_postponed_if_refused() {
    let mut executor = executor();
    executor.machine_mut().due = Some(8);
    executor.take(Command::Add(vec![1]), NOW);
    must_append(&mut executor, &[1], true);
    executor.appended(1, Offset(11));
    assert!(!executor.is_due());
    must_append(&mut executor, &[8], true);
    assert!(executor.is_due());
    executor.refused(full());
    assert_eq!(executor.machine().postponed, [Command::Due(8)]);
    executor.advance(Offset(11));
    assert_eq!(
        replies(&mut executor),
        [Reply::Sum(1)],
        "nobody is told of a due command's refusal"
    );
}

#[test]
fn undelivered_effect_triggers_follow_up() {
    let mut executor = executor();
    executor.undelivered(&Reply::Sum(0));
    assert_eq!(executor.next(NOW), None);
    assert_eq!(executor.machine().gone_count, 1);
}

#[test]
fn long_log_is_trimmed_to_replicated_snapshot() {
    let mut executor = executor_with_log(32);
    executor.take(Command::Add(vec![1, 2, 4]), NOW);
    executor.appended(3, Offset(13));
    assert_eq!(executor.next(NOW), None, "24 bytes are few");
    executor.take(Command::Add(vec![8]), NOW);
    executor.appended(1, Offset(14));
    assert_eq!(
        executor.next_submitted(NOW),
        None,
        "commands that wait come first"
    );

    must_append(&mut executor, &[15], false);
    assert!(executor.is_copying() && executor.is_due());
    executor.appended(1, Offset(15));
    assert_eq!(executor.machine().total, 15);
    executor.take(Command::Add(vec![16]), NOW);
    executor.appended(1, Offset(16));
    executor.advance(Offset(14));
    assert_eq!(replies(&mut executor), [Reply::Sum(7), Reply::Sum(15)]);
    executor.advance(Offset(15));
    assert_eq!(executor.next(NOW), Some(Step::Trim(Offset(14))));
    assert_eq!(executor.next(NOW), None);
}

#[test]
fn refused_copy_is_retried_later() {
    let mut executor = executor_with_log(8);
    executor.take(Command::Add(vec![1; 4]), NOW);
    executor.appended(4, Offset(14));
    executor.advance(Offset(14));
    assert_eq!(replies(&mut executor), [Reply::Sum(4)]);
    executor.refused(full());
    assert_eq!(executor.next(NOW), None, "nobody is told");
    let later = Now {
        monotonic: executor.next_deadline(),
        ..NOW
    };
    assert!(later.monotonic > NOW.monotonic);
    assert_matches!(executor.next(later), Some(Step::Append { .. }));
}

#[test]
fn log_with_unknown_records_is_not_trimmed() {
    let machine = Sum {
        min_log_bytes: 8,
        ..Sum::default()
    };
    let mut executor = Executor::new(machine, Offset(10), None, NOW);
    executor.take(Command::Add(vec![1; 100]), NOW);
    executor.appended(100, Offset(110));
    assert_eq!(executor.next(NOW), None);
}
