//! Waiting for the outcome of a failover that has just begun.

use std::time::Duration;

use tokio::time::timeout_at;

use crate::Metadata;

impl Metadata {
    /// Waits until each recently disconnected broker is either fenced or responds again. The wait
    /// for a broker ends at the latest `limit` after its connection was lost. Before this returns,
    /// the image may still name a dead broker as leader.
    pub async fn wait_for_failovers(&self, limit: Duration) {
        for (broker, since) in self.peers().missed_within(limit) {
            let mut images = self.subscribe();
            let decided = async {
                tokio::select! {
                    biased;
                    _ = images.wait_for(|image| !image.is_unfenced(broker)) => {}
                    () = self.peers().ping_shared(broker) => {}
                }
            };
            let _ = timeout_at((since + limit).into(), decided).await;
        }
    }
}
