//! Converts the fields that many of Kafka's messages have.

use std::time::Duration;

use tidelog_broker::service::moves::broker_ids;
use tidelog_broker::service::{DecodeResult, TopicRef};
use tidelog_kafka::{StrBytes, messages};
use tidelog_types::{BrokerId, ErrorCode, PartitionIndex, Refusal, TopicId};

pub(crate) fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

/// Refers to a topic by name, or by id in versions that carry no name.
pub(crate) fn topic_ref(name: &messages::TopicName, id: uuid::Uuid) -> TopicRef {
    if id.is_nil() {
        TopicRef::named(name.as_str())
    } else {
        TopicRef::Id(TopicId(id))
    }
}

/// Parses a partition index, which is signed on the wire.
pub(crate) fn partition_index(number: i32) -> DecodeResult<PartitionIndex> {
    u32::try_from(number).map(PartitionIndex).map_err(|_| {
        let text = format!("invalid partition {number}");
        Refusal::new(ErrorCode::UnknownTopicOrPartition, text).with_advice("partitions are numbered from 0")
    })
}

pub(crate) fn brokers(nodes: &[messages::BrokerId]) -> DecodeResult<Vec<BrokerId>> {
    broker_ids(nodes.iter().map(|node| node.0.into()))
}

/// Returns the timeout for an admin change, at least one second. Some clients send a timeout of 0
/// and still expect the outcome.
pub(crate) fn change_timeout(ms: i32) -> Duration {
    millis(ms).max(Duration::from_secs(1))
}

/// Converts milliseconds, which are signed on the wire. Negative values become 0.
pub(crate) fn millis(ms: i32) -> Duration {
    Duration::from_millis(ms.max(0).unsigned_abs().into())
}
