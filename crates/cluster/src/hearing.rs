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
pub const LOOK_INTERVAL: Duration = Duration::from_millis(500);
/// Maximum delay of a check. A longer delay means that this process was paused, so missing calls
/// prove nothing about other brokers.
const LATE: Duration = Duration::from_millis(500);

/// Tracks the last inbound call from each broker during one metadata leadership.
#[derive(Debug, Clone, Default)]
pub struct Hearing {
    /// Start of the current observation period. `None` before the first check.
    since: Option<Duration>,
    looked: Duration,
    heard: BTreeMap<BrokerId, Duration>,
}

impl Hearing {
    /// Records an inbound call from `broker`: a session, a proposal or a query. Responses to this
    /// broker's own calls do not count.
    pub fn heard(&mut self, broker: BrokerId, now: Duration) {
        if self.heard.insert(broker, now).is_none() {
            // Callers can claim any broker id, so drop old entries to bound the map.
            self.heard.retain(|_, heard| now.saturating_sub(*heard) < SILENCE);
        }
    }

    /// Returns true if the voters should be asked whether they can reach this broker. Call it every
    /// [`CHECK_INTERVAL`] while leading. A majority of each set in `voters` is needed.
    pub fn look(&mut self, me: BrokerId, voters: &[Vec<BrokerId>], now: Duration) -> bool {
        let is_late = now.saturating_sub(self.looked) > LOOK_INTERVAL + LATE;
        self.looked = now;
        let since = match self.since {
            Some(since) if !is_late => since,
            _ => *self.since.insert(now),
        };
        if now.saturating_sub(since) < SILENCE {
            return false;
        }
        let is_heard = |broker: &BrokerId| {
            let heard = self.heard.get(broker);
            *broker == me || heard.is_some_and(|heard| now.saturating_sub(*heard) < SILENCE)
        };
        !is_majority(voters, is_heard)
    }

    /// Starts a new observation period. Called when the voters are polled.
    pub fn listen_anew(&mut self, now: Duration) {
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
    fn asks(hearing: &mut Hearing, from: u64, to: u64, heard: impl Fn(u64) -> Option<u32>) -> Option<u64> {
        let voters = [(1..=3).map(id).collect()];
        (from..=to).step_by(500).find(|now| {
            if let Some(broker) = heard(*now) {
                hearing.heard(id(broker), ms(*now));
            }
            hearing.look(id(1), &voters, ms(*now))
        })
    }

    #[test]
    fn a_leader_that_hears_one_other_of_three_does_not_ask() {
        let mut hearing = Hearing::default();
        assert_eq!(asks(&mut hearing, 50_000, 90_000, |_| Some(2)), None);
        assert_eq!(asks(&mut hearing, 90_500, 99_000, |_| None), Some(92_000));
    }

    #[test]
    fn a_leader_that_hears_nobody_asks_after_two_seconds_and_again_two_seconds_later() {
        let mut hearing = Hearing::default();
        assert_eq!(asks(&mut hearing, 0, 9_000, |_| None), Some(2_000));
        hearing.listen_anew(ms(2_000));
        assert_eq!(asks(&mut hearing, 2_500, 9_000, |_| None), Some(4_000));
    }

    #[test]
    fn a_look_that_comes_late_begins_anew() {
        let mut hearing = Hearing::default();
        assert_eq!(asks(&mut hearing, 0, 1_500, |_| None), None);
        assert_eq!(asks(&mut hearing, 2_501, 9_000, |_| None), Some(4_501));
    }
}
