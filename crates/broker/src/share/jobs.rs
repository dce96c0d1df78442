//! Performs a queue coordinator's effects: it delivers replies, and runs scans and copies.

use std::collections::HashMap;
use std::sync::Arc;

use tidelog_share::{Command, Coordinator, Effect, Place, Reply, Request, RequestId};
use tidelog_types::{QueueId, Refusal};
use tokio::sync::mpsc;
use tokio::task::{AbortHandle, JoinSet};

use super::copy_job::Copier;
use super::leaders::PartitionLeaders;
use crate::coordinator::{Replies, ReplySender};

/// A request to a coordinator, and the way back to its caller.
pub(super) struct QueueRequest(
    pub(super) QueueId,
    pub(super) Request,
    pub(super) ReplySender<Reply>,
);

/// The waiting callers and running jobs of one coordinator. Dropping it cancels the jobs.
pub(super) struct Jobs {
    leaders: PartitionLeaders,
    copier: Arc<Copier>,
    results: mpsc::Sender<Command>,
    waiters: HashMap<RequestId, ReplySender<Reply>>,
    next_id: u64,
    tasks: JoinSet<()>,
    /// The last scan of each partition of each queue.
    scans: HashMap<Place, AbortHandle>,
}

impl Jobs {
    pub(super) fn new(
        leaders: PartitionLeaders,
        copier: Arc<Copier>,
        results: mpsc::Sender<Command>,
    ) -> Self {
        Self {
            leaders,
            copier,
            results,
            waiters: HashMap::new(),
            next_id: 0,
            tasks: JoinSet::new(),
            scans: HashMap::new(),
        }
    }

    fn spawn(&mut self, job: impl Future<Output = Command> + Send + 'static) -> AbortHandle {
        while self.tasks.try_join_next().is_some() {}
        // Unboxed, the task would have room for the job twice.
        let (job, results) = (Box::pin(job), self.results.clone());
        self.tasks
            .spawn(async move { drop(results.send(job.await).await) })
    }
}

impl Replies<Coordinator> for Jobs {
    type Request = QueueRequest;

    fn admit(&mut self, QueueRequest(queue, request, reply): QueueRequest) -> Command {
        self.next_id += 1;
        let id = RequestId(self.next_id);
        self.waiters.insert(id, reply);
        Command::Request { id, queue, request }
    }

    fn send(&mut self, effect: Effect) -> Result<(), Effect> {
        match effect {
            Effect::Reply(id, reply) => {
                if let Some(waiter) = self.waiters.remove(&id) {
                    let _ = waiter.send(reply);
                }
            }
            Effect::Scan { place, job, scan } => {
                let leaders = self.leaders.clone();
                let task = self.spawn(async move {
                    let result = leaders.scan(scan).await;
                    Command::TakeOver { place, job, result }
                });
                self.scans.insert(place, task).inspect(AbortHandle::abort);
            }
            Effect::Forget(place) => drop(self.scans.remove(&place).inspect(AbortHandle::abort)),
            Effect::CopyDeadLetters(letters) => {
                self.spawn(Arc::clone(&self.copier).job(letters));
            }
            Effect::Audit { place, job, offsets } => {
                let leaders = self.leaders.clone();
                self.spawn(async move {
                    let result = leaders.audit(place.partition, offsets).await.ok();
                    Command::EndAudit { place, job, result }
                });
            }
            Effect::Lost {
                queue,
                reason,
                records,
            } => {
                self.leaders.brokers.losses.note(&queue, reason, records);
            }
        }
        Ok(())
    }

    fn refuse(&mut self, QueueRequest(_, _, reply): QueueRequest, why: &Refusal) {
        let _ = reply.send(Err(why.clone()));
    }

    fn end(self, why: &Refusal) {
        for waiter in self.waiters.into_values() {
            let _ = waiter.send(Err(why.clone()));
        }
    }
}
