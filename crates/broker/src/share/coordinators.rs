//! Makes requests to the coordinators of queues, at this broker or another, and repeats them while
//! a coordinator moves.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tidelog_cluster::image::ClusterImage;
use tidelog_metadata::Metadata;
use tidelog_share::{Reply, Request};
use tidelog_types::limits::CONSUMER_OFFSETS_PARTITIONS;
use tidelog_types::{
    BrokerId, ErrorCode, GroupId, LeaderEpoch, PartitionIndex, QueueId, Refusal, TopicId, TopicName,
    coordinator_partition, queue_partition,
};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::calls::{Answer, Call, unexpected};
use super::jobs::QueueRequest;
use super::kind::QueueKind;
use super::link::Links;
use crate::coordinator::{PendingReply, ReplicaLog, Runtime, leader, until_leader_changes};
use crate::group::{GroupKind, Groups};

/// The first and the longest pause before a request is repeated.
const PAUSES: (Duration, Duration) = (Duration::from_millis(10), Duration::from_millis(250));
/// Time that a group coordinator gets to say whether it has a group.
const GROUP_TIMEOUT: Duration = Duration::from_secs(2);

/// The coordinators of all queues. Cheap to clone.
#[derive(Clone)]
pub struct QueueCoordinators {
    pub(super) metadata: Metadata,
    pub(super) local: Runtime<QueueKind, ReplicaLog>,
    pub(super) groups: Groups<ReplicaLog>,
    pub(super) links: Arc<Links>,
}

impl QueueCoordinators {
    /// Returns the broker that coordinates a queue, and its epoch.
    pub fn of(image: &ClusterImage, queue: &GroupId) -> Option<(BrokerId, LeaderEpoch)> {
        leader::<QueueKind>(image, queue_partition(queue))
    }

    /// Returns the epoch of a queue's coordinator, even while it has none.
    pub fn epoch(image: &ClusterImage, queue: &GroupId) -> Option<LeaderEpoch> {
        let topic = image.topic_by_name(&TopicName::share_group_state())?;
        Some(topic.partition(queue_partition(queue))?.leader_epoch)
    }

    /// Sends a request until it has a reply, for at most `patience` beyond its own wait. After a
    /// retriable error it may or may not have taken effect.
    pub async fn decide(
        &self,
        queue: QueueId,
        mut request: Request,
        patience: Duration,
    ) -> Result<Reply, Refusal> {
        let began = Instant::now();
        let wait = match &request {
            Request::Acquire(acquire) => acquire.wait,
            _ => Duration::ZERO,
        };
        let (deadline, mut pause) = (began + wait + patience, PAUSES.0);
        // The patience with errors counts from the first, so that a long poll hides no outage.
        let mut give_up = None;
        loop {
            let error = match timeout_at(deadline, self.decide_once(queue, request.clone())).await {
                Ok(Err(error)) if error.code.is_retriable() => error,
                Ok(result) => return result,
                Err(_) => return Err(silent()),
            };
            let now = Instant::now();
            if now + pause >= *give_up.get_or_insert(deadline.min(now + patience)) {
                return Err(error);
            }
            sleep(pause).await;
            pause = (2 * pause).min(PAUSES.1);
            if let Request::Acquire(acquire) = &mut request {
                acquire.wait = wait.saturating_sub(began.elapsed());
            }
        }
    }

    async fn decide_once(&self, queue: QueueId, request: Request) -> Result<Reply, Refusal> {
        let mut images = self.metadata.subscribe();
        let (partition, coordinator) = {
            let image = images.borrow_and_update();
            let name = &image.queues.get(&queue).ok_or_else(deleted)?.name;
            (queue_partition(name), Self::of(&image, name))
        };
        let Some((broker, _)) = coordinator else {
            let text = "the queue has no coordinator, because a partition of the internal topic \
                        __share_group_state has no leader; retry, and check the cluster's health";
            return Err(Refusal::new(ErrorCode::CoordinatorNotAvailable, text));
        };
        let deciding = async {
            if broker == self.metadata.broker() {
                return self.enqueue_here(partition, queue, request).await?.wait().await;
            }
            match self
                .links
                .call(broker, Call::Decide(partition, queue, request))
                .await?
            {
                Answer::Decision(reply) => Ok(reply),
                _ => Err(unexpected()),
            }
        };
        let has_moved = |image: &ClusterImage| leader::<QueueKind>(image, partition) != coordinator;
        let reply = until_leader_changes(images, has_moved, deciding).await;
        reply.unwrap_or_else(|| {
            Err(Refusal::new(
                ErrorCode::NotCoordinator,
                "the queue's coordinator has moved; retry",
            ))
        })
    }

    /// Queues a request at one of this broker's coordinators, which takes them in call order.
    pub(super) async fn enqueue_here(
        &self,
        partition: PartitionIndex,
        queue: QueueId,
        request: Request,
    ) -> Result<PendingReply<Reply>, Refusal> {
        let shard = self.local.shard(partition)?;
        shard.request(|reply| QueueRequest(queue, request, reply)).await
    }

    /// True if a consumer group is known to have this id.
    pub async fn has_group(&self, group: &GroupId) -> bool {
        let Some((broker, _)) = leader::<GroupKind>(&self.metadata.image(), coordinator_partition(group))
        else {
            return false;
        };
        let asking = async {
            if broker == self.metadata.broker() {
                return self.has_group_here(group).await.map(Answer::HasGroup);
            }
            self.links.call(broker, Call::HasGroup(group.clone())).await
        };
        timeout(GROUP_TIMEOUT, asking).await == Ok(Ok(Answer::HasGroup(true)))
    }

    /// True if a consumer group has an offset or a partition of this topic. Fails unless every
    /// group coordinator answers.
    pub async fn has_reader(&self, topic: TopicId) -> Result<bool, Refusal> {
        let partitions = (0..CONSUMER_OFFSETS_PARTITIONS).map(PartitionIndex);
        let asking = join_all(partitions.map(|partition| self.has_reader_at(partition, topic)));
        let answers = timeout(GROUP_TIMEOUT, asking).await.ok();
        let answers = answers.and_then(|all| all.into_iter().collect::<Option<Vec<_>>>());
        answers.map(|all| all.contains(&true)).ok_or_else(|| {
            let text = "a group coordinator did not report whether its groups read the topic; retry, and \
                        check the cluster's health";
            Refusal::new(ErrorCode::CoordinatorNotAvailable, text)
        })
    }

    async fn has_reader_at(&self, partition: PartitionIndex, topic: TopicId) -> Option<bool> {
        let (broker, _) = leader::<GroupKind>(&self.metadata.image(), partition)?;
        if broker == self.metadata.broker() {
            return self.groups.has_reader(partition, topic).await.ok();
        }
        match self.links.call(broker, Call::HasReader(partition, topic)).await {
            Ok(Answer::HasGroup(found)) => Some(found),
            _ => None,
        }
    }

    pub(super) async fn has_group_here(&self, group: &GroupId) -> Result<bool, Refusal> {
        let read = self.groups.read(group, |coordinator, group| {
            Ok(coordinator.describe(group).is_ok())
        });
        read.await
    }
}

fn deleted() -> Refusal {
    Refusal::new(ErrorCode::GroupIdNotFound, "the queue has been deleted")
}

fn silent() -> Refusal {
    let text = "the queue's coordinator did not answer in time, so the request may or may not have taken effect; \
                retry, and check the cluster's health";
    Refusal::new(ErrorCode::RequestTimedOut, text)
}
