//! Lets a large request take twice as long as the last one, so that a slow link does not make a
//! transfer begin again for ever. The client of a store shows no progress within a request.

use std::time::Duration;

use parking_lot::Mutex;

/// A smaller request keeps the configured timeout, and so shows whether the store responds at all.
const LARGE_BYTES: u64 = 512 * 1024;
/// No request gets more than this many times the configured timeout.
const MAX_FACTOR: u32 = 64;

/// The time that the last large request took, or after which it timed out.
#[derive(Debug, Default)]
pub(crate) struct Patience(Mutex<Duration>);

impl Patience {
    /// Returns the timeout of a request that carries `bytes`.
    pub(crate) fn limit(&self, configured: Duration, bytes: u64) -> Duration {
        match bytes {
            ..LARGE_BYTES => configured,
            _ => (2 * *self.0.lock()).clamp(configured, MAX_FACTOR * configured),
        }
    }

    /// Records a request that succeeded or timed out. One quick request only halves the patience.
    pub(crate) fn note(&self, bytes: u64, took: Duration) {
        if bytes >= LARGE_BYTES {
            let mut last = self.0.lock();
            *last = took.max(*last / 2);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_request_gets_the_time_that_it_needs() {
        let (patience, configured) = (Patience::default(), Duration::from_mins(1));
        let timed_out = |()| {
            let limit = patience.limit(configured, LARGE_BYTES);
            patience.note(LARGE_BYTES, limit);
            limit.as_secs() / 60
        };
        assert_eq!([(); 8].map(timed_out), [1, 2, 4, 8, 16, 32, 64, 64]);
        assert_eq!(patience.limit(configured, 100), configured);
        (0..8).for_each(|_| patience.note(LARGE_BYTES, Duration::ZERO));
        assert_eq!(patience.limit(configured, LARGE_BYTES), configured);
    }
}
