//! Moves the records of a dead-letter queue to their source queues, or to one destination.
//!
//! Unlike a redrive, a move runs without its caller. The broker that starts it is a worker of the
//! dead-letter queue, with the caller's rights and quotas. It accepts a record once that is in its
//! new queue, so a failure loses none but can leave two. Its state is in the metadata, where any
//! broker can list and cancel it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use tidelog_cluster::command::{AlterQueue, ExtrasChange};
use tidelog_cluster::proposal;
use tidelog_cluster::queue::{MoveState, MoveTask, QueueImage};
use tidelog_share::command::Outcome;
use tidelog_share::report::Counts;
use tidelog_share::{Receipt, Span};
use tidelog_types::{ErrorCode, GroupId, HindranceKind, Offset, Refusal, TopicIdPartition};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, sleep};

use super::move_step::MoveStep;
use super::send::topic_for_sends;
use super::work::WorkerOptions;
use super::{Demand, PATIENCE, QueueService, authorize_topics, invalid};
use crate::service::Caller;
use crate::service::access::Operation;

/// Maximum number of tasks that one broker runs.
pub(super) const MAX_MOVES: usize = 100;
/// Limits of one step, in records and in bytes.
const STEP_RECORDS: u32 = 100;
const STEP_BYTES: usize = 1024 * 1024;
/// Time for which a step locks its records.
const LOCK: Duration = Duration::from_mins(1);
/// Interval at which a task stores its progress.
const REPORT_INTERVAL: Duration = Duration::from_secs(2);
/// Pause after a retriable error, and the time after which such errors end a task.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
const RETRY_TIME: Duration = Duration::from_secs(30);
/// Number of records that cannot be moved at which a task gives up.
const MAX_LEFT: usize = 900;
/// Maximum length of the stored reason for a failure, in bytes.
const MAX_FAILURE_BYTES: usize = 400;

/// A task that is stored, and must now be run.
#[must_use = "a task that does not run blocks its queue for a minute"]
pub struct Mover {
    service: QueueService,
    caller: Caller,
    source: Arc<QueueImage>,
    task: MoveTask,
    /// The records that were there at the start. One that dies again is not moved twice.
    spans: Vec<(TopicIdPartition, Span)>,
    /// The records that cannot be moved. They stay locked, so that the task gets the others.
    left: BTreeMap<(TopicIdPartition, Offset), Receipt>,
    /// The reason why the first of them cannot be moved.
    first_refusal: Option<Refusal>,
    has_copied_in_order: AtomicBool,
    _slot: OwnedSemaphorePermit,
}

impl QueueService {
    /// Stores a new task. Without a destination, each record goes to the queue in which it died.
    pub async fn start_move(
        &self,
        caller: &Caller,
        name: &GroupId,
        destination: Option<GroupId>,
        max_per_second: Option<u32>,
    ) -> Result<Mover, Refusal> {
        let (image, source) = self.find(caller, Operation::Read, name)?;
        authorize_topics(caller, Operation::Read, &image, &source)?;
        if !image
            .queues
            .values()
            .any(|queue| queue.sends_dead_letters_to(&source))
        {
            return Err(invalid(format!(
                "records can only be moved out of a dead-letter queue, and \"{name}\" is not one"
            )));
        }
        if let Some(destination) = &destination {
            let (image, queue) = self.find(caller, Operation::Describe, destination)?;
            topic_for_sends(caller, &image, &queue)?;
            if !queue.sends_dead_letters_to(&source) {
                self.check_copy(caller, &image, &queue).await?;
            }
        }
        let slot = Arc::clone(&self.shared.moves).try_acquire_owned().map_err(|_| {
            let text = format!("this broker already runs {MAX_MOVES} move tasks; wait for one to end");
            Refusal::new(ErrorCode::GroupMaxSizeReached, text)
        })?;
        let readable = self.all_readable(&image, &source).await?;
        let task = MoveTask {
            id: rand::random(),
            state: MoveState::Running,
            destination,
            max_per_second,
            moved: 0,
            to_move: self.counts(&source, &readable, PATIENCE).await?.available,
            started_ms: self.now_ms(),
            updated_ms: 0,
            failure: String::new(),
        };
        self.store_move(caller, &source, &task).await?;
        tracing::info!(%caller, queue = name.as_str(), records = task.to_move, "move task started");
        let filled = readable.into_iter().filter(|(_, log)| !log.is_empty());
        Ok(Mover {
            service: self.clone(),
            caller: caller.clone(),
            source,
            task,
            spans: filled
                .map(|(id, log)| (id, Span::new(Offset::ZERO, log.end - 1)))
                .collect(),
            left: BTreeMap::new(),
            first_refusal: None,
            has_copied_in_order: AtomicBool::new(false),
            _slot: slot,
        })
    }

