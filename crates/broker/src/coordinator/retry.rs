//! Decides when a call to a coordinator is repeated, and when it is given up.

use std::time::Duration;

use tokio::time::Instant;

/// The pauses between the attempts of a call. Each is twice as long as the last.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Backoff {
    pub(crate) first: Duration,
    pub(crate) longest: Duration,
    /// A call is repeated only if more time is left than so many pauses take.
    pub(crate) min_pauses_left: u32,
}

/// The time limits of one call.
pub(super) struct Retry {
    /// The time at which an attempt without a reply ends.
    pub(super) deadline: Instant,
    patience: Duration,
    /// The patience with errors counts from the first, so that a long poll hides no outage.
    first_error: Option<Instant>,
    backoff: Backoff,
    pause: Duration,
}

impl Retry {
    /// `due` is the time until which the call itself asks the coordinator to wait.
    pub(super) fn new(backoff: Backoff, due: Instant, patience: Duration) -> Self {
        Self {
            deadline: due + patience,
            patience,
            first_error: None,
            backoff,
            pause: backoff.first,
        }
    }

    /// Returns the pause before the next attempt, or `None` if it is too late for another.
    pub(super) fn pause_after_error(&mut self, now: Instant) -> Option<Duration> {
        let first_error = *self.first_error.get_or_insert(now);
        let end = self.deadline.min(first_error + self.patience);
        let pause = self.pause;
        self.pause = (2 * pause).min(self.backoff.longest);
        (now + self.backoff.min_pauses_left * pause < end).then_some(pause)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the pauses of a call with 100 ms of patience, which fails from `failing_ms` on.
    fn pauses_ms(min_pauses_left: u32, wait_ms: u64, failing_ms: u64) -> Vec<u128> {
        let (ms, began) = (Duration::from_millis, Instant::now());
        let backoff = Backoff {
            first: ms(10),
            longest: ms(30),
            min_pauses_left,
        };
        let mut retry = Retry::new(backoff, began + ms(wait_ms), ms(100));
        let (mut now, mut pauses) = (began + ms(failing_ms), Vec::new());
        while let Some(pause) = retry.pause_after_error(now) {
            now += pause;
            pauses.push(pause.as_millis());
        }
        pauses
    }

    #[test]
    fn pauses_double_while_enough_time_is_left() {
        assert_eq!(pauses_ms(1, 0, 0), [10, 20, 30, 30]);
        assert_eq!(pauses_ms(2, 0, 0), [10, 20, 30]);
    }

    #[test]
    fn patience_of_long_poll_counts_from_first_error() {
        assert_eq!(pauses_ms(1, 5000, 2000), [10, 20, 30, 30]);
    }

    #[test]
    fn late_error_does_not_extend_the_deadline() {
        assert_eq!(pauses_ms(1, 5000, 5070), [10]);
    }
}
