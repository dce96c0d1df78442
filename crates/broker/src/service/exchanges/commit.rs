//! Gathers the edits that arrive while a command is under way, and sends them as the next.
//!
//! Edits keep their order, also when a command is repeated.

use std::collections::VecDeque;
use std::time::Duration;

use tidelog_cluster::routing::{AlterRouting, Edit, EditRequest, Vhost};
use tidelog_cluster::{MetadataIndex, proposal};
use tidelog_fair::{Lease, Limit, Party, Pool, Resources};
use tidelog_metadata::{Authorize, MAX_COMMAND_BYTES, Metadata};
use tidelog_types::Refusal;
use tokio::sync::{mpsc, oneshot};
use tokio::time::sleep;

use super::presence::Presence;
use super::{RETRY, unconfirmed};
use crate::service::Caller;
use crate::service::change::refused_proposal;

const EDITS: Limit = Limit {
    name: "routing_edits",
    unit: "changes of exchanges, bindings and consumers in flight",
    capacity: 1024,
};
/// A command takes no further edit at this size, which leaves room for the largest.
const FULL_BYTES: usize = MAX_COMMAND_BYTES * 7 / 8;
/// Time after which a command is repeated, because the metadata leader may be frozen.
const ATTEMPT: Duration = Duration::from_secs(3);

/// Checks an edit's rights. It is called again if the first check saw old rules.
pub(super) type RightsCheck = Box<dyn Fn(&Caller) -> Result<(), Refusal> + Send + Sync>;

pub(super) struct Committer {
    /// The pool bounds callers' edits. The others are one for each consumer, claim or waiting call.
    jobs: mpsc::UnboundedSender<Job>,
    edits: Pool,
}

/// An edit that has its place in the order.
pub(super) struct Commit(oneshot::Receiver<Result<MetadataIndex, Refusal>>);

impl Commit {
    pub(super) async fn index(self) -> Result<MetadataIndex, Refusal> {
        self.0.await.unwrap_or_else(|_| Err(unconfirmed()))
    }
}

struct Job {
    request: EditRequest,
    /// `None` unless a missing right would refuse the edit.
    rights: Option<(Caller, RightsCheck)>,
    reply: oneshot::Sender<Result<MetadataIndex, Refusal>>,
    _turn: Option<Lease>,
}

impl Job {
    fn authorize(&self) -> Result<(), Refusal> {
        let Some((caller, rights)) = &self.rights else {
            return Ok(());
        };
        caller.check_login()?;
        rights(caller)
    }

    fn is_abandoned(&self) -> bool {
        self.reply.is_closed()
            && !matches!(
                self.request.edit,
                Edit::Detach(_) | Edit::Evict(_) | Edit::Release(_)
            )
    }
}

impl Committer {
    pub(super) fn new(resources: &Resources) -> (Self, Backlog) {
        let (jobs, arrivals) = mpsc::unbounded_channel();
        let backlog = Backlog {
            arrivals,
            waiting: VecDeque::new(),
        };
        (
            Self {
                jobs,
                edits: resources.pool(EDITS),
            },
            backlog,
        )
    }

    /// Commits a caller's edit. It is repeated until it has a result, or the future is dropped.
    pub(super) async fn submit(
        &self,
        caller: &Caller,
        request: EditRequest,
        rights: RightsCheck,
    ) -> Result<MetadataIndex, Refusal> {
        let party = caller.party();
        let turn = self.edits.take(&party, 1).await;
        let rights = caller.is_restricted().then(|| (caller.clone(), rights));
        self.send(request, rights, Some(turn)).index().await
    }

    /// Queues an edit that needs no right. A detach or a release outlasts its [`Commit`].
    pub(super) fn owe(&self, edit: Edit) -> Commit {
        self.send(
            EditRequest {
                subscriber: None,
                vhost: Vhost::default(),
                user: None,
                edit,
            },
            None,
            None,
        )
    }

    fn send(
        &self,
        request: EditRequest,
        rights: Option<(Caller, RightsCheck)>,
        turn: Option<Lease>,
    ) -> Commit {
        let (reply, result) = oneshot::channel();
        // After a stop, the dropped job ends its commit.
        let _ = self.jobs.send(Job {
            request,
            rights,
            reply,
            _turn: turn,
        });
        Commit(result)
    }
}

/// The edits without a result.
pub(super) struct Backlog {
    arrivals: mpsc::UnboundedReceiver<Job>,
    /// These go before `arrivals`.
    waiting: VecDeque<Job>,
}

