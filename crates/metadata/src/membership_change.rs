//! Admits a node to the Raft group: either a new learner, or a broker whose old data directory was
//! lost and that now has a new one.
//!
//! The leader does this on the node's request (`forming.rs`). The node retries until the change is
//! complete, so if a leader dies halfway, the next leader finishes it:
//!
//! 1. The leader checks that the old node is gone. The old node counts as alive if it is the leader
//!    itself, if its data directory still has a session, or if any node other than the new node
//!    responds at the broker's address.
//! 2. The new node becomes a learner, and catches up to where the log ended when it sent the
//!    request. Otherwise a commit could have to wait while the node copies the log, possibly
//!    forever.
//! 3. A membership change replaces the old node with the new node. This needs a majority of the old
//!    voters *and* of the new voters (joint consensus). So every entry that was committed with the
//!    old node's help is held by a majority that does not include the old node.
//! 4. The broker's other non-voting nodes are removed.
//!
//! Step 1 keeps two processes with the same broker id from replacing each other: the live member
//! keeps its place. The log's safety comes from step 3, together with a distinct node id for every
//! data directory (M30).

use std::collections::BTreeSet;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use openraft::{BasicNode, ChangeMembers};
use tidelog_proto::internal::v1 as pb;
use tidelog_proto::internal::v1::raft_client::RaftClient;
use tidelog_types::BrokerId;
use tonic::{Code, Status};

use crate::handle::Metadata;
use crate::membership::other_nodes;
use crate::node_id::RaftNodeId;
use crate::peer::Lane;
use crate::raft_types::{Membership, Metrics, Watch};

/// Timeout for a broker to report its node id.
const HELLO_TIMEOUT: Duration = Duration::from_secs(1);

/// Admits a node to the group. An error explains why that is not possible yet, and what to do.
pub(crate) async fn admit(metadata: &Metadata, node: RaftNodeId, address: &str) -> Result<(), Status> {
    let broker = node
        .broker()
        .ok_or_else(|| Status::invalid_argument("broker id 0 is invalid; set broker.id to 1 or higher"))?;
    let _changing = metadata.lock_membership().await;
    let before = membership(metadata);
    let others = other_nodes(&before, node);
    if others.is_empty() {
        if before.get_node(&node.0).is_none() {
            // Check reachability first. An unreachable learner would never receive the log, and its
            // operator would get no explanation.
            metadata.note_address(broker, address);
            let reached = metadata.peers().reaches(broker).await;
            reached.map_err(Status::failed_precondition)?;
            add_learner(metadata, node, address).await?;
        }
        return Ok(());
    }
    let voted = before.voter_ids().any(|voter| others.contains(&voter));
    if !voted && has_left_address(metadata, broker, &others).await {
        metadata.note_address(broker, address);
    }
    others_are_gone(metadata, broker, node, &others).await?;
    // If a membership change is unfinished, start from the voter set that it is moving to.
    let voters = before.get_joint_config().last().cloned().unwrap_or_default();
    if voted || voters.contains(&node.0) {
        add_learner(metadata, node, address).await?;
        let raft = metadata.raft();
        let last = raft.data_metrics().borrow_watched().last_log.map(|id| id.index);
        has_caught_up(raft.metrics(), node, last).await?;
        let next: BTreeSet<u64> = voters
            .iter()
            .filter(|voter| !others.contains(voter))
            .copied()
            .chain([node.0])
            .collect();
        change(metadata, ChangeMembers::ReplaceAllVoters(next)).await?;
        tracing::info!("broker {broker} rejoined the cluster as a voter, with a new data directory");
    } else {
        add_learner(metadata, node, address).await?;
    }
    let after = membership(metadata);
    let forgotten: BTreeSet<u64> = other_nodes(&after, node)
        .into_iter()
        .filter(|other| !after.voter_ids().any(|voter| voter == *other))
        .collect();
    if !forgotten.is_empty() {
        change(metadata, ChangeMembers::RemoveNodes(forgotten)).await?;
        tracing::info!("the old data directory of broker {broker} was removed from the cluster");
    }
    Ok(())
}

fn membership(metadata: &Metadata) -> Membership {
    let metrics = metadata.raft().metrics();
    let metrics = metrics.borrow_watched();
    metrics.membership_config.membership().clone()
}

fn not_taken(error: &dyn std::fmt::Display) -> Status {
    let text = error.to_string();
    let reason = crate::raft_types::stop_reason(&text);
    Status::unavailable(format!(
        "the metadata leader cannot update the cluster's membership: {reason}"
    ))
}

async fn add_learner(metadata: &Metadata, node: RaftNodeId, address: &str) -> Result<(), Status> {
    let added = metadata
        .raft()
        .add_learner(node.0, BasicNode::new(address), false)
        .await;
    added.map(|_| ()).map_err(|error| not_taken(&error))
}

