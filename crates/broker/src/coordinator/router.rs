//! Takes a call to its coordinator, at this broker or another, and repeats it while that
//! coordinator loads or moves.

use std::time::Duration;

use futures::future::BoxFuture;
use tidelog_cluster::image::ClusterImage;
use tidelog_metadata::Metadata;
use tidelog_types::{BrokerId, PartitionIndex, Refusal};
use tokio::time::{Instant, sleep, timeout_at};

use super::kind::{Kind, Request};
use super::leader::{leader, redirected, until_leader_changes};
use super::replica_log::ReplicaLog;
use super::reply::{PendingReply, ReplySender};
use super::retry::{Backoff, Retry};
use super::runtime::Runtime;

/// A kind of coordinator that brokers call. Every call must be safe to repeat, and to drop.
pub(crate) trait Route: Kind + Sized {
    type Call: Clone;
    type Reply;

    const BACKOFF: Backoff;
    /// True if a call at this broker ends as soon as the metadata names another coordinator.
    /// Otherwise it ends with its shard.
    const WATCHES_LOCAL_CALLS: bool;

    /// Returns the partition of the state topic whose coordinator takes the call.
    fn partition(image: &ClusterImage, call: &Self::Call) -> Result<PartitionIndex, Refusal>;

    /// Returns the time for which a long poll asks the coordinator to wait.
    fn wait(_call: &mut Self::Call) -> Option<&mut Duration> {
        None
    }

    /// Returns the call as a shard takes it.
    fn request(call: Self::Call, reply: ReplySender<Self::Reply>) -> Request<Self>;

    /// Makes the call once, at another broker.
    fn call_at(
        &self,
        broker: BrokerId,
        partition: PartitionIndex,
        call: Self::Call,
    ) -> BoxFuture<'_, Result<Self::Reply, Refusal>>;

    /// Returns the error that callers get. It must be retriable.
    fn refusal(failure: RouteFailure) -> Refusal;
}

/// The reason why a call has no reply.
#[derive(Debug, Clone, Copy)]
pub(crate) enum RouteFailure {
    NoLeader,
    /// The leadership of this broker ended during the call.
    Moved(BrokerId),
    Timeout,
}

/// The brokers at which a call may be made.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reach {
    Cluster,
    /// If another broker has the coordinator, the call fails with an error that names that broker.
    ThisBroker,
}

/// The way to all coordinators of one kind. Cheap to clone.
pub(crate) struct Router<K: Kind> {
    pub(crate) metadata: Metadata,
    pub(crate) local: Runtime<K, ReplicaLog>,
}

impl<K: Kind> Clone for Router<K> {
    fn clone(&self) -> Self {
        Self {
            metadata: self.metadata.clone(),
            local: self.local.clone(),
        }
    }
}

impl<K: Route> Router<K> {
    /// Repeats a call until it has a reply, for at most `patience` beyond its own wait. After a
    /// retriable error it may or may not have taken effect.
    pub(crate) async fn call(
        &self,
        mut call: K::Call,
        reach: Reach,
        patience: Duration,
    ) -> Result<K::Reply, Refusal> {
        let due = Instant::now() + K::wait(&mut call).copied().unwrap_or_default();
        let mut retry = Retry::new(K::BACKOFF, due, patience);
        loop {
            let error = match timeout_at(retry.deadline, self.attempt(call.clone(), reach)).await {
                Ok(Err(error)) if self.is_transient(&error, reach) => error,
                Ok(result) => return result,
                Err(_) => return Err(K::refusal(RouteFailure::Timeout)),
            };
            let pause = retry.pause_after_error(Instant::now()).ok_or(error)?;
            sleep(pause).await;
            if let Some(wait) = K::wait(&mut call) {
                *wait = due.saturating_duration_since(Instant::now());
            }
        }
    }

    /// Makes a call once, at one of this broker's coordinators.
    pub(crate) async fn call_here(
        &self,
        partition: PartitionIndex,
        call: K::Call,
    ) -> Result<K::Reply, Refusal> {
        self.enqueue_here(partition, call).await?.wait().await
    }

    /// Queues a call at one of this broker's coordinators, which takes its calls in order.
    pub(crate) async fn enqueue_here(
        &self,
        partition: PartitionIndex,
        call: K::Call,
    ) -> Result<PendingReply<K::Reply>, Refusal> {
        let shard = self.local.shard(partition)?;
        shard.request(|reply| K::request(call, reply)).await
    }

    async fn attempt(&self, call: K::Call, reach: Reach) -> Result<K::Reply, Refusal> {
        let mut images = self.metadata.subscribe_quietly();
        let (partition, coordinator) = {
            let image = images.borrow_and_update();
            let partition = K::partition(&image, &call)?;
            (partition, leader::<K>(&image, partition))
        };
        if reach == Reach::ThisBroker {
            let reply = self.call_here(partition, call).await;
            return reply.map_err(|error| redirected::<K>(&self.metadata.image(), partition, error));
        }
        let (broker, _) = coordinator.ok_or_else(|| K::refusal(RouteFailure::NoLeader))?;
        let has_moved = |image: &ClusterImage| leader::<K>(image, partition) != coordinator;
        let reply = if broker != self.metadata.broker() {
            let calling = self.local.kind().call_at(broker, partition, call);
            until_leader_changes(images, has_moved, calling).await
        } else if K::WATCHES_LOCAL_CALLS {
            until_leader_changes(images, has_moved, self.call_here(partition, call)).await
        } else {
            Some(self.call_here(partition, call).await)
        };
        reply.unwrap_or_else(|| Err(K::refusal(RouteFailure::Moved(broker))))
    }

    fn is_transient(&self, error: &Refusal, reach: Reach) -> bool {
        let is_elsewhere = error
            .leader
            .is_some_and(|(broker, _)| broker != self.metadata.broker());
        error.code.is_retriable() && (reach == Reach::Cluster || !is_elsewhere)
    }
}
