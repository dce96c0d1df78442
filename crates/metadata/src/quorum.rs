//! Time since a quorum of the voters last acknowledged this node as leader.

use std::time::{Duration, Instant};

use openraft::{BasicNode, RaftMetrics};
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::sleep::{Sleep, since_boot};

/// Reads the time since the last quorum acknowledgement from openraft's metrics, with two
/// corrections:
///
/// - The time since the last metrics update is added. openraft updates the metrics several times a
///   second, but not while its log waits for a sync.
/// - Time spent in system suspend is added, because the other voters elect a new leader meanwhile.
pub(crate) struct QuorumAck(Mutex<AckState>);

struct AckState {
    metrics: watch::Receiver<RaftMetrics<u64, BasicNode>>,
    /// Time when the current metrics value was first seen.
    found: Instant,
    sleep: Sleep,
}

impl QuorumAck {
    pub(crate) fn new(metrics: watch::Receiver<RaftMetrics<u64, BasicNode>>) -> Self {
        Self(Mutex::new(AckState {
            metrics,
            found: Instant::now(),
            sleep: Sleep::new(Instant::now(), since_boot()),
        }))
    }

    /// Returns the time since the last quorum acknowledgement, or `None` if this node does not lead
    /// or has no acknowledgement yet. The result is off by at most the time since this method was
    /// last called. Broker heartbeats call it twice a second.
    pub(crate) fn since(&self) -> Option<Duration> {
        let mut reported = self.0.lock();
        if reported.metrics.has_changed().unwrap_or(false) {
            reported.found = Instant::now();
        }
        let since = reported.metrics.borrow_and_update().millis_since_quorum_ack?;
        let awake = Duration::from_millis(since) + reported.found.elapsed();
        Some(reported.sleep.since(awake, Instant::now(), since_boot()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn age_grows_without_updates_and_resets_on_update() {
        let mut metrics = RaftMetrics::new_initial(1);
        let (sender, reported) = watch::channel(metrics.clone());
        let ack = QuorumAck::new(reported);
        assert_eq!(ack.since(), None);
        metrics.millis_since_quorum_ack = Some(3_600_000);
        sender.send_replace(metrics.clone());
        let hour = Duration::from_hours(1);
        let first = ack.since().unwrap();
        assert!(first >= hour);
        std::thread::sleep(Duration::from_millis(2));
        assert!(ack.since().unwrap() >= first + Duration::from_millis(2));
        metrics.millis_since_quorum_ack = Some(1);
        sender.send_replace(metrics);
        assert!(ack.since().unwrap() < hour);
    }
}