/// Waits until `node` has the log up to index `last`. openraft's own notion of "caught up" is too
/// weak: it only means that the node needs no snapshot, so the node may be thousands of entries
/// behind.
async fn has_caught_up(
    mut metrics: Watch<Metrics>,
    node: RaftNodeId,
    last: Option<u64>,
) -> Result<(), Status> {
    let has_it = |metrics: &Metrics| {
        // Only a leader has replication metrics.
        let Some(known) = &metrics.replication else {
            return true;
        };
        known.get(&node.0).copied().flatten().map(|id| id.index) >= last
    };
    let led = metrics.wait_until(has_it).await;
    let led = led.map_err(|error| not_taken(&error))?;
    match &led.replication {
        Some(_) => Ok(()),
        None => Err(Status::unavailable("the metadata leader has just changed")),
    }
}

async fn change(metadata: &Metadata, change: ChangeMembers<u64, BasicNode>) -> Result<(), Status> {
    // `retain` is false when a voter is replaced, so that the old voter does not stay on as a
    // learner. It is true when learners are removed, so that all other nodes stay.
    let retain = matches!(change, ChangeMembers::RemoveNodes(_));
    let changed = metadata.raft().change_membership(change, retain).await;
    changed.map(|_| ()).map_err(|error| not_taken(&error))
}

/// True if the broker was removed, or is fenced and none of its old nodes responds at its address.
async fn has_left_address(metadata: &Metadata, broker: BrokerId, others: &BTreeSet<u64>) -> bool {
    let fenced = metadata.image().broker(broker).map(|old| old.fenced);
    match fenced {
        None => true,
        Some(false) => false,
        Some(true) => !node_at(metadata, broker)
            .await
            .is_ok_and(|found| others.contains(&found.0)),
    }
}

/// Fails unless the nodes of this broker's other data directories are gone, as far as the cluster
/// can know.
async fn others_are_gone(
    metadata: &Metadata,
    broker: BrokerId,
    node: RaftNodeId,
    others: &BTreeSet<u64>,
) -> Result<(), Status> {
    let alive = |how: &str| {
        Status::failed_precondition(format!(
            "another process with broker id {broker} {how}; stop that process, or give this broker another id"
        ))
    };
    if broker == metadata.broker() {
        return Err(alive("is the metadata leader"));
    }
    let image = metadata.image();
    let registered = image.broker(broker).filter(|broker| !broker.fenced);
    if registered.is_some_and(|registered| RaftNodeId::new(broker, registered.directory) != node) {
        return Err(Status::failed_precondition(format!(
            "another process with broker id {broker} is still registered; stop it or give this broker \
             another id. If it has just stopped, wait a few seconds"
        )));
    }
    let place = metadata.peers().address(broker).unwrap_or_default();
    match node_at(metadata, broker).await {
        Ok(found) if found == node => Ok(()),
        Ok(found) if others.contains(&found.0) => Err(alive(&format!("is running at {place}"))),
        Ok(_) => Err(Status::failed_precondition(format!(
            "another process responds at {place}, the address configured for this broker (id {broker}); \
             stop that process, or correct the address in --cluster"
        ))),
        Err(why) => Err(Status::failed_precondition(format!(
            "the metadata leader cannot reach this broker (id {broker}) at {place} ({why}); it dials the address \
             in its own --cluster, so give this broker that address, or join under a new id"
        ))),
    }
}

/// Returns the node that responds at the address of `broker`.
async fn node_at(metadata: &Metadata, broker: BrokerId) -> Result<RaftNodeId, String> {
    let channel = metadata
        .peers()
        .channel(broker, Lane::Control)
        .map_err(|error| error.to_string())?;
    let hello = pb::HelloRequest {
        node_id: metadata.node_id().0,
        directory_id: metadata.directory().as_bytes().to_vec().into(),
    };
    let mut client = RaftClient::new(channel);
    match tokio::time::timeout(HELLO_TIMEOUT, client.hello(hello)).await {
        Ok(Ok(answer)) => Ok(RaftNodeId(answer.into_inner().node_id)),
        // The status is worded for this broker, but the joining broker will read the result.
        Ok(Err(status)) if status.code() == Code::FailedPrecondition => {
            Err("a different broker answers there".to_owned())
        }
        Ok(Err(status)) if status.code() == Code::PermissionDenied => {
            Err("the leader's certificate is refused there".to_owned())
        }
        Ok(Err(status)) => Err(status.message().to_owned()),
        Err(_) => Err("timed out".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use openraft::WatchSender;
    use openraft::type_config::TypeConfigExt;

    use super::*;
    use crate::raft_types::{TypeConfig, log_id};

    #[tokio::test]
    async fn node_is_caught_up_at_last_entry() {
        let node = RaftNodeId(7);
        let at = |index: Option<u64>| {
            let mut metrics = Metrics::new_initial(1);
            let id = index.map(|index| log_id(1, 1, index));
            metrics.replication = Some(BTreeMap::from([(node.0, id)]));
            metrics
        };
        let (sender, receiver) = TypeConfig::watch_channel(at(None));
        let mut waiting = tokio::spawn(has_caught_up(receiver.clone(), node, Some(12_000)));
        for behind in [Some(0), Some(11_999)] {
            sender.send(at(behind)).unwrap();
            tokio::task::yield_now().await;
            assert!(!waiting.is_finished(), "{behind:?}");
        }
        sender.send(at(Some(12_000))).unwrap();
        (&mut waiting).await.unwrap().unwrap();
        sender.send(Metrics::new_initial(1)).unwrap();
        has_caught_up(receiver, node, Some(12_000)).await.unwrap_err();
    }
}
