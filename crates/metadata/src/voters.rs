//! Makes Raft's membership follow the metadata while this node leads: the chosen voters
//! ([`tidelog_cluster::voters`]), and no node of a removed broker.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use openraft::{BasicNode, ChangeMembers, ServerState};
use tidelog_cluster::ClusterImage;
use tidelog_cluster::voters::{self, Members};
use tidelog_types::BrokerId;
use tokio::sync::{Mutex, watch};
use tokio_util::sync::CancellationToken;

use crate::node_id::RaftNodeId;
use crate::peer::PeerPool;
use crate::raft::Raft;
use crate::raft_types::{Metrics, stop_reason};
use crate::step_down::Leadership;

const CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// A node that lacks at most so many entries has caught up. One request carries them.
const MAX_LAG_ENTRIES: u64 = 64;

pub(crate) struct VoterChanges {
    pub(crate) raft: Raft,
    pub(crate) peers: PeerPool,
    pub(crate) images: watch::Receiver<Arc<ClusterImage>>,
    pub(crate) leadership: Arc<Leadership>,
    /// Held during each change. openraft makes a change in two steps, and another one that came
    /// between them would leave a joint configuration.
    pub(crate) changing: Arc<Mutex<()>>,
    /// A node that has responded within this time counts as alive.
    pub(crate) lease: Duration,
}

/// The leader's knowledge at one moment.
struct View<'a> {
    metrics: Metrics,
    image: Arc<ClusterImage>,
    changes: &'a VoterChanges,
}

impl VoterChanges {
    pub(crate) async fn run(self, stop: CancellationToken) {
        let following = async {
            let mut server = self.raft.server_metrics();
            while server
                .wait_until(|server| server.state == ServerState::Leader)
                .await
                .is_ok()
            {
                self.step().await;
                tokio::time::sleep(CHECK_INTERVAL).await;
            }
        };
        stop.run_until_cancelled(following).await;
    }

    async fn step(&self) {
        let _changing = self.changing.lock().await;
        let view = View {
            metrics: self.raft.metrics().borrow_watched().clone(),
            image: Arc::clone(&self.images.borrow()),
            changes: self,
        };
        let (metrics, stored) = (&view.metrics, &view.metrics.membership_config);
        // An entry of this term is applied only after all that earlier leaders have committed.
        let applied = metrics
            .last_applied
            .filter(|id| id.leader_id.term == metrics.current_term);
        if metrics.state != ServerState::Leader || applied.is_none() || *stored.log_id() > applied {
            return;
        }
        if !stored.voter_ids().any(|voter| voter == metrics.id) {
            return self
                .leadership
                .resign("it is no longer a voter; no action is needed");
        }
        let next = view
            .image
            .voters
            .as_ref()
            .and_then(|chosen| voters::next(&view, chosen));
        if let Some(next) = next {
            let ids = next
                .iter()
                .filter_map(|node| view.broker_of(*node))
                .map(BrokerId::get);
            let ids: Vec<_> = ids.collect();
            if self
                .change(ChangeMembers::ReplaceAllVoters(next.into_iter().collect()))
                .await
            {
                tracing::info!(voters = ?ids, "the metadata voters have changed");
            }
        } else if let Some(nodes) = view.nodes_of_removed_brokers() {
            self.change(ChangeMembers::RemoveNodes(nodes)).await;
        }
    }

    /// Returns true if the change is committed. A former voter stays as a learner.
    async fn change(&self, change: ChangeMembers<u64, BasicNode>) -> bool {
        let changed = self.raft.change_membership(change, true).await;
        if let Err(error) = &changed {
            tracing::debug!(
                error = stop_reason(&error.to_string()),
                "a change of the metadata membership was interrupted; the metadata leader will finish it"
            );
        }
        changed.is_ok()
    }
}

impl View<'_> {
    fn nodes_of_removed_brokers(&self) -> Option<BTreeSet<u64>> {
        let membership = self.metrics.membership_config.membership();
        let is_removed = |node: &u64| {
            let broker = self.broker_of(*node);
            let removed = broker.and_then(|broker| self.image.removed_brokers.get_key_value(&broker));
            removed.is_some_and(|(broker, directory)| RaftNodeId::new(*broker, *directory).0 == *node)
        };
        let nodes: BTreeSet<_> = membership.non_write_voter_ids().filter(is_removed).collect();
        (!nodes.is_empty()).then_some(nodes)
    }
}

impl Members for View<'_> {
    fn voters(&self) -> Vec<Vec<u64>> {
        let sets = self
            .metrics
            .membership_config
            .membership()
            .get_joint_config()
            .iter();
        sets.map(|set| set.iter().copied().collect()).collect()
    }

    fn broker_of(&self, node: u64) -> Option<BrokerId> {
        RaftNodeId(node).broker()
    }

    fn ready_node(&self, broker: BrokerId) -> Option<u64> {
        let node = RaftNodeId::new(broker, self.image.broker(broker)?.directory).0;
        if node == self.metrics.id {
            return Some(node);
        }
        let matched = (*self.metrics.replication.as_ref()?.get(&node)?)?.index;
        let is_alive = self.changes.peers.since_reached(broker)? <= self.changes.lease;
        (is_alive && matched + MAX_LAG_ENTRIES >= self.metrics.last_applied?.index).then_some(node)
    }
}
