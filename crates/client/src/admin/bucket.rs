//! Admin calls about the cluster's object store.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::{join_all, try_join_all};
use tidelog_proto::v1;
use tidelog_types::bucket::RestorePoint;

use super::Admin;
use crate::error::{Error, Result};
use crate::wire::bucket as wire;

/// A refill downloads a compacted log whole.
const REFILL_TIMEOUT: Duration = Duration::from_hours(24);
const GROUPS_AT_ONCE: usize = 32;

/// A topic that came back from a restore point.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct TopicCopy {
    /// The time of the point, in milliseconds since 1970.
    pub point_ms: i64,
    /// The end offset of each partition that this call has filled.
    pub ends: BTreeMap<u32, u64>,
    /// Those of them that lack records, which `accept_loss` allows.
    pub incomplete: Vec<u32>,
}

/// The least that retention deletes in a topic once it resumes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct ExpiredRecords {
    /// Number of expired records.
    pub records: u64,
    /// Size of those records, in bytes.
    pub size_bytes: u64,
}

impl Admin {
    /// Has every broker write, read, list and delete an object in the bucket. Returns the time that
    /// each took, or the cause of its failure, by the broker's id.
    pub async fn check_bucket(&self) -> Result<BTreeMap<u32, Result<Duration, String>>> {
        self.call_any_broker(self.timeout, wire::check).await
    }

    /// Makes the cluster use its folder in the bucket again, after it has stopped because its
    /// newest restore point is missing or has a successor. It then deletes the objects that it does
    /// not need, even if another cluster does. Returns false if it had not stopped.
    pub async fn claim_bucket(&self) -> Result<bool> {
        self.call_any_broker(self.timeout, wire::claim).await
    }

    /// Returns the restore points that the bucket keeps, oldest first.
    pub async fn list_restore_points(&self) -> Result<Vec<RestorePoint>> {
        self.call_any_broker(self.timeout, wire::list_points).await
    }

    /// Creates the topic `name` with the records and offsets that `topic` had in the last restore
    /// point up to `at_ms`. The copy has no retention. Transactions that were open are aborted in
    /// it. After an error, a call for the same point goes on.
    pub async fn restore_topic_from_bucket(
        &self,
        topic: &str,
        name: &str,
        at_ms: i64,
        accept_loss: bool,
    ) -> Result<TopicCopy> {
        let request = v1::CreateTopicFromPointRequest {
            topic: topic.to_owned(),
            name: name.to_owned(),
            at_ms,
            accept_loss,
        };
        let create = |channel, timeout| wire::create_topic(channel, request.clone(), timeout);
        let point_ms = self.call_any_broker(self.timeout, create).await?;
        let filled = self.refill(name, Some(point_ms), accept_loss).await?;
        let incomplete = filled.iter().filter(|one| one.lacks_records);
        Ok(TopicCopy {
            point_ms,
            ends: filled.iter().map(|one| (one.partition, one.end_offset)).collect(),
            incomplete: incomplete.map(|one| one.partition).collect(),
        })
    }

    /// Fills a replica of each of a topic's partitions without a leader from the newest restore
    /// point, and lets it lead. **Later records are lost.** Returns each one's new end offset.
    ///
    /// Open transactions are aborted, and new records begin after the furthest position of a group.
    /// Without `accept_loss`, it fails if a broker that is down has all records, if an object is
    /// missing, or if a group's offsets cannot be read.
    pub async fn refill_from_bucket(&self, topic: &str, accept_loss: bool) -> Result<BTreeMap<u32, u64>> {
        let filled = self.refill(topic, None, accept_loss).await?;
        Ok(filled.iter().map(|one| (one.partition, one.end_offset)).collect())
    }

    async fn refill(
        &self,
        topic: &str,
        point_ms: Option<i64>,
        accept_loss: bool,
    ) -> Result<Vec<v1::refill_partitions_response::Partition>> {
        let (brokers, mut orders) = (
            self.describe_cluster().await?.brokers,
            BTreeMap::<_, Vec<_>>::new(),
        );
        let description = self.describe_topic(topic).await?;
        for one in description.partitions.iter().filter(|one| one.leader.is_none()) {
            let living = |id: &u32| {
                brokers
                    .iter()
                    .find(|broker| broker.alive && broker.broker_id == *id)
            };
            let broker = one.replicas.iter().find_map(living).ok_or_else(|| {
                Error::invalid(format!(
                    "no broker of {topic}-{} is running; start one, on an empty directory if its disk is lost",
                    one.partition
                ))
            })?;
            orders
                .entry(broker.address.clone())
                .or_default()
                .push(one.partition);
        }
        let mut positions = BTreeMap::new();
        if point_ms.is_none() && !orders.is_empty() && !description.internal {
            positions = self.furthest_positions(topic, accept_loss).await?;
        }
        let position_of = |partition: &u32| positions.get(partition).copied().unwrap_or(0);
        let calls = orders.into_iter().map(|(address, partitions)| async move {
            let request = v1::RefillPartitionsRequest {
                topic: topic.to_owned(),
                positions: partitions.iter().map(position_of).collect(),
                partitions,
                point_ms,
                accept_loss,
            };
            wire::refill(
                self.client.inner.connections.to(&address)?,
                request,
                REFILL_TIMEOUT,
            )
            .await
        });
        Ok(try_join_all(calls).await?.concat())
    }

    /// Returns the highest committed offset in each of a topic's partitions.
    async fn furthest_positions(&self, topic: &str, accept_loss: bool) -> Result<BTreeMap<u32, u64>> {
        let mut positions = BTreeMap::new();
        for some in self.list_groups().await?.groups.chunks(GROUPS_AT_ONCE) {
            for offsets in join_all(some.iter().map(|group| self.group_offsets(&group.group_id))).await {
                let offsets = if accept_loss {
                    offsets.unwrap_or_default()
                } else {
                    offsets?
                };
                for one in offsets.iter().filter(|one| one.partition.topic.as_str() == topic) {
                    let furthest = positions.entry(one.partition.partition.0).or_default();
                    *furthest = one.offset.max(*furthest);
                }
            }
        }
        Ok(positions)
    }

    /// Returns what retention will delete, by topic, or `None` unless it rests after a restore.
    pub async fn preview_retention(&self) -> Result<Option<BTreeMap<String, ExpiredRecords>>> {
        let (mut topics, mut rests) = (BTreeMap::<_, ExpiredRecords>::new(), false);
        for broker in self
            .describe_cluster()
            .await?
            .brokers
            .iter()
            .filter(|broker| broker.alive)
        {
            let channel = self.client.inner.connections.to(&broker.address)?;
            let response = wire::resume_retention(channel, true, self.timeout).await?;
            rests |= response.was_resting;
            for one in response.topics {
                let sum = topics.entry(one.topic).or_default();
                (sum.records, sum.size_bytes) = (sum.records + one.records, sum.size_bytes + one.size_bytes);
            }
        }
        Ok(rests.then_some(topics))
    }

    /// Lets retention delete again after a restore. Returns false if it did not rest.
    pub async fn resume_retention(&self) -> Result<bool> {
        let resume = |channel, timeout| wire::resume_retention(channel, false, timeout);
        Ok(self.call_any_broker(self.timeout, resume).await?.was_resting)
    }
}
