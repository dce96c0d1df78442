//! The broker's Prometheus metrics. Names start with `tidelog_` and end with their unit.

mod bucket;
mod connections;
mod credentials;
mod durations;
mod groups;
pub mod history;
mod logins;
mod logs;
mod mirrors;
mod queues;
mod shared;
mod sign_on;

use std::sync::atomic::AtomicU64;
use std::time::Duration;

use parking_lot::Mutex;
use prometheus_client::encoding::text::{encode_eof, encode_registry};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::{Metric, Registry};
use tidelog_fair::Resources;
use tidelog_types::BrokerId;
use tidelog_types::sickness::{Sickness, Symptom};

pub(crate) use bucket::expose_bucket;
pub use connections::ConnectionCounts;
use connections::Connections;
pub use credentials::expose_credentials;
pub use durations::Durations;
pub use groups::GroupStats;
pub use logins::LoginMetrics;
pub use logs::{LogStat, LogStats};
pub use mirrors::expose_mirrors;
pub use queues::{QueueStat, QueueStats};
pub(crate) use shared::limit_uses;
pub use sign_on::expose_providers;

use crate::partition::ProduceStages;

const NEVER: &str = "writing to a String cannot fail";

/// Level of detail of a scrape.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Detail {
    /// At most one series per topic.
    Topics,
    /// Also one series per partition.
    Partitions,
}

/// All of the broker's metrics. The handles are shared, and counting is one atomic addition.
#[derive(Debug)]
pub struct Metrics {
    /// Bytes of record batches accepted from producers.
    pub produced_bytes: Counter,
    /// Batches accepted from producers.
    pub produced_batches: Counter,
    pub produce_errors: Counter,
    pub logins: LoginMetrics,
    pub durations: Durations,
    /// Bytes of record batches sent to consumers.
    pub fetched_bytes: Counter,
    /// Checks that found a right missing.
    pub denials: Counter,
    pub audit_lines: Counter,
    /// Time for which users were over their quotas, summed over users and directions.
    pub throttle_seconds: Counter<f64, AtomicU64>,
    produce_seconds: Histogram,
    connections: Connections,
    gauges: Gauges,
    registry: Mutex<Registry>,
}

/// Gauge values, read from the broker's state for each scrape.
#[derive(Debug, Clone, Copy, Default)]
pub struct Snapshot {
    /// Partitions in the cluster whose ISR is smaller than their replica set.
    pub under_replicated_partitions: u64,
    /// Partitions with fewer in-sync replicas than min.insync.replicas.
    pub under_min_isr_partitions: u64,
    /// Partitions without a leader.
    pub offline_partitions: u64,
    /// Partitions in the cluster that are moving to other brokers.
    pub reassigning_partitions: u64,
    /// Partitions that this broker leads.
    pub leader_partitions: u64,
    /// Replicas on this disk that are not assigned to this broker.
    pub stray_partitions: u64,
    /// Brokers that are registered and not fenced, or 0 while this broker cannot know them.
    pub alive_brokers: u64,
    /// Brokers that are registered, dead or alive.
    pub registered_brokers: u64,
    pub feature_level: u64,
    /// The metadata leader's id, or 0 if it is unknown.
    pub metadata_leader: u64,
    /// Index of the last metadata log entry applied on this broker.
    pub metadata_index: u64,
    /// Free space of the data directory's filesystem.
    pub disk_free_bytes: u64,
    /// Free space below which produce requests are refused, in bytes.
    pub disk_reserve_bytes: u64,
    pub disk_eviction_mark_bytes: u64,
    /// 1 while this broker's disk is stalled, otherwise 0.
    pub disk_hangs: u64,
    /// Offset of this machine's clock from the cluster time. Positive if the clock is ahead.
    pub clock_skew_seconds: i64,
    /// 1 while no majority of the brokers agrees on the time, otherwise 0.
    pub clocks_disagree: u64,
    /// Number of brokers marked as having a slow disk.
    pub slow_disk_brokers: u64,
    pub sick_broker: Option<(BrokerId, Sickness)>,
    /// Number of replicas that are due for replacement, but have no move.
    pub unreplaced_replicas: u64,
    /// Number and size of the schemas in the registry.
    pub schemas: u64,
    pub schema_bytes: u64,
}

#[derive(Debug, Default)]
struct Gauges {
    under_replicated: Gauge,
    under_min_isr: Gauge,
    offline: Gauge,
    reassigning: Gauge,
    led: Gauge,
    stray: Gauge,
    alive: Gauge,
    registered: Gauge,
    feature_level: Gauge,
    metadata_leader: Gauge,
    metadata_index: Gauge,
    disk_free: Gauge,
    disk_reserve: Gauge,
    disk_eviction_mark: Gauge,
    disk_hangs: Gauge,
    clock_skew: Gauge,
    clocks_disagree: Gauge,
    slow_disks: Gauge,
    sick_broker: Family<[(&'static str, &'static str); 1], Gauge>,
    unreplaced: Gauge,
    schemas: Gauge,
    schema_bytes: Gauge,
}

