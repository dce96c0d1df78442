//! A mirror's appends, with one request for each leader.

use bytes::Bytes;
use tidelog_api::v1::Mirror;
use tidelog_types::{TopicId, TopicPartition};

use super::Admin;
use crate::error::Result;
use crate::leaders;
use crate::wire::log::PartitionQuery;
use crate::wire::mirrors::CopyBatches;

/// The part of a mirror's append for one partition.
#[derive(Debug, Clone)]
pub struct PartitionCopy {
    partition: TopicPartition,
    topic_id: TopicId,
    batches: Bytes,
    start: u64,
}

impl PartitionCopy {
    /// `batches` are any number of batches without a producer, each of which begins where the log
    /// ends. The records below `start` are deleted afterwards, unless a queue holds them.
    pub const fn new(partition: TopicPartition, topic_id: TopicId, batches: Bytes, start: u64) -> Self {
        Self {
            partition,
            topic_id,
            batches,
            start,
        }
    }
}

impl Admin {
    /// Makes one attempt to append a mirror's batches, and returns each partition's replicated end.
    /// After an error, some may be stored: a copy without batches then shows the end.
    pub async fn copy_batches(
        &self,
        mirror: &Mirror,
        copies: Vec<PartitionCopy>,
    ) -> Vec<(TopicPartition, Result<u64>)> {
        let queries = copies.into_iter().map(|copy| PartitionQuery {
            partition: copy.partition,
            topic_id: Some(copy.topic_id),
            leader_epoch: None,
            operation: CopyBatches {
                mirror: mirror.name.clone(),
                epoch: mirror.epoch,
                batches: copy.batches,
                start: copy.start,
            },
        });
        let results = leaders::request_once(&self.client.inner, queries.collect(), self.timeout).await;
        for one in results
            .iter()
            .filter(|one| one.outcome.as_ref().is_err_and(|own| own.error.is_retriable()))
        {
            self.client.inner.metadata.want(&one.partition.topic);
        }
        let results = results.into_iter();
        results
            .map(|one| (one.partition, one.outcome.map_err(|refusal| refusal.error)))
            .collect()
    }
}
