//! The topics of a run.

use tidelog_types::{PartitionIndex, TopicId, TopicIdPartition, TopicName};

/// A topic of the run.
#[derive(Debug, Clone)]
pub(crate) struct TopicSpec {
    pub(crate) name: TopicName,
    pub(crate) id: TopicId,
    pub(crate) partitions: u32,
    pub(crate) replication_factor: u32,
    pub(crate) min_insync_replicas: u32,
    /// `retention.ms`. `None` if records do not expire during the run.
    pub(crate) retention_ms: Option<u64>,
    /// `retention.bytes`.
    pub(crate) retention_bytes: Option<u64>,
    /// True if the topic keeps only the latest record of each key.
    pub(crate) is_compacted: bool,
    /// `delete.retention.ms`, for a compacted topic.
    pub(crate) delete_retention_ms: u64,
    /// `message.id.window.ms`.
    pub(crate) id_window_ms: Option<u64>,
}

impl TopicSpec {
    /// Returns the topic's partitions.
    pub(crate) fn iter(&self) -> impl Iterator<Item = TopicIdPartition> + use<> {
        let topic_id = self.id;
        (0..self.partitions).map(move |index| TopicIdPartition {
            topic_id,
            partition: PartitionIndex(index),
        })
    }
}

pub(super) fn topic(
    number: u8,
    partitions: u32,
    replication_factor: u32,
    min_insync_replicas: u32,
) -> TopicSpec {
    let name = format!("topic-{number}");
    TopicSpec {
        name: name.parse().expect("a topic's name"),
        id: topic_id(number + 1),
        partitions,
        replication_factor,
        min_insync_replicas,
        retention_ms: None,
        retention_bytes: None,
        is_compacted: false,
        delete_retention_ms: 1_000,
        id_window_ms: None,
    }
}

pub(super) fn topic_id(number: u8) -> TopicId {
    TopicId::from_slice(&[number; 16]).expect("sixteen bytes")
}
