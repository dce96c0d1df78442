//! What the other voters think of this node as the metadata leader: asked before an election, and
//! by a leader that hears nobody. The rules stand in [`tidelog_cluster::voting`]; `service.rs`
//! answers.

use std::time::Duration;

use tidelog_cluster::voting::{OPINION_TIMEOUT, Opinion, Poll};
use tidelog_proto::internal::v1 as pb;
use tidelog_proto::internal::v1::raft_client::RaftClient;
use tokio::task::JoinSet;
use tonic::Code;

use crate::codec::raft::log_id_to;
use crate::node_id::RaftNodeId;
use crate::peer::{Lane, PeerPool};
use crate::raft_types::{LogId, Raft};

/// How often it is looked at what the answers come to while some are missing.
const LOOK_AGAIN: Duration = Duration::from_millis(20);

/// Asks voters for their opinion of this node.
#[derive(Clone)]
pub(crate) struct Opinions {
    pub(crate) raft: Raft,
    pub(crate) peers: PeerPool,
}

impl Opinions {
    /// Asks every other voter, and says whether what they answer comes to this. It is the answer as
    /// soon as it is so, and "no" when nobody is left who might change it. What it comes to may
    /// depend on time: it is looked at again and again.
    pub(crate) async fn come_to(&self, this: impl Fn(&Poll, &[Vec<u64>]) -> bool) -> bool {
        let (me, voters) = {
            let metrics = self.raft.metrics();
            let metrics = metrics.borrow();
            let sets = metrics.membership_config.membership().get_joint_config();
            let voters: Vec<Vec<u64>> = sets.iter().map(|set| set.iter().copied().collect()).collect();
            (metrics.id, voters)
        };
        let last = self.raft.data_metrics().borrow().last_log;
        let mut others: Vec<u64> = voters.iter().flatten().copied().collect();
        others.sort_unstable();
        others.dedup();
        let mut asked = JoinSet::new();
        for node in others.into_iter().filter(|node| *node != me) {
            let peers = self.peers.clone();
            asked.spawn(async move { (node, ask(&peers, RaftNodeId(node), last).await) });
        }
        let mut poll = Poll::by(me);
        while !this(&poll, &voters) {
            match tokio::time::timeout(LOOK_AGAIN, asked.join_next()).await {
                Ok(Some(Ok((node, Some(opinion))))) => poll.answered(node, opinion),
                Ok(Some(Ok((node, None)))) => poll.is_silent(node),
                Ok(Some(Err(_))) | Err(_) => {}
                Ok(None) => {
                    tracing::debug!(?poll, "the voters do not agree to it");
                    return false;
                }
            }
        }
        true
    }
}

/// The opinion of one voter, if it answers.
async fn ask(peers: &PeerPool, node: RaftNodeId, last: Option<LogId>) -> Option<Opinion> {
    let channel = peers.channel(node.broker()?, Lane::Control).ok()?;
    let question = pb::PreVoteRequest {
        to_node: node.0,
        last_log_id: last.as_ref().map(log_id_to),
    };
    let mut client = RaftClient::new(channel);
    let answer = tokio::time::timeout(OPINION_TIMEOUT, client.pre_vote(question)).await;
    match answer.ok()? {
        Ok(answer) => {
            let answer = answer.into_inner();
            Some(Opinion {
                would_vote: answer.would_vote,
                reaches: answer.reaches,
                knows_more: answer.knows_more,
            })
        }
        Err(status) if status.code() == Code::Unimplemented => Some(Opinion::UNASKED),
        Err(status) => {
            tracing::debug!(%node, %status, "a voter gives no opinion");
            None
        }
    }
}
