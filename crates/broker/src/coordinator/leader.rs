//! Finds the broker that coordinates a partition of a state topic.

use std::sync::Arc;

use tidelog_cluster::image::ClusterImage;
use tidelog_types::{BrokerId, ErrorCode, LeaderEpoch, PartitionIndex, Refusal};
use tokio::sync::watch;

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

/// Runs a call at a leader. Returns `None` once `has_changed` holds for a newer image: a frozen
/// broker never responds, but the metadata tells of its successor.
pub async fn until_leader_changes<T>(
    mut images: watch::Receiver<Arc<ClusterImage>>,
    has_changed: impl Fn(&ClusterImage) -> bool,
    call: impl Future<Output = T>,
) -> Option<T> {
    let changing =
        async { while images.changed().await.is_ok() && !has_changed(&images.borrow_and_update()) {} };
    tokio::select! {
        biased;
        result = call => Some(result),
        () = changing => None,
    }
}
