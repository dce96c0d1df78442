//! Metrics for the size and traffic of this broker's logs, their damage, and the data that was
//! deleted.
//!
//! Topics come and go, so the series are rebuilt for each scrape.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;

use prometheus_client::encoding::text::encode_registry;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use tidelog_log::PendingErasure;
use tidelog_types::{Offset, TopicName, TopicPartition};

use super::Detail;
use crate::partition::{DeletedBytes, RepairCounts, Traffic};

type Labels = Vec<(&'static str, String)>;
type Series = Family<Labels, Gauge<u64, AtomicU64>>;

/// Statistics of one replica's log on this broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogStat {
    /// Total size of the log's batches, in bytes.
    pub size_bytes: u64,
    /// The first readable offset.
    pub log_start: Offset,
    /// The high watermark, if this broker leads the partition.
    pub end: Option<Offset>,
    /// The offset up to which committed readers may read, if this broker leads the partition.
    pub stable: Option<Offset>,
    /// The traffic of the log's whole topic.
    pub traffic: Traffic,
}

/// Statistics of all logs on this broker.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct LogStats {
    /// The logs whose topics exist in the metadata.
    pub logs: BTreeMap<TopicPartition, LogStat>,
    /// Bytes that retention deleted from the logs that this broker leads.
    pub deleted: DeletedBytes,
    /// Bytes removed from the logs by compaction.
    pub compacted_bytes: u64,
    /// Number of logs that cannot be compacted.
    pub uncleanable_partitions: u64,
    /// Number of logs in which reads have found damage.
    pub damaged_partitions: u64,
    pub repairs: RepairCounts,
    /// Bytes that this broker has copied for moves.
    pub copied_bytes: u64,
    /// Number of message ids that this broker's leaders have in memory.
    pub remembered_ids: u64,
    /// Number of records that were left out for their message ids.
    pub duplicate_records: u64,
    /// Removed records that are still on the disk.
    pub erasure: PendingErasure,
}

impl LogStats {
    /// Renders the metrics as text, without the EOF marker.
    pub fn expose(&self, detail: Detail) -> String {
        let mut registry = Registry::with_prefix("tidelog");
        let sizes = Series::default();
        registry.register(
            "log_size_bytes",
            "Size of the logs on this broker's disk",
            sizes.clone(),
        );
        match detail {
            Detail::Topics => {
                for (topic, size_bytes) in self.sums() {
                    set(&sizes, vec![("topic", topic.to_string())], size_bytes);
                }
            }
            Detail::Partitions => {
                let starts = Series::default();
                registry.register(
                    "log_start_offset",
                    "Log start offset of a partition",
                    starts.clone(),
                );
                let stables = Series::default();
                registry.register(
                    "last_stable_offset",
                    "Offset up to which committed readers may read a partition that this broker leads",
                    stables.clone(),
                );
                for (partition, log) in &self.logs {
                    if let Some(stable) = log.stable {
                        set(&stables, of_partition(partition), stable.0);
                    }
                    set(&sizes, of_partition(partition), log.size_bytes);
                    set(&starts, of_partition(partition), log.log_start.0);
                }
            }
        }
        let deleted = Family::<Labels, Counter>::default();
        registry.register(
            "retention_deleted_bytes",
            "Bytes that retention deleted from the logs that this broker leads",
            deleted.clone(),
        );
        let DeletedBytes {
            by_time,
            by_size,
            for_space,
        } = self.deleted;
        for (reason, bytes) in [("time", by_time), ("size", by_size), ("space", for_space)] {
            let labels = vec![("reason", reason.to_owned())];
            deleted.get_or_create(&labels).inc_by(bytes);
        }
        for (name, help, value) in [
            (
                "compaction_removed_bytes",
                "Bytes that compaction removed from the logs on this broker's disk",
                self.compacted_bytes,
            ),
            (
                "message_id_duplicates",
                "Records that this broker left out, because their message id was already stored",
                self.duplicate_records,
            ),
            (
                "reassignment_bytes",
                "Bytes that this broker copied for partitions that move to it",
                self.copied_bytes,
            ),
            (
                "scrubbed_bytes",
                "Bytes that were read to find damage",
                self.repairs.scrubbed_bytes,
            ),
            (
                "scrub_passes",
                "Completed checks of all stored batches",
                self.repairs.scrub_passes,
            ),
            (
                "repaired_batches",
                "Damaged batches that were replaced from another replica",
                self.repairs.repaired_batches,
            ),
        ] {
            let counter = Counter::<u64>::default();
            counter.inc_by(value);
            registry.register(name, help, counter);
        }
        self.register_gauges(&mut registry);
        self.register_traffic(&mut registry, detail);
        let mut text = String::new();
        encode_registry(&mut text, &registry).expect("writing to a String cannot fail");
        text
    }

    fn register_gauges(&self, registry: &mut Registry) {
        for (name, help, value) in [
            (
                "uncleanable_partitions",
                "Logs on this broker's disk that cannot be compacted, because they are damaged",
                self.uncleanable_partitions,
            ),
            (
                "damaged_partitions",
                "Logs on this broker's disk in which a read has found damage",
                self.damaged_partitions,
            ),
            (
                "message_ids",
                "Message ids that this broker remembers for the partitions that it leads",
                self.remembered_ids,
            ),
            (
                "erasure_pending_partitions",
                "Partitions with deleted records that are not yet erased from this broker's disk or the bucket",
                self.erasure.partitions,
            ),
            (
                "erasure_pending_bytes",
                "Live data that the current erasure step must still rewrite",
                self.erasure.bytes,
            ),
            (
                "erasure_pending_seconds",
                "Age of the oldest unfinished erasure",
                self.erasure.age.as_secs(),
            ),
        ] {
            let gauge = Gauge::<u64, AtomicU64>::default();
            gauge.set(value);
            registry.register(name, help, gauge);
        }
    }

