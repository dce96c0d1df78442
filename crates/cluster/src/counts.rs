//! Counts of unhealthy partitions, and of partitions per broker.

use std::collections::BTreeMap;

use tidelog_types::BrokerId;

use crate::image::ClusterImage;

/// Counts of unhealthy partitions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct PartitionCounts {
    /// Partitions with fewer in-sync replicas than replicas.
    pub under_replicated: u32,
    /// Partitions with fewer in-sync replicas than `min.insync.replicas`.
    pub under_min_isr: u32,
    /// Partitions without a leader.
    pub offline: u32,
    /// Partitions that are moving to other brokers.
    pub moving: u32,
}

impl PartitionCounts {
    /// Counts the unhealthy partitions in `image`.
    pub fn of(image: &ClusterImage) -> Self {
        let mut counts = Self::default();
        for registration in image.topics().flat_map(|topic| &topic.partitions) {
            counts.under_replicated += u32::from(registration.is_under_replicated());
            counts.under_min_isr +=
                u32::from(registration.isr.len() < registration.effective_min_insync_replicas());
            counts.moving += u32::from(registration.reassignment.is_some());
            counts.offline += u32::from(registration.leader.is_none());
        }
        counts
    }
}

/// Number of leaderships and replicas on a broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct BrokerLoad {
    /// Number of partitions that the broker leads.
    pub leaders: u32,
    /// Number of replicas on the broker, including leaders.
    pub replicas: u32,
}

impl BrokerLoad {
    /// Returns the load of every broker that holds at least one replica.
    pub fn by_broker(image: &ClusterImage) -> BTreeMap<BrokerId, Self> {
        let mut loads = BTreeMap::<_, Self>::new();
        for registration in image.topics().flat_map(|topic| &topic.partitions) {
            if let Some(leader) = registration.leader {
                loads.entry(leader).or_default().leaders += 1;
            }
            for replica in &registration.replicas {
                loads.entry(*replica).or_default().replicas += 1;
            }
        }
        loads
    }
}

/// Returns the number of a broker's replicas that can catch up, and have not. The copies of moves
/// do not count.
pub fn unsynced_replicas(image: &ClusterImage, broker: BrokerId) -> usize {
    let partitions = image.topics().flat_map(|topic| &topic.partitions);
    partitions
        .filter(|known| {
            known.leader.is_some() && known.origin().contains(&broker) && !known.isr.contains(&broker)
        })
        .count()
}
