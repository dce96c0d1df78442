//! The rules of a move task, which takes the records of a dead-letter queue to other queues.
//!
//! The task is a worker of the dead-letter queue. In each *step* it receives some records, tries to
//! move them, and acknowledges them.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use tidelog_cluster::queue::{MoveState, MoveTask, QueueImage, QueueSettings};
use tidelog_types::{ErrorCode, HindranceKind, Offset, Refusal, TopicIdPartition};

use crate::command::{Acknowledgement, Outcome};
use crate::ids::Span;
use crate::receipt::Receipt;
use crate::report::{Counts, Hindrance, QueueReport};

/// Maximum number of records in one step.
const STEP_RECORDS: u32 = 100;
/// Number of records that cannot be moved at which a task gives up.
const MAX_LEFT: usize = 900;
/// Maximum length of the stored reason for a failure, in bytes.
const MAX_FAILURE_BYTES: usize = 400;

/// A running task.
#[derive(Debug)]
pub struct MoveProgress {
    task: MoveTask,
    /// The records that were there at the start. One that dies again is not moved twice.
    spans: Vec<(TopicIdPartition, Span)>,
    /// The records that cannot be moved. They stay locked, so that the task gets the others.
    left: BTreeMap<(TopicIdPartition, Offset), Receipt>,
    /// The reason why the first of them cannot be moved.
    first_refusal: Option<Refusal>,
    /// The first retriable error of the current step.
    interruption: Option<Refusal>,
}

impl MoveProgress {
    /// `logs` has the offsets of the dead-letter queue's partitions at the task's start.
    pub fn new(task: MoveTask, logs: BTreeMap<TopicIdPartition, Range<Offset>>) -> Self {
        let filled = logs.into_iter().filter(|(_, log)| !log.is_empty());
        Self {
            task,
            spans: filled
                .map(|(id, log)| (id, Span::new(Offset::ZERO, log.end - 1)))
                .collect(),
            left: BTreeMap::new(),
            first_refusal: None,
            interruption: None,
        }
    }

    pub const fn task(&self) -> &MoveTask {
        &self.task
    }

    /// Returns the records that the task may receive.
    pub fn spans(&self) -> &[(TopicIdPartition, Span)] {
        &self.spans
    }

    pub fn step_records(&self) -> u32 {
        self.task.max_per_second.unwrap_or(u32::MAX).min(STEP_RECORDS)
    }

    /// Returns the time that so many records must take, if the task has a rate.
    pub fn time_for(&self, records: u64) -> Option<Duration> {
        Some(Duration::from_secs(records) / self.task.max_per_second?.max(1))
    }

    /// True unless the dead-letter queue's metadata tells the task to stop.
    pub fn may_run(&self, source: &QueueImage) -> bool {
        let stored = source.extras.moves.iter().find(|task| task.id == self.task.id);
        // The task's broker may not have applied its start yet.
        stored.is_none_or(|task| task.state == MoveState::Running)
    }

    /// Takes the result of each record of a step, and returns the acknowledgements to send.
    pub fn settle(
        &mut self,
        results: impl IntoIterator<Item = (Receipt, Result<(), Refusal>)>,
    ) -> Vec<(Receipt, Outcome)> {
        self.interruption = None;
        let mut verdicts = Vec::new();
        for (receipt, result) in results {
            match result {
                Ok(()) => {
                    self.task.moved += 1;
                    verdicts.push((receipt, Outcome::Accept));
                }
                Err(error) if error.code.is_retriable() => {
                    self.interruption.get_or_insert(error);
                    verdicts.push((receipt, Outcome::Unused));
                }
                Err(error) => {
                    let text = format!(
                        "the record at offset {} was not moved, because {}",
                        receipt.offset, error.message
                    );
                    self.first_refusal
                        .get_or_insert(Refusal::new(ErrorCode::InvalidRequest, text));
                    self.left.insert((receipt.partition, receipt.offset), receipt);
                }
            }
        }
        verdicts
    }

    /// Returns whether another step follows. `refused` is the first error of the acknowledgements.
    pub fn end_step(&mut self, refused: Option<Refusal>) -> Result<bool, Refusal> {
        // The records of a lost acknowledgement stay locked, so the task could not finish.
        let refused = refused.map(|error| Refusal::new(ErrorCode::InvalidRequest, error.message));
        refused
            .or(self.interruption.take())
            .map_or(Ok(self.left.len() < MAX_LEFT), Err)
    }

