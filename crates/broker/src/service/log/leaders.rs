//! Queries partition leaders, local or remote, for the bounds and size of their logs.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use tidelog_cluster::image::{ClusterImage, TopicImage};
use tidelog_types::bucket::PartitionTiers;
use tidelog_types::limits::MAX_PARTITIONS_PER_REQUEST;
use tidelog_types::{BrokerId, Isolation, Offset, PartitionIndex, Refusal, TopicPartition};

use super::LogService;
use super::offsets::PartitionOffsetQuery;
use crate::coordinator::unless_replaced;
use crate::partition::{OffsetQuery, QueriedOffset};
use crate::service::{Caller, Listener, Principal, TopicRef};

/// Time that another broker gets to respond, on top of the request's own wait.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Maximum number of partitions per request. Each partition takes two queries.
const PARTITIONS_PER_REQUEST: usize = MAX_PARTITIONS_PER_REQUEST / 2;

/// The readable range and the size of a partition's log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogBounds {
    /// The log start offset.
    pub log_start: Offset,
    /// The high watermark.
    pub high_watermark: Offset,
    /// Size of the log on the leader, in bytes. `None` if the leader runs a Tidelog version that
    /// does not report it.
    pub size_bytes: Option<u64>,
    pub tiers: Option<PartitionTiers>,
}

/// The results of offset queries, in query order.
pub type Offsets = Vec<Result<QueriedOffset, Refusal>>;

/// Calls [`LogService::list_offsets`] on other brokers.
pub trait OtherBrokers: Send + Sync + 'static {
    /// Queries `broker`. Returns `None` if it does not respond within `within`.
    fn list_offsets(
        &self,
        broker: BrokerId,
        queries: Vec<PartitionOffsetQuery>,
        max_wait: Duration,
        within: Duration,
    ) -> BoxFuture<'_, Option<Offsets>>;
}

/// Client for querying partition leaders. Cheap to clone.
#[derive(Clone)]
pub struct Leaders {
    local: BrokerId,
    log: LogService,
    others: Arc<dyn OtherBrokers>,
}

impl Leaders {
    /// Uses `log` for local partitions and `others` for remote ones.
    pub fn new(local: BrokerId, log: LogService, others: Arc<dyn OtherBrokers>) -> Self {
        Self { local, log, others }
    }

    /// Returns the bounds of every partition of a topic. An entry is `None` if its leader does not
    /// respond or does not serve yet.
    pub async fn bounds(&self, topic: &Arc<TopicImage>) -> Vec<Option<LogBounds>> {
        self.bounds_of(topic, 0..topic.partitions.len()).await
    }

    /// Like [`Self::bounds`], but queries only the partitions in `wanted`. The other entries are
    /// `None`.
    pub async fn bounds_of(&self, topic: &Arc<TopicImage>, wanted: Range<usize>) -> Vec<Option<LogBounds>> {
        let mut by_leader: BTreeMap<BrokerId, Vec<PartitionIndex>> = BTreeMap::new();
        let wanted = topic
            .iter()
            .filter(|(partition, _)| wanted.contains(&(partition.partition.0 as usize)));
        for (partition, registration) in wanted {
            if let Some(leader) = registration.leader {
                by_leader.entry(leader).or_default().push(partition.partition);
            }
        }
        let requests = by_leader.iter().flat_map(|(leader, partitions)| {
            let parts = partitions.chunks(PARTITIONS_PER_REQUEST);
            parts.map(|part| {
                self.bounds_at(
                    *leader,
                    part.iter().map(|partition| (&**topic, *partition)).collect(),
                    Isolation::Uncommitted,
                )
            })
        });
        let mut bounds = vec![None; topic.partitions.len()];
        for (partition, found) in join_all(requests).await.into_iter().flatten() {
            if let Some(slot) = bounds.get_mut(partition.partition.0 as usize) {
                *slot = Some(found);
            }
        }
        bounds
    }

    /// Returns the readable offsets of the partitions of many topics, with one request to each
    /// leader. The partitions of a leader that does not respond `within` that time are left out.
    pub async fn readable(
        &self,
        topics: &[Arc<TopicImage>],
        isolation: Isolation,
        within: Duration,
    ) -> BTreeMap<TopicPartition, Range<Offset>> {
        let partitions = topics
            .iter()
            .flat_map(|topic| topic.iter().map(|(id, _)| (&**topic, id.partition)));
        let found = self.bounds_in(partitions.collect(), isolation, within).await;
        let ranges = found
            .into_iter()
            .map(|(partition, bounds)| (partition, bounds.log_start..bounds.high_watermark));
        ranges.collect()
    }

    /// Like [`Self::readable`], for single partitions.
    pub async fn bounds_in(
        &self,
        partitions: Vec<(&TopicImage, PartitionIndex)>,
        isolation: Isolation,
        within: Duration,
    ) -> Vec<(TopicPartition, LogBounds)> {
        let mut by_leader: BTreeMap<BrokerId, Vec<_>> = BTreeMap::new();
        for (topic, index) in partitions {
            if let Some(leader) = topic.partition(index).and_then(|known| known.leader) {
                by_leader.entry(leader).or_default().push((topic, index));
            }
        }
        let mut requests = Vec::new();
        for (leader, partitions) in &by_leader {
            for part in partitions.chunks(PARTITIONS_PER_REQUEST) {
                requests.push(self.bounds_at(*leader, part.to_vec(), isolation));
            }
        }
        collect_in_time(requests, within).await.concat()
    }

