//! The Log service: produce, fetch, offsets, producer ids.

use std::time::Duration;

use tidelog_api::v1;
use tidelog_types::{Isolation, LeaderEpoch, TopicId, TopicPartition};

use super::{RefusalWithHint, id_bytes, refused, topic_partition, unary};
use crate::connection::Channel;
use crate::error::Result;
use crate::offsets::{OffsetAt, PartitionOffset};

/// An operation for a partition's leader: looking up an offset, or deleting records.
pub(crate) trait LeaderOperation: Clone + Send {
    /// The leader's result for one partition.
    type Output: Clone + Send;

    /// Sends one request to one leader, with the timeout `within`.
    fn request(
        channel: Channel,
        queries: Vec<PartitionQuery<Self>>,
        within: Duration,
    ) -> impl Future<Output = Result<Vec<PartitionResult<Self::Output>>>> + Send;
}

/// An operation on one partition. `leader_epoch` is the newest epoch that the caller has seen (R6).
/// If the client's metadata has a newer epoch, that epoch is sent instead.
#[derive(Debug, Clone)]
pub(crate) struct PartitionQuery<W> {
    pub(crate) partition: TopicPartition,
    /// The topic's id. If `None`, the name is resolved through the client's metadata.
    pub(crate) topic_id: Option<TopicId>,
    pub(crate) leader_epoch: Option<LeaderEpoch>,
    pub(crate) operation: W,
}

/// A leader's result for one partition.
#[derive(Debug, Clone)]
pub(crate) struct PartitionResult<A> {
    pub(crate) partition: TopicPartition,
    pub(crate) outcome: Result<A, RefusalWithHint>,
}

/// Timeout for an offset lookup at one leader.
const OFFSETS_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum time that a leader may wait for its followers to delete records. It is longer than the
/// time needed to remove a dead follower from the ISR.
const DELETE_TIMEOUT: Duration = Duration::from_secs(15);
/// Time that the client waits for the leader's response in addition to `DELETE_TIMEOUT`.
const RESPONSE_MARGIN: Duration = Duration::from_secs(2);

/// Operation that looks up an offset among those that a reader with this isolation can read.
#[derive(Debug, Clone, Copy)]
pub(crate) struct FindOffset(pub(crate) OffsetAt, pub(crate) Isolation);

impl LeaderOperation for FindOffset {
    type Output = PartitionOffset;

    async fn request(
        channel: Channel,
        queries: Vec<PartitionQuery<Self>>,
        within: Duration,
    ) -> Result<Vec<PartitionResult<PartitionOffset>>> {
        use v1::partition_offset_query::At;
        let query = |partition_query: PartitionQuery<Self>| v1::PartitionOffsetQuery {
            topic: partition_query.partition.topic.into(),
            partition: partition_query.partition.partition.0,
            topic_id: partition_query.topic_id.map(id_bytes),
            leader_epoch: partition_query.leader_epoch.map(|epoch| epoch.0),
            committed: partition_query.operation.1 == Isolation::Committed,
            at: Some(match partition_query.operation.0 {
                OffsetAt::Earliest => At::Earliest(true),
                OffsetAt::Latest => At::Latest(true),
                OffsetAt::Timestamp(timestamp_ms) => At::TimestampMs(timestamp_ms),
            }),
        };
        let message = v1::ListOffsetsRequest {
            partitions: queries.into_iter().map(query).collect(),
            ..Default::default()
        };
        let response = unary(channel, message, OFFSETS_TIMEOUT.min(within)).await?;
        let item = |item: v1::PartitionOffset| {
            Ok(PartitionResult {
                partition: topic_partition(&item.topic, item.partition)?,
                outcome: refused(item.error).map(|()| PartitionOffset {
                    offset: item.offset,
                    timestamp_ms: item.timestamp_ms,
                    leader_epoch: item.leader_epoch,
                }),
            })
        };
        response.partitions.into_iter().map(item).collect()
    }
}

/// Operation that deletes the records below an offset.
#[derive(Debug, Clone, Copy)]
pub(crate) struct DeleteBefore(pub(crate) u64);

impl LeaderOperation for DeleteBefore {
    /// The log start offset.
    type Output = u64;

    async fn request(
        channel: Channel,
        queries: Vec<PartitionQuery<Self>>,
        within: Duration,
    ) -> Result<Vec<PartitionResult<u64>>> {
        // Nine tenths of the client's timeout, so that the leader can report its own timeout first.
        let wait = DELETE_TIMEOUT.min(within / 10 * 9);
        let wanted = |partition_query: PartitionQuery<Self>| v1::PartitionDelete {
            topic: partition_query.partition.topic.into(),
            partition: partition_query.partition.partition.0,
            topic_id: partition_query.topic_id.map(id_bytes),
            leader_epoch: partition_query.leader_epoch.map(|epoch| epoch.0),
            before_offset: Some(partition_query.operation.0),
        };
        let message = v1::DeleteRecordsRequest {
            timeout_ms: wait.as_millis() as u32,
            partitions: queries.into_iter().map(wanted).collect(),
        };
        let response = unary(channel, message, within.min(DELETE_TIMEOUT + RESPONSE_MARGIN)).await?;
        let item = |item: v1::PartitionDeleted| {
            Ok(PartitionResult {
                partition: topic_partition(&item.topic, item.partition)?,
                outcome: refused(item.error).map(|()| item.log_start_offset),
            })
        };
        response.partitions.into_iter().map(item).collect()
    }
}

/// Operation that fetches once, without waiting.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ReadAt {
    pub(crate) offset: u64,
    pub(crate) max_bytes: u32,
}

impl LeaderOperation for ReadAt {
    /// The readable offsets, and the batches.
    type Output = (std::ops::Range<u64>, Vec<bytes::Bytes>);

    async fn request(
        channel: Channel,
        queries: Vec<PartitionQuery<Self>>,
        within: Duration,
    ) -> Result<Vec<PartitionResult<Self::Output>>> {
        let wanted = |query: PartitionQuery<Self>| v1::PartitionFetch {
            topic: query.partition.topic.into(),
            partition: query.partition.partition.0,
            topic_id: query.topic_id.map(id_bytes),
            leader_epoch: query.leader_epoch.map(|epoch| epoch.0),
            fetched_epoch: None,
            fetch_offset: query.operation.offset,
            max_bytes: query.operation.max_bytes,
        };
        let message = v1::FetchRequest {
            partitions: queries.into_iter().map(wanted).collect(),
            ..Default::default()
        };
        let response = unary(channel, message, within).await?;
        let item = |item: v1::PartitionFetched| {
            Ok(PartitionResult {
                partition: topic_partition(&item.topic, item.partition)?,
                outcome: refused(item.error).map(|()| {
                    (
                        item.log_start_offset..item.stable_offset.unwrap_or(item.high_watermark),
                        item.batches,
                    )
                }),
            })
        };
        response.partitions.into_iter().map(item).collect()
    }
}
