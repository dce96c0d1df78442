//! Detects a metadata leader that receives no calls from the other voters.
//!
//! If a leader can dial out but cannot be dialled, all its own calls succeed, so Raft sees it as
//! healthy. But no session, proposal or query reaches it, and the whole cluster stops. So if less
//! than a majority of the voters has called the leader for [`SILENCE`], it asks them whether they
//! can reach it ([`crate::voting::PreVoteRound`]). Silence alone proves nothing, because starting
//! brokers have no session yet.
//!
//! Time is passed in as the duration since an arbitrary fixed instant.

use std::collections::BTreeMap;
use std::time::Duration;

use tidelog_types::BrokerId;

use crate::voting::is_majority;

/// Time without calls from a majority after which the metadata leader polls the voters.
pub const SILENCE: Duration = Duration::from_secs(2);
/// Interval between two checks.
pub const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Maximum delay of a check. A longer delay means that this process was paused, so missing calls
/// prove nothing about other brokers.
const LATE: Duration = Duration::from_millis(500);

/// Tracks the last inbound call from each broker during one metadata leadership.
#[derive(Debug, Clone, Default)]
pub struct InboundMonitor {
    /// Start of the current observation period. `None` before the first check.
    since: Option<Duration>,
    last_check: Duration,
    received: BTreeMap<BrokerId, Duration>,
}

impl InboundMonitor {
    /// Records an inbound call from `broker`: a session, a proposal or a query. Responses to this
    /// broker's own calls do not count.
    pub fn received(&mut self, broker: BrokerId, now: Duration) {
        if self.received.insert(broker, now).is_none() {
            // Callers can claim any broker id, so drop old entries to bound the map.
            self.received
                .retain(|_, received| now.saturating_sub(*received) < SILENCE);
        }
    }

    /// Returns true if the voters should be asked whether they can reach this broker. Call it every
    /// [`CHECK_INTERVAL`] while leading. A majority of each set in `voters` is needed.
    pub fn check(&mut self, me: BrokerId, voters: &[Vec<BrokerId>], now: Duration) -> bool {
        let is_late = now.saturating_sub(self.last_check) > CHECK_INTERVAL + LATE;
        self.last_check = now;
        let since = match self.since {
            Some(since) if !is_late => since,
            _ => *self.since.insert(now),
        };
        if now.saturating_sub(since) < SILENCE {
            return false;
        }
        let has_called = |broker: &BrokerId| {
            let received = self.received.get(broker);
            *broker == me || received.is_some_and(|received| now.saturating_sub(*received) < SILENCE)
        };
        !is_majority(voters, has_called)
    }

    /// Starts a new observation period. Called when the voters are polled.
    pub fn reset(&mut self, now: Duration) {
        self.since = Some(now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    fn id(broker: u32) -> BrokerId {
        BrokerId::new(broker).unwrap()
    }

    /// Checks at every interval from `from` to `to`, and returns the first time at which a poll is
    /// due.
    fn first_poll(
        monitor: &mut InboundMonitor,
        from: u64,
        to: u64,
        received: impl Fn(u64) -> Option<u32>,
    ) -> Option<u64> {
        let voters = [(1..=3).map(id).collect()];
        (from..=to).step_by(500).find(|now| {
            if let Some(broker) = received(*now) {
                monitor.received(id(broker), ms(*now));
            }
            monitor.check(id(1), &voters, ms(*now))
        })
    }

    #[test]
    fn calls_from_majority_prevent_poll() {
        let mut monitor = InboundMonitor::default();
        assert_eq!(first_poll(&mut monitor, 50_000, 90_000, |_| Some(2)), None);
        assert_eq!(first_poll(&mut monitor, 90_500, 99_000, |_| None), Some(92_000));
    }

    #[test]
    fn leader_without_calls_polls_every_two_seconds() {
        let mut monitor = InboundMonitor::default();
        assert_eq!(first_poll(&mut monitor, 0, 9_000, |_| None), Some(2_000));
        monitor.reset(ms(2_000));
        assert_eq!(first_poll(&mut monitor, 2_500, 9_000, |_| None), Some(4_000));
    }

    #[test]
    fn late_check_restarts_observation() {
        let mut monitor = InboundMonitor::default();
        assert_eq!(first_poll(&mut monitor, 0, 1_500, |_| None), None);
        assert_eq!(first_poll(&mut monitor, 2_501, 9_000, |_| None), Some(4_501));
    }
}
