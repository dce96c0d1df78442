//! Time since a quorum of the voters last acknowledged this node as leader.

use std::time::{Duration, Instant};

use openraft::async_runtime::WatchReceiver;
use openraft::{Instant as _, ServerState};
use parking_lot::Mutex;

use crate::raft_types::{Metrics, Watch};
use crate::sleep::{Sleep, since_boot};

/// Reads that time from openraft's metrics. Time spent in system suspend is added, because the
/// other voters elect a new leader meanwhile.
pub(crate) struct QuorumAck {
    metrics: Watch<Metrics>,
    sleep: Mutex<Sleep>,
}

impl QuorumAck {
    pub(crate) fn new(metrics: Watch<Metrics>) -> Self {
        let sleep = Mutex::new(Sleep::new(Instant::now(), since_boot()));
        Self { metrics, sleep }
    }

    /// Returns the time since the last quorum acknowledgement, or `None` if this node does not lead
    /// or has no acknowledgement yet.
    pub(crate) fn since(&self) -> Option<Duration> {
        let awake = since_ack(&self.metrics.borrow_watched())?;
        Some(self.sleep.lock().since(awake, Instant::now(), since_boot()))
    }
}

/// Like [`QuorumAck::since`], without the time in suspend.
pub(crate) fn since_ack(metrics: &Metrics) -> Option<Duration> {
    if metrics.state == ServerState::Leader && metrics.membership_config.voter_ids().eq([metrics.id]) {
        return Some(Duration::ZERO);
    }
    Some(metrics.last_quorum_acked?.elapsed())
}
