//! Limits the speed of long file work, and reports its progress.

use std::time::{Duration, Instant};

use bytesize::ByteSize;

const FIRST_REPORT: Duration = Duration::from_secs(1);
const REPORT_INTERVAL: Duration = Duration::from_secs(5);
/// Shorter waits are added up, because many batches are tiny.
const MIN_SLEEP: Duration = Duration::from_millis(5);

#[derive(Debug)]
pub(in crate::commands) struct Pace {
    bytes_per_s: u64,
    free_at: Instant,
    report_at: Instant,
    step: &'static str,
    done_bytes: u64,
    total_bytes: u64,
}

impl Pace {
    /// The rate must be above 0.
    pub(in crate::commands) fn new(bytes_per_s: u64) -> Self {
        Self {
            bytes_per_s,
            free_at: Instant::now(),
            report_at: Instant::now() + FIRST_REPORT,
            step: "",
            done_bytes: 0,
            total_bytes: 0,
        }
    }

    pub(super) const fn begin(&mut self, step: &'static str, total_bytes: u64) {
        (self.step, self.done_bytes, self.total_bytes) = (step, 0, total_bytes);
    }

    /// Adds work to the present step.
    pub(super) const fn extend(&mut self, bytes: u64) {
        self.total_bytes += bytes;
    }

    pub(super) fn took(&mut self, bytes: usize) {
        let now = Instant::now();
        self.done_bytes += bytes as u64;
        if self.report_at <= now {
            let (done, total) = (self.done_bytes.min(self.total_bytes), self.total_bytes);
            crate::report!("{}: {} of {}", self.step, ByteSize(done), ByteSize(total));
            self.report_at = now + REPORT_INTERVAL;
        }
        let earliest = now.checked_sub(4 * MIN_SLEEP).unwrap_or(now);
        self.free_at =
            self.free_at.max(earliest) + Duration::from_secs_f64(bytes as f64 / self.bytes_per_s as f64);
        if self.free_at >= now + MIN_SLEEP {
            std::thread::sleep(self.free_at - now);
        }
    }
}
