//! Tests the executor with a machine that sums numbers. The tests play the role of the log.

use tidelog_types::ErrorCode;

use super::*;
use crate::machine::Refused;

/// Commands of the test machine. `Add` appends its numbers as one batch, `AddEach` may split them,
/// and `Due` adds one number when due.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Command {
    Add(Vec<u64>),
    AddEach(Vec<u64>),
    Due(u64),
    Ask,
    Gone,
}

#[derive(Debug, PartialEq, Eq)]
struct Decision {
    records: Vec<u64>,
    told: Vec<Told>,
    may_be_cut: bool,
    /// True for a snapshot copy. Its record is the total, which the log already contains.
    is_copy: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Told {
    Sum(u64),
    Refused(ErrorCode),
}

/// A machine whose state is the sum of all appended records.
#[derive(Debug, Default)]
struct Sum {
    total: u64,
    pending: VecDeque<(Offset, Vec<Told>)>,
    end: Offset,
    due: Option<u64>,
    postponed: Vec<Command>,
    gone_count: usize,
    took: Duration,
    shortest_log_bytes: usize,
}

impl Machine for Sum {
    type Command = Command;
    type Record = u64;
    type Decision = Decision;
    type Effect = Told;
    type Key = ();

    fn replay(&mut self, record: &u64) {
        self.total += record;
    }

    fn start(&mut self, end: Offset, _now: Now) {
        self.end = end;
    }

    fn decide(&self, command: &Command, _now: Now) -> Decision {
        let (records, may_be_cut) = match command {
            Command::Add(numbers) => (numbers.clone(), false),
            Command::AddEach(numbers) => (numbers.clone(), true),
            Command::Due(number) => (vec![*number], false),
            Command::Ask | Command::Gone => (Vec::new(), false),
        };
        let sum = Told::Sum(self.total + records.iter().sum::<u64>());
        let told = if *command == Command::Gone {
            Vec::new()
        } else {
            vec![sum]
        };
        Decision {
            records,
            told,
            may_be_cut,
            is_copy: false,
        }
    }

    fn records(decision: &Decision) -> &[u64] {
        &decision.records
    }

    fn may_be_cut(decision: &Decision) -> bool {
        decision.may_be_cut
    }

    fn first_records(mut decision: Decision, count: usize) -> Decision {
        decision.records.truncate(count);
        decision.told.clear();
        decision
    }

    fn apply(&mut self, decision: Decision, end: Option<Offset>, _now: Now) {
        self.end = end.unwrap_or(self.end);
        if !decision.is_copy {
            self.total += decision.records.iter().sum::<u64>();
        }
        self.gone_count += usize::from(decision.records.is_empty() && decision.told.is_empty());
        self.pending.push_back((self.end, decision.told));
    }

    fn advance(&mut self, high_watermark: Offset) -> Vec<Told> {
        let mut told = Vec::new();
        while let Some((_, more)) = self.pending.pop_front_if(|(end, _)| *end <= high_watermark) {
            told.extend(more);
        }
        told
    }

    fn copy(&self, after: Option<&()>, _bytes: usize) -> (Decision, Option<()>) {
        assert_eq!(after, None, "there is one key");
        let copy = Decision {
            records: vec![self.total],
            told: Vec::new(),
            may_be_cut: true,
            is_copy: true,
        };
        (copy, None)
    }

    fn size_bytes(_record: &u64) -> usize {
        8
    }