impl Metrics {
    /// Creates the metrics, all at zero.
    pub fn new() -> Self {
        let mut registry = Registry::with_prefix("tidelog");
        let produced_bytes = Counter::default();
        let produced_batches = Counter::default();
        let produce_errors = Counter::default();
        let fetched_bytes = Counter::default();
        let denials = Counter::default();
        let audit_lines = Counter::default();
        let throttle_seconds = Counter::default();
        // Buckets from 100 µs to 13 s, each twice the previous one.
        let produce_seconds = Histogram::new(exponential_buckets(0.000_1, 2.0, 18));
        let counters = [
            (
                "produced_bytes",
                "Bytes of record batches accepted from producers",
                &produced_bytes,
            ),
            (
                "produced_batches",
                "Record batches accepted from producers",
                &produced_batches,
            ),
            ("produce_errors", "Record batches refused", &produce_errors),
            (
                "fetched_bytes",
                "Bytes of record batches sent to consumers",
                &fetched_bytes,
            ),
            (
                "denials",
                "Authorization checks that found a missing right",
                &denials,
            ),
            ("audit_lines", "Lines of the audit trail", &audit_lines),
        ];
        for (name, help, counter) in counters {
            registry.register(name, help, counter.clone());
        }
        registry.register(
            "produce_duration_seconds",
            "Time from a batch's arrival to its acknowledgement",
            produce_seconds.clone(),
        );
        registry.register(
            "quota_throttle_seconds",
            "Time that users spent over their quotas",
            throttle_seconds.clone(),
        );
        let connections = Connections::default();
        connections.register(&mut registry);
        let gauges = Gauges::default();
        gauges.register(&mut registry);
        Self {
            logins: LoginMetrics::new(&mut registry),
            durations: Durations::new(&mut registry),
            produced_bytes,
            produced_batches,
            produce_errors,
            fetched_bytes,
            denials,
            audit_lines,
            throttle_seconds,
            produce_seconds,
            connections,
            gauges,
            registry: Mutex::new(registry),
        }
    }

    /// Returns the connection metrics of a listener.
    pub fn connections_of(&self, listener: &str) -> ConnectionCounts {
        self.connections.of(listener)
    }

    /// Adds a metric of a front end. The name gets the prefix `tidelog_`.
    pub fn register(&self, name: &str, help: &str, metric: impl Metric) {
        self.registry.lock().register(name, help, metric);
    }

    /// Adds the metric that shows the broker's version.
    pub fn register_version(&self, version: &str) {
        let info = Family::<[(&str, String); 1], Gauge>::default();
        info.get_or_create(&[("version", version.to_owned())]).set(1);
        self.register("build_info", "The version of this broker, as a label", info);
    }

    /// Adds the metrics of all that callers share.
    pub fn register_resources(&self, resources: &Resources) {
        let collector = Box::new(shared::SharedLimits(resources.clone()));
        self.registry.lock().register_collector(collector);
    }

    /// Adds the histograms of a produce's stages.
    pub fn register_stages(&self, stages: &ProduceStages) {
        stages.register(&mut self.registry.lock());
    }

    /// Records the latency of an acknowledged batch.
    pub fn produced_in(&self, time: Duration) {
        self.produce_seconds.observe(time.as_secs_f64());
    }

    /// Renders the metrics that have no series by topic or group.
    pub fn registered(&self) -> String {
        let mut text = String::new();
        encode_registry(&mut text, &self.registry.lock()).expect(NEVER);
        text
    }

    /// Renders all metrics as text, including the gauges from `snapshot` and the statistics of this
    /// broker's logs and groups.
    pub fn expose(
        &self,
        snapshot: &Snapshot,
        logs: &LogStats,
        groups: &GroupStats,
        detail: Detail,
    ) -> String {
        self.gauges.set(snapshot);
        let mut text = self.registered();
        text.push_str(&logs.expose(detail));
        text.push_str(&groups.expose(detail));
        encode_eof(&mut text).expect(NEVER);
        text
    }
}

impl Default for Metrics {
    fn default() -> Self {
        Self::new()
    }
}

