//! The calls that restore points make to the replicas.

use tidelog_cluster::ClusterImage;
use tidelog_replica::{Effect, Replica};
use tidelog_types::TopicIdPartition;

use super::cuts::CutState;
use super::manager::ReplicaManager;
use super::partition::Partition;

impl ReplicaManager {
    pub(crate) fn cuts(&self) -> &CutState {
        &self.context.points
    }

    /// Returns the round of the applied image, or 0 while an image is being applied.
    pub(crate) fn applied_round(&self) -> u64 {
        self.applied
            .try_lock()
            .and_then(|applied| Some(applied.image()?.bucket.round))
            .unwrap_or(0)
    }

    pub(crate) fn drive_for_cut(
        &self,
        id: TopicIdPartition,
        event: impl FnOnce(&mut Replica) -> Vec<Effect>,
    ) {
        if let Some(partition) = self.partition(id) {
            partition.drive(|replica, _| event(replica));
        }
    }

    /// Returns the number of partitions whose erased records may still be in the bucket: those that
    /// the cluster has purged, and those that this broker has compacted.
    pub fn unerased_in_bucket(&self, image: &ClusterImage) -> u64 {
        let owes_generation = |id| {
            self.partition(id)
                .is_some_and(|partition| partition.owes_erasure())
        };
        image.bucket.unerased_partitions() + self.cuts().settle(image, owes_generation)
    }
}

impl Partition {
    /// Notes that a change by compaction has become readable. Do not hold the partition's lock.
    pub(super) fn note_rewrite(&self, erases: bool) {
        if self.context.bucket.get().is_some() {
            self.context.points.note_rewrite(self.id(), erases);
        }
    }
}
