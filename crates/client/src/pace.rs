//! Fits fetches and a worker's credit to the speed of the link to a broker.
//!
//! A response is of no use before its last byte has arrived, and other calls wait behind it. So a
//! stream starts with small requests, and then asks for about what arrives within [`TARGET`].

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tokio::time::Instant;

const TARGET: Duration = Duration::from_secs(2);
/// Smallest limit. A broker returns a whole batch even if that is larger.
const MIN_BYTES: u32 = 256 * 1024;
/// From this speed on, a connection's whole window arrives within seconds. In bytes a second.
const FAST_LINK: f64 = 4e6;

/// Shows whether responses may be waiting on a slow link. A stream's own may lie behind those of
/// another, so it looks at the whole connection.
#[derive(Debug)]
pub(crate) struct Backlog {
    partial_bytes: Arc<AtomicUsize>,
    seen: (usize, Instant),
}

impl Backlog {
    pub(crate) fn new(partial_bytes: Arc<AtomicUsize>, now: Instant) -> Self {
        let seen = (partial_bytes.load(Ordering::Relaxed), now);
        Self { partial_bytes, seen }
    }

    /// Forgets what has arrived so far.
    pub(crate) fn restart(&mut self, now: Instant) {
        self.seen = (self.partial_bytes.load(Ordering::Relaxed), now);
    }

    /// True if parts of large responses have arrived since the last call, but slowly.
    pub(crate) fn is_crawling(&mut self, now: Instant) -> bool {
        let total = self.partial_bytes.load(Ordering::Relaxed);
        let (before, since) = std::mem::replace(&mut self.seen, (total, now));
        total != before && (total.wrapping_sub(before) as f64) < FAST_LINK * (now - since).as_secs_f64()
    }
}

/// The limit on the responses of one stream.
#[derive(Debug, Default)]
pub(crate) struct Pace {
    bytes: u32,
}

impl Pace {
    pub(crate) fn max_bytes(&self) -> u32 {
        self.bytes.max(MIN_BYTES)
    }

    /// Notes a response that came `elapsed` after its request. The broker may have spent up to
    /// `max_wait` of that time waiting for records, so the response only gives bounds on the speed.
    /// Returns true if it was slow.
    pub(crate) fn note(&mut self, bytes: usize, elapsed: Duration, max_wait: Duration) -> bool {
        let within_target = |transit: Duration| {
            let scaled = bytes as u128 * TARGET.as_micros() / transit.as_micros().max(1);
            u32::try_from(scaled).unwrap_or(u32::MAX)
        };
        let shortest_transit = elapsed.saturating_sub(max_wait);
        let is_slow = shortest_transit > TARGET;
        if is_slow {
            self.bytes = within_target(shortest_transit);
        } else if bytes >= self.max_bytes() as usize / 4 {
            // Even a slow link may pass a small response at once.
            self.bytes = self.bytes.max(within_target(elapsed));
        }
        is_slow
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_busy_and_slow_link_crawls() {
        let (bytes, mut now) = (Arc::new(AtomicUsize::new(7)), Instant::now());
        let mut backlog = Backlog::new(Arc::clone(&bytes), now);
        for (more, is_crawling) in [(0, false), (125_000, true), (50_000_000, false), (1, true)] {
            bytes.fetch_add(more, Ordering::Relaxed);
            now += Duration::from_secs(1);
            assert_eq!(backlog.is_crawling(now), is_crawling, "{more}");
        }
    }

    #[test]
    fn limit_follows_the_link_and_ignores_waits_for_records() {
        let mut pace = Pace::default();
        for (bytes, millis, expected) in [
            (1_000, 1, MIN_BYTES),
            (250_000, 10, 50_000_000),
            (0, 500, 50_000_000),
            (100, 400, 50_000_000),
            (6_000_000, 12_500, 1_000_000),
            (1_000_000, 20_500, MIN_BYTES),
            (1_000_000, 0, u32::MAX),
        ] {
            pace.note(bytes, Duration::from_millis(millis), Duration::from_millis(500));
            assert_eq!(pace.max_bytes(), expected, "{bytes} bytes in {millis} ms");
        }
    }
}