impl Gauges {
    fn register(&self, registry: &mut Registry) {
        let gauges = [
            (
                "under_replicated_partitions",
                "Partitions with fewer in-sync replicas than replicas",
                &self.under_replicated,
            ),
            (
                "under_min_isr_partitions",
                "Partitions below min.insync.replicas",
                &self.under_min_isr,
            ),
            ("offline_partitions", "Partitions without a leader", &self.offline),
            (
                "reassigning_partitions",
                "Partitions that are moving to other brokers",
                &self.reassigning,
            ),
            (
                "leader_partitions",
                "Partitions that this broker leads",
                &self.led,
            ),
            (
                "stray_partitions",
                "Replicas on this disk that are not assigned to this broker",
                &self.stray,
            ),
            ("alive_brokers", "Brokers registered and not fenced", &self.alive),
            (
                "registered_brokers",
                "Brokers of the cluster, dead or alive",
                &self.registered,
            ),
            (
                "feature_level",
                "The cluster's feature level",
                &self.feature_level,
            ),
            (
                "metadata_leader_id",
                "The metadata leader's broker id, 0 if unknown",
                &self.metadata_leader,
            ),
            (
                "metadata_applied_index",
                "The newest metadata log entry applied",
                &self.metadata_index,
            ),
            (
                "disk_reserve_bytes",
                "Free space below which produces are refused",
                &self.disk_reserve,
            ),
            (
                "disk_eviction_mark_bytes",
                "Free space that eviction to the bucket keeps, or 0",
                &self.disk_eviction_mark,
            ),
            (
                "disk_free_bytes",
                "Free space on the data directory's disk",
                &self.disk_free,
            ),
            (
                "disk_hangs",
                "Whether this broker's disk hangs: 1 or 0",
                &self.disk_hangs,
            ),
            (
                "clock_skew_seconds",
                "How far this machine's clock is ahead of most brokers' clocks",
                &self.clock_skew,
            ),
            (
                "clocks_disagree",
                "Whether no majority of the brokers agrees on the time: 1 or 0",
                &self.clocks_disagree,
            ),
            (
                "slow_disk_brokers",
                "Brokers marked as having a slow disk",
                &self.slow_disks,
            ),
            (
                "unreplaced_replicas",
                "Replicas of dead brokers that are due for replacement, but cannot move",
                &self.unreplaced,
            ),
            (
                "schemas",
                "Schemas in the registry, of at most 20,000",
                &self.schemas,
            ),
            (
                "schema_bytes",
                "Size of the schemas in the registry, of at most 64 MiB",
                &self.schema_bytes,
            ),
        ];
        for (name, help, gauge) in gauges {
            registry.register(name, help, gauge.clone());
        }
        let help = "The broker that is marked as sick with this symptom, or 0";
        registry.register("sick_broker_id", help, self.sick_broker.clone());
    }

    fn set(&self, snapshot: &Snapshot) {
        for symptom in Symptom::ALL {
            let sick = snapshot.sick_broker.filter(|(_, mark)| mark.symptom == symptom);
            let id = sick.map_or(0, |(broker, _)| broker.get().into());
            self.sick_broker
                .get_or_create(&[("symptom", symptom.name())])
                .set(id);
        }
        let values = [
            (&self.under_replicated, snapshot.under_replicated_partitions),
            (&self.under_min_isr, snapshot.under_min_isr_partitions),
            (&self.offline, snapshot.offline_partitions),
            (&self.reassigning, snapshot.reassigning_partitions),
            (&self.led, snapshot.leader_partitions),
            (&self.stray, snapshot.stray_partitions),
            (&self.alive, snapshot.alive_brokers),
            (&self.registered, snapshot.registered_brokers),
            (&self.feature_level, snapshot.feature_level),
            (&self.metadata_leader, snapshot.metadata_leader),
            (&self.metadata_index, snapshot.metadata_index),
            (&self.disk_free, snapshot.disk_free_bytes),
            (&self.disk_reserve, snapshot.disk_reserve_bytes),
            (&self.disk_eviction_mark, snapshot.disk_eviction_mark_bytes),
            (&self.disk_hangs, snapshot.disk_hangs),
            (&self.clock_skew, snapshot.clock_skew_seconds.cast_unsigned()),
            (&self.clocks_disagree, snapshot.clocks_disagree),
            (&self.slow_disks, snapshot.slow_disk_brokers),
            (&self.unreplaced, snapshot.unreplaced_replicas),
            (&self.schemas, snapshot.schemas),
            (&self.schema_bytes, snapshot.schema_bytes),
        ];
        for (gauge, value) in values {
            gauge.set(value.cast_signed());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metrics_have_prefix_unit_and_value() {
        let metrics = Metrics::new();
        metrics.produced_bytes.inc_by(42);
        metrics.produced_in(Duration::from_millis(3));
        let snapshot = Snapshot {
            offline_partitions: 2,
            ..Snapshot::default()
        };
        let text = metrics.expose(
            &snapshot,
            &LogStats::default(),
            &GroupStats::default(),
            Detail::Topics,
        );
        assert_eq!(text.matches("# EOF").count(), 1, "{text}");
        assert!(text.contains("tidelog_produced_bytes_total 42"), "{text}");
        assert!(text.contains("tidelog_offline_partitions 2"), "{text}");
        assert!(
            text.contains("tidelog_produce_duration_seconds_count 1"),
            "{text}"
        );
    }
}
