//! Collects the broker's metrics for a scrape.

use std::sync::Arc;

use futures::future::BoxFuture;
use tidelog_broker::controller::Controller;
use tidelog_broker::metrics::{
    Detail, LogStat, LogStats, Metrics, Snapshot, expose_credentials, expose_mirrors, expose_providers,
};
use tidelog_broker::partition::{Partition, ReplicaManager};
use tidelog_broker::service::bucket::BucketService;
use tidelog_broker::service::load::LoadService;
use tidelog_broker::service::queues::QueueService;
use tidelog_cluster::PartitionCounts;
use tidelog_metadata::Metadata;
use tidelog_oidc::Providers;
use tidelog_storage::RocksStore;
use tidelog_types::TopicPartition;

use super::disk::DiskHandle;
use super::process_metrics;
use super::stall::StallReceiver;
use crate::config::{Config, SecurityMode};
use crate::http::MetricsSource;

/// Sets the metrics that never change, and has the databases report their syncs.
pub(super) fn start(metrics: &Metrics, config: &Config, store: &RocksStore, metadata: &Metadata) {
    metrics.register_version(&config.version);
    metrics
        .logins
        .open
        .set((config.security.mode != SecurityMode::Secure).into());
    store.waits().observe_syncs(metrics.durations.syncs_of("records"));
    metadata
        .disk_waits()
        .observe_syncs(metrics.durations.syncs_of("metadata"));
}

/// The broker components that a scrape reads.
pub(super) struct MetricsCollector {
    pub(super) metadata: Metadata,
    pub(super) controller: Controller,
    pub(super) replicas: Arc<ReplicaManager>,
    pub(super) disk: DiskHandle,
    pub(super) hanging: StallReceiver,
    pub(super) load: Arc<LoadService>,
    pub(super) bucket: BucketService,
    pub(super) queues: QueueService,
    pub(super) providers: Arc<Providers>,
}

impl MetricsSource for MetricsCollector {
    fn expose(&self, detail: Detail) -> BoxFuture<'_, String> {
        Box::pin(async move {
            let (snapshot, logs) = (self.snapshot(), self.logs());
            let (queues, rest) =
                tokio::join!(self.queues.stats(), self.load.expose(&snapshot, &logs, detail));
            let credentials = expose_credentials(&self.metadata.image().security, self.queues.now_ms())
                + &expose_mirrors(&self.metadata.image(), self.queues.now_ms())
                + &expose_providers(&self.providers);
            // The rest ends with the EOF marker.
            process_metrics::expose() + &queues.expose() + &credentials + &self.bucket.expose() + &rest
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
        // A broker that is cut off keeps its last metadata, which must not hide a fault.
        let is_current = !self.replicas.is_fenced();
        let replacements = self.controller.replacements();
        Snapshot {
            under_replicated_partitions: counts.under_replicated.into(),
            under_min_isr_partitions: counts.under_min_isr.into(),
            offline_partitions: counts.offline.into(),
            reassigning_partitions: counts.moving.into(),
            unreplaced_replicas: replacements.iter().map(|one| one.overdue_replicas as u64).sum(),
            leader_partitions: led as u64,
            stray_partitions: self.replicas.strays().len() as u64,
            alive_brokers: if is_current { image.unfenced() as u64 } else { 0 },
            registered_brokers: image.brokers.len() as u64,
            feature_level: image.feature_level.0.into(),
            metadata_leader: self
                .metadata
                .leader()
                .filter(|_| is_current)
                .map_or(0, |leader| leader.broker.get().into()),
            metadata_index: self.metadata.applied_index().0,
            disk_free_bytes: self.disk.free_bytes(),
            disk_reserve_bytes: self.disk.reserve_bytes(),
            disk_eviction_mark_bytes: self.replicas.eviction_mark().unwrap_or(0),
            disk_hangs: self.hanging.borrow().is_some().into(),
            clock_skew_seconds: self.replicas.clock().skew_ms() / 1000,
            clocks_disagree: self.replicas.clock().lacks_majority().into(),
            schemas: image.schemas.schemas().len() as u64,
            schema_bytes: image.schemas.size_bytes() as u64,
            sick_broker: image.sick_broker(),
            slow_disk_brokers: image
                .brokers
                .values()
                .filter(|broker| broker.has_slow_disk())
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
            let status = partition.status();
            let stat = LogStat {
                size_bytes: partition.size_bytes(),
                log_start: status.log_start,
                end: status.is_leader.then_some(status.high_watermark),
                stable: status.is_leader.then_some(status.stable_offset),
                traffic: partition.topic_traffic(),
            };
            Some((partition_of, stat))
        };
        // A partition moves on from each count to the next, so this order misses none.
        let overdue = self.replicas.overdue_partitions(&image);
        let mut erasure = self.replicas.pending_erasure();
        erasure.partitions += overdue + self.replicas.unerased_in_bucket(&image);
        LogStats {
            logs: partitions.iter().filter_map(stat).collect(),
            deleted: self.replicas.deleted_bytes(),
            compacted_bytes: self.replicas.compacted_bytes(),
            uncleanable_partitions: self.replicas.uncleanable_partitions(),
            damaged_partitions: self.replicas.damaged_partitions(),
            repairs: self.replicas.repair_counts(),
            copied_bytes: self.replicas.copied_bytes(),
            remembered_ids: self.replicas.remembered_ids(),
            duplicate_records: self.replicas.duplicate_records(),
            erasure,
        }
    }
}
