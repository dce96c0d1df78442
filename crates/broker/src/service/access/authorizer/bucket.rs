//! A token bucket that can run into debt, because one batch may be larger than a second's worth.

use std::time::{Duration, Instant};

/// An idle user saves up this much time's worth of its rate. It is half a second, so that the
/// savings and the request that overdraws them together stay within a second's worth.
pub(in crate::service) const BURST: Duration = Duration::from_millis(500);
/// Debt beyond this much time's worth is forgiven, so that a user recovers from a very low quota.
pub(super) const MAX_DEBT: Duration = Duration::from_mins(1);

/// The bytes that a user has moved and its rate has not yet paid for. The rate is an argument of
/// each call, in bytes per second and above 0, so a changed quota applies at once.
#[derive(Debug, Clone, Copy)]
pub(super) struct Bucket {
    unpaid_bytes: f64,
    at: Instant,
}

impl Bucket {
    /// Creates a bucket with its full savings.
    pub(super) fn new(now: Instant) -> Self {
        Self {
            unpaid_bytes: 0.0,
            at: now,
        }
    }

    /// Returns the time until the bucket is out of debt.
    pub(super) fn debt(&self, rate: u64, now: Instant) -> Duration {
        Duration::from_secs_f64(self.unpaid(rate, now) / rate as f64).saturating_sub(BURST)
    }

    /// Takes `bytes` out of the bucket, whether or not it has them.
    pub(super) fn charge(&mut self, bytes: usize, rate: u64, now: Instant) {
        self.unpaid_bytes = (self.unpaid(rate, now) + bytes as f64).min(most_unpaid(rate));
        self.at = self.at.max(now);
    }

    /// True if the bucket has its full savings again, at any rate.
    pub(super) fn is_idle(&self, now: Instant) -> bool {
        now.saturating_duration_since(self.at) >= MAX_DEBT + BURST
    }

    fn unpaid(&self, rate: u64, now: Instant) -> f64 {
        let paid = now.saturating_duration_since(self.at).as_secs_f64() * rate as f64;
        (self.unpaid_bytes.min(most_unpaid(rate)) - paid).max(0.0)
    }
}

fn most_unpaid(rate: u64) -> f64 {
    (MAX_DEBT + BURST).as_secs_f64() * rate as f64
}

#[cfg(test)]
mod tests {
    use super::*;

    const RATE: u64 = 1_000;
    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn debt_is_paid_off_at_the_rate() {
        let start = Instant::now();
        let mut bucket = Bucket::new(start);
        bucket.charge(500, RATE, start);
        assert_eq!(bucket.debt(RATE, start), Duration::ZERO);
        bucket.charge(3_000, RATE, start);
        assert_eq!(bucket.debt(RATE, start), 3 * SECOND);
        assert_eq!(bucket.debt(RATE, start + 2 * SECOND), SECOND);
        assert_eq!(bucket.debt(10 * RATE, start), Duration::ZERO, "a raised quota");
    }

    #[test]
    fn savings_and_debt_are_bounded() {
        let start = Instant::now();
        let (mut bucket, later) = (Bucket::new(start), start + 1_000 * SECOND);
        bucket.charge(1_500, RATE, later);
        assert_eq!(bucket.debt(RATE, later), SECOND);
        bucket.charge(usize::MAX, RATE, later);
        assert_eq!(bucket.debt(RATE, later), MAX_DEBT);
        assert_eq!(bucket.debt(1, later), MAX_DEBT, "a lowered quota");
        assert!(!bucket.is_idle(later + MAX_DEBT) && bucket.is_idle(later + MAX_DEBT + BURST));
    }
}
