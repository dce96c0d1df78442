//! Queries on the membership of the Raft group.

use std::collections::BTreeSet;

use crate::node_id::RaftNodeId;
use crate::raft_types::Membership;

/// Returns the Raft members that belong to the same broker as `node`, but to a different data
/// directory.
pub(crate) fn other_nodes(membership: &Membership, node: RaftNodeId) -> BTreeSet<u64> {
    membership
        .nodes()
        .map(|(member, _)| *member)
        .filter(|member| RaftNodeId(*member).broker() == node.broker() && *member != node.0)
        .collect()
}
