//! Looks up offsets by position, timestamp or leader epoch.

use std::time::Duration;

use tidelog_fair::gather;
use tidelog_group::stale::StalePositions;
use tidelog_group::starts::Lookup;
use tidelog_types::{
    ErrorCode, Isolation, LeaderEpoch, Offset, PartitionIndex, ProducerState, Refusal, TopicIdPartition,
};
use tokio::time::{Instant, sleep_until, timeout_at};

use super::LogService;
use crate::partition::{OffsetQuery, QueriedOffset};
use crate::service::access::Operation;
use crate::service::{Caller, DecodeResult, Principal, TopicRef};

/// Maximum wait for partitions that are not served yet.
pub const MAX_WAIT: Duration = Duration::from_secs(30);

/// Interval at which a waiting lookup is retried even if no change was signalled. This is needed
/// because a process that was paused may resume serving without a signal.
const RECHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Delay between a change notification and the retry. A broker that becomes the leader of thousands
/// of partitions sends a notification for each, and the delay combines them into one retry.
const DEBOUNCE: Duration = Duration::from_millis(20);

/// Maximum number of concurrent lookups of one request.
const MAX_CONCURRENT: usize = 32;

/// An offset query for one partition.
#[derive(Debug, Clone)]
pub struct PartitionOffsetQuery {
    pub topic: TopicRef,
    pub partition: PartitionIndex,
    /// The newest leader epoch that the client has seen; `None` skips the check.
    pub leader_epoch: Option<LeaderEpoch>,
    /// The offset to look up.
    pub at: OffsetQuery,
    pub isolation: Isolation,
}

/// A query for the end offset of a leader epoch.
#[derive(Debug, Clone)]
pub struct PartitionEpochQuery {
    pub topic: TopicRef,
    pub partition: PartitionIndex,
    /// The newest leader epoch that the client has seen; `None` skips the check.
    pub leader_epoch: Option<LeaderEpoch>,
    /// The epoch to look up.
    pub epoch: LeaderEpoch,
}

impl LogService {
    /// Looks up offsets. Results are in query order. Waits up to `max_wait`, capped at
    /// [`MAX_WAIT`], for partitions that this broker does not know yet or is about to lead. A
    /// search that is unfinished after `search_time` fails, and its downloads go on.
    pub async fn list_offsets(
        &self,
        caller: &Caller,
        queries: Vec<DecodeResult<PartitionOffsetQuery>>,
        max_wait: Duration,
        search_time: Option<Duration>,
    ) -> Vec<Result<QueriedOffset, Refusal>> {
        let deadline = Instant::now() + max_wait.min(MAX_WAIT);
        let mut serving = self.shared.replicas.watch_serving();
        let search_end = search_time.map(|time| Instant::now() + time);
        let look_up = |at: usize| self.offset(caller, &queries[at], search_end);
        let mut answers = gather((0..queries.len()).map(look_up), MAX_CONCURRENT, |_| {}).await;
        while Instant::now() < deadline && answers.iter().any(is_not_yet) {
            let recheck_at = deadline.min(Instant::now() + RECHECK_INTERVAL);
            if let Ok(Err(_)) = timeout_at(recheck_at, serving.changed()).await {
                break;
            }
            sleep_until(deadline.min(Instant::now() + DEBOUNCE)).await;
            serving.mark_unchanged();
            let open: Vec<_> = (0..answers.len())
                .filter(|at| is_not_yet(&answers[*at]))
                .collect();
            let again = gather(open.iter().copied().map(look_up), MAX_CONCURRENT, |_| {}).await;
            for (at, answer) in open.into_iter().zip(again) {
                answers[at] = answer;
            }
        }
        if caller.principal != Principal::Broker {
            let (image, queries) = (self.image(), queries.iter().zip(&answers));
            let found = queries.filter_map(|(query, answer)| {
                let (query, answer) = (query.as_ref().ok()?, answer.as_ref().ok()?);
                let topic = query
                    .topic
                    .find_authorized(&image, caller, Operation::Describe)
                    .ok()?;
                let (topic_id, partition) = (topic.id, query.partition);
                Some((
                    TopicIdPartition { topic_id, partition },
                    Lookup::Found(answer.offset),
                ))
            });
            self.shared
                .replicas
                .expect_starts((caller.reader(), caller.port), found.collect::<Vec<_>>());
        }
        answers
    }

