//! The loads that every system gets, and their results.

use std::fmt;
use std::time::Duration;

use anyhow::Result;
use tidelog_types::plural;

pub(super) const BROKERS: u32 = 3;
/// Partitions of a topic, in the systems that have them.
pub(super) const PARTITIONS: u32 = 6;
pub(super) const PREFETCH: usize = 100;
/// The queue that has the backlog.
pub(super) const BACKLOG: &str = "backlog";
/// Number of lone records in a turn.
pub(super) const LONE_RECORDS: usize = 200;
/// Pause before a lone record, in which the worker asks again and the brokers come to rest.
pub(super) const LONE_PAUSE: Duration = Duration::from_millis(15);
/// Time after which one step of a measurement fails.
pub(super) const TIMEOUT: Duration = Duration::from_mins(5);

/// Workers that each have their own connections.
#[derive(Clone, Copy)]
pub(super) struct Workers {
    pub(super) count: usize,
    /// Records that a worker may fetch ahead, and acknowledgements that it may have under way. With
    /// 1, it waits for each confirmation before it asks for the next record.
    pub(super) prefetch: usize,
}

/// One set of workers on a backlog. The clock starts when each of them holds a record. They stop
/// at either limit, and the clock stops at the last confirmation.
#[derive(Clone, Copy)]
pub(super) struct Pass {
    pub(super) workers: Workers,
    pub(super) records: u64,
    pub(super) duration: Duration,
}

/// The result of one or more passes.
#[derive(Clone, Copy, Default)]
pub(super) struct Tally {
    pub(super) records: u64,
    pub(super) took: Duration,
    pub(super) brokers_cpu: Duration,
}

impl Workers {
    /// Runs passes that last `duration` together, so that a fast system works as long as a slow
    /// one. A pass takes at most half of the backlog, so that no partition runs empty.
    pub(super) async fn work(
        self,
        backlog: u64,
        duration: Duration,
        mut run: impl AsyncFnMut(Pass) -> Result<Tally>,
    ) -> Result<Tally> {
        let mut total = Tally::default();
        // A very short last pass would mostly count the records that were prefetched before it.
        while total.took < duration.mul_f64(0.9) {
            let pass = run(Pass {
                workers: self,
                records: backlog / 2,
                duration: duration.saturating_sub(total.took),
            })
            .await?;
            total.records += pass.records;
            total.took += pass.took;
            total.brokers_cpu += pass.brokers_cpu;
        }
        Ok(total)
    }

    /// Returns the smallest backlog in which each worker finds records, however they are spread.
    pub(super) fn least_backlog(self) -> u64 {
        (self.count * self.prefetch) as u64 * u64::from(PARTITIONS)
    }
}

impl fmt::Display for Workers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let workers = plural(self.count, "worker");
        match self.prefetch {
            1 => write!(f, "{workers}, one record at a time"),
            prefetch => write!(f, "{workers}, prefetch {prefetch}"),
        }
    }
}

impl Tally {
    pub(super) fn records_per_second(self) -> f64 {
        self.records as f64 / self.took.as_secs_f64()
    }

    pub(super) fn cpu_micros_per_record(self) -> f64 {
        self.brokers_cpu.as_secs_f64() * 1e6 / self.records as f64
    }
}
