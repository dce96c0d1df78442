//! Finds the broker that coordinates a partition of a state topic.

use tidelog_cluster::image::ClusterImage;
use tidelog_types::{BrokerId, ErrorCode, LeaderEpoch, PartitionIndex, Refusal};

use super::kind::Kind;

/// Returns the leader of a partition of the kind's state topic, and its epoch.
pub fn leader<K: Kind>(image: &ClusterImage, partition: PartitionIndex) -> Option<(BrokerId, LeaderEpoch)> {
    let registration = image.topic_by_name(&K::state_topic())?.partition(partition)?;
    Some((registration.leader?, registration.leader_epoch))
}

/// Adds the current coordinator to a NOT_COORDINATOR refusal.
pub fn redirected<K: Kind>(image: &ClusterImage, partition: PartitionIndex, error: Refusal) -> Refusal {
    match error.code {
        ErrorCode::NotCoordinator if error.leader.is_none() => {
            error.with_leader(leader::<K>(image, partition))
        }
        _ => error,
    }
}