    /// Waits until `leader` can return the latest offset of each of `partitions`. Returns false if
    /// it cannot do so for all of them within `max_wait`, or does not respond.
    pub async fn serve(
        &self,
        leader: BrokerId,
        topic: &TopicImage,
        partitions: &[PartitionIndex],
        max_wait: Duration,
    ) -> bool {
        let requests = partitions.chunks(MAX_PARTITIONS_PER_REQUEST).map(|part| {
            let queries = part
                .iter()
                .map(|partition| query(topic, *partition, OffsetQuery::Latest));
            self.query_leader(leader, queries.collect(), max_wait)
        });
        let answers = join_all(requests).await;
        let served = answers.into_iter().flatten().flatten().flatten();
        served.count() == partitions.len()
    }

    /// Queries `leader`, or its successors if it is replaced before it responds.
    async fn bounds_at(
        &self,
        leader: BrokerId,
        partitions: Vec<(&TopicImage, PartitionIndex)>,
        isolation: Isolation,
    ) -> Vec<(TopicPartition, LogBounds)> {
        let is_replaced = |image: &ClusterImage| {
            let mut leaders = partitions
                .iter()
                .filter_map(|(topic, index)| leader_in(image, topic, *index));
            leaders.any(|now| now != leader)
        };
        let asking = Box::pin(self.bounds_once(leader, &partitions, isolation));
        if let Some(found) = unless_replaced(self.log.shared.metadata.subscribe(), is_replaced, asking).await
        {
            return found;
        }
        let (image, mut by_leader) = (self.log.image(), BTreeMap::<_, Vec<_>>::new());
        for &(topic, index) in &partitions {
            if let Some(leader) = leader_in(&image, topic, index) {
                by_leader.entry(leader).or_default().push((topic, index));
            }
        }
        let mut requests = Vec::new();
        for (leader, part) in &by_leader {
            requests.push(self.bounds_once(*leader, part, isolation));
        }
        join_all(requests).await.into_iter().flatten().collect()
    }

    /// For a committed reader, the stable offset takes the high watermark's place.
    async fn bounds_once(
        &self,
        leader: BrokerId,
        partitions: &[(&TopicImage, PartitionIndex)],
        isolation: Isolation,
    ) -> Vec<(TopicPartition, LogBounds)> {
        let queries = partitions.iter().flat_map(|(topic, partition)| {
            [OffsetQuery::Earliest, OffsetQuery::Latest].map(|at| PartitionOffsetQuery {
                isolation,
                ..query(topic, *partition, at)
            })
        });
        let answers = self.query_leader(leader, queries.collect(), Duration::ZERO).await;
        let bounds = |(&(topic, partition), pair): (
            &(&TopicImage, PartitionIndex),
            &[Result<QueriedOffset, Refusal>; 2],
        )| {
            let [Ok(earliest), Ok(latest)] = pair else {
                return None;
            };
            let bounds = LogBounds {
                log_start: earliest.offset,
                high_watermark: latest.offset,
                size_bytes: latest.size_bytes,
                tiers: latest.tiers,
            };
            let topic = topic.name.clone();
            Some((TopicPartition { topic, partition }, bounds))
        };
        let answers = answers.unwrap_or_default();
        partitions
            .iter()
            .zip(answers.as_chunks().0)
            .filter_map(bounds)
            .collect()
    }

    async fn query_leader(
        &self,
        leader: BrokerId,
        queries: Vec<PartitionOffsetQuery>,
        max_wait: Duration,
    ) -> Option<Offsets> {
        if leader != self.local {
            return self
                .others
                .list_offsets(leader, queries, max_wait, max_wait + TIMEOUT)
                .await;
        }
        let this_broker = Caller {
            listener: Listener::for_brokers(),
            principal: Principal::Broker,
            login: None,
            cluster_right: None,
            sees_internal_topics: true,
            client_id: "".into(),
            address: None,
            port: 0,
            next_fetches: None,
        };
        let queries = queries.into_iter().map(Ok).collect();
        Some(self.log.list_offsets(&this_broker, queries, max_wait, None).await)
    }
}

/// Runs the queries at once, and returns the results that arrive `within` that time.
async fn collect_in_time<T>(queries: Vec<impl Future<Output = T>>, within: Duration) -> Vec<T> {
    let limited = queries
        .into_iter()
        .map(|query| tokio::time::timeout(within, query));
    join_all(limited).await.into_iter().flatten().collect()
}

fn leader_in(image: &ClusterImage, topic: &TopicImage, index: PartitionIndex) -> Option<BrokerId> {
    image.topic(topic.id)?.partition(index)?.leader
}

pub(super) fn query(topic: &TopicImage, partition: PartitionIndex, at: OffsetQuery) -> PartitionOffsetQuery {
    PartitionOffsetQuery {
        topic: TopicRef::Named {
            name: topic.name.as_str().into(),
            id: Some(topic.id),
        },
        partition,
        leader_epoch: None,
        at,
        isolation: Isolation::Uncommitted,
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::Instant;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn unresponsive_leader_does_not_block_other_queries() {
        let query = |number: usize| async move {
            if number == 3 {
                std::future::pending::<()>().await;
            }
            number
        };
        let began = Instant::now();
        assert_eq!(
            collect_in_time((0..40).map(query).collect(), TIMEOUT).await.len(),
            39
        );
        assert_eq!(began.elapsed(), TIMEOUT);
        assert_eq!(
            collect_in_time((0..3).map(query).collect(), TIMEOUT).await.len(),
            3
        );
        assert_eq!(began.elapsed(), TIMEOUT, "nothing is waited for in vain");
    }
}
