//! Configuration of a metadata node.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use tidelog_cluster::ClusterImage;
use tidelog_types::{BrokerId, ClusterId, DirectoryId};

use crate::node_id::RaftNodeId;
use crate::store::Owner;

/// Configuration of this broker's node in the metadata Raft group.
#[derive(Debug, Clone)]
pub struct MetadataConfig {
    pub broker: BrokerId,
    /// Id of the broker's data directory.
    pub directory: DirectoryId,
    /// The cluster that the data directory belonged to before this start. If this is set but the
    /// metadata folder has neither a vote nor a log, the folder has lost its data, and the node
    /// refuses to start.
    pub cluster: Option<ClusterId>,
    /// Folder for the metadata, inside the data directory. Created if absent.
    pub path: PathBuf,
    /// The brokers that form the cluster and vote at first, with their peer addresses
    /// ("host:port"). Later the list only says where to look for the cluster. A broker that is not
    /// listed joins as a learner.
    pub voters: BTreeMap<BrokerId, String>,
    /// This broker's peer address, as "host:port".
    pub peer_address: String,
    /// Raft timings and sizes.
    pub raft: RaftConfig,
}

impl MetadataConfig {
    /// Returns this broker's Raft node id.
    pub fn node_id(&self) -> RaftNodeId {
        RaftNodeId::new(self.broker, self.directory)
    }

    /// True if a broker's configured address takes precedence over the one that it reports. After a
    /// removal, its id may belong to another machine.
    pub(crate) fn has_address(&self, broker: BrokerId, image: &ClusterImage) -> bool {
        self.voters.contains_key(&broker) && !image.removed_brokers.contains_key(&broker)
    }

    /// Returns the expected owner of the metadata folder.
    pub(crate) fn owner(&self) -> Owner {
        Owner {
            broker: self.broker,
            directory: self.directory,
            cluster: self.cluster,
        }
    }
}

/// Timings and sizes of Raft, with their defaults.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RaftConfig {
    /// Interval between a leader's heartbeats.
    pub heartbeat: Duration,
    /// Minimum time without a leader before a node calls an election.
    pub election_min: Duration,
    /// Maximum election timeout, and also the length of a leader's lease.
    pub election_max: Duration,
    /// Number of log entries between two snapshots.
    pub snapshot_after: u64,
    /// Number of log entries that are kept although a snapshot covers them, so that a slightly
    /// lagging follower needs no snapshot.
    pub keep_after_snapshot: u64,
}

/// Time that a voter may take to sync its disk and respond.
pub(crate) const SYNC_TIMEOUT: Duration = Duration::from_secs(2);

impl Default for RaftConfig {
    fn default() -> Self {
        Self {
            heartbeat: Duration::from_millis(200),
            election_min: Duration::from_millis(500),
            election_max: Duration::from_secs(1),
            snapshot_after: 10_000,
            keep_after_snapshot: 2_000,
        }
    }
}
