//! Paces background work, so that it leaves disk bandwidth for clients.

use std::time::Duration;

use tokio::time::{Instant, sleep_until};

pub(super) struct Throttle {
    bytes_per_s: u64,
    free_at: Instant,
}

impl Throttle {
    /// The rate must be above 0.
    pub(super) fn new(bytes_per_s: u64) -> Self {
        Self {
            bytes_per_s,
            free_at: Instant::now(),
        }
    }

    pub(super) async fn took(&mut self, bytes: usize) {
        let time = Duration::from_secs_f64(bytes as f64 / self.bytes_per_s as f64);
        self.free_at = self.free_at.max(Instant::now()) + time;
        sleep_until(self.free_at).await;
    }
}
