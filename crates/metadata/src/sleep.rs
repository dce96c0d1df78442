//! Elapsed time that includes system suspend.
//!
//! `Instant` stands still while a machine is suspended, or while a virtual machine is paused and
//! migrated. It must not be used for timeouts that other brokers also count, such as sessions.

use std::time::{Duration, Instant};

use rustix::time::{ClockId, clock_gettime};

/// If the time since boot gains no more than this on `Instant`, the difference is attributed to
/// reading the two clocks at slightly different moments, and not to a suspend.
const JITTER: Duration = Duration::from_millis(10);

/// Returns the time since boot, including time spent suspended.
pub fn since_boot() -> Duration {
    let now = clock_gettime(ClockId::Boottime);
    Duration::new(now.tv_sec.unsigned_abs(), now.tv_nsec as u32)
}

/// Detects system suspend.
#[derive(Debug)]
pub(crate) struct Sleep {
    origin: Instant,
    /// Time since boot minus the `Instant` time elapsed since `origin`, as of the last check. A
    /// system suspend increases this difference.
    ahead: Duration,
    /// Time when the last suspend was detected, and its length.
    last: Option<(Instant, Duration)>,
}

impl Sleep {
    pub(crate) fn new(now: Instant, since_boot: Duration) -> Self {
        Self {
            origin: now,
            ahead: since_boot,
            last: None,
        }
    }

    /// Returns the real age of an event, including time spent suspended. `awake` is the event's age
    /// as measured by `Instant`. If the event happened before the last suspend was detected, it may
    /// predate that suspend, so the suspend's length is added.
    pub(crate) fn since(&mut self, awake: Duration, now: Instant, since_boot: Duration) -> Duration {
        let ahead = since_boot.saturating_sub(now.saturating_duration_since(self.origin));
        if ahead > self.ahead + JITTER {
            self.last = Some((now, ahead.saturating_sub(self.ahead)));
            self.ahead = ahead;
        }
        match self.last {
            Some((noticed, slept)) if now.saturating_duration_since(noticed) <= awake => awake + slept,
            _ => awake,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn age_includes_time_spent_suspended() {
        let (begun, hour) = (Instant::now(), Duration::from_hours(1));
        let ms = Duration::from_millis;
        let mut sleep = Sleep::new(begun, hour);
        assert_eq!(sleep.since(ms(200), begun + ms(500), hour + ms(500)), ms(200));
        // The machine is suspended for an hour, which `Instant` does not count.
        let woken = 2 * hour + ms(700);
        assert_eq!(sleep.since(ms(200), begun + ms(700), woken), hour + ms(200));
        assert_eq!(
            sleep.since(ms(300), begun + ms(800), woken + ms(100)),
            hour + ms(300)
        );
        assert_eq!(
            sleep.since(ms(50), begun + ms(800), woken + ms(100)),
            ms(50),
            "that came since"
        );
    }

    #[test]
    fn time_since_boot_advances() {
        let before = since_boot();
        assert!(!before.is_zero() && since_boot() >= before);
    }
}
