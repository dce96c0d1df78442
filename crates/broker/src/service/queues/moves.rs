//! Moves the records of a dead-letter queue to their source queues, or to one destination.
//!
//! Unlike a redrive, a move runs without its caller. The broker that starts it is a worker of the
//! dead-letter queue, with the caller's rights and quotas. It accepts a record once that is in its
//! new queue, so a failure loses none but can leave two. Its state is in the metadata, where any
//! broker can list and cancel it. [`tidelog_share::moves`] has its rules.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use tidelog_cluster::command::{AlterQueue, ExtrasChange};
use tidelog_cluster::proposal;
use tidelog_cluster::queue::{MoveState, MoveTask, QueueImage};
use tidelog_fair::Lease;
use tidelog_share::command::Outcome;
use tidelog_share::moves::{MoveProgress, check_unhindered};
use tidelog_types::{ErrorCode, GroupId, Refusal};
use tokio::time::{Instant, sleep};

use super::move_step::MoveStep;
use super::send::topic_for_sends;
use super::work::WorkerOptions;
use super::{Demand, PATIENCE, QueueService, authorize_topics, invalid};
use crate::service::Caller;
use crate::service::access::Operation;
use crate::service::audit::Deed;

/// Maximum size of the records in one step, in bytes.
const STEP_BYTES: usize = 1024 * 1024;
/// Time for which a step locks its records.
const LOCK: Duration = Duration::from_mins(1);
/// Interval at which a task stores its progress.
const REPORT_INTERVAL: Duration = Duration::from_secs(2);
/// Pause after a retriable error, and the time after which such errors end a task.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
const RETRY_TIME: Duration = Duration::from_secs(30);

/// A task that is stored, and must now be run.
#[must_use = "a task that does not run blocks its queue for a minute"]
pub struct Mover {
    service: QueueService,
    caller: Caller,
    source: Arc<QueueImage>,
    progress: MoveProgress,
    has_copied_in_order: AtomicBool,
    _slot: Lease,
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
        if image.dead_letter_sources(name.as_str()).next().is_none() {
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
        let (moves, party) = (&self.shared.moves, caller.party());
        let slot = moves.try_take(&party, 1).ok_or_else(|| {
            moves
                .full(&party)
                .refusal(ErrorCode::GroupMaxSizeReached)
                .with_advice("wait for one to end")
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
        let destination = task
            .destination
            .as_ref()
            .map_or("their own queues", GroupId::as_str);
        let line = caller.audit(Deed::new("move task started").queue(name).to(destination));
        line.around(self.store_move(caller, &source, &task)).await?;
        Ok(Mover {
            service: self.clone(),
            caller: caller.clone(),
            source,
            progress: MoveProgress::new(task, readable),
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
            let text = format!("queue \"{name}\" has no such running move task");
            return Err(Refusal::new(ErrorCode::ResourceNotFound, text).with_advice("list its tasks"));
        };
        task.state = MoveState::Cancelling;
        let line = caller.audit(Deed::new("move task cancelled").queue(name));
        line.around(self.store_move(caller, &source, &task)).await?;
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
        self.progress.task().id
    }

    /// Moves the records, and stores the outcome. If the future is dropped, the task counts as
    /// failed after a while.
    pub async fn run(mut self) {
        let outcome = self.move_all().await;
        self.acknowledge_left(Outcome::Unused).await;
        self.progress.end(outcome);
        let (queue, task) = (self.source.name.as_str(), self.progress.task());
        tracing::info!(queue, state = ?task.state, records = task.moved, failure = task.failure, "move task ended");
        let deadline = Instant::now() + RETRY_TIME;
        while self.report().await.is_err_and(|error| error.code.is_retriable()) && Instant::now() < deadline {
            sleep(RETRY_PAUSE).await;
        }
    }

    async fn report(&self) -> Result<(), Refusal> {
        self.service
            .store_move(&self.caller, &self.source, self.progress.task())
            .await
    }

    async fn move_all(&mut self) -> Result<MoveState, Refusal> {
        let (mut reported, mut progressed) = (Instant::now(), Instant::now());
        while self.may_run() {
            self.caller.check_login()?;
            let (began, before) = (Instant::now(), self.progress.task().moved);
            match self.step().await {
                Ok(false) => return Ok(MoveState::Completed),
                Ok(true) => progressed = Instant::now(),
                Err(error) if error.code.is_retriable() && progressed.elapsed() < RETRY_TIME => {
                    sleep(RETRY_PAUSE).await;
                }
                Err(error) => return Err(error),
            }
            if let Some(due) = self.progress.time_for(self.progress.task().moved - before) {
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

    fn may_run(&self) -> bool {
        let image = self.service.image();
        let source = image.queues.get(&self.source.id);
        source.is_some_and(|source| self.progress.may_run(source))
    }

    /// Moves some records. Returns false if none is left.
    async fn step(&mut self) -> Result<bool, Refusal> {
        let options = WorkerOptions {
            queue: self.source.name.clone(),
            lock: Some(LOCK),
            name: "move task".to_owned(),
        };
        let demand = Demand {
            max_records: self.progress.step_records(),
            max_bytes: STEP_BYTES,
            only: Some(self.progress.spans().to_vec()),
            keeps_key_together: true,
            ..Demand::default()
        };
        let delivery = self.service.receive(&self.caller, options, demand).await?;
        check_unhindered(delivery.hindrance.as_ref())?;
        if delivery.messages.is_empty() {
            if self.progress.expects_more() {
                let report = self.service.report(&self.source, PATIENCE).await?;
                let is_ordered = self.source.settings.ranking.orders_by_key;
                self.progress.check_nothing_waits(&report, is_ordered)?;
            }
            return Ok(false);
        }
        let step = MoveStep {
            service: &self.service,
            caller: &self.caller,
            image: &delivery.image,
            source: &self.source,
            destination: self.progress.task().destination.as_ref(),
            has_copied_in_order: &self.has_copied_in_order,
        };
        let records: Vec<_> = delivery.messages.iter().map(|message| &message.record).collect();
        let results = step.run(&records).await;
        let receipts: Vec<_> = delivery.messages.iter().map(|message| message.receipt).collect();
        let mut verdicts = Vec::new();
        for (receipt, outcome) in self.progress.settle(receipts.into_iter().zip(results)) {
            verdicts.push(Ok((receipt.queue, receipt.acknowledgement(outcome))));
        }
        let refused = self.service.acknowledge(&self.caller, None, verdicts).await?;
        self.progress
            .end_step(refused.into_iter().next().map(|(_, error)| error))
    }

    /// Renews or ends the locks of the records that stay. After a failure they end by themselves.
    async fn acknowledge_left(&self, outcome: Outcome) {
        let all = self.progress.acknowledge_left(&outcome);
        if !all.is_empty() {
            let _ = self
                .service
                .shared
                .dispatcher
                .acknowledge(self.source.id, all)
                .await;
        }
    }
}
