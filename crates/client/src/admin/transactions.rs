//! Finds the partitions that open transactions hold up.

use std::collections::BTreeMap;
use std::time::Duration;

use tidelog_types::{Isolation, PartitionIndex, TopicName, TopicPartition};
use tokio::time::Instant;

use super::Admin;
use crate::admin_types::TopicDescription;
use crate::error::Result;
use crate::leaders;
use crate::offsets::OffsetAt;
use crate::wire::log::{FindOffset, PartitionQuery};

/// Time that leaders get to name their stable offsets.
const STABLE_OFFSETS_TIMEOUT: Duration = Duration::from_secs(2);

impl Admin {
    /// Returns the partitions in which an open transaction holds committed readers below the
    /// described high watermark, each with the offset at which they wait. It does not retry, and
    /// leaves out a partition whose leader does not respond.
    pub async fn held_up_partitions(&self, topic: &TopicDescription) -> Result<BTreeMap<u32, u64>> {
        let (name, inner): (TopicName, _) = (topic.name.parse()?, &self.client.inner);
        inner.metadata.topic(&name, Instant::now() + self.timeout).await?;
        let written = topic
            .partitions
            .iter()
            .filter(|one| one.high_watermark > one.log_start);
        let queries = written.map(|one| PartitionQuery {
            partition: TopicPartition {
                topic: name.clone(),
                partition: PartitionIndex(one.partition),
            },
            topic_id: Some(topic.topic_id),
            leader_epoch: None,
            operation: FindOffset(OffsetAt::Latest, Isolation::Committed),
        });
        let found = leaders::request_once(inner, queries.collect(), STABLE_OFFSETS_TIMEOUT).await;
        let held_up = found.into_iter().filter_map(|found| {
            let (number, stable) = (found.partition.partition.0, found.outcome.ok()?.offset);
            (stable < topic.partitions.get(number as usize)?.high_watermark?).then_some((number, stable))
        });
        Ok(held_up.collect())
    }
}
