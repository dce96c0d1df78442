//! Makes a call at a given broker, which may be this one.

use std::sync::{Arc, OnceLock, Weak};

use futures::FutureExt as _;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tidelog_metadata::Metadata;
use tidelog_types::{BrokerId, GroupId, Offset, Refusal, TopicIdPartition};
use tokio::sync::{mpsc, oneshot};

use super::calls::{Answer, Call, UserBytes, unexpected};
use super::forwarding::Forwarder;
use super::leader::Leader;
use super::link::Links;
use super::losses::Losses;
use super::mailboxes::Mailboxes;
use crate::coordinator::ReplicaLog;
use crate::group::Groups;
use crate::partition::ReplicaManager;

/// A partition of [`Call::TrimFinished`], and the way back for its log start.
pub(super) type Trim = (TopicIdPartition, oneshot::Sender<Result<Offset, Refusal>>);

/// All brokers, as leaders of partitions and as coordinators of consumer groups.
pub(crate) struct Brokers {
    pub(super) metadata: Metadata,
    pub(super) links: Links,
    pub(super) leader: Arc<Leader>,
    pub(super) replicas: Arc<ReplicaManager>,
    pub(super) groups: Groups<ReplicaLog>,
    pub(super) mailboxes: Mailboxes,
    pub(super) trims: mpsc::Sender<Trim>,
    pub(crate) losses: Losses,
    /// The last count at this broker, for others to read.
    pub(crate) stored_bytes: Mutex<UserBytes>,
    /// It is built on the queues, and so comes later.
    pub(super) forwarder: OnceLock<Weak<dyn Forwarder>>,
}

impl Brokers {
    /// Makes a call once. Dropping the future cancels it.
    pub(super) async fn call(&self, broker: BrokerId, call: Call) -> Result<Answer, Refusal> {
        if broker == self.metadata.broker() {
            self.serve(call).await
        } else {
            Box::pin(self.links.call(broker, call)).await
        }
    }

    pub(crate) fn own_id(&self) -> BrokerId {
        self.metadata.broker()
    }

    /// Returns another broker's last count of stored bytes.
    pub(crate) async fn stored_at(&self, broker: BrokerId) -> Result<UserBytes, Refusal> {
        match self.call(broker, Call::StoredBytes).await? {
            Answer::StoredBytes(users) => Ok(users),
            _ => Err(unexpected()),
        }
    }

    /// Serves a call that this broker or another has made. Its order is fixed on return.
    pub(super) fn serve(&self, call: Call) -> BoxFuture<'static, Result<Answer, Refusal>> {
        let leader = Arc::clone(&self.leader);
        match call {
            Call::Decide(..) => unreachable!("requests to a queue's coordinator go through the router"),
            Call::Scan(scan) => async move { leader.scan(scan).await.map(Answer::Scan) }.boxed(),
            Call::Read(read) => async move { leader.read(read).await.map(Answer::Read) }.boxed(),
            Call::Publish(to, batch) => {
                let turn = leader.line_up(to, &batch);
                async move { leader.publish(to, batch, turn).await.map(Answer::Publish) }.boxed()
            }
            Call::PublishOnce(to, batch) => {
                async move { leader.publish_once(to, batch).await.map(Answer::PublishOnce) }.boxed()
            }
            Call::Deliver(parcel) => {
                std::future::ready(self.mailboxes.receive(&parcel).map(Answer::Deliver)).boxed()
            }
            Call::HasReader(partition, topic) => {
                let groups = self.groups.clone();
                async move { groups.has_reader(partition, topic).await.map(Answer::HasGroup) }.boxed()
            }
            Call::GroupNeeds(partitions, now_ms) => {
                let groups = self.groups.clone();
                Box::pin(async move {
                    let (coordinators, needs) = groups.needs(&partitions, now_ms).await;
                    Ok(Answer::GroupNeeds(coordinators, needs))
                })
            }
            Call::Starts(partitions) => {
                std::future::ready(Ok(Answer::Starts(self.replicas.starts_in(&partitions)))).boxed()
            }
            Call::Turn(request) => {
                std::future::ready(Ok(Answer::HasTurn(self.replicas.take_turn(request)))).boxed()
            }
            Call::Stale(reader, mut positions) => {
                self.replicas.note_stale(&reader, &mut positions);
                std::future::ready(Ok(Answer::Starts(Vec::new()))).boxed()
            }
            Call::Waiting(positions) => {
                let replicas = Arc::clone(&self.replicas);
                Box::pin(async move { Ok(Answer::Waiting(replicas.backlogs(positions).await)) })
            }
            Call::Disk => {
                std::future::ready(self.replicas.room().map(Answer::Disk).ok_or_else(unexpected)).boxed()
            }
            Call::TrimFinished(partition) => {
                let (trims, (reply, result)) = (self.trims.clone(), oneshot::channel());
                Box::pin(async move {
                    let _ = trims.send((partition, reply)).await;
                    result.await.map_err(|_| unexpected())?.map(Answer::Offset)
                })
            }
            Call::StoredBytes => {
                std::future::ready(Ok(Answer::StoredBytes(self.stored_bytes.lock().clone()))).boxed()
            }
            Call::HasGroup(group) => has_group(self.groups.clone(), group).boxed(),
        }
    }
}

async fn has_group(groups: Groups<ReplicaLog>, group: GroupId) -> Result<Answer, Refusal> {
    let read = groups.read(&group, |coordinator, group| {
        Ok(coordinator.committed().group(group).is_some())
    });
    read.await.map(Answer::HasGroup)
}
