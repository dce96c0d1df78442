//! Brokers that this one calls in vain ([`tidelog_cluster::reaching::Doubts`]): they are dialled
//! until they answer, and heartbeats name those that do not.

use std::time::{Duration, Instant};

use tidelog_cluster::reaching::{DIAL_TIMEOUT, DOUBT_INTERVAL};
use tidelog_cluster::sessions::Dial;
use tidelog_types::BrokerId;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::PeerPool;

impl PeerPool {
    /// Notes that a call to a broker came to nothing, or to an end that nobody wanted.
    pub fn missed(&self, broker: BrokerId) {
        if let Some(peer) = self.inner.peers.lock().get_mut(&broker) {
            peer.missed.get_or_insert_with(Instant::now);
        }
        self.inner.doubts.lock().missed(broker);
        self.inner.doubted.notify_one();
    }

    /// The brokers that have been in doubt for less than `limit`, and since when.
    pub(crate) fn missed_within(&self, limit: Duration) -> Vec<(BrokerId, Instant)> {
        let peers = self.inner.peers.lock();
        let missed = peers.iter().filter_map(|(id, peer)| Some((*id, peer.missed?)));
        missed.filter(|(_, since)| since.elapsed() < limit).collect()
    }

    /// The brokers that this one calls and cannot reach.
    pub fn unreachable(&self) -> Vec<BrokerId> {
        self.inner.doubts.lock().unreachable()
    }

    /// Dials the brokers in doubt, until it is stopped. Sleeps while there are none.
    pub(crate) async fn resolve_doubts(self, stop: CancellationToken) {
        let resolving = async {
            loop {
                let is_sure = self.inner.doubts.lock().to_dial().is_empty();
                if is_sure {
                    self.inner.doubted.notified().await;
                }
                // One that registers anew is there again, and is not to be named any longer.
                let _ = tokio::time::timeout(DOUBT_INTERVAL, self.inner.returned.notified()).await;
                self.look().await;
            }
        };
        stop.run_until_cancelled(resolving).await;
    }

    /// Dials each of them once, all at the same time.
    pub(super) async fn look(&self) {
        let brokers = self.inner.doubts.lock().to_dial();
        let mut dials = JoinSet::new();
        for broker in brokers {
            let pool = self.clone();
            dials.spawn(async move { (broker, pool.dial(broker, DIAL_TIMEOUT).await) });
        }
        while let Some(dialled) = dials.join_next().await {
            // One that connects has ended the doubt by itself.
            if let Ok((broker, Dial::Refused | Dial::Unclear)) = dialled {
                self.inner.doubts.lock().not_reached(broker);
            }
        }
    }
}
