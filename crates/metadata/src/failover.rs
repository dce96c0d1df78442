//! Waiting for the outcome of a failover that has just begun.

use std::time::Duration;

use tokio::time::timeout_at;

use crate::Metadata;

impl Metadata {
    /// Waits until every broker to which a connection was lost is fenced or responds again, but at
    /// most until `limit` after the loss. Until then the image may name a dead leader.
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
