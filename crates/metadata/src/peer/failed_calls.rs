//! Probes brokers to which calls failed ([`tidelog_cluster::reachability::FailedCalls`]). Such a
//! broker is dialled until it responds. While the dials fail, this broker's heartbeats report it as
//! unreachable.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use tidelog_cluster::reachability::{DIAL_TIMEOUT, PROBE_INTERVAL};
use tidelog_cluster::sessions::Dial;
use tidelog_types::BrokerId;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::PeerPool;

impl PeerPool {
    /// Records that a call to `broker` failed or ended unexpectedly.
    pub fn missed(&self, broker: BrokerId) {
        if self.inner.absent.lock().contains(&broker) {
            return;
        }
        if let Some(peer) = self.inner.peers.lock().get_mut(&broker) {
            peer.missed.get_or_insert_with(Instant::now);
        }
        self.inner.failed_calls.lock().missed(broker);
        self.inner.call_failed.notify_one();
    }

    /// Sets the brokers that were removed from the cluster, and stops dialling them.
    pub(crate) fn set_absent(&self, brokers: BTreeSet<BrokerId>) {
        for broker in &brokers {
            self.inner.failed_calls.lock().reached(*broker);
        }
        *self.inner.absent.lock() = brokers;
    }

    /// Returns the brokers whose calls began to fail less than `limit` ago, each with the time of
    /// the first failure.
    pub(crate) fn missed_within(&self, limit: Duration) -> Vec<(BrokerId, Instant)> {
        let peers = self.inner.peers.lock();
        let missed = peers.iter().filter_map(|(id, peer)| Some((*id, peer.missed?)));
        missed.filter(|(_, since)| since.elapsed() < limit).collect()
    }

    /// Returns the peers to which both a call and a later dial have failed.
    pub fn unreachable(&self) -> Vec<BrokerId> {
        self.inner.failed_calls.lock().unreachable()
    }

    /// Dials the brokers with failed calls until stopped. Sleeps while there are none.
    pub(crate) async fn run_probes(self, stop: CancellationToken) {
        let resolving = async {
            loop {
                let is_idle = self.inner.failed_calls.lock().to_dial().is_empty();
                if is_idle {
                    self.inner.call_failed.notified().await;
                }
                // Wake early if a broker registers again. That broker is back, and should no longer
                // be reported as unreachable.
                let _ = tokio::time::timeout(PROBE_INTERVAL, self.inner.returned.notified()).await;
                self.probe().await;
            }
        };
        stop.run_until_cancelled(resolving).await;
    }

    /// Dials every broker with a failed call once, concurrently.
    pub(super) async fn probe(&self) {
        let brokers = self.inner.failed_calls.lock().to_dial();
        let mut dials = JoinSet::new();
        for broker in brokers {
            let pool = self.clone();
            dials.spawn(async move { (broker, pool.dial(broker, DIAL_TIMEOUT).await) });
        }
        while let Some(dialled) = dials.join_next().await {
            // A successful dial has already cleared the broker's entry.
            if let Ok((broker, Dial::Refused | Dial::Unclear)) = dialled {
                self.inner.failed_calls.lock().not_reached(broker);
            }
        }
    }
}
