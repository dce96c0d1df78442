//! Schedules the heartbeats of one session stream and matches responses to them.

use std::time::Duration;

/// The heartbeat schedule of one stream. At most one heartbeat is in flight, because a second
/// heartbeat would not get a response any sooner.
#[derive(Debug, Clone, Copy)]
pub struct Heartbeats {
    interval: Duration,
    due: Duration,
    sequence: u64,
    /// Send time of the heartbeat in flight.
    sent: Option<Duration>,
}

impl Heartbeats {
    /// Creates the schedule for a stream opened at `now`. The first heartbeat is due immediately.
    pub fn new(interval: Duration, now: Duration) -> Self {
        Self {
            interval,
            due: now,
            sequence: 0,
            sent: None,
        }
    }

    /// Returns the time of the next heartbeat, or `None` while one is in flight.
    pub fn next_wake(&self) -> Option<Duration> {
        self.sent.is_none().then_some(self.due)
    }

    /// If a heartbeat is due, marks it as sent and returns its sequence number.
    pub fn beat(&mut self, now: Duration) -> Option<u64> {
        if self.next_wake()? > now {
            return None;
        }
        self.sequence += 1;
        self.due = now + self.interval;
        self.sent = Some(now);
        Some(self.sequence)
    }

    /// Handles the response to heartbeat `sequence` and returns its send time. Returns `None` if
    /// that heartbeat is not in flight.
    pub fn answered(&mut self, sequence: u64) -> Option<Duration> {
        if sequence != self.sequence {
            return None;
        }
        self.sent.take()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn one_heartbeat_in_flight_spaced_by_interval() {
        let mut heartbeats = Heartbeats::new(ms(500), ms(100));
        assert_eq!(heartbeats.beat(ms(100)), Some(1));
        assert_eq!((heartbeats.beat(ms(700)), heartbeats.next_wake()), (None, None));
        assert_eq!(heartbeats.answered(1), Some(ms(100)));
        assert_eq!(heartbeats.next_wake(), Some(ms(600)));
        // The response was late, so the next heartbeat is sent immediately, and the following one
        // an interval later.
        assert_eq!(heartbeats.beat(ms(700)), Some(2));
        assert_eq!(heartbeats.answered(2), Some(ms(700)));
        assert_eq!(heartbeats.beat(ms(1_199)), None);
        assert_eq!(heartbeats.beat(ms(1_200)), Some(3));
    }

    #[test]
    fn response_counts_once_for_its_own_heartbeat() {
        let mut heartbeats = Heartbeats::new(ms(500), ms(0));
        assert_eq!(heartbeats.answered(0), None, "nothing was sent");
        heartbeats.beat(ms(0));
        assert_eq!(heartbeats.answered(1), Some(ms(0)));
        assert_eq!(heartbeats.answered(1), None);
        heartbeats.beat(ms(500));
        assert_eq!(heartbeats.answered(1), None);
        assert_eq!(heartbeats.answered(2), Some(ms(500)));
    }
}