    fn register_traffic(&self, registry: &mut Registry, detail: Detail) {
        let topics: BTreeMap<_, _> = self
            .logs
            .iter()
            .map(|(partition, log)| (&partition.topic, log.traffic))
            .collect();
        let mut counter = |name, help, value: fn(&Traffic) -> u64| {
            let family = Family::<Labels, Counter>::default();
            for (topic, traffic) in &topics {
                family
                    .get_or_create(&vec![("topic", topic.to_string())])
                    .inc_by(value(traffic));
            }
            registry.register(name, help, family);
        };
        counter("topic_produced_bytes", "Bytes that leaders here appended", |it| {
            it.produced_bytes
        });
        counter(
            "topic_produced_records",
            "Records that leaders here appended",
            |it| it.produced_records,
        );
        counter("topic_fetched_bytes", "Bytes that consumers fetched here", |it| {
            it.fetched_bytes
        });
        let (sums, ends) = (Series::default(), Series::default());
        for (partition, end) in self
            .logs
            .iter()
            .filter_map(|(partition, log)| Some((partition, log.end?)))
        {
            sums.get_or_create(&vec![("topic", partition.topic.to_string())])
                .inc_by(end.0);
            if detail == Detail::Partitions {
                set(&ends, of_partition(partition), end.0);
            }
        }
        registry.register(
            "topic_end_offset_sum",
            "Sum of the end offsets of the partitions led here",
            sums,
        );
        if detail == Detail::Partitions {
            registry.register(
                "log_end_offset",
                "End offset of a partition that is led here",
                ends,
            );
        }
    }

    fn sums(&self) -> BTreeMap<&TopicName, u64> {
        let mut sums = BTreeMap::new();
        for (partition, log) in &self.logs {
            *sums.entry(&partition.topic).or_default() += log.size_bytes;
        }
        sums
    }
}

fn set(series: &Series, labels: Labels, value: u64) {
    series.get_or_create(&labels).set(value);
}

fn of_partition(partition: &TopicPartition) -> Labels {
    vec![
        ("topic", partition.topic.to_string()),
        ("partition", partition.partition.to_string()),
    ]
}

#[cfg(test)]
mod tests {
    use tidelog_types::PartitionIndex;

    use super::*;

    #[test]
    fn sizes_are_per_topic_and_detailed_per_partition() {
        let log = |index, size_bytes| {
            let partition = TopicPartition {
                topic: "orders".parse().unwrap(),
                partition: PartitionIndex(index),
            };
            let log_start = Offset(7);
            (
                partition,
                LogStat {
                    size_bytes,
                    log_start,
                    end: Some(Offset(9)),
                    stable: Some(Offset(8)),
                    traffic: Traffic {
                        produced_records: 4,
                        ..Traffic::default()
                    },
                },
            )
        };
        let stats = LogStats {
            logs: [log(0, 100), log(1, 20)].into(),
            deleted: DeletedBytes {
                by_time: 5,
                by_size: 0,
                for_space: 0,
            },
            compacted_bytes: 9,
            uncleanable_partitions: 1,
            damaged_partitions: 2,
            remembered_ids: 6,
            repairs: RepairCounts::default(),
            copied_bytes: 7,
            duplicate_records: 8,
            erasure: PendingErasure {
                partitions: 3,
                bytes: 4,
                age: std::time::Duration::from_secs(5),
            },
        };
        let text = stats.expose(Detail::Topics);
        for line in [
            "tidelog_log_size_bytes{topic=\"orders\"} 120",
            "tidelog_retention_deleted_bytes_total{reason=\"time\"} 5",
            "tidelog_retention_deleted_bytes_total{reason=\"size\"} 0",
            "tidelog_compaction_removed_bytes_total 9",
            "tidelog_uncleanable_partitions 1",
            "tidelog_damaged_partitions 2",
            "tidelog_message_ids 6",
            "tidelog_topic_produced_records_total{topic=\"orders\"} 4",
            "tidelog_topic_end_offset_sum{topic=\"orders\"} 18",
            "tidelog_reassignment_bytes_total 7",
            "tidelog_message_id_duplicates_total 8",
            "tidelog_erasure_pending_partitions 3",
            "tidelog_erasure_pending_bytes 4",
            "tidelog_erasure_pending_seconds 5",
        ] {
            assert!(text.contains(line), "{line} in {text}");
        }
        assert!(!text.contains("partition=\""), "{text}");
        let text = stats.expose(Detail::Partitions);
        for line in [
            "tidelog_log_size_bytes{topic=\"orders\",partition=\"1\"} 20",
            "tidelog_log_start_offset{topic=\"orders\",partition=\"0\"} 7",
            "tidelog_last_stable_offset{topic=\"orders\",partition=\"0\"} 8",
        ] {
            assert!(text.contains(line), "{line} in {text}");
        }
    }
}
