//! Timers that are aligned to the wall clock, so that an idle broker's periodic checks all run in
//! one wake-up instead of one wake-up each.

use std::time::Duration;

use tokio::time::{Instant, Interval, MissedTickBehavior, interval_at};

use crate::clock::since_1970;

/// Returns an interval that ticks at every multiple of `period` since the Unix epoch. Its ticks
/// coincide with those of other such intervals whose period divides this one, so the work done at a
/// tick must be short. Missed ticks are skipped.
pub fn every(period: Duration) -> Interval {
    let mut ticks = interval_at(Instant::now() + until_whole(period, since_1970()), period);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    ticks
}

/// Returns the time from `now` to the next multiple of `period`, both measured from the Unix epoch.
fn until_whole(period: Duration, now: Duration) -> Duration {
    let period_ns = period.as_nanos().max(1);
    Duration::from_nanos((period_ns - now.as_nanos() % period_ns) as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_period_ticks_align_with_long_period() {
        let (short, long) = (Duration::from_millis(250), Duration::from_secs(1));
        for ns in [0, 1, 249_999_999, 250_000_000, 1_766_000_000_777_123_456] {
            let now = Duration::from_nanos(ns);
            let (first, second) = (until_whole(short, now), until_whole(long, now));
            assert!(!first.is_zero() && first <= short, "{now:?}: {first:?}");
            assert_eq!(
                (second.as_nanos() - first.as_nanos()) % short.as_nanos(),
                0,
                "{now:?}"
            );
        }
    }
}