    /// Asks a running task to end, and returns the number of records that it has reported as moved.
    pub async fn cancel_move(&self, caller: &Caller, name: &GroupId, id: u64) -> Result<u64, Refusal> {
        let (_, source) = self.find(caller, Operation::Read, name)?;
        let task = source.extras.moves.iter().find(|task| task.id == id);
        let task = task.map(|task| task.at(self.now_ms()));
        let Some(mut task) = task.filter(|task| task.state.is_active()) else {
            let text = format!("queue \"{name}\" has no such running move task; list its tasks");
            return Err(Refusal::new(ErrorCode::ResourceNotFound, text));
        };
        task.state = MoveState::Cancelling;
        self.store_move(caller, &source, &task).await?;
        tracing::info!(%caller, queue = name.as_str(), "move task cancelled");
        Ok(task.moved)
    }

    async fn store_move(&self, caller: &Caller, source: &QueueImage, task: &MoveTask) -> Result<(), Refusal> {
        let task = MoveTask {
            updated_ms: self.now_ms(),
            ..task.clone()
        };
        let command = AlterQueue {
            extras: ExtrasChange {
                move_task: Some(Box::new(task)),
                ..ExtrasChange::default()
            },
            ..AlterQueue::of(source.id)
        };
        let authorize = || caller.authorize_group(Operation::Read, &source.name);
        self.propose(
            caller,
            authorize,
            proposal::alter_queue(command),
            Instant::now() + PATIENCE,
        )
        .await
    }
}

impl Mover {
    pub const fn id(&self) -> u64 {
        self.task.id
    }

    /// Moves the records, and stores the outcome. If the future is dropped, the task counts as
    /// failed after a while.
    pub async fn run(mut self) {
        let outcome = self.move_all().await;
        self.acknowledge_left(Outcome::Unused).await;
        match outcome {
            Ok(state) => self.task.state = state,
            Err(Refusal { mut message, .. }) => {
                message.truncate(message.floor_char_boundary(MAX_FAILURE_BYTES));
                (self.task.state, self.task.failure) = (MoveState::Failed, message);
            }
        }
        let (queue, task) = (self.source.name.as_str(), &self.task);
        tracing::info!(queue, state = ?task.state, records = task.moved, failure = task.failure, "move task ended");
        let deadline = Instant::now() + RETRY_TIME;
        while self.report().await.is_err_and(|error| error.code.is_retriable()) && Instant::now() < deadline {
            sleep(RETRY_PAUSE).await;
        }
    }

    async fn report(&self) -> Result<(), Refusal> {
        self.service
            .store_move(&self.caller, &self.source, &self.task)
            .await
    }

    async fn move_all(&mut self) -> Result<MoveState, Refusal> {
        let (mut reported, mut progressed) = (Instant::now(), Instant::now());
        while self.stored_state() == Some(MoveState::Running) {
            self.caller.check_login()?;
            let (began, before) = (Instant::now(), self.task.moved);
            match self.step().await {
                Ok(false) => return self.first_refusal.take().map_or(Ok(MoveState::Completed), Err),
                Ok(true) => progressed = Instant::now(),
                Err(error) if error.code.is_retriable() && progressed.elapsed() < RETRY_TIME => {
                    sleep(RETRY_PAUSE).await;
                }
                Err(error) => return Err(error),
            }
            if let Some(rate) = self.task.max_per_second {
                let due = Duration::from_secs(self.task.moved - before) / rate.max(1);
                sleep(due.saturating_sub(began.elapsed())).await;
            }
            if reported.elapsed() >= REPORT_INTERVAL {
                // The next report makes up for one that fails.
                let _ = self.report().await;
                self.acknowledge_left(Outcome::Renew { lock: Some(LOCK) }).await;
                reported = Instant::now();
            }
        }
        Ok(MoveState::Cancelled)
    }

