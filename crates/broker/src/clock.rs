//! This machine's wall clock, checked against the cluster time: see [`tidelog_cluster::clocks`].

use std::fmt::Display;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use parking_lot::Mutex;
use tidelog_cluster::clocks::{ClusterClock, ClusterTime, MAX_SKEW_MS};
use tidelog_metadata::since_boot;
use tidelog_types::advice::Explanation;

/// A new metadata leader has every living broker's clock within this time.
const AGREEMENT_WAIT: Duration = Duration::from_secs(10);
const ADVICE: &str = "check time synchronization (NTP) on all brokers";

/// A broker's wall clock. Clones share the same state.
#[derive(Debug, Clone, Default)]
pub struct WallClock(Arc<ClockState>);

/// State shared by the clones of a `WallClock`. Between updates from the metadata leader, the
/// cluster time is advanced by the time since boot, which keeps running while the machine is
/// suspended.
#[derive(Debug, Default)]
struct ClockState {
    cluster: Mutex<ClusterClock>,
    /// True if the clock skew has already been logged as an error.
    is_off: AtomicBool,
    /// The times since boot of the first and the last heartbeat response in a row without a time.
    timeless: Mutex<Option<(Duration, Duration)>>,
}

impl WallClock {
    /// Creates a clock that agrees with the cluster time.
    #[cfg(test)]
    pub(crate) fn agreeing() -> Self {
        let clock = Self::default();
        let time = ClusterTime {
            ms: machine_ms(),
            is_alone: false,
        };
        clock.set_cluster_time(time, since_boot());
        clock
    }

    /// Returns the timestamp for data that expires by age, in milliseconds since the Unix epoch.
    pub(crate) fn stamp_ms(&self) -> i64 {
        let now = since_boot();
        self.0.cluster.lock().stamp_ms(machine_ms(), now)
    }

    /// Returns the timestamp for an append, in milliseconds since the Unix epoch. Until the cluster
    /// time is known, the timestamp lies far in the future.
    pub(crate) fn append_ms(&self) -> i64 {
        let now = since_boot();
        self.0.cluster.lock().append_ms(machine_ms(), now)
    }

    /// Returns the current time for expiry decisions, in milliseconds since the Unix epoch. Returns
    /// `None` until the cluster time is known; nothing is deleted by age until then.
    pub(crate) fn expiry_ms(&self) -> Option<i64> {
        let now = since_boot();
        self.0.cluster.lock().expiry_ms(machine_ms(), now)
    }

    /// Returns how far the machine's clock is ahead of the cluster time, in milliseconds. Negative
    /// if it is behind, 0 if the cluster time is unknown.
    pub fn skew_ms(&self) -> i64 {
        let now = since_boot();
        let skew = self.0.cluster.lock().skew_ms(machine_ms(), now);
        skew.unwrap_or_default()
    }

    /// True if no majority of the brokers has agreed on the time for a while.
    pub fn lacks_majority(&self) -> bool {
        let timeless = *self.0.timeless.lock();
        timeless.is_some_and(|(first, last)| last >= first + AGREEMENT_WAIT)
    }

    /// Returns the trouble of a broker that has never received the cluster time.
    pub fn trouble(&self) -> Option<Explanation> {
        let fact = "no majority of the brokers agrees on the time, so this broker coordinates no queues and \
                    deletes nothing by age";
        (self.lacks_majority() && self.expiry_ms().is_none()).then(|| Explanation::new(fact, ADVICE))
    }

    /// Returns a warning while the broker uses the cluster time instead of its own.
    pub(crate) fn warning(&self, broker: impl Display) -> Option<Explanation> {
        let skew_ms = Some(self.skew_ms()).filter(|ms| ms.unsigned_abs() > MAX_SKEW_MS.unsigned_abs())?;
        let (seconds, side) = (
            skew_ms.unsigned_abs() / 1000,
            if skew_ms > 0 { "ahead of" } else { "behind" },
        );
        let fact = format!("the clock of broker {broker} is {seconds} s {side} the cluster's time");
        Some(Explanation::new(fact, ADVICE))
    }

    /// Notes a heartbeat response without a time.
    pub(crate) fn note_no_majority(&self) {
        let now = since_boot();
        self.0.timeless.lock().get_or_insert((now, now)).1 = now;
    }

    /// Records the cluster time from a heartbeat response of the metadata leader. `sent` is when
    /// the heartbeat was sent, as time since boot.
    pub(crate) fn set_cluster_time(&self, time: ClusterTime, sent: Duration) {
        let now = since_boot();
        self.0.cluster.lock().reported(time, sent, now);
        *self.0.timeless.lock() = None;
        let skew_ms = self.skew_ms();
        let is_off = skew_ms.unsigned_abs() > MAX_SKEW_MS.unsigned_abs();
        if is_off && !self.0.is_off.swap(true, Ordering::Relaxed) {
            tracing::error!(
                ahead_seconds = skew_ms / 1000,
                "this machine's clock is out of step with most other brokers; fix its time \
                 synchronization. Until then, retention uses the other brokers' time"
            );
        }
        // Reset the flag only well below the limit, so that a skew near the limit does not flood
        // the log.
        if skew_ms.unsigned_abs() < MAX_SKEW_MS.unsigned_abs() / 2 {
            self.0.is_off.store(false, Ordering::Relaxed);
        }
    }
}

/// Returns the machine's uncorrected time, in milliseconds since the Unix epoch, for comparison
/// with other brokers.
pub(crate) fn machine_ms() -> i64 {
    since_1970().as_millis() as i64
}

/// Returns the machine's uncorrected time since the Unix epoch.
pub(crate) fn since_1970() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}
