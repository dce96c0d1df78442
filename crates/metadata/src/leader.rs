//! Tracks which broker is the metadata leader.
//!
//! A follower normally learns who leads from the leader's own messages. An unreachable node never
//! learns of an election that way, because the others cannot connect to it, or still use its old
//! address. The node could then neither send its new address to the new leader, nor find out what
//! is wrong. So a node that has received no message from a leader for a whole lease period asks the
//! voters who the leader is, and contacts that broker.

use std::sync::Arc;
use std::time::Duration;

use openraft::ServerState;
use openraft::async_runtime::WatchReceiver;
use tidelog_cluster::voting::{MetadataLeader, believed_leader};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::config::MetadataConfig;
use crate::contact::LastContact;
use crate::forming::find_leader;
use crate::node_id::RaftNodeId;
use crate::peer::PeerPool;
use crate::raft::Raft;
use crate::step_down::Leadership;

/// Interval between queries to the voters.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Determines the current leader from Raft's state and from other voters.
#[derive(Clone)]
pub(crate) struct LeaderTracker {
    pub(crate) config: MetadataConfig,
    pub(crate) raft: Raft,
    pub(crate) peers: PeerPool,
    pub(crate) contact: Arc<LastContact>,
    pub(crate) leadership: Arc<Leadership>,
}

impl LeaderTracker {
    /// Publishes the current leader until stopped. A node that is stepping down does not count as
    /// leader, whatever its Raft state is.
    pub(crate) async fn follow(self, leader: watch::Sender<Option<MetadataLeader>>, stop: CancellationToken) {
        let mut server = self.raft.server_metrics();
        let mut resignations = self.leadership.resignations();
        let (sender, mut reported) = watch::channel(None);
        tokio::spawn(self.clone().poll_voters(sender, stop.clone()));
        loop {
            let resigns = *resignations.borrow_and_update();
            let reported_now = *reported.borrow_and_update();
            let now = {
                let server = server.borrow_and_update();
                let is_given_up = resigns && server.current_leader == Some(server.id);
                let broker = server.current_leader.and_then(|node| RaftNodeId(node).broker());
                let term = server.vote.leader_id().term;
                // Report a leader only if the stored vote is committed and is a vote for that
                // leader. The vote is uncommitted while an elected node is not yet confirmed as
                // leader. While a snapshot arrives, the vote may still be for an earlier leader.
                let is_of_leader = Some(server.vote.leader_id.node_id) == server.current_leader;
                let observed = broker
                    .filter(|_| server.vote.is_committed() && is_of_leader && !is_given_up)
                    .map(|broker| MetadataLeader { term, broker });
                believed_leader(observed, reported_now, term)
            };
            leader.send_if_modified(|known| {
                let changed = *known != now;
                *known = now;
                changed
            });
            tokio::select! {
                () = stop.cancelled() => return,
                changed = server.changed() => if changed.is_err() { return },
                changed = resignations.changed() => if changed.is_err() { return },
                changed = reported.changed() => if changed.is_err() { return },
            }
        }
    }

    /// Asks the voters who the leader is, whenever this node receives no messages from a leader.
    /// Runs until stopped.
    async fn poll_voters(self, reported: watch::Sender<Option<MetadataLeader>>, stop: CancellationToken) {
        let polling = async {
            loop {
                let quiet = self.config.raft.election_max.saturating_sub(self.contact.age());
                tokio::time::sleep(quiet.max(POLL_INTERVAL)).await;
                let answer = if self.is_isolated() {
                    find_leader(&self.config, &self.raft, &self.peers).await
                } else {
                    None
                };
                reported.send_if_modified(|known| {
                    let changed = *known != answer;
                    *known = answer;
                    changed
                });
            }
        };
        stop.run_until_cancelled(polling).await;
    }

    fn is_isolated(&self) -> bool {
        let leads = self.raft.metrics().borrow_watched().state == ServerState::Leader;
        !leads && self.contact.age() > self.config.raft.election_max
    }
}
