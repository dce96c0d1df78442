//! Decides whether retention may delete.
//!
//! Failed dials or a mark can depose a leader long before its session ends. Its writes then fail
//! for lack of followers, but a deletion needs none, and would overlook a new queue (Q12).

use std::time::Duration;

use tidelog_types::{LeaderEpoch, TopicIdPartition};

use crate::image::{ClusterImage, MetadataIndex};

/// The permission that a heartbeat response gives to retention. The default allows nothing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct DeletionLease {
    pub until: Duration,
    /// The metadata leader's index at that response. A broker with a slow disk gets responses
    /// while its own metadata falls behind.
    pub metadata_index: MetadataIndex,
}

impl DeletionLease {
    /// True if the leader of this epoch may delete. `newest` is the broker's newest metadata, which
    /// its replicas may not have applied yet.
    pub fn allows(
        self,
        now: Duration,
        newest: &ClusterImage,
        partition: TopicIdPartition,
        epoch: LeaderEpoch,
    ) -> bool {
        let known = newest.partition(partition);
        now < self.until
            && newest.index >= self.metadata_index
            && known.is_some_and(|known| known.leader_epoch == epoch)
    }
}
