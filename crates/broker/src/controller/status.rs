//! This broker's own view of whether it may serve.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tidelog_cluster::ClusterImage;
use tidelog_cluster::session::DeletionLease;
use tidelog_metadata::since_boot;
use tidelog_types::{BrokerEpoch, LeaderEpoch, TopicIdPartition};

/// This broker's status in the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct BrokerStatus {
    /// Epoch of the current registration. `None` before the first registration, and between losing
    /// one and getting the next.
    pub epoch: Option<BrokerEpoch>,
    /// True if the broker must neither acknowledge writes nor serve reads. It is not yet
    /// registered, has not caught up, or was fenced by the metadata leader or by itself.
    pub fenced: bool,
    /// True if the broker is being drained for shutdown.
    pub draining: bool,
}

impl BrokerStatus {
    pub(super) const FENCED: Self = Self {
        epoch: None,
        fenced: true,
        draining: false,
    };
}

/// Reason why other brokers cannot reach this broker, as last reported by the metadata leader.
#[derive(Debug, Default)]
pub(super) struct UnreachableReason(Mutex<Reason>);

#[derive(Debug, Default)]
struct Reason {
    why: Option<String>,
    /// True if a warning has been logged.
    is_logged: bool,
}

impl UnreachableReason {
    pub(super) fn why(&self) -> Option<String> {
        self.0.lock().why.clone()
    }

    /// Records why this broker is unreachable, or `None` if it is reachable, and logs changes. The
    /// warning is logged only on the second consecutive report, because the first may date from
    /// before this broker started. The other brokers dial this broker again when it registers, and
    /// report the result in their next heartbeats.
    pub(super) fn note(&self, why: Option<String>) {
        let mut known = self.0.lock();
        match &why {
            Some(why) if known.why.is_some() && !known.is_logged => {
                known.is_logged = true;
                tracing::warn!(
                    why,
                    "this broker keeps losing its session with the metadata leader"
                );
            }
            None if known.is_logged => {
                known.is_logged = false;
                tracing::info!("the metadata leader no longer reports this broker as unreachable");
            }
            _ => {}
        }
        known.why = why;
    }
}

/// Deadline until which this broker may serve without a response from the metadata leader
/// ([`serves_until`](tidelog_cluster::session::BrokerSession::serves_until)). It is checked before
/// every acknowledgement, so that a paused process or suspended machine notices the expiry before
/// its timers fire. All times are measured since boot. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct SelfFence {
    /// The deadline, in milliseconds since boot. 0 means fenced.
    until_ms: Arc<AtomicU64>,
    deletions: Arc<Mutex<DeletionLease>>,
    /// Send time of the last answered heartbeat, in milliseconds since boot. It is stored plus one,
    /// so that 0 can mean that no response has arrived yet.
    last_ack_ms: Arc<AtomicU64>,
}

impl SelfFence {
    /// True if the broker may serve right now.
    pub fn serves(&self) -> bool {
        self.serves_at(since_boot())
    }

    /// True if retention may delete right now, provided that the broker serves.
    pub fn may_delete(&self, newest: &ClusterImage, partition: TopicIdPartition, epoch: LeaderEpoch) -> bool {
        self.deletions
            .lock()
            .allows(since_boot(), newest, partition, epoch)
    }

    pub(super) fn allow_deletions(&self, lease: DeletionLease) {
        *self.deletions.lock() = lease;
    }

    fn serves_at(&self, now: Duration) -> bool {
        (now.as_millis() as u64) < self.until_ms.load(Ordering::Acquire)
    }

    /// Returns the time since the last answered heartbeat was sent, or `None` before the first
    /// response.
    pub fn since_last_ack(&self) -> Option<Duration> {
        let last_ack_ms = self.last_ack_ms.load(Ordering::Acquire).checked_sub(1)?;
        Some(since_boot().saturating_sub(Duration::from_millis(last_ack_ms)))
    }

    /// Records that the heartbeat sent at `sent` was answered, which lets the broker serve until
    /// `until`.
    pub(super) fn extend(&self, sent: Duration, until: Duration) {
        let until = until.as_millis() as u64;
        self.until_ms.fetch_max(until, Ordering::AcqRel);
        self.last_ack_ms
            .fetch_max(sent.as_millis() as u64 + 1, Ordering::AcqRel);
    }

    pub(super) fn end(&self) {
        self.until_ms.store(0, Ordering::Release);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn single_unreachable_report_logs_no_warning() {
        let unreached = UnreachableReason::default();
        let warns = [true, false, true, true, false].map(|is_reported| {
            unreached.note(is_reported.then(|| "refused".to_owned()));
            unreached.0.lock().is_logged
        });
        assert_eq!(warns, [false, false, false, true, false]);
    }

    #[test]
    fn self_fence_expires_one_session_after_heartbeat_send() {
        let fence = SelfFence::default();
        assert!(!fence.serves(), "before the first answer");
        assert_eq!(fence.since_last_ack(), None);
        let sent = since_boot();
        fence.extend(sent, sent + Duration::from_mins(1));
        assert!(fence.serves());
        let woken = sent + Duration::from_hours(1);
        assert!(!fence.serves_at(woken), "the machine slept for an hour");
        fence.end();
        assert!(!fence.serves());
        let since_ack = fence.since_last_ack().unwrap();
        assert!(
            since_ack < Duration::from_mins(1),
            "what was heard stays heard: {since_ack:?}"
        );
        // A response that arrives a whole session late does not extend the deadline.
        fence.extend(Duration::ZERO, Duration::ZERO);
        assert!(!fence.serves());
    }
}
