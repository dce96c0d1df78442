//! Runs many seeds and summarizes the results.

use std::fmt::Write as _;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use crate::recorder::{FailureKind, Options, RunStats};
use crate::run::{Verdict, run};

/// Number of history lines shown with a violation.
const SHOWN: usize = 60;

/// The combined result of many runs.
#[derive(Debug, Clone, Default)]
pub struct Report {
    /// Number of runs.
    pub runs: u64,
    /// Combined counters of all runs.
    pub stats: RunStats,
    /// The failed run with the lowest seed.
    pub failed: Option<Verdict>,
    /// Total elapsed time.
    pub elapsed: Duration,
}

/// Runs the seeds on `jobs` threads until all are done or one fails. Each run stays on one thread.
/// `prepare` is called on each thread before its first run. `progress` is called after each run
/// with the report so far.
pub fn run_seeds(
    seeds: impl Iterator<Item = u64> + Send,
    jobs: usize,
    prepare: impl Fn() + Sync,
    progress: impl Fn(&Report) + Sync,
) -> Report {
    let seeds = Mutex::new(seeds);
    let has_failed = AtomicBool::new(false);
    let started = Instant::now();
    let report = Mutex::new(Report::default());
    let work = || {
        prepare();
        while !has_failed.load(Ordering::Relaxed) {
            let Some(seed) = seeds.lock().unwrap_or_else(PoisonError::into_inner).next() else {
                return;
            };
            let verdict = run(seed, Options::default());
            has_failed.fetch_or(verdict.violation.is_some(), Ordering::Relaxed);
            let mut report = report.lock().unwrap_or_else(PoisonError::into_inner);
            report.take(verdict);
            report.elapsed = started.elapsed();
            progress(&report);
        }
    };
    std::thread::scope(|scope| {
        for _ in 1..jobs {
            scope.spawn(work);
        }
        work();
    });
    report.into_inner().unwrap_or_else(PoisonError::into_inner)
}

impl Report {
    /// Adds a run.
    pub fn take(&mut self, verdict: Verdict) {
        self.runs += 1;
        self.stats.add(&verdict.stats);
        let is_first = self
            .failed
            .as_ref()
            .is_none_or(|failed| verdict.seed < failed.seed);
        if verdict.violation.is_some() && is_first {
            self.failed = Some(verdict);
        }
    }

    /// Formats the counters, one per line.
    pub fn figures(&self) -> String {
        let minutes = self.elapsed.as_secs_f64() / 60.0;
        let mut text = String::new();
        let mut line = |what: &str, figure: u64| {
            // Writing to a string does not fail.
            let _ = writeln!(text, "{what:<44}{figure:>12}");
        };
        line("runs", self.runs);
        if minutes > 0.0 {
            line("runs a minute", (self.runs as f64 / minutes) as u64);
        }
        for (what, figure) in self.stats.figures() {
            line(what, figure);
        }
        text
    }
}

/// Describes a failed run: the violation, the preceding events, and the command to reproduce it.
pub fn describe(verdict: &Verdict, mutant: Option<&str>) -> String {
    let mut text = String::new();
    if let Some(violation) = &verdict.violation {
        let first = violation.tail.len().saturating_sub(SHOWN);
        for line in &violation.tail[first..] {
            let _ = writeln!(text, "{line}");
        }
        let panic = match violation.broken {
            FailureKind::Invariant(_) => "",
            FailureKind::Panic => "panic: ",
        };
        let _ = writeln!(text, "\nseed {}: {panic}{}", verdict.seed, violation.what);
        let mutant = mutant.map_or_default(|mutant| format!(" --mutant {mutant}"));
        let _ = writeln!(
            text,
            "run it again with: cargo xtask sim --seed {}{mutant} --trace",
            verdict.seed
        );
    }
    text
}
