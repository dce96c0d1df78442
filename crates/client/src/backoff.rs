//! Retry backoff, with jitter so that clients do not retry in lockstep.

use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

pub(crate) use tidelog_producer::backoff::{LONGEST, after};

/// An endless sequence of delays, each up to twice that of [`after`].
#[derive(Debug)]
pub(crate) struct Delays {
    failures: u32,
}

/// Returns the delays from the shortest on. Callers limit their retries with a deadline.
pub(crate) fn delays() -> Delays {
    Delays { failures: 0 }
}

impl Iterator for Delays {
    type Item = Duration;

    fn next(&mut self) -> Option<Duration> {
        self.failures = self.failures.saturating_add(1);
        let delay = after(self.failures);
        Some(delay + delay * random(1000) / 1000)
    }
}

/// Returns a number below `bound` that is good enough to spread load, but for no secret.
pub(crate) fn random(bound: u32) -> u32 {
    // Each of these states has other keys.
    (RandomState::new().hash_one(()) % u64::from(bound)) as u32
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn delays_double_with_jitter_of_their_own_size() {
        for (failures, delay) in (1..40).zip(delays()) {
            let least = after(failures);
            assert!((least..least * 2).contains(&delay), "{failures}: {delay:?}");
        }
    }

    #[test]
    fn random_numbers_cover_their_range() {
        let drawn: BTreeSet<_> = (0..1000).map(|_| random(8)).collect();
        assert_eq!(drawn, (0..8).collect());
    }
}
