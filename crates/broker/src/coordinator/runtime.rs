//! Starts and stops the coordinator tasks (*shards*), one for each state topic partition that this
//! broker leads, and provides handles to them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::RwLock;
use tidelog_cluster::image::ClusterImage;
use tidelog_coordinator::{Leadership, Machine, NotServed};
use tidelog_types::{LeaderEpoch, Offset, PartitionIndex, Refusal};
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::kind::{Kind, Request};
use super::log::StateLog;
use super::reply::{PendingReply, ReplySender};
use super::shard::{Message, Phase, Shard, SharedPhase};
use crate::partition::{Role, RoleChange};

/// Maximum number of requests queued for one shard.
const MAX_WAITING_REQUESTS: usize = 1024;

/// The coordinators of one kind on this broker. Cheap to clone.
pub struct Runtime<K: Kind, L> {
    inner: Arc<Inner<K, L>>,
}

impl<K: Kind, L> Clone for Runtime<K, L> {
    fn clone(&self) -> Self {
        Self {
            inner: Arc::clone(&self.inner),
        }
    }
}

struct Inner<K: Kind, L> {
    kind: Arc<K>,
    log: Arc<L>,
    view: watch::Receiver<Arc<K::View>>,
    shards: RwLock<BTreeMap<PartitionIndex, ShardHandle<K>>>,
    next_id: AtomicU64,
    runtime: Handle,
    tasks: TaskTracker,
    /// Cancelled on broker shutdown, which ends every shard.
    cancel: CancellationToken,
}

/// Handle for sending requests to one shard. Cheap to clone.
pub struct ShardHandle<K: Kind> {
    epoch: LeaderEpoch,
    phase: Arc<SharedPhase>,
    requests: mpsc::Sender<Message<K>>,
    /// Cancelled when this broker stops leading the partition in `epoch`.
    cancel: CancellationToken,
}

impl<K: Kind> Clone for ShardHandle<K> {
    fn clone(&self) -> Self {
        Self {
            epoch: self.epoch,
            phase: Arc::clone(&self.phase),
            requests: self.requests.clone(),
            cancel: self.cancel.clone(),
        }
    }
}

impl<K: Kind, L: StateLog> Runtime<K, L> {
    /// Creates a runtime without shards. Must be called within a tokio runtime. Before a leadership
    /// is passed to [`Self::lead`], `view` must already reflect the metadata that granted it.
    pub fn new(
        kind: K,
        log: Arc<L>,
        view: watch::Receiver<Arc<K::View>>,
        tasks: TaskTracker,
        cancel: CancellationToken,
    ) -> Self {
        let inner = Inner {
            kind: Arc::new(kind),
            log,
            view,
            shards: RwLock::default(),
            next_id: AtomicU64::new(1),
            runtime: Handle::current(),
            tasks,
            cancel,
        };
        Self {
            inner: Arc::new(inner),
        }
    }

    /// Returns the coordinator kind.
    pub fn kind(&self) -> &K {
        &self.inner.kind
    }

    /// Returns the cluster metadata that the state machines currently use.
    pub fn view(&self) -> Arc<K::View> {
        Arc::clone(&self.inner.view.borrow())
    }

    /// Returns a number for a request or a stream that no other of this kind has on this broker.
    pub fn next_id(&self) -> u64 {
        self.inner.next_id.fetch_add(1, Ordering::Relaxed)
    }

    /// Starts or stops a shard when one of this broker's replicas of the state topic changes role.
    /// Fast and non-blocking.
    pub(super) fn follow_role(&self, image: &ClusterImage, change: RoleChange) {
        let state_topic = image.topic_by_name(&K::state_topic());
        if state_topic.is_none_or(|topic| !topic.is_internal || topic.id != change.partition.topic_id) {
            return;
        }
        let partition = change.partition.partition;
        match change.role {
            Role::Leader { epoch, start_offset } => self.lead(partition, epoch, start_offset),
            Role::Follower { .. } | Role::Offline | Role::Deleted => self.resign(partition),
        }
    }

