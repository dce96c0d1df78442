//! Offsets by position, timestamp or leader epoch.

use std::time::Duration;

use futures::future::join_all;
use tidelog_types::{
    ErrorCode, LeaderEpoch, Offset, PartitionIndex, ProducerState, Refusal, TopicIdPartition,
};
use tokio::time::{Instant, sleep_until, timeout_at};

use super::access::Operation;
use super::log::LogService;
use super::{Caller, Decoded, TopicRef};
use crate::partition::{OffsetQuery, QueriedOffset};

/// The longest wait for partitions that are not served yet.
pub const MAX_WAIT: Duration = Duration::from_secs(30);

/// How long a change is waited for before partitions are asked again all the same: a process that
/// was paused serves again without one.
const LOOK_AGAIN: Duration = Duration::from_secs(1);

/// How long partitions are let be after a change. A broker that takes over thousands of partitions
/// reports each one by itself: a waiting request looks once for many of them.
const SETTLE: Duration = Duration::from_millis(20);

/// One partition's question.
#[derive(Debug, Clone)]
pub struct PartitionOffsetQuery {
    pub topic: TopicRef,
    pub partition: PartitionIndex,
    /// The newest leader epoch that the client has seen; `None` skips the check.
    pub leader_epoch: Option<LeaderEpoch>,
    /// Which offset is asked for.
    pub at: OffsetQuery,
}

/// Where a leader epoch ends.
#[derive(Debug, Clone)]
pub struct PartitionEpochQuery {
    pub topic: TopicRef,
    pub partition: PartitionIndex,
    /// The newest leader epoch that the client has seen; `None` skips the check.
    pub leader_epoch: Option<LeaderEpoch>,
    /// The one that is asked for.
    pub epoch: LeaderEpoch,
}

impl LogService {
    /// Looks offsets up; answers stand in the order of the queries. Partitions that this broker is
    /// to lead, or has not heard of, and cannot answer for yet, are waited for up to `max_wait`, at
    /// most [`MAX_WAIT`].
    pub async fn list_offsets(
        &self,
        caller: &Caller,
        queries: Vec<Decoded<PartitionOffsetQuery>>,
        max_wait: Duration,
    ) -> Vec<Result<QueriedOffset, Refusal>> {
        let deadline = Instant::now() + max_wait.min(MAX_WAIT);
        let mut serving = self.shared.replicas.watch_serving();
        let asked = queries.iter().map(|query| self.offset(caller, query));
        let mut answers = join_all(asked).await;
        while Instant::now() < deadline && answers.iter().any(is_not_yet) {
            let look_again = deadline.min(Instant::now() + LOOK_AGAIN);
            if let Ok(Err(_)) = timeout_at(look_again, serving.changed()).await {
                break;
            }
            sleep_until(deadline.min(Instant::now() + SETTLE)).await;
            serving.mark_unchanged();
            let open = queries.iter().zip(&mut answers);
            let open = open.filter(|(_, answer)| is_not_yet(answer));
            let asked = open.map(async |(query, answer)| *answer = self.offset(caller, query).await);
            join_all(asked).await;
        }
        answers
    }

    /// The first offset that a partition keeps, which this broker leads.
    pub fn log_start(
        &self,
        caller: &Caller,
        topic: &TopicRef,
        partition: PartitionIndex,
    ) -> Result<Offset, Refusal> {
        let target = self.resolve(caller, Operation::Describe, topic, partition)?;
        self.shared.replicas.target(target.id)?.log_start()
    }

    /// The idempotent producers that this broker's replica of a partition remembers.
    pub fn producers(
        &self,
        caller: &Caller,
        topic: &TopicRef,
        partition: PartitionIndex,
    ) -> Result<Vec<ProducerState>, Refusal> {
        let id = match self.resolve(caller, Operation::Read, topic, partition) {
            // A follower answers, too.
            Err(refused) if refused.code == ErrorCode::NotLeaderOrFollower => {
                let image = self.shared.metadata.image();
                let topic_id = topic.find(&image, caller, Operation::Read)?.id;
                TopicIdPartition { topic_id, partition }
            }
            target => target?.id,
        };
        self.shared.replicas.target(id)?.producers()
    }

    /// The largest leader epoch of a log that is at most the one asked for, and the offset after
    /// its last record; `None` for an epoch that is yet to come.
    pub fn end_of_epoch(
        &self,
        caller: &Caller,
        query: &PartitionEpochQuery,
    ) -> Result<Option<(LeaderEpoch, Offset)>, Refusal> {
        let target = self.resolve(caller, Operation::Describe, &query.topic, query.partition)?;
        let partition = self.shared.replicas.target(target.id)?;
        partition.end_of_epoch(query.leader_epoch, query.epoch)
    }

    async fn offset(
        &self,
        caller: &Caller,
        query: &Decoded<PartitionOffsetQuery>,
    ) -> Result<QueriedOffset, Refusal> {
        let query = query.as_ref().map_err(Clone::clone)?;
        let target = self.resolve(caller, Operation::Describe, &query.topic, query.partition)?;
        let partition = self.shared.replicas.target(target.id)?;
        partition.list_offset(query.leader_epoch, query.at).await
    }
}

/// Whether this broker may be the one to answer in a moment: it knows of no other that would be.
fn is_not_yet(answer: &Result<QueriedOffset, Refusal>) -> bool {
    answer.as_ref().is_err_and(|refused| match refused.code {
        ErrorCode::UnknownTopicId | ErrorCode::OffsetNotAvailable => true,
        ErrorCode::NotLeaderOrFollower => refused.leader.is_none(),
        _ => false,
    })
}
