//! Batches, and the names of topics and partitions.

use bytes::Bytes;
use tidelog_record::{Batch, BatchBuilder, Compression, NewRecord};
use tidelog_types::{LeaderEpoch, Offset, PartitionIndex, TopicId, TopicPartition};

use crate::wire::session::AssignedPartition;

pub(crate) fn partition(topic: &str, index: u32) -> TopicPartition {
    TopicPartition {
        topic: topic.parse().unwrap(),
        partition: PartitionIndex(index),
    }
}

/// Returns a fixed topic id derived from the name.
pub(crate) fn topic_id(name: &str) -> TopicId {
    // Test topic names are short enough to be used as the id's bytes.
    let mut bytes = [0; 16];
    bytes[..name.len()].copy_from_slice(name.as_bytes());
    TopicId(uuid::Uuid::from_bytes(bytes))
}

/// Returns an assigned partition whose topic id comes from [`topic_id`].
pub(crate) fn assigned(topic: &str, index: u32) -> AssignedPartition {
    AssignedPartition {
        partition: partition(topic, index),
        topic_id: topic_id(topic),
    }
}

/// Returns a batch of `count` records in leader epoch 1, with values from [`value_at`].
pub(crate) fn batch(base: u64, count: u64) -> Batch {
    let mut builder = BatchBuilder::new(Compression::None);
    for offset in base..base + count {
        let value = value_at(offset);
        builder.append(NewRecord::new(1_000, None, Some(&value))).unwrap();
    }
    builder.build(None).unwrap().assign(Offset(base), LeaderEpoch(1))
}

/// Returns the test value for an offset, which contains that offset.
pub(crate) fn value_at(offset: u64) -> Bytes {
    format!("value-{offset}").into()
}
