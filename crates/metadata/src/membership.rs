//! Queries on the membership of the Raft group.

use std::collections::{BTreeMap, BTreeSet};

use tidelog_types::BrokerId;

use crate::node_id::RaftNodeId;
use crate::peer::PeerPool;
use crate::raft_types::{Membership, Raft};

/// Returns the voters that this node knows, with their peer addresses.
pub(crate) fn voters(raft: &Raft, peers: &PeerPool) -> BTreeMap<BrokerId, String> {
    let stored = std::sync::Arc::clone(&raft.metrics().borrow().membership_config);
    let voters = stored.voter_ids().filter_map(|node| {
        let broker = RaftNodeId(node).broker()?;
        let joined_at = || Some(stored.membership().get_node(&node)?.addr.clone());
        Some((broker, peers.address(broker).or_else(joined_at)?))
    });
    voters.collect()
}

/// Returns the Raft members that belong to the same broker as `node`, but to a different data
/// directory.
pub(crate) fn other_nodes(membership: &Membership, node: RaftNodeId) -> BTreeSet<u64> {
    membership
        .nodes()
        .map(|(member, _)| *member)
        .filter(|member| RaftNodeId(*member).broker() == node.broker() && *member != node.0)
        .collect()
}