    fn shortest_log_bytes(&self) -> usize {
        self.shortest_log_bytes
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

    fn refused(_command: &Command, error: Refusal) -> Refused<Self> {
        Refused {
            effects: vec![Told::Refused(error.code)],
            then: Some(Command::Gone),
        }
    }

    fn unheard(_effect: &Told) -> Option<Command> {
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

fn turn() -> Turn<Sum> {
    turn_with_log(usize::MAX)
}

/// Returns an executor that trims its log once it reaches `min_log_bytes`.
fn turn_with_log(shortest_log_bytes: usize) -> Turn<Sum> {
    let machine = Sum {
        shortest_log_bytes,
        ..Sum::default()
    };
    Turn::new(machine, Offset(10), Some(0), NOW)
}

fn full() -> Refusal {
    Refusal::new(ErrorCode::DiskFull, "full")
}

/// Asserts that the next step is to append `wanted`.
fn must_append(turn: &mut Turn<Sum>, wanted: &[u64], whole: bool) {
    let step = turn.next(NOW);
    let append = Step::Append {
        records: wanted,
        as_one: whole,
    };
    assert_eq!(step, Some(append));
}

/// Returns all effects that are sent before the next append.
fn told(turn: &mut Turn<Sum>) -> Vec<Told> {
    let mut told = Vec::new();
    while let Some(Step::Tell(effect)) = turn.next(NOW) {
        told.push(effect);
    }
    told
}

#[test]
fn effects_wait_for_the_high_watermark_while_the_next_command_is_worked_off() {
    let mut turn = turn();
    turn.take(Command::Add(vec![1, 2]), NOW);
    must_append(&mut turn, &[1, 2], true);
    turn.appended(2, Offset(12));
    turn.take(Command::Add(vec![4]), NOW);
    must_append(&mut turn, &[4], true);
    turn.appended(1, Offset(13));
    turn.take(Command::Ask, NOW);
    assert_eq!(
        turn.next(NOW),
        None,
        "what it asks for builds on what is not replicated"
    );
    assert!(turn.awaits_replication());
    turn.advance(Offset(12));
    assert_eq!(told(&mut turn), [Told::Sum(3)]);
    turn.advance(Offset(13));
    assert_eq!(told(&mut turn), [Told::Sum(7), Told::Sum(7)]);
    assert!(!turn.awaits_replication());
    assert_eq!((turn.high_watermark(), turn.log_end()), (Offset(13), Offset(13)));
}

#[test]
fn a_refused_decision_leaves_no_trace_and_its_giver_is_told_at_once() {
    let mut turn = turn();
    turn.take(Command::Add(vec![1]), NOW);
    must_append(&mut turn, &[1], true);
    turn.refused(full());
    assert_eq!(told(&mut turn), [Told::Refused(ErrorCode::DiskFull)]);
    assert_eq!((turn.machine().total, turn.machine().gone_count), (0, 1));
    assert!(turn.machine().postponed.is_empty());
    turn.take(Command::Add(vec![2; 3]), NOW);
    turn.too_large("three numbers".to_owned());
    assert_eq!(told(&mut turn), [Told::Refused(ErrorCode::InvalidRequest)]);
}

#[test]
fn what_was_appended_of_a_decision_stands_without_its_effects() {
    let mut turn = turn();
    turn.take(Command::AddEach(vec![1, 2, 4]), NOW);
    must_append(&mut turn, &[1, 2, 4], false);
    turn.appended(1, Offset(11));
    assert!(turn.is_appending());
    must_append(&mut turn, &[2, 4], false);
    turn.appended(1, Offset(12));
    must_append(&mut turn, &[4], false);
    turn.refused(full());
    assert_eq!(told(&mut turn), [Told::Refused(ErrorCode::DiskFull)]);
    assert_eq!((turn.machine().total, turn.machine().end), (3, Offset(12)));
    turn.take(Command::Ask, NOW);
    assert_eq!(told(&mut turn), []);
    turn.advance(Offset(12));
    assert_eq!(told(&mut turn), [Told::Sum(3)]);
}

#[test]
fn several_batches_are_one_decision() {
    let mut turn = turn();
    turn.take(Command::AddEach(vec![1, 2, 4]), NOW);
    turn.appended(2, Offset(12));
    turn.advance(Offset(12));
    must_append(&mut turn, &[4], false);
    turn.appended(1, Offset(13));
    assert_eq!(told(&mut turn), []);
    turn.advance(Offset(13));
    assert_eq!(told(&mut turn), [Told::Sum(7)]);
}

#[test]
#[should_panic(expected = "belong together")]
fn a_decision_that_may_not_be_cut_is_appended_whole() {
    let mut turn = turn();
    turn.take(Command::Add(vec![1, 2]), NOW);
    turn.appended(1, Offset(11));
}

#[test]
fn what_is_due_comes_after_what_was_given_and_is_postponed_when_refused() {
    let mut turn = turn();
    turn.machine_mut().due = Some(8);
    turn.take(Command::Add(vec![1]), NOW);
    must_append(&mut turn, &[1], true);
    turn.appended(1, Offset(11));
    assert!(!turn.is_due());
    must_append(&mut turn, &[8], true);
    assert!(turn.is_due());
    turn.refused(full());
    assert_eq!(turn.machine().postponed, [Command::Due(8)]);
    turn.advance(Offset(11));
    assert_eq!(
        told(&mut turn),
        [Told::Sum(1)],
        "nobody is told of a due command's refusal"
    );
}

#[test]
fn an_addressee_that_takes_nothing_is_followed_up() {
    let mut turn = turn();
    turn.unheard(&Told::Sum(0));
    assert_eq!(turn.next(NOW), None);
    assert_eq!(turn.machine().gone_count, 1);
}

#[test]
fn a_long_log_begins_anew_with_a_copy_of_the_state_once_that_is_replicated() {
    let mut turn = turn_with_log(32);
    turn.take(Command::Add(vec![1, 2, 4]), NOW);
    turn.appended(3, Offset(13));
    assert_eq!(turn.next(NOW), None, "24 bytes are few");
    turn.take(Command::Add(vec![8]), NOW);
    turn.appended(1, Offset(14));
    assert_eq!(turn.next_given(NOW), None, "commands that wait come first");

    must_append(&mut turn, &[15], false);
    assert!(turn.is_copying() && turn.is_due());
    turn.appended(1, Offset(15));
    assert_eq!(turn.machine().total, 15);
    turn.take(Command::Add(vec![16]), NOW);
    turn.appended(1, Offset(16));
    turn.advance(Offset(14));
    assert_eq!(told(&mut turn), [Told::Sum(7), Told::Sum(15)]);
    turn.advance(Offset(15));
    assert_eq!(turn.next(NOW), Some(Step::Trim(Offset(14))));
    assert_eq!(turn.next(NOW), None);
}

#[test]
fn a_copy_that_the_log_refuses_is_tried_again_later() {
    let mut turn = turn_with_log(8);
    turn.take(Command::Add(vec![1; 4]), NOW);
    turn.appended(4, Offset(14));
    turn.advance(Offset(14));
    assert_eq!(told(&mut turn), [Told::Sum(4)]);
    turn.refused(full());
    assert_eq!(turn.next(NOW), None, "nobody is told");
    let later = Now {
        monotonic: turn.next_deadline(),
        ..NOW
    };
    assert!(later.monotonic > NOW.monotonic);
    assert!(matches!(turn.next(later), Some(Step::Append { .. })));
}

#[test]
fn a_log_with_records_that_only_newer_programs_know_is_not_cut() {
    let machine = Sum {
        shortest_log_bytes: 8,
        ..Sum::default()
    };
    let mut turn = Turn::new(machine, Offset(10), None, NOW);
    turn.take(Command::Add(vec![1; 100]), NOW);
    turn.appended(100, Offset(110));
    assert_eq!(turn.next(NOW), None);
}
