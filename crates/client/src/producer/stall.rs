//! Logs a warning when a partition has pending records but gets no acknowledgements.

use std::time::Duration;

/// The first warning is logged when records have waited this long in addition to `linger`.
pub(super) const WARN_AFTER: Duration = Duration::from_secs(1);
/// The time between two warnings of a producer, however many partitions stall.
const WARN_EVERY: Duration = Duration::from_secs(10);

/// Rate limit for a producer's stall warnings.
#[derive(Debug, Default)]
pub(crate) struct StallWarnings {
    next: Duration,
}

impl StallWarnings {
    /// Calls `warn` if the partition has been stalled since `due` and the rate limit allows it.
    /// Returns when to check again.
    pub(super) fn check(&mut self, due: Duration, now: Duration, warn: impl FnOnce()) -> Duration {
        if due.max(self.next) <= now {
            warn();
            self.next = now + WARN_EVERY;
        }
        due.max(self.next)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stall_warnings_are_limited_across_partitions() {
        let mut warnings = StallWarnings::default();
        let mut warned = Vec::new();
        let again = [(1, 0), (1, 1), (1, 1), (5, 5), (1, 11)].map(|(due, now)| {
            let (due, now) = (Duration::from_secs(due), Duration::from_secs(now));
            warnings.check(due, now, || warned.push(now.as_secs())).as_secs()
        });
        assert_eq!((warned, again), (vec![1, 11], [1, 11, 11, 11, 21]));
    }
}
