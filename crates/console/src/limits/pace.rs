//! Limits the work that searches give the brokers.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// The rate of all searches of one console, in bytes per second.
const BYTES_PER_SECOND: f64 = 64.0 * 1024.0 * 1024.0;
/// Time that the searches may catch up after a slow read.
const SLACK: Duration = Duration::from_millis(100);

/// The rate that all searches of one console share.
pub(crate) struct Pace {
    /// The time at which the bytes read so far are paid for.
    paid_at: Mutex<Instant>,
}

impl Pace {
    pub(crate) fn new() -> Self {
        Self {
            paid_at: Mutex::new(Instant::now()),
        }
    }

    /// Waits until the searches may read on.
    pub(crate) async fn wait(&self) {
        let paid_at = *self.paid_at.lock();
        tokio::time::sleep_until(paid_at).await;
    }

    pub(crate) fn charge(&self, bytes: usize) {
        let (mut paid_at, now) = (self.paid_at.lock(), Instant::now());
        *paid_at = now.checked_sub(SLACK).unwrap_or(now).max(*paid_at)
            + Duration::from_secs_f64(bytes as f64 / BYTES_PER_SECOND);
    }
}
