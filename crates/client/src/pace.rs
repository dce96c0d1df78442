//! Fits fetches and a worker's credit to the speed of the link to a broker.
//!
//! A response is of no use before its last byte has arrived, and other calls wait behind it. So a
//! stream starts with small requests, and then asks for about what arrives within [`TARGET`].

use std::time::Duration;

const TARGET: Duration = Duration::from_secs(2);
/// Smallest limit. A broker returns a whole batch even if that is larger.
const MIN_BYTES: u32 = 256 * 1024;
/// Speed of the slowest link that a produce waits for, in bytes a second.
const SLOWEST_LINK: u32 = 16 * 1024;

/// Returns the time that a request's timeout gets for the journey of these bytes. The sender cannot
/// see their progress, and a dead connection ends by itself.
pub(crate) fn travel_time(bytes: usize) -> Duration {
    Duration::from_secs(bytes as u64) / SLOWEST_LINK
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