    /// Starts a shard for a partition that this broker now leads. `start_offset` is the log end
    /// offset at the time it became leader. Does nothing if the partition already has a shard with
    /// this epoch or a newer one. Fast and non-blocking.
    pub fn lead(&self, partition: PartitionIndex, epoch: LeaderEpoch, start_offset: Offset) {
        let mut shards = self.inner.shards.write();
        if shards.get(&partition).is_some_and(|shard| shard.epoch >= epoch) {
            return;
        }
        if let Some(before) = shards.remove(&partition) {
            before.cancel.cancel();
        }
        let (sender, requests) = mpsc::channel(MAX_WAITING_REQUESTS);
        let handle = ShardHandle {
            epoch,
            phase: Arc::default(),
            requests: sender,
            cancel: self.inner.cancel.child_token(),
        };
        let shard = Shard::<K, L> {
            kind: Arc::clone(&self.inner.kind),
            log: Arc::clone(&self.inner.log),
            partition,
            epoch,
            leadership: Leadership::new(start_offset),
            requests,
            view: self.inner.view.clone(),
            phase: Arc::clone(&handle.phase),
            cancel: handle.cancel.clone(),
        };
        self.inner.tasks.spawn_on(shard.run(), &self.inner.runtime);
        shards.insert(partition, handle);
    }

    /// Stops the shard of a partition that this broker no longer leads. Fast and non-blocking.
    pub fn resign(&self, partition: PartitionIndex) {
        if let Some(shard) = self.inner.shards.write().remove(&partition) {
            shard.cancel.cancel();
        }
    }

    /// Returns the shard of a partition. Fails if this broker has no such shard, or if the shard is
    /// not serving.
    pub fn shard(&self, partition: PartitionIndex) -> Result<ShardHandle<K>, Refusal> {
        let shard = self.inner.shards.read().get(&partition).cloned();
        let shard = shard.ok_or_else(|| K::Machine::refusal(NotServed::NotHere))?;
        shard.check()?;
        Ok(shard)
    }

    /// Returns all shards by partition, including those still loading.
    pub fn shards(&self) -> BTreeMap<PartitionIndex, ShardHandle<K>> {
        self.inner.shards.read().clone()
    }
}

impl<K: Kind> ShardHandle<K> {
    /// Fails unless the shard serves.
    pub fn check(&self) -> Result<(), Refusal> {
        match self.phase.get() {
            Phase::Serving => Ok(()),
            Phase::Loading => Err(K::Machine::refusal(NotServed::Loading)),
            Phase::Refused | Phase::Shutdown => Err(K::Machine::refusal(NotServed::NotHere)),
        }
    }

    /// Queues a request, waiting for space in the queue. An error means that the shard has ended
    /// and the request was dropped.
    pub async fn send(&self, request: Request<K>) -> Result<(), Refusal> {
        self.queue(Message::Request(request)).await
    }

    /// Queues a request that has a reply. The shard takes requests in the order of the calls.
    pub async fn request<R>(
        &self,
        request: impl FnOnce(ReplySender<R>) -> Request<K>,
    ) -> Result<PendingReply<R>, Refusal> {
        let (sender, reply) = oneshot::channel();
        self.send(request(sender)).await?;
        Ok(PendingReply::new::<K::Machine>(reply))
    }

    /// Runs `query` on the shard's machine, between two commands.
    pub async fn read<T: Send + 'static>(
        &self,
        query: impl FnOnce(&K::Machine) -> T + Send + 'static,
    ) -> Result<T, Refusal> {
        let (done, result) = oneshot::channel();
        let read = Box::new(move |machine: &K::Machine| drop(done.send(query(machine))));
        self.queue(Message::Read(read)).await?;
        result.await.map_err(|_| K::Machine::refusal(NotServed::NotHere))
    }

    async fn queue(&self, message: Message<K>) -> Result<(), Refusal> {
        let sent = self.requests.send(message).await;
        sent.map_err(|_| K::Machine::refusal(NotServed::NotHere))
    }
}
