//! Accessors of the cluster's description.

use tidelog_types::{ClusterId, DirectoryId};

use crate::v1;

impl v1::DescribeClusterResponse {
    /// Returns the cluster's id, once the cluster has formed.
    pub fn id(&self) -> Option<ClusterId> {
        ClusterId::from_slice(&self.cluster_id)
    }

    /// Returns the id of the metadata leader, if one is known.
    pub fn leader(&self) -> Option<u32> {
        (self.metadata_leader != 0).then_some(self.metadata_leader)
    }
}

impl v1::BrokerDescription {
    /// Returns the id of the broker's data directory, if it is known.
    pub fn directory(&self) -> Option<DirectoryId> {
        DirectoryId::from_slice(&self.directory_id)
    }
}
