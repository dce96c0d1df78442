//! Queries on the membership of the Raft group.

use std::collections::{BTreeMap, BTreeSet};

use openraft::async_runtime::WatchReceiver;
use tidelog_cluster::voters::Handover;
use tidelog_types::BrokerId;

use crate::node_id::RaftNodeId;
use crate::peer::PeerPool;
use crate::raft::Raft;
use crate::raft_types::{LogId, Membership};

/// Returns the voters that this node knows, with their peer addresses.
pub(crate) fn voters(raft: &Raft, peers: &PeerPool) -> BTreeMap<BrokerId, String> {
    let stored = std::sync::Arc::clone(&raft.metrics().borrow_watched().membership_config);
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

/// True if this node is losing its vote, and must give it to a candidate whose log ends at `last`,
/// however long its own is.
pub(crate) async fn hands_over_to(raft: &Raft, node: RaftNodeId, last: Option<LogId>) -> bool {
    let stored = std::sync::Arc::clone(&raft.metrics().borrow_watched().membership_config);
    // A voter responds without waiting for Raft, which may be waiting for the disk.
    let Some(last) = last.filter(|_| stored.voter_ids().all(|voter| voter != node.0)) else {
        return false;
    };
    let handover = raft.with_raft_state(move |state| {
        let (before, now) = (
            state.membership_state.committed(),
            state.membership_state.effective(),
        );
        let (joint, newest) = ((*before.log_id())?, (*now.log_id())?);
        let is_joint = before.membership().get_joint_config().len() > 1;
        (is_joint && joint < newest && now.voter_ids().all(|voter| voter != node.0)).then_some(Handover {
            joint: (joint.leader_id, joint.index),
            last_term: newest.leader_id,
        })
    });
    let handover = handover.await.ok().flatten();
    handover.is_some_and(|handover| handover.admits((last.leader_id, last.index)))
}
