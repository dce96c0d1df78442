//! Collects the broker's metrics for a scrape.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::future::BoxFuture;
use tidelog_cluster::PartitionCounts;
use tidelog_cluster::image::TopicImage;
use tidelog_metadata::Metadata;
use tidelog_types::{Offset, PartitionIndex, TopicName, TopicPartition};
use tokio::sync::Mutex;
use tokio::time::Instant;

use super::disk::DiskHandle;
use super::stall::StallReceiver;
use crate::coordinator::ReplicaLog;
use crate::group::Groups;
use crate::http::MetricsSource;
use crate::metrics::{Detail, GroupStats, LogStat, LogStats, Metrics, Snapshot};
use crate::partition::{Partition, ReplicaManager};
use crate::service::leaders::{Leaders, LogBounds};

/// Time for which group statistics are cached. Scrapes within it do not query the leaders again.
const CACHE_TTL: Duration = Duration::from_secs(1);
/// Timeout for querying leaders. The partitions of a leader that does not respond are omitted.
const QUERY_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum number of topics whose leaders are queried concurrently.
const MAX_CONCURRENT_TOPICS: usize = 16;

/// The broker components that a scrape reads.
pub(super) struct MetricsCollector {
    pub(super) metadata: Metadata,
    pub(super) replicas: Arc<ReplicaManager>,
    pub(super) metrics: Arc<Metrics>,
    pub(super) disk: DiskHandle,
    pub(super) hanging: StallReceiver,
    pub(super) groups: Groups<ReplicaLog>,
    pub(super) leaders: Leaders,
    /// Cached group statistics and their collection time. The lock lets only one scrape collect at
    /// a time.
    pub(super) cache: Mutex<Option<(Instant, Arc<GroupStats>)>>,
}

impl MetricsSource for MetricsCollector {
    fn expose(&self, detail: Detail) -> BoxFuture<'_, String> {
        Box::pin(async move {
            let groups = self.groups().await;
            self.metrics
                .expose(&self.snapshot(), &self.logs(), &groups, detail)
        })
    }
}

impl MetricsCollector {
    fn snapshot(&self) -> Snapshot {
        let image = self.metadata.image();
        let counts = PartitionCounts::of(&image);
        let led = self
            .replicas
            .partitions()
            .iter()
            .filter(|partition| partition.status().is_leader)
            .count();
        Snapshot {
            under_replicated_partitions: counts.under_replicated.into(),
            under_min_isr_partitions: counts.under_min_isr.into(),
            offline_partitions: counts.offline.into(),
            leader_partitions: led as u64,
            stray_partitions: self.replicas.strays().len() as u64,
            alive_brokers: image.brokers.values().filter(|broker| !broker.fenced).count() as u64,
            metadata_leader: self
                .metadata
                .leader()
                .map_or(0, |leader| leader.broker.get().into()),
            metadata_index: self.metadata.applied_index().0,
            disk_free_bytes: self.disk.free_bytes(),
            disk_reserve_bytes: self.disk.reserve_bytes(),
            disk_hangs: self.hanging.borrow().is_some().into(),
            clock_skew_seconds: self.replicas.clock().skew_ms() / 1000,
            slow_disk_brokers: image
                .brokers
                .values()
                .filter(|broker| broker.disk.is_slow())
                .count() as u64,
        }
    }

    fn logs(&self) -> LogStats {
        let image = self.metadata.image();
        let partitions = self.replicas.partitions();
        let stat = |partition: &Arc<Partition>| {
            let id = partition.id();
            let partition_of = TopicPartition {
                topic: image.topic(id.topic_id)?.name.clone(),
                partition: id.partition,
            };
            let stat = LogStat {
                size_bytes: partition.size_bytes(),
                log_start: partition.status().log_start,
            };
            Some((partition_of, stat))
        };
        LogStats {
            logs: partitions.iter().filter_map(stat).collect(),
            deleted: self.replicas.deleted_bytes(),
            compacted_bytes: self.replicas.compacted_bytes(),
            uncleanable_partitions: self.replicas.uncleanable_partitions(),
        }
    }

    async fn groups(&self) -> Arc<GroupStats> {
        let mut cache = self.cache.lock().await;
        if let Some((at, stats)) = cache.as_ref()
            && at.elapsed() < CACHE_TTL
        {
            return Arc::clone(stats);
        }
        let mut stats = self.groups.stats().await;
        stats.readable = self.readable(stats.topics()).await;
        let stats = Arc::new(stats);
        *cache = Some((Instant::now(), Arc::clone(&stats)));
        stats
    }

    /// Returns the readable offset range of each partition of `topics` whose leader responds.
    async fn readable(&self, topics: BTreeSet<TopicName>) -> BTreeMap<TopicPartition, Range<Offset>> {
        let image = self.metadata.image();
        let known: Vec<Arc<TopicImage>> = topics
            .iter()
            .filter_map(|name| image.topic_by_name(name).cloned())
            .collect();
        let readable = collect_in_time(known.into_iter().map(|topic| self.readable_of(topic))).await;
        readable.into_iter().flatten().collect()
    }

    async fn readable_of(&self, topic: Arc<TopicImage>) -> Vec<(TopicPartition, Range<Offset>)> {
        let bounds = self.leaders.bounds(&topic).await;
        let readable = |(partition, bounds): (PartitionIndex, Option<LogBounds>)| {
            let topic = topic.name.clone();
            let bounds = bounds?;
            let readable = bounds.log_start..bounds.high_watermark;
            Some((TopicPartition { topic, partition }, readable))
        };
        (0..)
            .map(PartitionIndex)
            .zip(bounds)
            .filter_map(readable)
            .collect()
    }
}

/// Runs the queries with limited concurrency, and returns the results that arrive before the
/// timeout.
async fn collect_in_time<T>(queries: impl Iterator<Item = impl Future<Output = T>>) -> Vec<T> {
    futures::stream::iter(queries)
        .buffer_unordered(MAX_CONCURRENT_TOPICS)
        .take_until(tokio::time::sleep(QUERY_TIMEOUT))
        .collect()
        .await
}

#[cfg(test)]
mod tests {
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
        assert_eq!(collect_in_time((0..40).map(query)).await.len(), 39);
        assert_eq!(began.elapsed(), QUERY_TIMEOUT);
        assert_eq!(collect_in_time((0..3).map(query)).await.len(), 3);
        assert_eq!(began.elapsed(), QUERY_TIMEOUT, "nothing is waited for in vain");
    }
}
