//! A partition's registration in cluster metadata.

use crate::{BrokerId, LeaderEpoch, PartitionEpoch};

/// One partition's entry in cluster metadata. The metadata log decides it, and leaders and
/// followers act on it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartitionRegistration {
    /// The brokers that hold a replica, the preferred leader first.
    pub replicas: Vec<BrokerId>,
    /// The committed in-sync replicas, a subset of `replicas`.
    pub isr: Vec<BrokerId>,
    /// Eligible leader replicas (KIP-966): out of the ISR, but known to hold everything below the
    /// high watermark.
    pub elr: Vec<BrokerId>,
    /// The leader; `None` while no eligible replica is alive.
    pub leader: Option<BrokerId>,
    /// The last leader, while the partition has no leader. Kept only to inform operators.
    pub last_known_leader: Option<BrokerId>,
    /// Counts the leaderships of this partition.
    pub leader_epoch: LeaderEpoch,
    /// Counts changes of this registration.
    pub partition_epoch: PartitionEpoch,
    /// Minimum size of the committed ISR for the high watermark to advance (the topic's
    /// `min.insync.replicas`). The value is copied into the partition's registration, so that a
    /// config change and its effects on the partition are applied atomically (R8).
    pub min_insync_replicas: u32,
    /// Time at which the partition was added to its topic, in milliseconds since 1970, or 0 if it
    /// was created with the topic. A consumer group that is older than the partition starts reading
    /// it from the beginning.
    pub created_ms: i64,
}

impl PartitionRegistration {
    /// Returns the ISR size that writes need: `min.insync.replicas`, capped at the number of
    /// replicas (R1).
    pub fn effective_min_insync_replicas(&self) -> usize {
        (self.min_insync_replicas as usize).min(self.replicas.len())
    }
}
