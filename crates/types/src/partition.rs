//! A partition's registration in cluster metadata.

use crate::{BrokerId, LeaderEpoch, PartitionEpoch};

/// One partition's entry in cluster metadata. The metadata log decides it, and leaders and
/// followers act on it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartitionRegistration {
    /// The brokers that hold a replica, the preferred leader first. During a move, the target's
    /// brokers come first.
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
    /// Set while the partition moves to other brokers (R13).
    pub reassignment: Option<Box<Reassignment>>,
    /// Former replicas that their brokers may not have deleted yet (R14).
    pub removed: Vec<RemovedReplica>,
}

/// A move of a partition's replicas.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reassignment {
    /// The replicas before the move. A cancelled move returns to them.
    pub from: Vec<BrokerId>,
    /// The replicas after the move, the preferred leader first.
    pub to: Vec<BrokerId>,
    /// The partition's `min.insync.replicas` after the move.
    pub min_insync_replicas: u32,
}

/// A replica that a move has taken from its broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RemovedReplica {
    /// The broker that must delete it.
    pub broker: BrokerId,
    /// The last metadata index at which the broker was a replica.
    pub held_until: u64,
}

impl PartitionRegistration {
    /// Returns the ISR size that writes need: `min.insync.replicas`, capped at the number of
    /// replicas (R1). A move changes it only at its end.
    pub fn effective_min_insync_replicas(&self) -> usize {
        (self.min_insync_replicas as usize).min(self.origin().len())
    }

    /// Returns the replicas without the effects of a running move.
    pub fn origin(&self) -> &[BrokerId] {
        self.reassignment.as_ref().map_or(&self.replicas, |it| &it.from)
    }

    /// Returns the replicas that the partition has once no move is running.
    pub fn target(&self) -> &[BrokerId] {
        self.reassignment.as_ref().map_or(&self.replicas, |it| &it.to)
    }

    /// Returns the replication factor. During a move, it is the target's.
    pub fn factor(&self) -> u32 {
        self.target().len() as u32
    }

    /// Returns the brokers that a running move gives a replica.
    pub fn adding(&self) -> impl Iterator<Item = BrokerId> {
        let target = self.target().iter().copied();
        target.filter(|broker| !self.origin().contains(broker))
    }

    /// Returns the brokers that lose their replica at the end of a running move.
    pub fn removing(&self) -> impl Iterator<Item = BrokerId> {
        let replicas = self.replicas.iter().copied();
        replicas.filter(|broker| !self.target().contains(broker))
    }

    /// True if a move has given the broker a replica that is not complete. Nothing depends on such
    /// a *copy* yet.
    pub fn is_copying(&self, broker: BrokerId) -> bool {
        self.reassignment.is_some()
            && self.adding().any(|added| added == broker)
            && !self.isr.contains(&broker)
            && !self.elr.contains(&broker)
    }

    /// True if a replica is out of sync. Copies do not count.
    pub fn is_under_replicated(&self) -> bool {
        self.isr.len() < self.origin().len()
    }

    /// True if the broker must delete its former replica, or has not reported that yet.
    pub fn has_removed(&self, broker: BrokerId) -> bool {
        self.removed.iter().any(|removed| removed.broker == broker)
    }
}
