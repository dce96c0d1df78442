//! Reads from Linux how busy the machine is, and how much CPU time a process took.

use std::time::{Duration, Instant};

/// The unit of times in `/proc`.
const TICK: Duration = Duration::from_millis(10);
/// Time over which the idle cores are counted.
const WINDOW: Duration = Duration::from_millis(300);

/// Notices when the running tests leave much of a core idle.
pub(super) struct Load {
    since: Instant,
    idle: Duration,
}

impl Load {
    pub(super) fn new() -> Self {
        Self {
            since: Instant::now(),
            idle: idle_time().unwrap_or_default(),
        }
    }

    /// Returns, once after each window, how many more tests fit: one if half a core was idle, and
    /// one less if the cores were busy.
    pub(super) fn room(&mut self) -> isize {
        let window = self.since.elapsed();
        if window < WINDOW {
            return 0;
        }
        let before = std::mem::replace(self, Self::new());
        let idle = self.idle.saturating_sub(before.idle);
        isize::from(idle >= window / 2) - isize::from(idle < window / 5)
    }
}

/// Returns the sum of the times for which each core was idle, and did not wait for a disk.
fn idle_time() -> Option<Duration> {
    let text = std::fs::read_to_string("/proc/stat").ok()?;
    Some(TICK.mul_f64(text.split_whitespace().nth(4)?.parse().ok()?))
}

/// Returns the CPU time of all child processes that were waited for, with that of their children.
pub(super) fn cpu_of_children() -> Duration {
    let text = std::fs::read_to_string("/proc/self/stat").unwrap_or_default();
    // The program's name stands in brackets, and may have spaces.
    let fields = text.rsplit(')').next().unwrap_or_default().split_whitespace();
    TICK * fields
        .skip(13)
        .take(2)
        .filter_map(|ticks| ticks.parse::<u32>().ok())
        .sum()
}
