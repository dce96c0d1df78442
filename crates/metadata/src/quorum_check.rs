//! Makes the metadata leader step down if it loses its majority or the other voters cannot reach
//! it.

use std::sync::Arc;
use std::time::{Duration, Instant};

use openraft::ServerState;
use openraft::async_runtime::WatchReceiver;
use parking_lot::Mutex;
use tidelog_cluster::inbound_monitor::{CHECK_INTERVAL, InboundMonitor};
use tidelog_cluster::voting::{PreVoteRound, has_lost_majority, is_indispensable};
use tidelog_types::BrokerId;
use tokio_util::sync::CancellationToken;

use crate::node_id::RaftNodeId;
use crate::pre_vote::PreVoter;
use crate::step_down::Leadership;

/// Tracks the last inbound call from each broker.
#[derive(Debug)]
pub(crate) struct InboundCalls {
    origin: Instant,
    monitor: Mutex<InboundMonitor>,
}

impl InboundCalls {
    pub(crate) fn new() -> Self {
        Self {
            origin: Instant::now(),
            monitor: Mutex::default(),
        }
    }

    /// Records an inbound call from `broker`.
    pub(crate) fn record(&self, broker: BrokerId) {
        self.monitor.lock().received(broker, self.origin.elapsed());
    }
}

/// Makes this node step down if it loses its majority or is unreachable. Runs until stopped, and
/// sleeps while another node leads.
pub(crate) async fn run(
    inbound: Arc<InboundCalls>,
    pre_voter: PreVoter,
    (leadership, lease): (Arc<Leadership>, Duration),
    stop: CancellationToken,
) {
    let checking = async {
        let mut leader_since: Option<(u64, Instant)> = None;
        let mut server = pre_voter.raft.server_metrics();
        while server
            .wait_until(|server| server.state == ServerState::Leader)
            .await
            .is_ok()
        {
            tokio::time::sleep(CHECK_INTERVAL).await;
            if lacks_quorum(&pre_voter, lease, &mut leader_since) {
                leadership.resign("a majority of the metadata voters is not responding");
            } else if has_too_few_callers(&inbound, &pre_voter)
                && pre_voter.poll_until(None, PreVoteRound::is_unreachable).await
            {
                leadership.stand_aside();
                leadership.resign(
                    "the other voters cannot connect to this broker; check the peer listener's \
                     advertised address and the firewall",
                );
            }
        }
    };
    stop.run_until_cancelled(checking).await;
}

/// True if this node has been leader for too long without acknowledgements from a majority.
/// `leader_since` holds the term and the time at which this node became leader.
fn lacks_quorum(pre_voter: &PreVoter, lease: Duration, leader_since: &mut Option<(u64, Instant)>) -> bool {
    let metrics = pre_voter.raft.metrics();
    let metrics = metrics.borrow_watched();
    if metrics.state != ServerState::Leader {
        *leader_since = None;
        return false;
    }
    let term = metrics.current_term;
    let known = leader_since.filter(|(known, _)| *known == term);
    let (_, since) = *leader_since.insert(known.unwrap_or((term, Instant::now())));
    let sets = metrics.membership_config.membership().get_joint_config().iter();
    let voters: Vec<Vec<u64>> = sets.map(|set| set.iter().copied().collect()).collect();
    let acked = crate::quorum::since_ack(&metrics);
    !is_indispensable(&voters, &metrics.id) && has_lost_majority(acked, since.elapsed(), lease)
}

fn has_too_few_callers(inbound: &InboundCalls, pre_voter: &PreVoter) -> bool {
    let metrics = pre_voter.raft.metrics();
    let metrics = metrics.borrow_watched();
    let Some(me) = RaftNodeId(metrics.id).broker() else {
        return false;
    };
    if metrics.state != ServerState::Leader {
        return false;
    }
    let sets = metrics.membership_config.membership().get_joint_config().iter();
    let brokers = sets.map(|set| set.iter().filter_map(|node| RaftNodeId(*node).broker()).collect());
    let voters: Vec<Vec<BrokerId>> = brokers.collect();
    let now = inbound.origin.elapsed();
    let mut monitor = inbound.monitor.lock();
    let should_poll = monitor.check(me, &voters, now);
    if should_poll {
        monitor.reset(now);
    }
    should_poll
}
