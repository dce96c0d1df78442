//! A mirror's appends.

use std::time::Duration;

use bytes::Bytes;
use tidelog_api::v1;

use super::log::{LeaderOperation, PartitionQuery, PartitionResult};
use super::{id_bytes, refused, topic_partition, unary};
use crate::connection::Channel;
use crate::error::Result;

/// Operation that appends a mirror's batches. Those of one request have the same mirror.
#[derive(Debug, Clone)]
pub(crate) struct CopyBatches {
    pub(crate) mirror: String,
    pub(crate) epoch: u64,
    pub(crate) batches: Bytes,
    pub(crate) start: u64,
}

impl LeaderOperation for CopyBatches {
    /// The replicated end.
    type Output = u64;

    async fn request(
        channel: Channel,
        queries: Vec<PartitionQuery<Self>>,
        within: Duration,
    ) -> Result<Vec<PartitionResult<u64>>> {
        let mut message = v1::CopyBatchesRequest {
            // Nine tenths of the client's timeout, so that the leader can report its own first.
            timeout_ms: u32::try_from(within.as_millis() / 10 * 9).unwrap_or(u32::MAX),
            ..v1::CopyBatchesRequest::default()
        };
        for query in queries {
            (message.mirror, message.epoch) = (query.operation.mirror, query.operation.epoch);
            message.partitions.push(v1::PartitionCopy {
                topic: query.partition.topic.into(),
                partition: query.partition.partition.0,
                topic_id: query.topic_id.map(id_bytes),
                leader_epoch: query.leader_epoch.map(|epoch| epoch.0),
                batches: query.operation.batches,
                start_offset: query.operation.start,
            });
        }
        let response = unary(channel, message, within).await?;
        let item = |item: v1::PartitionCopied| {
            Ok(PartitionResult {
                partition: topic_partition(&item.topic, item.partition)?,
                outcome: refused(item.error).map(|()| item.end_offset),
            })
        };
        response.partitions.into_iter().map(item).collect()
    }
}
