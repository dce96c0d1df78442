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
use super::stall::Hanging;
use crate::coordinator::ReplicaLog;
use crate::group::Groups;
use crate::http::Figures;
use crate::metrics::{Detail, GroupFigures, LogFigure, LogFigures, Metrics, Snapshot};
use crate::partition::{Partition, ReplicaManager};
use crate::service::leaders::{Leaders, LogBounds};

/// Time for which group statistics are cached. Scrapes within it do not query the leaders again.
const FRESH: Duration = Duration::from_secs(1);
/// Timeout for querying leaders. The partitions of a leader that does not respond are omitted.
const ANSWERED_WITHIN: Duration = Duration::from_secs(1);
/// Maximum number of topics whose leaders are queried concurrently.
const TOPICS_AT_ONCE: usize = 16;

/// The broker components that a scrape reads.
pub(super) struct BrokerFigures {
    pub(super) metadata: Metadata,
    pub(super) replicas: Arc<ReplicaManager>,
    pub(super) metrics: Arc<Metrics>,
    pub(super) disk: DiskHandle,
    pub(super) hanging: Hanging,
    pub(super) groups: Groups<ReplicaLog>,
    pub(super) leaders: Leaders,
    /// Cached group statistics and their collection time. The lock lets only one scrape collect at
    /// a time.
    pub(super) gathered: Mutex<Option<(Instant, Arc<GroupFigures>)>>,
}

impl Figures for BrokerFigures {
    fn expose(&self, detail: Detail) -> BoxFuture<'_, String> {
        Box::pin(async move {
            let groups = self.groups().await;
            self.metrics
                .expose(&self.snapshot(), &self.logs(), &groups, detail)
        })
    }
}

impl BrokerFigures {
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

    fn logs(&self) -> LogFigures {
        let image = self.metadata.image();
        let partitions = self.replicas.partitions();
        let figure = |partition: &Arc<Partition>| {
            let id = partition.id();
            let partition_of = TopicPartition {
                topic: image.topic(id.topic_id)?.name.clone(),
                partition: id.partition,
            };
            let figure = LogFigure {
                size_bytes: partition.size_bytes(),
                log_start: partition.status().log_start,
            };
            Some((partition_of, figure))
        };
        LogFigures {
            logs: partitions.iter().filter_map(figure).collect(),
            deleted: self.replicas.deleted_bytes(),
            compacted_bytes: self.replicas.compacted_bytes(),
            uncleanable_partitions: self.replicas.uncleanable_partitions(),
        }
    }

    async fn groups(&self) -> Arc<GroupFigures> {
        let mut gathered = self.gathered.lock().await;
        if let Some((at, figures)) = gathered.as_ref()
            && at.elapsed() < FRESH
        {
            return Arc::clone(figures);
        }
        let mut figures = self.groups.figures().await;
        figures.readable = self.readable(figures.topics()).await;
        let figures = Arc::new(figures);
        *gathered = Some((Instant::now(), Arc::clone(&figures)));
        figures
    }

    /// Returns the readable offset range of each partition of `topics` whose leader responds.
    async fn readable(&self, topics: BTreeSet<TopicName>) -> BTreeMap<TopicPartition, Range<Offset>> {
        let image = self.metadata.image();
        let known: Vec<Arc<TopicImage>> = topics
            .iter()
            .filter_map(|name| image.topic_by_name(name).cloned())
            .collect();
        let readable = answered(known.into_iter().map(|topic| self.readable_of(topic))).await;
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
async fn answered<T>(questions: impl Iterator<Item = impl Future<Output = T>>) -> Vec<T> {
    futures::stream::iter(questions)
        .buffer_unordered(TOPICS_AT_ONCE)
        .take_until(tokio::time::sleep(ANSWERED_WITHIN))
        .collect()
        .await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn who_does_not_answer_holds_up_nobody() {
        let question = |number: usize| async move {
            if number == 3 {
                std::future::pending::<()>().await;
            }
            number
        };
        let began = Instant::now();
        assert_eq!(answered((0..40).map(question)).await.len(), 39);
        assert_eq!(began.elapsed(), ANSWERED_WITHIN);
        assert_eq!(answered((0..3).map(question)).await.len(), 3);
        assert_eq!(began.elapsed(), ANSWERED_WITHIN, "nothing is waited for in vain");
    }
}
