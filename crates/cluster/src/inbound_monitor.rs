//! Detects a metadata leader that receives no requests from the other voters.
//!
//! If a leader can dial out but cannot be dialled, all its own requests succeed, so Raft sees it as
//! healthy. But no heartbeat, proposal or query reaches it, and the whole cluster stops.
//!
//! So if the leader has not received requests from a majority of the voters for [`SILENCE`], it
//! polls the voters to find out whether they can reach it ([`crate::voting::PreVoteRound`]).
//! Silence alone proves nothing, because brokers that are still starting have no session yet.
//!
//! Time is passed in as the duration since an arbitrary fixed instant.

use std::collections::BTreeMap;
use std::time::Duration;

use tidelog_types::BrokerId;

use crate::voting::is_majority;

/// If the metadata leader receives no requests from a majority of the voters for this long, it
/// polls them to find out whether they can reach it.
pub const SILENCE: Duration = Duration::from_secs(2);
/// Interval between two checks.
pub const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Maximum time by which a check may be late. A later check means that this process was paused, so
/// the lack of inbound requests proves nothing about other brokers.
const LATE: Duration = Duration::from_millis(500);

/// Tracks when the metadata leader last received a request from each broker.
#[derive(Debug, Clone, Default)]
pub struct InboundMonitor {
    /// Start of the current observation period. `None` before the first check.
    since: Option<Duration>,
    last_check: Duration,
    received: BTreeMap<BrokerId, Duration>,
}

impl InboundMonitor {
    /// Records an inbound request from `broker`: a session heartbeat, a proposal or a query.
    /// Responses to this broker's own requests do not count.
    pub fn received(&mut self, broker: BrokerId, now: Duration) {
        if self.received.insert(broker, now).is_none() {
            // Callers can claim any broker id, so drop old entries to bound the map.
            self.received
                .retain(|_, received| now.saturating_sub(*received) < SILENCE);
        }
    }

    /// Returns true if the voters should be polled to find out whether they can reach this broker.
    /// That is the case unless a majority of each set in `voters` has sent a request recently. Call
    /// this every [`CHECK_INTERVAL`] while leading.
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
