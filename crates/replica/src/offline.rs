//! The role of a replica that neither leads nor follows.

use tidelog_types::{BrokerId, LeaderEpoch};

/// The reason why a replica is offline.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Idle {
    /// No partition metadata has been applied yet.
    New,
    /// The partition has no leader: no eligible replica is alive (R8).
    NoLeader,
    /// This broker is not among the replicas.
    NotReplica,
    /// The metadata image predates this broker's current registration, or its leader epoch was
    /// assigned to this broker under an earlier registration (R3).
    NotRegistered,
    /// This replica is elected, but must first store its truncation (R5), or a log that continues
    /// the archive (R35).
    Elected,
}

/// A replica that keeps its log and waits for metadata.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Offline {
    pub reason: Idle,
    /// The partition's leader, if this replica is offline only because its broker is not in the
    /// replica set.
    pub leader: Option<BrokerId>,
    /// The newest leader epoch seen.
    pub leader_epoch: LeaderEpoch,
}
