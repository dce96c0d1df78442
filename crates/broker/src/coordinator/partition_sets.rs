//! The stored form of a set of partitions, which groups and transactions share.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use tidelog_proto::storage::v1 as stored;
use tidelog_types::{PartitionIndex, TopicId, TopicIdPartition};

pub(crate) fn encode<'a>(
    partitions: impl IntoIterator<Item = &'a TopicIdPartition>,
) -> stored::OffsetsPartitions {
    let mut topics: BTreeMap<TopicId, Vec<u32>> = BTreeMap::new();
    for partition in partitions {
        topics
            .entry(partition.topic_id)
            .or_default()
            .push(partition.partition.0);
    }
    let topics = topics
        .into_iter()
        .map(|(id, partitions)| stored::OffsetsTopicPartitions {
            topic_id: Bytes::copy_from_slice(id.as_bytes()),
            partitions,
        });
    stored::OffsetsPartitions {
        topics: topics.collect(),
    }
}

/// Decodes a set. The error describes the damage.
pub(crate) fn decode(value: Option<stored::OffsetsPartitions>) -> Result<BTreeSet<TopicIdPartition>, String> {
    let mut partitions = BTreeSet::new();
    for topic in value.unwrap_or_default().topics {
        let topic_id = topic_id(&topic.topic_id)?;
        let of_topic = |partition| TopicIdPartition {
            topic_id,
            partition: PartitionIndex(partition),
        };
        partitions.extend(topic.partitions.into_iter().map(of_topic));
    }
    Ok(partitions)
}

pub(crate) fn topic_id(bytes: &[u8]) -> Result<TopicId, String> {
    TopicId::from_slice(bytes)
        .ok_or_else(|| format!("the record's topic id has {} bytes instead of 16", bytes.len()))
}
