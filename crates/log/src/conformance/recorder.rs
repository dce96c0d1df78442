//! A store listener that records all reports.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};
use tidelog_types::{LocalPartition, Offset};

use crate::{Progress, StoreError, StoreListener};

/// Maximum time that a test waits for a report.
const DEADLINE: Duration = Duration::from_secs(20);

/// Records every report, and lets a test wait for one.
#[derive(Default)]
pub struct Recorder {
    reports: Mutex<Reports>,
    changed: Condvar,
}

/// The reports that a [`Recorder`] has received.
#[derive(Debug, Clone, Default)]
pub struct Reports {
    /// All `written` reports, in order.
    pub written: Vec<Progress>,
    /// All `durable` reports, in order.
    pub durable: Vec<Progress>,
    /// All reported failures. A store reports at most one.
    pub failures: Vec<StoreError>,
}

impl Reports {
    /// The last written end of each partition.
    pub fn written_ends(&self) -> HashMap<LocalPartition, Offset> {
        self.written
            .iter()
            .map(|step| (step.partition, step.end))
            .collect()
    }

    /// The last durable end of each partition.
    pub fn durable_ends(&self) -> HashMap<LocalPartition, Offset> {
        self.durable
            .iter()
            .map(|step| (step.partition, step.end))
            .collect()
    }

    /// The last durable log start of each partition.
    pub fn durable_starts(&self) -> HashMap<LocalPartition, Offset> {
        self.durable
            .iter()
            .map(|step| (step.partition, step.log_start))
            .collect()
    }
}

impl Recorder {
    /// Returns the reports received so far.
    pub fn reports(&self) -> Reports {
        self.reports.lock().clone()
    }

    /// Clears all reports. Call this when the store restarts.
    pub fn forget(&self) {
        *self.reports.lock() = Reports::default();
    }

    /// Waits until `reached` is true for the received reports.
    ///
    /// # Panics
    /// If that does not happen before the deadline.
    pub fn wait_until(&self, what: &str, mut reached: impl FnMut(&Reports) -> bool) {
        #[expect(
            clippy::disallowed_methods,
            reason = "the suite waits for the threads of a store on a real disk, and not for ever"
        )]
        let deadline = Instant::now() + DEADLINE;
        let mut reports = self.reports.lock();
        while !reached(&reports) {
            let timed_out = self.changed.wait_until(&mut reports, deadline).timed_out();
            assert!(
                !timed_out || reached(&reports),
                "waited in vain for {what}: {reports:?}"
            );
        }
    }

    /// Waits until a partition is durable up to `end`.
    pub fn wait_durable(&self, partition: LocalPartition, end: Offset) {
        self.wait_until("durability", |reports| {
            reports.durable_ends().get(&partition) == Some(&end)
        });
    }

    /// Waits until a partition's log start is durable.
    pub fn wait_durable_start(&self, partition: LocalPartition, log_start: Offset) {
        self.wait_until("the log start", |reports| {
            reports.durable_starts().get(&partition) == Some(&log_start)
        });
    }
}

impl StoreListener for Recorder {
    fn written(&self, progress: &[Progress]) {
        self.reports.lock().written.extend_from_slice(progress);
        self.changed.notify_all();
    }

    fn durable(&self, progress: &[Progress]) {
        self.reports.lock().durable.extend_from_slice(progress);
        self.changed.notify_all();
    }

    fn failed(&self, error: &StoreError) {
        self.reports.lock().failures.push(error.clone());
        self.changed.notify_all();
    }
}
