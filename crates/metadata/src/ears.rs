//! Makes the metadata leader step down if it loses its majority or the other voters cannot reach
//! it.

use std::sync::Arc;
use std::time::{Duration, Instant};

use openraft::ServerState;
use parking_lot::Mutex;
use tidelog_cluster::hearing::{Hearing, LOOK_INTERVAL};
use tidelog_cluster::voting::{Poll, has_lost_majority, is_indispensable};
use tidelog_types::BrokerId;
use tokio_util::sync::CancellationToken;

use crate::node_id::RaftNodeId;
use crate::office::Office;
use crate::opinion::Opinions;

/// Tracks the last inbound call from each broker.
#[derive(Debug)]
pub(crate) struct Ears {
    origin: Instant,
    hearing: Mutex<Hearing>,
}

impl Ears {
    pub(crate) fn new() -> Self {
        Self {
            origin: Instant::now(),
            hearing: Mutex::default(),
        }
    }

    /// Records an inbound call from `broker`.
    pub(crate) fn heard(&self, broker: BrokerId) {
        self.hearing.lock().heard(broker, self.origin.elapsed());
    }
}

/// Makes this node step down if it loses its majority or is unreachable. Runs until stopped, and
/// sleeps while another node leads.
pub(crate) async fn listen(
    ears: Arc<Ears>,
    opinions: Opinions,
    (office, lease): (Arc<Office>, Duration),
    stop: CancellationToken,
) {
    let listening = async {
        let mut office_of: Option<(u64, Instant)> = None;
        let mut server = opinions.raft.server_metrics();
        while server
            .wait_for(|server| server.state == ServerState::Leader)
            .await
            .is_ok()
        {
            tokio::time::sleep(LOOK_INTERVAL).await;
            if is_answered_by_too_few(&opinions, lease, &mut office_of) {
                office.resign("no majority of the voters answers it");
            } else if hears_too_few(&ears, &opinions) && opinions.come_to(Poll::is_deaf).await {
                office.stand_aside();
                office.resign(
                    "it reaches the other voters, and they cannot connect to it: check the peer listener's advertised address and \
                     the firewall",
                );
            }
        }
    };
    stop.run_until_cancelled(listening).await;
}

/// True if this node has led without a majority for too long. `leader_since` holds the term and
/// start time of its leadership.
fn is_answered_by_too_few(
    opinions: &Opinions,
    lease: Duration,
    office_of: &mut Option<(u64, Instant)>,
) -> bool {
    let metrics = opinions.raft.metrics();
    let metrics = metrics.borrow();
    if metrics.state != ServerState::Leader {
        *office_of = None;
        return false;
    }
    let term = metrics.current_term;
    let known = office_of.filter(|(known, _)| *known == term);
    let (_, since) = *office_of.insert(known.unwrap_or((term, Instant::now())));
    let sets = metrics.membership_config.membership().get_joint_config().iter();
    let voters: Vec<Vec<u64>> = sets.map(|set| set.iter().copied().collect()).collect();
    let acked = metrics.millis_since_quorum_ack.map(Duration::from_millis);
    !is_indispensable(&voters, &metrics.id) && has_lost_majority(acked, since.elapsed(), lease)
}

fn hears_too_few(ears: &Ears, opinions: &Opinions) -> bool {
    let metrics = opinions.raft.metrics();
    let metrics = metrics.borrow();
    let Some(me) = RaftNodeId(metrics.id).broker() else {
        return false;
    };
    if metrics.state != ServerState::Leader {
        return false;
    }
    let sets = metrics.membership_config.membership().get_joint_config().iter();
    let brokers = sets.map(|set| set.iter().filter_map(|node| RaftNodeId(*node).broker()).collect());
    let voters: Vec<Vec<BrokerId>> = brokers.collect();
    let now = ears.origin.elapsed();
    let mut hearing = ears.hearing.lock();
    let asks = hearing.look(me, &voters, now);
    if asks {
        hearing.listen_anew(now);
    }
    asks
}
