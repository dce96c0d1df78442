//! Renews this broker's [`Lease`] while it routes messages. An idle broker sends no requests.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::stream::{FuturesUnordered, StreamExt as _};
use parking_lot::Mutex;
use tidelog_cluster::spread::{LEASE, Lease};
use tidelog_metadata::Metadata;
use tidelog_types::BrokerId;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};

use super::RETRY;

/// Time after which a silent broker is asked again.
const ATTEMPT: Duration = Duration::from_secs(5);

pub(super) struct LeaseKeeper {
    metadata: Metadata,
    origin: Instant,
    lease: Mutex<Lease>,
    demand: Notify,
    renewal: Notify,
}

impl LeaseKeeper {
    pub(super) fn new(metadata: Metadata) -> Self {
        Self {
            metadata,
            origin: Instant::now(),
            lease: Mutex::default(),
            demand: Notify::new(),
            renewal: Notify::new(),
        }
    }

    /// True if a message that had arrived by this time may be routed. Renews the lease early.
    pub(super) fn covers(&self, arrival: Instant) -> bool {
        self.lasts_until(arrival + LEASE / 2) || {
            self.demand.notify_one();
            self.lasts_until(arrival)
        }
    }

    /// Waits briefly for a renewal, and returns whether the lease covers this time.
    pub(super) async fn soon_covers(&self, arrival: Instant) -> bool {
        let renewal = self.renewal.notified();
        self.covers(arrival) || (timeout(RETRY, renewal).await.is_ok() && self.lasts_until(arrival))
    }

    fn lasts_until(&self, time: Instant) -> bool {
        let image = self.metadata.image();
        self.lease
            .lock()
            .covers(&image, self.metadata.broker(), time - self.origin)
    }

    /// Keeps at most one request under way to each broker.
    pub(super) async fn run(&self) {
        let (mut busy, mut requests) = (BTreeSet::new(), FuturesUnordered::new());
        loop {
            tokio::select! {
                Some(source) = requests.next() => {
                    busy.remove(&source);
                }
                () = self.demand.notified() => if !self.lasts_until(Instant::now() + LEASE / 2) {
                    let image = self.metadata.image();
                    let idle = Lease::sources(&image, self.metadata.broker()).filter(|id| busy.insert(*id));
                    requests.extend(idle.map(|source| self.compare_with(source)));
                },
            }
        }
    }

    async fn compare_with(&self, source: BrokerId) -> BrokerId {
        let asked_at = self.origin.elapsed();
        match timeout(ATTEMPT, self.metadata.applied_index_at(source)).await {
            Ok(Some(index)) if self.metadata.wait_for_index(index).await => {
                self.lease.lock().note(source, asked_at);
                self.renewal.notify_waiters();
            }
            _ => sleep(RETRY).await,
        }
        source
    }
}
