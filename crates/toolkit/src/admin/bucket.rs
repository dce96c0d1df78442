//! The cluster's object store.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::{join_all, try_join_all};
use tidelog_client::Result;
use tidelog_client::admin::v1::refill_partitions_response::Partition as Replica;
use tidelog_client::admin::{Route, v1};
use tidelog_types::bucket::RestorePoint;

use super::{Tools, invalid};

/// A refill downloads a compacted log whole.
const REFILL_TIMEOUT: Duration = Duration::from_hours(24);
const GROUPS_AT_ONCE: usize = 32;

/// Partitions, by the address of the broker that fills them.
type Orders<'a> = BTreeMap<&'a str, Vec<u32>>;

/// Chooses each partition's longest replica, which may have more than the bucket.
fn longest(mut replicas: Vec<(&str, Replica)>) -> Orders<'_> {
    replicas.sort_by_key(|(_, one)| Reverse((one.partition, one.last_epoch, one.end_offset)));
    replicas.dedup_by_key(|(_, one)| one.partition);
    let mut orders = Orders::new();
    for (address, one) in replicas {
        orders.entry(address).or_default().push(one.partition);
    }
    orders
}

/// A topic that came back from a restore point.
#[derive(Debug, Clone, PartialEq, Eq)]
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
pub struct ExpiredRecords {
    /// Number of expired records.
    pub records: u64,
    /// Size of those records, in bytes.
    pub size_bytes: u64,
    /// True if a partition has no leader or was not checked yet, so that any of it may expire.
    pub is_unchecked: bool,
}

impl Tools<'_> {
    /// Makes the cluster use its folder in the bucket again, after it has stopped because its
    /// newest restore point is missing or has a successor. It then deletes the objects that it does
    /// not need, even if another cluster does. Returns false if it had not stopped.
    pub async fn claim_bucket(self) -> Result<bool> {
        Ok(self.call(v1::ClaimBucketRequest {}).await?.claimed)
    }

    /// Returns the restore points that the bucket keeps, oldest first.
    pub async fn list_restore_points(self) -> Result<Vec<RestorePoint>> {
        let points = self
            .call_within(Duration::MAX, v1::ListRestorePointsRequest {})
            .await?
            .points;
        Ok(points.into_iter().map(Into::into).collect())
    }

    /// Creates the topic `name` with the records and offsets that `topic` had in the last restore
    /// point up to `at_ms`. The copy has no retention. Transactions that were open are aborted in
    /// it. After an error, a call for the same point goes on.
    pub async fn restore_topic_from_bucket(
        self,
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
        let point_ms = self.insist(request).await?.point_ms;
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
    /// Without `accept_loss`, it fails if the broker of a replica is down, if an object is
    /// missing, or if a group's offsets cannot be read.
    pub async fn refill_from_bucket(self, topic: &str, accept_loss: bool) -> Result<BTreeMap<u32, u64>> {
        let filled = self.refill(topic, None, accept_loss).await?;
        Ok(filled.iter().map(|one| (one.partition, one.end_offset)).collect())
    }

    async fn refill(self, topic: &str, point_ms: Option<i64>, accept_loss: bool) -> Result<Vec<Replica>> {
        let (brokers, description) = (
            self.describe_cluster().await?.brokers,
            self.0.describe_topic(topic).await?,
        );
        let mut orders = Orders::new();
        for one in description.partitions.iter().filter(|one| one.leader.is_none()) {
            let living = |id: &u32| {
                brokers
                    .iter()
                    .find(|broker| broker.alive && broker.broker_id == *id)
            };
            let mut holders = one.replicas.iter().filter_map(living).peekable();
            holders.peek().ok_or_else(|| {
                invalid(format!(
                    "no broker of {topic}-{} is running; start one, on an empty directory if its disk is lost",
                    one.partition
                ))
            })?;
            for broker in holders.take(point_ms.map_or(usize::MAX, |_| 1)) {
                orders.entry(&broker.address).or_default().push(one.partition);
            }
        }
        let mut positions = BTreeMap::new();
        if point_ms.is_none() && !orders.is_empty() && !description.internal {
            positions = self.furthest_positions(topic, accept_loss).await?;
        }
        let request = |partitions: Vec<u32>, dry_run| v1::RefillPartitionsRequest {
            topic: topic.to_owned(),
            positions: partitions
                .iter()
                .map(|one| positions.get(one).copied().unwrap_or(0))
                .collect(),
            partitions,
            point_ms,
            accept_loss,
            dry_run,
        };
        if point_ms.is_none() {
            orders = longest(self.order(orders, |partitions| request(partitions, true)).await?);
        }
        let filled = self
            .order(orders, |partitions| request(partitions, false))
            .await?;
        Ok(filled.into_iter().map(|(_, replica)| replica).collect())
    }

    /// Calls all brokers at once. Returns their replicas, each with its broker's address.
    async fn order(
        self,
        orders: Orders<'_>,
        request: impl Fn(Vec<u32>) -> v1::RefillPartitionsRequest,
    ) -> Result<Vec<(&str, Replica)>> {
        let patient = self.0.clone().timeout(REFILL_TIMEOUT);
        let (mut addresses, mut calls) = (Vec::new(), Vec::new());
        for (address, partitions) in orders {
            calls.push(patient.call(Route::Broker(address), request(partitions)));
            addresses.push(address);
        }
        let all = try_join_all(calls).await?.into_iter().zip(addresses);
        Ok(all
            .flat_map(|(some, address)| some.partitions.into_iter().map(move |one| (address, one)))
            .collect())
    }

    /// Returns the highest committed offset in each of a topic's partitions.
    async fn furthest_positions(self, topic: &str, accept_loss: bool) -> Result<BTreeMap<u32, u64>> {
        let mut positions = BTreeMap::new();
        for some in self.0.list_groups().await?.groups.chunks(GROUPS_AT_ONCE) {
            for offsets in join_all(some.iter().map(|group| self.0.group_offsets(&group.group_id))).await {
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
    pub async fn preview_retention(self) -> Result<Option<BTreeMap<String, ExpiredRecords>>> {
        let (mut topics, mut rests) = (BTreeMap::<_, ExpiredRecords>::new(), false);
        for broker in self
            .describe_cluster()
            .await?
            .brokers
            .iter()
            .filter(|broker| broker.alive)
        {
            let request = v1::ResumeRetentionRequest { dry_run: true };
            let response = self.0.call(Route::Broker(&broker.address), request).await?;
            rests |= response.was_resting;
            for one in response.topics {
                let sum = topics.entry(one.topic).or_default();
                (sum.records, sum.size_bytes) = (sum.records + one.records, sum.size_bytes + one.size_bytes);
                sum.is_unchecked |= one.unchecked;
            }
        }
        Ok(rests.then_some(topics))
    }

    /// Lets retention delete again after a restore. Returns false if it did not rest.
    pub async fn resume_retention(self) -> Result<bool> {
        Ok(self
            .call(v1::ResumeRetentionRequest { dry_run: false })
            .await?
            .was_resting)
    }
}
