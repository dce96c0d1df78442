//! A runner's figures and readiness.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tidelog_types::TopicName;
use tokio::time::Instant;

use super::call::STUCK_AFTER;
use crate::queue_types::Hindrance;

/// Age at which a runner's last report, or its lag, no longer counts.
pub(super) const STALE_AFTER: Duration = Duration::from_secs(15);
/// Minimum interval between two warnings of failures, and between two of stuck records.
const WARNING_INTERVAL: Duration = Duration::from_secs(1);

/// Shows a [`Runner`](super::Runner) to metrics and probes. Cheap to clone. The runner renews its
/// figures four times a second, and at its end.
#[derive(Debug, Clone, Default)]
pub struct Monitor(Arc<Mutex<Option<Report>>>);

#[derive(Debug)]
struct Report {
    /// `None` once the runner has ended.
    at: Option<Instant>,
    stats: Stats,
    ready: Result<(), Hindrance>,
}

/// A runner's figures. The counters begin with its start.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Stats {
    /// Records whose handler has succeeded.
    pub finished: u64,
    /// Attempts that have failed.
    pub failures: u64,
    /// Records that became dead letters, or that were rejected in a queue.
    pub dead_letters: u64,
    /// Records that [`GiveUp::Skip`](super::GiveUp::Skip) has skipped.
    pub skipped: u64,
    /// Handlers that run now.
    pub running: usize,
    /// Records in the runner's memory, including those that run.
    pub unfinished: usize,
    /// Records that have failed permanently, and hold up their key or partition.
    pub blocked: usize,
    /// Offsets from the first unfinished record to the end, in this member's partitions. It is
    /// `None` for a queue, and if the leaders have not responded for 15 s.
    pub lag: Option<u64>,
    /// The unfinished record that the runner has had longest.
    pub oldest: Option<UnfinishedRecord>,
}

/// A record that a runner has not finished.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct UnfinishedRecord {
    /// The topic of the record.
    pub topic: TopicName,
    /// The partition, from 0.
    pub partition: u32,
    /// The offset in the partition.
    pub offset: u64,
    /// The time since the runner got it.
    pub age: Duration,
}

impl Monitor {
    /// Returns the latest figures.
    pub fn stats(&self) -> Stats {
        self.0.lock().as_ref().map_or_default(|report| Stats {
            lag: report.stats.lag.filter(|_| report.is_fresh()),
            ..report.stats.clone()
        })
    }

    /// Returns the reason why the runner is held up. Its kind is `not_running` before the start and
    /// from the stop on, `unavailable` if no records can arrive, and `stuck` if a record is blocked
    /// or has been running or failing for 30 s. A queue adds its own kinds.
    pub fn ready(&self) -> Result<(), Hindrance> {
        let report = self.0.lock();
        let fresh = report.as_ref().filter(|report| report.is_fresh());
        fresh.map_or_else(|| Err(not_running()), |report| report.ready.clone())
    }

    /// True if the application has a clone.
    pub(super) fn is_watched(&self) -> bool {
        Arc::strong_count(&self.0) > 1
    }

    pub(super) fn report(&self, stats: Stats, ready: Result<(), Hindrance>) {
        let at = Some(Instant::now());
        *self.0.lock() = Some(Report { at, stats, ready });
    }

    pub(super) fn end(&self) {
        if let Some(report) = &mut *self.0.lock() {
            report.at = None;
        }
    }
}

impl Report {
    fn is_fresh(&self) -> bool {
        self.at.is_some_and(|at| at.elapsed() < STALE_AFTER)
    }
}

pub(super) fn not_running() -> Hindrance {
    Hindrance {
        kind: "not_running".to_owned(),
        message: "the runner has not started, is stopping, or gets no time on its runtime".to_owned(),
    }
}

/// Keeps the log short when thousands of records fail or hang together.
#[derive(Debug, Default)]
pub(super) struct Warnings {
    last_failure: Option<Instant>,
    left_out: u64,
    last_stuck: Option<Instant>,
}

impl Warnings {
    /// Returns the number of failures that were not logged, if this one may be.
    pub(super) fn failure(&mut self, now: Instant) -> Option<u64> {
        if self
            .last_failure
            .is_some_and(|last| now < last + WARNING_INTERVAL)
        {
            self.left_out += 1;
            return None;
        }
        self.last_failure = Some(now);
        Some(std::mem::take(&mut self.left_out))
    }

    /// Logs a stuck record twice a minute, and returns it as a hindrance.
    pub(super) fn stuck(&mut self, service: &str, message: String, now: Instant) -> Hindrance {
        if self.last_stuck.is_none_or(|last| last + STUCK_AFTER <= now) {
            self.last_stuck = Some(now);
            tracing::warn!(service, "{message}");
        }
        Hindrance {
            kind: "stuck".to_owned(),
            message,
        }
    }
}
