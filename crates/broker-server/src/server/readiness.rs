//! Logs the broker's readiness, and limits how long a graceful shutdown waits for other brokers.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tidelog_broker::controller::Registration;
use tidelog_broker::health::Health;
use tidelog_broker::ticks;
use tidelog_cluster::sessions::HEARTBEATS_TO_STALE;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// Polling interval while waiting for a change.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Polling interval once the broker is ready. It is longer because each check wakes an idle
/// process.
const POLL_INTERVAL_WHEN_READY: Duration = Duration::from_secs(1);

/// Logs when the broker becomes ready or unready, until it stops.
pub(super) async fn log_changes(health: Arc<dyn Health>, started: Instant, stopping: CancellationToken) {
    let mut was_ready = false;
    let mut checks = ticks::every(POLL_INTERVAL_WHEN_READY);
    loop {
        let reasons = health.unready_reasons();
        let is_ready = reasons.is_empty();
        if is_ready && !was_ready {
            let after_ms = started.elapsed().as_millis() as u64;
            tracing::info!(after_ms, "ready");
        } else if was_ready && !is_ready && !stopping.is_cancelled() {
            tracing::warn!(why = reasons.join("; "), "this broker is no longer ready");
        }
        was_ready = is_ready;
        let pause = async {
            if is_ready {
                checks.tick().await;
            } else {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        if stopping.run_until_cancelled(pause).await.is_none() {
            return;
        }
    }
}

/// Notes when the broker has caught up with the metadata for the first time since it started.
/// Until then, it has only the metadata that it stored before its last shutdown.
pub(super) async fn note_caught_up(
    registration: Arc<OnceLock<Registration>>,
    caught_up: watch::Sender<bool>,
) {
    let registration = loop {
        match registration.get() {
            Some(registration) => break registration,
            None => tokio::time::sleep(POLL_INTERVAL).await,
        }
    };
    let mut status = registration.status();
    caught_up.send_replace(status.wait_for(|status| !status.fenced).await.is_ok());
}

/// Awaits a shutdown step that needs the metadata leader. Gives up and returns `None` once there
/// has been no contact with a leader for `HEARTBEATS_TO_STALE` heartbeat intervals, as happens when
/// the last broker of a cluster stops.
pub(super) async fn while_led<T>(
    health: &dyn Health,
    heartbeat: Duration,
    step: impl Future<Output = T>,
) -> Option<T> {
    let max_silence = HEARTBEATS_TO_STALE * heartbeat;
    let leaderless = async {
        let mut checks = tokio::time::interval(POLL_INTERVAL);
        let begun = Instant::now();
        // Do not give up at once, because an election may be in progress. Measure the time from the
        // last contact with a leader, or from now if no contact is known.
        let mut alone_since = begun;
        loop {
            checks.tick().await;
            if let Some(since) = health.since_contact() {
                alone_since = Instant::now().checked_sub(since).unwrap_or(begun);
            }
            if alone_since.elapsed() > max_silence {
                return;
            }
        }
    };
    tokio::select! {
        biased;
        done = step => Some(done),
        () = leaderless => None,
    }
}

#[cfg(test)]
mod tests {
    use parking_lot::Mutex;

    use super::*;

    /// A broker with a fixed time since its last contact.
    struct FakeHealth(Mutex<Option<Duration>>);

    impl Health for FakeHealth {
        fn unready_reasons(&self) -> Vec<String> {
            Vec::new()
        }

        fn since_contact(&self) -> Option<Duration> {
            *self.0.lock()
        }
    }

    async fn waits(since: Option<Duration>) -> Duration {
        let begun = Instant::now();
        let health = FakeHealth(Mutex::new(since));
        let heartbeat = Duration::from_millis(500);
        let step = tokio::time::sleep(Duration::from_secs(15));
        while_led(&health, heartbeat, step).await;
        begun.elapsed()
    }

    #[tokio::test(start_paused = true)]
    async fn shutdown_waits_only_for_responsive_leader() {
        let long = Duration::from_secs(10);
        assert!(waits(Some(Duration::from_millis(100))).await >= long);
        assert!(waits(Some(long)).await < Duration::from_millis(100));
        let electing = waits(None).await;
        assert!(
            electing >= Duration::from_secs(2) && electing < Duration::from_secs(3),
            "{electing:?}"
        );
    }
}
