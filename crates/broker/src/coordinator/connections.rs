//! Numbers Kafka's connections, so that a coordinator knows those from before its time. They may
//! hold [late](tidelog_transaction::late) requests.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use tidelog_cluster::image::ClusterImage;
use tidelog_types::{LeaderEpoch, Offset, TopicIdPartition};

use crate::partition::{Role, RoleChange};

/// The numbers of one broker's connections.
#[derive(Default)]
pub struct ConnectionNumbers {
    next: AtomicU64,
    /// This broker's last leadership of each state partition, with its first connection.
    firsts: Mutex<BTreeMap<TopicIdPartition, (LeaderEpoch, u64)>>,
}

impl ConnectionNumbers {
    /// Returns a number above that of every earlier connection.
    pub fn take(&self) -> u64 {
        self.next.fetch_add(1, Ordering::Relaxed)
    }

    /// Returns the first connection since this broker last became the leader of a state partition.
    pub fn first_at(&self, partition: TopicIdPartition) -> u64 {
        self.firsts.lock().get(&partition).map_or(0, |(_, first)| *first)
    }

    pub(super) fn follow_role(&self, image: &ClusterImage, change: RoleChange) {
        let topic = image.topic(change.partition.topic_id);
        // With an empty log, no earlier coordinator has served a request.
        if let Role::Leader { epoch, start_offset } = change.role
            && start_offset > Offset::ZERO
            && topic.is_some_and(|topic| topic.is_internal)
        {
            let mut firsts = self.firsts.lock();
            if firsts
                .get(&change.partition)
                .is_none_or(|(known, _)| *known < epoch)
            {
                firsts.insert(change.partition, (epoch, self.take()));
            }
        }
    }
}