    /// Returns the log start offset of a partition that this broker leads.
    pub fn log_start(
        &self,
        caller: &Caller,
        topic: &TopicRef,
        partition: PartitionIndex,
    ) -> Result<Offset, Refusal> {
        let target = self.resolve(caller, Operation::Describe, topic, partition)?;
        self.shared.replicas.target(target.id)?.log_start()
    }

    /// Returns the idempotent producers known to this broker's replica of a partition.
    pub fn producers(
        &self,
        caller: &Caller,
        topic: &TopicRef,
        partition: PartitionIndex,
    ) -> Result<Vec<ProducerState>, Refusal> {
        let id = match self.resolve(caller, Operation::Read, topic, partition) {
            // Followers serve this request too.
            Err(refused) if refused.code == ErrorCode::NotLeaderOrFollower => {
                let image = self.shared.metadata.image();
                let topic_id = topic.find_authorized(&image, caller, Operation::Read)?.id;
                TopicIdPartition { topic_id, partition }
            }
            target => target?.id,
        };
        self.shared.replicas.target(id)?.producers()
    }

    /// Returns the largest leader epoch in the log that is at most the requested epoch, together
    /// with the offset at which it ends. Returns `None` if the requested epoch is newer than the
    /// current leader epoch.
    pub fn end_of_epoch(
        &self,
        caller: &Caller,
        query: &PartitionEpochQuery,
    ) -> Result<Option<(LeaderEpoch, Offset)>, Refusal> {
        let caller = &caller.by_cluster_right(Operation::ClusterAction);
        let target = self.resolve(caller, Operation::Describe, &query.topic, query.partition)?;
        let partition = self.shared.replicas.target(target.id)?;
        partition.end_of_epoch(query.leader_epoch, query.epoch)
    }

    async fn offset(
        &self,
        caller: &Caller,
        query: &DecodeResult<PartitionOffsetQuery>,
        search_end: Option<Instant>,
    ) -> Result<QueriedOffset, Refusal> {
        let query = query.as_ref().map_err(Clone::clone)?;
        let target = self.resolve(caller, Operation::Describe, &query.topic, query.partition)?;
        let partition = self.shared.replicas.target(target.id)?;
        let party = caller.party();
        let search = async {
            let found = partition.list_offset(&party, query.leader_epoch, query.at, query.isolation);
            let mut found = found.await?;
            if caller.principal != Principal::Broker {
                let (replicas, named) = (&self.shared.replicas, (&*target.topic, query.partition));
                let reader = || caller.reader();
                if query.at == OffsetQuery::Latest {
                    // A reader that was made to start again is owed the records before the end.
                    let owed =
                        match replicas.with_stale((reader, caller.port), named, StalePositions::starts_again)
                        {
                            Some(true) => Offset::ZERO,
                            _ => replicas.end_for(&reader(), target.id, found.offset),
                        };
                    if owed < found.offset {
                        (found.offset, found.record_epoch) = (owed.max(partition.log_start()?), None);
                    }
                }
                replicas.with_stale((reader, caller.port), named, |stale, visit| {
                    stale.found(visit, found.offset);
                });
            }
            Ok(found)
        };
        let Some(end) = search_end else {
            return search.await;
        };
        timeout_at(end, search).await.unwrap_or_else(|_| {
            let text = format!(
                "the search in {} outlasted the request's timeout",
                partition.name()
            );
            Err(Refusal::new(ErrorCode::RequestTimedOut, text).with_advice("retry"))
        })
    }
}

/// True if the refusal is temporary and names no other leader, so the query should be retried on
/// this broker.
fn is_not_yet(answer: &Result<QueriedOffset, Refusal>) -> bool {
    answer.as_ref().is_err_and(|refused| match refused.code {
        ErrorCode::UnknownTopicId | ErrorCode::OffsetNotAvailable => true,
        ErrorCode::NotLeaderOrFollower => refused.leader.is_none(),
        _ => false,
    })
}
