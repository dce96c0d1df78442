//! Whether this broker may serve, as it knows itself.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tidelog_metadata::since_boot;
use tidelog_types::BrokerEpoch;

/// This broker's standing in its cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct BrokerStatus {
    /// Its newest registration; `None` before the first, and from the loss of one to the next.
    pub epoch: Option<BrokerEpoch>,
    /// Whether it must neither acknowledge nor serve reads: not registered yet, not caught up yet,
    /// fenced by the metadata leader, or by itself.
    pub fenced: bool,
    /// Whether it is being drained to stop.
    pub draining: bool,
}

impl BrokerStatus {
    pub(super) const FENCED: Self = Self {
        epoch: None,
        fenced: true,
        draining: false,
    };
}

/// Why other brokers cannot reach this one, as the metadata leader last said.
#[derive(Debug, Default)]
pub(super) struct Unreached(Mutex<Reason>);

#[derive(Debug, Default)]
struct Reason {
    why: Option<String>,
    /// Whether the log says so.
    is_logged: bool,
}

impl Unreached {
    pub(super) fn why(&self) -> Option<String> {
        self.0.lock().why.clone()
    }

    /// Takes note, and tells the log when it changes. What is said once may be about the time
    /// before this broker was started: others dial it anew when it registers, and say so with their
    /// next heartbeats.
    pub(super) fn note(&self, why: Option<String>) {
        let mut known = self.0.lock();
        match &why {
            Some(why) if known.why.is_some() && !known.is_logged => {
                known.is_logged = true;
                tracing::warn!(
                    why,
                    "other brokers do not reach this one, so its session does not last"
                );
            }
            None if known.is_logged => {
                known.is_logged = false;
                tracing::info!("other brokers reach this one again, or another one leads the metadata");
            }
            _ => {}
        }
        known.why = why;
    }
}

/// How long this broker may serve without hearing from the metadata leader
/// ([`serves_until`](tidelog_cluster::session::BrokerSession::serves_until)). Read before every
/// acknowledgement, so that a process that was stopped for a while, or whose machine slept, notices
/// before its timers do. Cheap to clone. Moments are told as the time since the machine's boot.
#[derive(Debug, Clone, Default)]
pub struct SelfFence {
    /// Milliseconds since the boot; 0 means fenced.
    until_ms: Arc<AtomicU64>,
    /// When the last answered heartbeat was sent, milliseconds since the boot, plus one; 0 before
    /// the first.
    heard_ms: Arc<AtomicU64>,
}

impl SelfFence {
    /// Whether the broker may serve at this moment.
    pub fn serves(&self) -> bool {
        self.serves_at(since_boot())
    }

    fn serves_at(&self, now: Duration) -> bool {
        (now.as_millis() as u64) < self.until_ms.load(Ordering::Acquire)
    }

    /// How long ago the newest heartbeat that the metadata leader answered was sent; `None` before
    /// the first.
    pub fn since_heard(&self) -> Option<Duration> {
        let heard_ms = self.heard_ms.load(Ordering::Acquire).checked_sub(1)?;
        Some(since_boot().saturating_sub(Duration::from_millis(heard_ms)))
    }

    /// The heartbeat that was sent then is answered: the broker may serve until then.
    pub(super) fn extend(&self, sent: Duration, until: Duration) {
        let until = until.as_millis() as u64;
        self.until_ms.fetch_max(until, Ordering::AcqRel);
        self.heard_ms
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
    fn one_report_of_being_unreached_is_no_warning() {
        let unreached = Unreached::default();
        let warns = [true, false, true, true, false].map(|is_reported| {
            unreached.note(is_reported.then(|| "refused".to_owned()));
            unreached.0.lock().is_logged
        });
        assert_eq!(warns, [false, false, false, true, false]);
    }

    #[test]
    fn the_fence_falls_a_session_after_the_answered_heartbeat_was_sent() {
        let fence = SelfFence::default();
        assert!(!fence.serves(), "before the first answer");
        assert_eq!(fence.since_heard(), None);
        let sent = since_boot();
        fence.extend(sent, sent + Duration::from_mins(1));
        assert!(fence.serves());
        let woken = sent + Duration::from_hours(1);
        assert!(!fence.serves_at(woken), "the machine slept for an hour");
        fence.end();
        assert!(!fence.serves());
        let heard = fence.since_heard().unwrap();
        assert!(
            heard < Duration::from_mins(1),
            "what was heard stays heard: {heard:?}"
        );
        // An answer that comes a session late was sent too long ago to count.
        fence.extend(Duration::ZERO, Duration::ZERO);
        assert!(!fence.serves());
    }
}
