//! The median duration of recent syncs, in bounded memory. It keeps one histogram per second, with
//! four buckets per power of two of microseconds.

use std::time::Duration;

/// Length of the window, in seconds.
const SECONDS: usize = 30;
/// Number of buckets: four per power of two, from 1 µs to 2²⁴ µs (17 s).
const CLASSES: usize = 24 * 4;

/// Counts syncs by when they ended and how long they took.
#[derive(Debug, Default)]
pub(crate) struct SyncTimes {
    /// Ring of histograms, indexed by the second modulo the window length.
    seconds: Vec<Second>,
}

#[derive(Debug, Clone)]
struct Second {
    number: u64,
    counts: [u32; CLASSES],
}

impl SyncTimes {
    /// Records a sync that ended at `now` and took `elapsed`.
    pub(crate) fn note(&mut self, elapsed: Duration, now: Duration) {
        let number = now.as_secs();
        let fresh = Second {
            number,
            counts: [0; CLASSES],
        };
        if self.seconds.is_empty() {
            self.seconds = vec![fresh.clone(); SECONDS];
        }
        let second = &mut self.seconds[number as usize % SECONDS];
        if second.number != number {
            *second = fresh;
        }
        second.counts[class(elapsed)] += 1;
    }

    /// Returns the median sync duration of the last 30 seconds, with an error of at most one
    /// eighth. Returns `None` if there was no sync.
    pub(crate) fn median(&self, now: Duration) -> Option<Duration> {
        let oldest = (now.as_secs() + 1).saturating_sub(SECONDS as u64);
        let recent = self.seconds.iter().filter(|second| second.number >= oldest);
        let mut counts = [0_u64; CLASSES];
        for second in recent {
            for (total, count) in counts.iter_mut().zip(second.counts) {
                *total += u64::from(count);
            }
        }
        let total: u64 = counts.iter().sum();
        let mut below = 0;
        let class = counts.iter().position(|count| {
            below += count;
            2 * below >= total
        });
        class.filter(|_| total > 0).map(middle)
    }
}

fn class(elapsed: Duration) -> usize {
    let us = elapsed.as_micros().max(1) as f64;
    ((4.0 * us.log2()) as usize).min(CLASSES - 1)
}

/// Returns the midpoint of a bucket.
fn middle(class: usize) -> Duration {
    let us = ((class as f64 + 0.5) / 4.0).exp2();
    Duration::from_nanos((us * 1000.0) as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);
    const SECOND: Duration = Duration::from_secs(1);

    fn is_about(found: Option<Duration>, expected: Duration) -> bool {
        found.is_some_and(|found| found > expected * 7 / 8 && found < expected * 9 / 8)
    }

    #[test]
    fn half_of_syncs_are_below_median() {
        let mut times = SyncTimes::default();
        assert_eq!(times.median(SECOND), None);
        for (elapsed, count) in [(2 * MS, 51), (400 * MS, 49)] {
            (0..count).for_each(|_| times.note(elapsed, SECOND));
        }
        assert!(
            is_about(times.median(SECOND), 2 * MS),
            "{:?}",
            times.median(SECOND)
        );
        (0..3).for_each(|_| times.note(400 * MS, 2 * SECOND));
        assert!(is_about(times.median(2 * SECOND), 400 * MS));
    }

    #[test]
    fn syncs_older_than_window_are_ignored() {
        let mut times = SyncTimes::default();
        (0..100).for_each(|_| times.note(300 * MS, 5 * SECOND));
        times.note(MS, 20 * SECOND);
        assert!(is_about(times.median(34 * SECOND), 300 * MS));
        assert!(is_about(times.median(35 * SECOND), MS));
        assert_eq!(times.median(60 * SECOND), None);
        // This reuses a slot of the ring from an earlier window.
        times.note(MS, 65 * SECOND);
        assert!(is_about(times.median(65 * SECOND), MS));
    }

    #[test]
    fn extreme_durations_have_buckets() {
        let mut times = SyncTimes::default();
        times.note(Duration::ZERO, SECOND);
        assert!(times.median(SECOND).unwrap() < 2 * MS / 1000);
        let mut times = SyncTimes::default();
        times.note(Duration::from_hours(1), SECOND);
        assert!(times.median(SECOND).unwrap() > 10 * SECOND);
    }
}
