//! The client side of pre-vote. A pre-vote runs before an election, and on a leader that receives
//! no requests from the other voters. The rules are in [`tidelog_cluster::voting`], and
//! `service.rs` serves the requests.

use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use tidelog_cluster::voting::{PRE_VOTE_TIMEOUT, PreVote, PreVoteRound};
use tidelog_proto::internal::v1 as pb;
use tidelog_proto::internal::v1::raft_client::RaftClient;
use tidelog_types::BrokerId;
use tokio::task::JoinSet;
use tonic::Code;

use crate::codec::raft::log_id_to;
use crate::node_id::RaftNodeId;
use crate::peer::{Lane, PeerPool};
use crate::raft::Raft;
use crate::raft_types::LogId;

/// Interval at which `poll_until` rechecks its condition while responses are pending.
const CHECK_INTERVAL: Duration = Duration::from_millis(20);

/// Sends pre-vote requests to the other voters.
#[derive(Clone)]
pub(crate) struct PreVoter {
    pub(crate) raft: Raft,
    pub(crate) peers: PeerPool,
}

impl PreVoter {
    /// Sends a pre-vote request to every other voter. Returns true as soon as `condition` holds, or
    /// false once no response is pending. The condition may depend on time, so it is checked
    /// periodically. A `shunned` voter is not asked.
    pub(crate) async fn poll_until(
        &self,
        shunned: Option<BrokerId>,
        condition: impl Fn(&PreVoteRound, &[Vec<u64>]) -> bool,
    ) -> bool {
        let (me, voters) = {
            let metrics = self.raft.metrics();
            let metrics = metrics.borrow_watched();
            let sets = metrics.membership_config.membership().get_joint_config();
            let voters: Vec<Vec<u64>> = sets.iter().map(|set| set.iter().copied().collect()).collect();
            (metrics.id, voters)
        };
        let last = self.raft.data_metrics().borrow_watched().last_log;
        let mut others: Vec<u64> = voters.iter().flatten().copied().collect();
        others.sort_unstable();
        others.dedup();
        let mut requests = JoinSet::new();
        let mut poll = PreVoteRound::by(me);
        for node in others.into_iter().filter(|node| *node != me) {
            if RaftNodeId(node).broker() == shunned {
                poll.mark_silent(node);
                continue;
            }
            let peers = self.peers.clone();
            requests.spawn(async move { (node, request_pre_vote(&peers, RaftNodeId(node), last).await) });
        }
        while !condition(&poll, &voters) {
            match tokio::time::timeout(CHECK_INTERVAL, requests.join_next()).await {
                Ok(Some(Ok((node, Some(pre_vote))))) => poll.answered(node, pre_vote),
                Ok(Some(Ok((node, None)))) => poll.mark_silent(node),
                Ok(Some(Err(_))) | Err(_) => {}
                Ok(None) => {
                    tracing::debug!(
                        "this broker is not starting a metadata leader election yet, because too few \
                         voters agreed in the pre-vote"
                    );
                    return false;
                }
            }
        }
        true
    }
}

/// Requests the pre-vote of one voter. Returns `None` if the request fails.
async fn request_pre_vote(peers: &PeerPool, node: RaftNodeId, last: Option<LogId>) -> Option<PreVote> {
    let channel = peers.channel(node.broker()?, Lane::Control).ok()?;
    let request = pb::PreVoteRequest {
        to_node: node.0,
        last_log_id: last.as_ref().map(log_id_to),
    };
    let mut client = RaftClient::new(channel);
    let answer = tokio::time::timeout(PRE_VOTE_TIMEOUT, client.pre_vote(request)).await;
    match answer.ok()? {
        Ok(answer) => {
            let answer = answer.into_inner();
            Some(PreVote {
                would_vote: answer.would_vote,
                reaches: answer.reaches,
                knows_more: answer.knows_more,
            })
        }
        Err(status) if status.code() == Code::Unimplemented => Some(PreVote::GRANTED),
        Err(status) => {
            tracing::debug!(
                broker = node.broker().map(BrokerId::get), status = %crate::peer::status_text(&status),
                "a voter did not respond to the pre-vote for a metadata leader election"
            );
            None
        }
    }
}
