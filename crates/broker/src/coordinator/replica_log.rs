//! [`StateLog`] over this broker's replicas.

use std::sync::{Arc, Weak};

use tidelog_cluster::image::ClusterImage;
use tidelog_fair::Party;
use tidelog_record::Batch;
use tidelog_replica::{Conditions, IfForgotten};
use tidelog_types::{
    ErrorCode, Isolation, LeaderEpoch, Offset, PartitionIndex, Refusal, TopicIdPartition, TopicName,
};

use super::log::{ReadRecords, StateLog};
use crate::partition::{Acks, DiskUse, OffsetQuery, Partition, Produce, ReplicaManager};

/// Returns the latest cluster image.
pub(crate) type Images = Arc<dyn Fn() -> Arc<ClusterImage> + Send + Sync>;

/// The replicas of a state topic on this broker. The reference to the replica manager is weak to
/// avoid a cycle: the manager reports role changes to the coordinators, and the coordinators own
/// this log.
pub struct ReplicaLog {
    replicas: Weak<ReplicaManager>,
    images: Images,
    topic: TopicName,
}

impl ReplicaLog {
    /// Creates a log over `replicas`. The topic id is looked up in the latest image.
    pub fn new(replicas: &Arc<ReplicaManager>, images: Images, topic: TopicName) -> Self {
        Self {
            replicas: Arc::downgrade(replicas),
            images,
            topic,
        }
    }

    fn replicas(&self) -> Result<Arc<ReplicaManager>, Refusal> {
        self.replicas.upgrade().ok_or_else(|| {
            let message = "this broker has stopped";
            Refusal::new(ErrorCode::NotLeaderOrFollower, message)
        })
    }

    fn partition(&self, partition: PartitionIndex) -> Result<Arc<Partition>, Refusal> {
        let image = (self.images)();
        let topic = image.topic_by_name(&self.topic).ok_or_else(|| {
            let message = format!(
                "this broker has not received the metadata of topic {} yet",
                self.topic
            );
            Refusal::new(ErrorCode::NotLeaderOrFollower, message)
        })?;
        self.replicas()?.target(TopicIdPartition {
            topic_id: topic.id,
            partition,
        })
    }
}

impl StateLog for ReplicaLog {
    fn check(&self, partition: PartitionIndex, epoch: LeaderEpoch) -> Result<(), Refusal> {
        self.partition(partition)?
            .readable_end(epoch, Isolation::Uncommitted)
            .map(drop)
    }

    fn expiry_ms(&self) -> Option<i64> {
        self.replicas().ok()?.clock().expiry_ms()
    }

    fn stamp_ms(&self) -> i64 {
        // If the replica manager has been dropped, nothing can be appended, so the fallback 0 is
        // never stored.
        self.replicas().map_or(0, |replicas| replicas.clock().stamp_ms())
    }

    async fn append(
        &self,
        partition: PartitionIndex,
        epoch: LeaderEpoch,
        batch: Batch,
    ) -> Result<Offset, Refusal> {
        let info = batch.info();
        let permit = self
            .replicas()?
            .reserve_for_coordinator(info.size_bytes as usize)
            .await;
        let produce = Produce {
            leader_epoch: Some(epoch),
            batch,
            acks: Acks::All,
            if_forgotten: IfForgotten::BumpsEpoch,
            conditions: Conditions::default(),
            purpose: DiskUse::Coordinator,
            permit,
        };
        // Do not wait for the acknowledgement here. The coordinator task waits for the high
        // watermark instead.
        let appended = self.partition(partition)?.append(produce)?;
        Ok(appended.produced()?.base_offset + info.offset_count())
    }

    async fn read(
        &self,
        partition: PartitionIndex,
        epoch: LeaderEpoch,
        from: Offset,
        max_bytes: usize,
    ) -> Result<ReadRecords, Refusal> {
        let replica = self.partition(partition)?;
        let start = replica
            .list_offset(
                &Party::Brokers,
                Some(epoch),
                OffsetQuery::Earliest,
                Isolation::Uncommitted,
            )
            .await?
            .offset;
        let offsets = from.max(start)..Offset::MAX;
        // Consumers' memory budget is not asked: once used up, it gives empty reads, which the
        // replay would take for missing records. A shard holds one read at a time.
        let fetched = replica
            .read_range(&Party::Brokers, epoch, offsets, Isolation::Uncommitted, max_bytes)
            .await?;
        Ok(ReadRecords {
            batches: fetched.batches,
            next: fetched.next_offset,
            high_watermark: fetched.high_watermark,
        })
    }

    async fn high_watermark_above(
        &self,
        partition: PartitionIndex,
        epoch: LeaderEpoch,
        seen: Offset,
    ) -> Result<Offset, Refusal> {
        let replica = self.partition(partition)?;
        replica
            .readable_end_above(epoch, Isolation::Uncommitted, seen)
            .await
    }

    fn trim(&self, partition: PartitionIndex, epoch: LeaderEpoch, log_start: Offset) -> Result<(), Refusal> {
        self.partition(partition)?.trim(epoch, log_start)
    }
}
