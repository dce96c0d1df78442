//! Asks the coordinators of consumer groups what queues must know about them.

use std::time::Duration;

use futures::future::join_all;
use tidelog_cluster::image::ClusterImage;
use tidelog_types::limits::CONSUMER_OFFSETS_PARTITIONS;
use tidelog_types::{
    ErrorCode, GroupId, Offset, PartitionIndex, Refusal, TopicId, TopicIdPartition, coordinator_partition,
};
use tokio::time::timeout;

use super::brokers::Brokers;
use super::calls::{Answer, Call, unexpected};
use crate::coordinator::{leader, unless_replaced};
use crate::group::GroupKind;

/// Time that a group coordinator gets to say whether it has a group.
const GROUP_TIMEOUT: Duration = Duration::from_secs(2);

impl Brokers {
    /// True if a consumer group is known to have this id.
    pub(crate) async fn has_group(&self, group: &GroupId) -> bool {
        let asking = self.ask(coordinator_partition(group), Call::HasGroup(group.clone()));
        timeout(GROUP_TIMEOUT, asking).await == Ok(Some(Answer::HasGroup(true)))
    }

    /// True if a consumer group has an offset or a partition of this topic. Fails unless every
    /// group coordinator answers.
    pub(crate) async fn has_reader(&self, topic: TopicId) -> Result<bool, Refusal> {
        let answers = self
            .ask_all(|coordinator| Call::HasReader(coordinator, topic))
            .await?;
        Ok(answers.iter().any(|answer| *answer != Answer::HasGroup(false)))
    }

    /// Returns the first offset of a partition that a consumer group has yet to read.
    pub(super) async fn first_unread(&self, partition: TopicIdPartition) -> Result<Offset, Refusal> {
        let answers = self
            .ask_all(|coordinator| Call::FirstUnread(coordinator, partition))
            .await?;
        answers
            .into_iter()
            .try_fold(Offset::MAX, |first, answer| match answer {
                Answer::Offset(offset) => Ok(first.min(offset)),
                _ => Err(unexpected()),
            })
    }

    async fn ask_all(&self, question: impl Fn(PartitionIndex) -> Call) -> Result<Vec<Answer>, Refusal> {
        let partitions = (0..CONSUMER_OFFSETS_PARTITIONS).map(PartitionIndex);
        let asking = join_all(partitions.map(|partition| self.ask(partition, question(partition))));
        let answers = timeout(GROUP_TIMEOUT, asking).await.ok();
        let answers = answers.and_then(|all| all.into_iter().collect::<Option<Vec<_>>>());
        answers.ok_or_else(|| {
            let text = "a group coordinator did not report whether its groups read the topic";
            Refusal::new(ErrorCode::CoordinatorNotAvailable, text)
                .with_advice("retry, and check the cluster's health")
        })
    }

    async fn ask(&self, partition: PartitionIndex, question: Call) -> Option<Answer> {
        loop {
            let coordinator = leader::<GroupKind>(&self.metadata.image(), partition)?;
            let has_moved = |image: &ClusterImage| leader::<GroupKind>(image, partition) != Some(coordinator);
            let calling = self.call(coordinator.0, question.clone());
            match unless_replaced(self.metadata.subscribe_quietly(), has_moved, calling).await {
                Some(Ok(answer)) => return Some(answer),
                None if has_moved(&self.metadata.image()) => {}
                _ => return None,
            }
        }
    }
}
