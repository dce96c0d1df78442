//! Converts partitions, offsets and durations.

use std::time::Duration;

use bytes::Bytes;
use tidelog_proto::internal::v1::ShareRange;
use tidelog_share::Span;
use tidelog_types::{Offset, PartitionIndex, TopicId, TopicIdPartition};

pub(super) fn ms(duration: Duration) -> u64 {
    duration.as_millis() as u64
}

/// Limits the duration to a century, so that it can be added to any time.
pub(super) fn duration(ms: u64) -> Duration {
    Duration::from_millis(ms).min(Duration::from_hours(100 * 366 * 24))
}

pub(super) fn span(first: u64, last: u64) -> Option<Span> {
    (first <= last && last <= Offset::MAX.0).then(|| Span::new(Offset(first), Offset(last)))
}

pub(super) fn partition_to(partition: TopicIdPartition) -> ShareRange {
    ShareRange {
        topic_id: Bytes::copy_from_slice(partition.topic_id.as_bytes()),
        partition: partition.partition.0,
        ..ShareRange::default()
    }
}

pub(super) fn partition_from(range: &ShareRange) -> Option<TopicIdPartition> {
    Some(TopicIdPartition {
        topic_id: TopicId::from_slice(&range.topic_id)?,
        partition: PartitionIndex(range.partition),
    })
}

pub(super) fn position_to((partition, offset): (TopicIdPartition, Offset)) -> ShareRange {
    ShareRange {
        first: offset.0,
        ..partition_to(partition)
    }
}

pub(super) fn position_from(range: &ShareRange) -> Option<(TopicIdPartition, Offset)> {
    Some((partition_from(range)?, span(range.first, range.first)?.first))
}

pub(super) fn range_to((partition, span): (TopicIdPartition, Span)) -> ShareRange {
    ShareRange {
        first: span.first.0,
        last: span.last.0,
        ..partition_to(partition)
    }
}

pub(super) fn range_from(range: &ShareRange) -> Option<(TopicIdPartition, Span)> {
    Some((partition_from(range)?, span(range.first, range.last)?))
}