    fn stored_state(&self) -> Option<MoveState> {
        let image = self.service.image();
        let mut tasks = image.queues.get(&self.source.id)?.extras.moves.iter();
        // This broker may not have applied the task's start yet.
        Some(
            tasks
                .find(|task| task.id == self.task.id)
                .map_or(MoveState::Running, |task| task.state),
        )
    }

    /// Moves some records. Returns false if none is left.
    async fn step(&mut self) -> Result<bool, Refusal> {
        let options = WorkerOptions {
            queue: self.source.name.clone(),
            lock: Some(LOCK),
            name: "move task".to_owned(),
        };
        let demand = Demand {
            max_records: self.task.max_per_second.unwrap_or(u32::MAX).min(STEP_RECORDS),
            max_bytes: STEP_BYTES,
            only: Some(self.spans.clone()),
            keeps_key_together: true,
            ..Demand::default()
        };
        let delivery = self.service.receive(&self.caller, options, demand).await?;
        if let Some(hindrance) = delivery
            .hindrance
            .filter(|it| it.kind() != HindranceKind::DeadLettersStuck)
        {
            return Err(Refusal::new(ErrorCode::RequestTimedOut, hindrance.to_string()));
        }
        if delivery.messages.is_empty() {
            return self.check_nothing_waits().await.map(|()| false);
        }
        let step = MoveStep {
            service: &self.service,
            caller: &self.caller,
            image: &delivery.image,
            source: &self.source,
            destination: self.task.destination.as_ref(),
            has_copied_in_order: &self.has_copied_in_order,
        };
        let records: Vec<_> = delivery.messages.iter().map(|message| &message.record).collect();
        let results = step.run(&records).await;
        let (mut verdicts, mut failure) = (Vec::new(), None);
        for (message, result) in delivery.messages.iter().zip(results) {
            let receipt = message.receipt;
            let outcome = match result {
                Ok(()) => {
                    self.task.moved += 1;
                    Outcome::Accept
                }
                Err(error) if error.code.is_retriable() => {
                    failure.get_or_insert(error);
                    Outcome::Unused
                }
                Err(error) => {
                    let text = format!(
                        "the record at offset {} was not moved, because {}",
                        receipt.offset, error.message
                    );
                    self.first_refusal.get_or_insert(invalid(text));
                    self.left.insert((receipt.partition, receipt.offset), receipt);
                    continue;
                }
            };
            verdicts.push(Ok((receipt.queue, receipt.acknowledgement(outcome))));
        }
        let refused = self.service.acknowledge(&self.caller, None, verdicts).await?;
        // The records of a lost acknowledgement stay locked, so the task could not finish.
        let refused = refused
            .into_iter()
            .next()
            .map(|(_, error)| invalid(error.message));
        refused.or(failure).map_or(Ok(self.left.len() < MAX_LEFT), Err)
    }

    /// Renews or ends the locks of the records that stay. After a failure they end by themselves.
    async fn acknowledge_left(&self, outcome: Outcome) {
        let all: Vec<_> = self
            .left
            .values()
            .map(|receipt| receipt.acknowledgement(outcome.clone()))
            .collect();
        if !all.is_empty() {
            let _ = self
                .service
                .shared
                .dispatcher
                .acknowledge(self.source.id, all)
                .await;
        }
    }

    /// Fails with a retriable error if an empty receive was not the end.
    async fn check_nothing_waits(&self) -> Result<(), Refusal> {
        if self.task.moved >= self.task.to_move || self.first_refusal.is_some() {
            return Ok(());
        }
        let report = self.service.report(&self.source, PATIENCE).await?;
        let is_ordered = self.source.settings.ranking.orders_by_key;
        let waits = |(id, span): &(TopicIdPartition, Span)| {
            let own = report.partitions.iter().find(|one| one.partition == *id);
            own.is_some_and(|own| has_waiting(own.offsets, own.counts, span.last, is_ordered))
        };
        if !self.spans.iter().any(waits) {
            return Ok(());
        }
        let text = "messages wait behind others that are in flight or delayed; start the task again later";
        Err(Refusal::new(ErrorCode::RequestTimedOut, text))
    }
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

#[cfg(test)]
mod tests {
    use super::*;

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
}