    /// Returns an acknowledgement for each record that cannot be moved.
    pub fn acknowledge_left(&self, outcome: &Outcome) -> Vec<Acknowledgement> {
        let left = self.left.values();
        left.map(|receipt| receipt.acknowledgement(outcome.clone()))
            .collect()
    }

    /// True if an empty receive is the end only after [`Self::check_nothing_waits`].
    pub const fn expects_more(&self) -> bool {
        self.task.moved < self.task.to_move && self.first_refusal.is_none()
    }

    /// Fails with a retriable error if the empty receive before this report was not the end.
    pub fn check_nothing_waits(&self, report: &QueueReport, is_ordered: bool) -> Result<(), Refusal> {
        let waits = |(id, span): &(TopicIdPartition, Span)| {
            let own = report.partitions.iter().find(|one| one.partition == *id);
            own.is_some_and(|own| has_waiting(own.offsets, own.counts, span.last, is_ordered))
        };
        if !self.spans.iter().any(waits) {
            return Ok(());
        }
        let text = "messages wait behind others that are in flight or delayed";
        Err(Refusal::new(ErrorCode::RequestTimedOut, text).with_advice("start the task again later"))
    }

    /// Sets the task's last state. A task that leaves a record behind is not complete.
    pub fn end(&mut self, outcome: Result<MoveState, Refusal>) {
        match (outcome, self.first_refusal.take()) {
            (Err(error), _) | (Ok(MoveState::Completed), Some(error)) => {
                let mut message = error.message;
                message.truncate(message.floor_char_boundary(MAX_FAILURE_BYTES));
                (self.task.state, self.task.failure) = (MoveState::Failed, message);
            }
            (Ok(state), _) => self.task.state = state,
        }
    }
}

/// Fails with a retriable error if a hindrance may have kept records from a step.
pub fn check_unhindered(hindrance: Option<&Hindrance>) -> Result<(), Refusal> {
    match hindrance.filter(|it| it.kind() != HindranceKind::DeadLettersStuck) {
        Some(hindrance) => Err(Refusal::new(ErrorCode::RequestTimedOut, hindrance.to_string())),
        None => Ok(()),
    }
}

/// An original that has less time left than this, and than a tenth of its retention, stays dead.
const MAX_MARGIN_MS: i64 = 3_600_000;

/// A dead letter that goes back to its own queue, whose topic still has the original.
#[derive(Debug, Clone, Copy)]
pub struct ReturningLetter {
    /// False if the letter only points to its original.
    pub has_content: bool,
    /// The original's age, and the retention of its topic.
    pub age_ms: i64,
    pub retention_ms: Option<i64>,
}

impl ReturningLetter {
    /// True if retention would delete the original before a worker has had a fair chance at it.
    pub fn is_about_to_go(&self, queue: &QueueSettings) -> bool {
        let is_late = |ms: i64| self.age_ms > ms - (ms / 10).min(MAX_MARGIN_MS);
        !queue.holds_retention && self.has_content && self.retention_ms.is_some_and(is_late)
    }
}

/// Returns for each letter whether a copy is better than opening its original again.
/// `copies_others` is true if the task has copied a record to a queue with order per key, or must
/// copy one in this step.
pub fn prefer_copies(queue: &QueueSettings, letters: &[ReturningLetter], copies_others: bool) -> Vec<bool> {
    // A copy's retention begins again, as at AWS.
    let is_short_lived = |letter: &ReturningLetter| {
        !queue.holds_retention && letter.retention_ms.is_some_and(|ms| letter.age_ms > ms / 2)
    };
    // A copy goes to the log's end, so the later records of its key must be copied too.
    let copies_all = queue.ranking.orders_by_key && (copies_others || letters.iter().any(is_short_lived));
    let prefers_copy =
        |letter: &ReturningLetter| letter.has_content && (copies_all || is_short_lived(letter));
    letters.iter().map(prefers_copy).collect()
}

/// True if a partition may have records up to `last` that nobody holds. `offsets` and `counts` are
/// from its report. They are newer than the empty receive, so the lock that held a record back may
/// have ended since.
fn has_waiting(offsets: Option<(Offset, Offset)>, counts: Counts, last: Offset, is_ordered: bool) -> bool {
    let Some((unfinished, unscanned)) = offsets else {
        return true;
    };
    let is_any_held = counts.acquired + counts.delayed > 0;
    unscanned <= last || (unfinished <= last && counts.available > 0 && (is_ordered || !is_any_held))
}
