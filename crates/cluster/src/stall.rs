//! Detects when a disk hangs, and when it has recovered.
//!
//! A hanging disk returns no error: a write or a sync just never finishes. Without this check, the
//! broker would keep its session and its leaderships while acknowledging nothing. The broker checks
//! how long its oldest write or sync has been in progress, and compares that with the limit
//! `storage.stall_ms`:
//!
//! 1. If an operation exceeds the limit, the disk hangs, and the broker stops serving.
//! 2. If, for a period as long as the limit, every operation takes at most a fifth of the limit,
//!    the disk has recovered, and the broker rejoins.
//! 3. If the disk still hangs after twelve times the limit, the hang is permanent, and the broker
//!    exits.
//!
//! Time is passed in as the duration since an arbitrary fixed instant.

use std::time::Duration;

/// Interval between two checks.
pub const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Maximum time by which a check may be late. A later check means that this whole process was
/// paused, including its disk writes.
const LATE: Duration = Duration::from_millis(500);
/// A disk is healthy if its writes take less than the stall limit (`storage.stall_ms`) divided by
/// this value.
const HEALTHY_PART: u32 = 5;
/// A hang is permanent once it has lasted this many times the stall limit (`storage.stall_ms`).
const PERMANENT_FACTOR: u32 = 12;

/// Detects hangs of one broker's disk.
#[derive(Debug, Clone)]
pub struct StallDetector {
    limit: Duration,
    last_check: Duration,
    /// Time when this process last resumed after a pause. Time that an operation waited before then
    /// is not blamed on the disk.
    awake_since: Duration,
    hanging: Option<Hang>,
}

#[derive(Debug, Clone, Copy)]
struct Hang {
    since: Duration,
    /// Last time at which an operation was too slow for a healthy disk.
    slow: Duration,
    /// True once the hang has been reported as permanent.
    is_permanent: bool,
}

/// A change in the disk's state that the broker must act on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StallEvent {
    /// The disk hangs. The broker must not lead or acknowledge anything.
    Hangs,
    /// The disk has recovered.
    Works,
    /// The hang is permanent. The process must exit, so that the failure is noticed.
    HangsForGood,
}

impl StallDetector {
    /// Creates a detector for a working disk. `limit` is the maximum duration of a write or a sync.
    pub const fn new(limit: Duration) -> Self {
        Self {
            limit,
            last_check: Duration::ZERO,
            awake_since: Duration::ZERO,
            hanging: None,
        }
    }

    /// Checks the disk. `oldest` is the start time of the oldest write or sync in progress, if any.
    /// Call it every [`CHECK_INTERVAL`].
    pub fn check(&mut self, oldest: Option<Duration>, now: Duration) -> Option<StallEvent> {
        if now.saturating_sub(self.last_check) > CHECK_INTERVAL + LATE {
            self.awake_since = now;
        }
        self.last_check = now;
        let waited = oldest.map_or(Duration::ZERO, |since| {
            now.saturating_sub(since.max(self.awake_since))
        });
        let hangs = waited > self.limit;
        let Some(hanging) = &mut self.hanging else {
            self.hanging = hangs.then_some(Hang {
                since: now,
                slow: now,
                is_permanent: false,
            });
            return hangs.then_some(StallEvent::Hangs);
        };
        if waited > self.limit / HEALTHY_PART {
            hanging.slow = now;
        }
        if hangs
            && !hanging.is_permanent
            && now.saturating_sub(hanging.since) >= PERMANENT_FACTOR * self.limit
        {
            hanging.is_permanent = true;
            return Some(StallEvent::HangsForGood);
        }
        if now.saturating_sub(hanging.slow) >= self.limit {
            self.hanging = None;
            return Some(StallEvent::Works);
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: Duration = Duration::from_secs(5);

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    /// Checks at every interval in `times`, and returns the events with their times.
    fn findings(
        stall: &mut StallDetector,
        times: std::ops::RangeInclusive<u64>,
        oldest: impl Fn(u64) -> Option<u64>,
    ) -> Vec<(u64, StallEvent)> {
        let checks = times.step_by(500);
        checks
            .filter_map(|now| Some((now, stall.check(oldest(now).map(ms), ms(now))?)))
            .collect()
    }

    #[test]
    fn write_longer_than_limit_is_hang() {
        let mut stall = StallDetector::new(LIMIT);
        // Each write takes up to 5 s, and the next follows immediately.
        assert_eq!(
            findings(&mut stall, 0..=60_000, |now| Some(now / 5_000 * 5_000)),
            []
        );
        assert_eq!(
            findings(&mut stall, 60_500..=70_000, |_| Some(61_000)),
            [(66_500, StallEvent::Hangs)]
        );
    }

    #[test]
    fn disk_recovers_after_fast_period() {
        let mut stall = StallDetector::new(LIMIT);
        let oldest = |now| (now < 20_000).then_some(0);
        let found = findings(&mut stall, 0..=60_000, oldest);
        assert_eq!(found, [(5_500, StallEvent::Hangs), (24_500, StallEvent::Works)]);
        // Writes that take 4 s each do not count as healthy.
        let mut stall = StallDetector::new(LIMIT);
        let slow = |now| Some(if now < 8_000 { 0 } else { now / 4_000 * 4_000 });
        assert_eq!(
            findings(&mut stall, 0..=50_000, slow),
            [(5_500, StallEvent::Hangs)]
        );
    }

    #[test]
    fn permanent_hang_is_reported_once() {
        let mut stall = StallDetector::new(LIMIT);
        let found = findings(&mut stall, 0..=200_000, |_| Some(0));
        assert_eq!(
            found,
            [(5_500, StallEvent::Hangs), (65_500, StallEvent::HangsForGood)]
        );
    }

    #[test]
    fn paused_process_does_not_blame_disk() {
        let mut stall = StallDetector::new(LIMIT);
        assert_eq!(findings(&mut stall, 0..=1_000, |_| Some(500)), []);
        let found = findings(&mut stall, 30_000..=40_000, |_| Some(500));
        assert_eq!(found, [(35_500, StallEvent::Hangs)]);
    }
}