impl Backlog {
    /// Runs until the committer is dropped.
    pub(super) async fn run(mut self, metadata: &Metadata, presence: &Presence) {
        let mut sequence = 0;
        while let Some(batch) = self.next_batch().await {
            sequence += 1;
            let outcome = propose(metadata, presence, sequence, &batch).await;
            match outcome {
                Ok((index, results)) => {
                    for (job, result) in batch.into_iter().zip(results) {
                        let _ = job.reply.send(result.map(|()| index));
                    }
                }
                Err(refusal) => {
                    tracing::debug!(%refusal, "cannot change the routing yet; retrying");
                    self.put_back(batch);
                    sleep(RETRY).await;
                }
            }
        }
    }

    /// Waits for an edit, and adds those behind it. Refuses the edits that have lost their rights.
    async fn next_batch(&mut self) -> Option<Vec<Job>> {
        let (mut batch, mut size_bytes) = (Vec::<Job>::new(), 0);
        while size_bytes < FULL_BYTES {
            let ready = self.waiting.pop_front().or_else(|| self.arrivals.try_recv().ok());
            let job = match ready {
                Some(job) => job,
                None if batch.is_empty() => self.arrivals.recv().await?,
                None => break,
            };
            if let Err(refusal) = job.authorize() {
                let _ = job.reply.send(Err(refusal));
            } else if !job.is_abandoned() {
                size_bytes += job.request.size_bytes();
                batch.push(job);
            }
        }
        Some(batch)
    }

    fn put_back(&mut self, batch: Vec<Job>) {
        for job in batch.into_iter().rev() {
            self.waiting.push_front(job);
        }
    }
}

async fn propose(
    metadata: &Metadata,
    presence: &Presence,
    sequence: u64,
    batch: &[Job],
) -> Result<(MetadataIndex, Vec<Result<(), Refusal>>), Refusal> {
    let proposal = proposal::alter_routing(AlterRouting {
        sender: presence.tenure()?.incarnation(),
        sequence,
        edits: batch.iter().map(|job| job.request.clone()).collect(),
    });
    let authorize: Authorize<'_> = &|| batch.iter().try_for_each(Job::authorize);
    let authorize = batch.iter().any(|job| job.rights.is_some()).then_some(authorize);
    let outcome = metadata
        .propose_authorized(proposal, &Party::Brokers, authorize, ATTEMPT)
        .await
        .map_err(refused_proposal)?;
    Ok((outcome.index, outcome.result?))
}

#[cfg(test)]
mod tests {
    use tidelog_cluster::routing::MemoryQueueId;
    use tidelog_types::{ErrorCode, QueueId};
    use uuid::Uuid;

    use super::*;

    fn touch(number: u128) -> Edit {
        Edit::Touch(QueueId(Uuid::from_u128(number)))
    }

    fn edits(batch: &[Job]) -> Vec<Edit> {
        batch.iter().map(|job| job.request.edit.clone()).collect()
    }

    #[tokio::test]
    async fn repeated_batch_keeps_its_order_and_its_releases() {
        let (committer, mut backlog) = Committer::new(&Resources::default());
        let release = Edit::Release(MemoryQueueId::from_name("amq.gen-1.1.f").unwrap());
        let _first = committer.owe(touch(1));
        let dropped = [committer.owe(touch(2)), committer.owe(release.clone())];
        let batch = backlog.next_batch().await.unwrap();
        let _last = committer.owe(touch(3));
        drop(dropped);
        backlog.put_back(batch);
        assert_eq!(
            edits(&backlog.next_batch().await.unwrap()),
            [touch(1), release, touch(3)]
        );
    }

    #[tokio::test]
    async fn lost_right_refuses_only_its_own_edit() {
        let (committer, mut backlog) = Committer::new(&Resources::default());
        let (caller, code) = (Caller::test(), ErrorCode::TopicAuthorizationFailed);
        let request = super::super::request(&caller, &Vhost::default(), touch(1));
        let rights: RightsCheck = Box::new(move |_: &Caller| Err(Refusal::new(code, "denied")));
        let refused = committer.send(request, Some((caller, rights)), None);
        let _other = committer.owe(touch(2));
        assert_eq!(edits(&backlog.next_batch().await.unwrap()), [touch(2)]);
        assert_eq!(refused.index().await.unwrap_err().code, code);
    }
}
