//! Kills an appending process at an arbitrary moment. Everything reported as durable must survive,
//! and the surviving data must be a prefix.
//!
//! SIGKILL leaves the kernel's page cache intact, so this tests ordering, atomicity and recovery,
//! but not the disk's durability. The crash point tests also discard the unsynced parts of the log
//! files (`kill/points.rs`).

#[cfg(feature = "failpoints")]
mod points;

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{Command as Process, Stdio};

use tidelog_log::conformance::{RefLog, Reference, Step};
use tidelog_types::ProducerId;

use super::*;

const TEST: &str = "rocks::tests::kill::what_was_reported_durable_survives_a_kill";
const DIR: &str = "TIDELOG_KILL_TEST_DIR";
const FIRST: &str = "TIDELOG_KILL_TEST_FIRST_STEP";
const FORMAT: &str = "TIDELOG_KILL_TEST_FORMAT";
const PARTITIONS: u32 = 3;
/// Maximum size of the child's queue, in bytes.
const MAX_QUEUED_BYTES: usize = 512 * KIB;
/// Number of steps between the child's requests for a cleaner round.
const CLEAN_EVERY: u64 = 100;

/// Maximum number of steps between two prefixes of the history that give the same state. The
/// distance is small because one truncation undoes only a few appends.
const SAME_WITHIN: usize = 20;
/// More offsets than consecutive truncations ever remove from a log.
const MAX_UNDONE: u64 = 1000;

/// A deterministic sequence of steps. Every child runs a part of the same sequence.
#[derive(Clone)]
struct History {
    state: Reference,
    noise: u64,
}

impl History {
    fn new() -> Self {
        let mut state = Reference::default();
        for index in 0..PARTITIONS {
            state.apply(&Step::Create(partition(index), LocalPartition(index)));
        }
        Self { state, noise: 42 }
    }

    fn random(&mut self, below: u64) -> u64 {
        self.noise = self
            .noise
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        (self.noise >> 33) % below
    }

    /// Generates the next step, and applies it to the expected state.
    fn advance(&mut self) -> Step {
        let local = LocalPartition(self.random(PARTITIONS.into()) as u32);
        let log = &self.state.logs[&local];
        let (start, end) = (log.start, log.end);
        let step = match self.random(40) {
            0 => Step::Trim(local, (start + self.random(200)).min(end)),
            1 | 2 => Step::Checkpoint(local, end),
            3 => {
                let to = Offset(end.0.saturating_sub(self.random(60)));
                Step::Truncate(self.state.logs[&local].make_truncate(local, to))
            }
            4 | 5 => {
                let (pick, count) = (self.random(1000) as usize, 1 + self.random(4) as usize);
                let payload_bytes = self.random(2) as usize * 100;
                let log = &self.state.logs[&local];
                let replace = log.make_replace(local, pick, count, payload_bytes);
                replace.map_or(Step::Checkpoint(local, end), Step::Replace)
            }
            _ => {
                let mut batch = || (1 + self.random(9) as u32, self.random(20_000) as usize, 0);
                let batches = [batch(), batch()];
                let producer = (self.random(2) == 0).then(|| self.random(5));
                let new_epoch = self.random(50) == 0;
                let log: &RefLog = &self.state.logs[&local];
                Step::Append(log.make_append(local, &batches, new_epoch, producer))
            }
        };
        self.state.apply(&step);
        step
    }

    fn ends(&self) -> BTreeMap<LocalPartition, Offset> {
        self.state
            .logs
            .iter()
            .map(|(&local, log)| (local, log.end))
            .collect()
    }
}

/// Prints durable progress to the parent, one line per report.
struct ProgressPrinter;

impl StoreListener for ProgressPrinter {
    fn written(&self, _: &[Progress]) {}

    fn durable(&self, progress: &[Progress]) {
        let mut output = std::io::stdout().lock();
        for step in progress {
            let Progress {
                partition,
                log_start,
                end,
            } = step;
            writeln!(output, "@durable {} {log_start} {end}", partition.0).unwrap();
        }
    }

    fn failed(&self, error: &StoreError) {
        panic!("{error}");
    }
}

/// Continues the history from step `first` until the parent or a crash point kills the process.
fn child_main(dir: &Path, first: usize, format: Format) -> ! {
    #[cfg(all(feature = "failpoints", feature = "mutants"))]
    points::break_rule();
    let options = RocksOptions {
        max_data_file_bytes: 1024 * KIB as u64,
        erase_interval: std::time::Duration::from_millis(500),
        ..options()
    };
    let store = RocksStore::open(dir, options, Arc::new(ProgressPrinter)).unwrap();
    let mut history = History::new();
    if store.partitions().unwrap().is_empty() {
        for index in 0..PARTITIONS {
            store.create(partition(index)).unwrap();
        }
    }
    for _ in 0..first {
        history.advance();
    }
    #[cfg(feature = "failpoints")]
    points::arm(Arc::clone(&store));
    if format == Format::LogFiles {
        store.use_log_files().unwrap();
        store.shared.engine.faults.move_all_batches();
    }
    for step in 1_u64.. {
        if step.is_multiple_of(CLEAN_EVERY) {
            drop(store.shared.cleaning.request());
        }
        match history.advance() {
            Step::Append(append) => store.append(append),
            Step::Truncate(truncate) => store.truncate(truncate),
            Step::Trim(local, start) => store.trim(local, start),
            Step::Replace(replace) => store.replace(replace),
            Step::Checkpoint(local, offset) => store.checkpoint(local, offset),
            other => unreachable!("{other:?} is not in this history"),
        }
        if store.queued_bytes() > MAX_QUEUED_BYTES {
            // Wait for the queue to drain.
            store.shared.call(Command::Barrier).unwrap();
        }
    }
    unreachable!("it is killed before")
}

/// Returns the command for a child that continues the history.
fn child(dir: &Path, first: usize, format: Format) -> Process {
    let mut child = Process::new(std::env::current_exe().unwrap());
    child
        .args(["--exact", TEST, "--nocapture"])
        .env(DIR, dir)
        .env(FIRST, first.to_string())
        .env(FORMAT, (format as usize).to_string())
        .stdout(Stdio::piped());
    child
}

/// The last log start and end that a child reported as durable, per partition.
type DurableBounds = BTreeMap<LocalPartition, (Offset, Offset)>;

/// Parses one line of the child's output. Returns true if it was a progress report.
fn note(reported: &mut DurableBounds, line: &str) -> bool {
    let Some(fields) = line.strip_prefix("@durable ") else {
        return false;
    };
    let mut numbers = fields.split(' ').map(|number| number.parse::<u64>().unwrap());
    let mut next = || numbers.next().unwrap();
    let local = LocalPartition(next() as u32);
    reported.insert(local, (Offset(next()), Offset(next())));
    true
}

/// Kills a child after it has printed `lines` reports. Returns its last report for each partition.
fn kill_after(dir: &Path, first: usize, format: Format, lines: usize) -> DurableBounds {
    let mut child = child(dir, first, format).spawn().unwrap();
    let mut reported = DurableBounds::new();
    let mut output = BufReader::new(child.stdout.take().unwrap()).lines();
    let mut received = 0;
    while received < lines {
        let line = output
            .next()
            .expect("the child lives until it is killed")
            .unwrap();
        received += usize::from(note(&mut reported, &line));
    }
    child.kill().unwrap();
    // Output written before the kill counts too. Skip the last line, which may be truncated.
    let rest: Vec<_> = output.map_while(Result::ok).collect();
    for line in rest.iter().rev().skip(1).rev() {
        note(&mut reported, line);
    }
    child.wait().unwrap();
    reported
}

#[test]
fn what_was_reported_durable_survives_a_kill() {
    if let Some(dir) = std::env::var_os(DIR) {
        let number = |name| std::env::var(name).unwrap().parse::<usize>().unwrap();
        child_main(Path::new(&dir), number(FIRST), FORMATS[number(FORMAT)]);
    }
    for format in FORMATS {
        let dir = tempfile::tempdir().unwrap();
        let mut first = 0;
        for lines in [1, 40, 7, 300, 90, 150] {
            let reported = kill_after(dir.path(), first, format, lines);
            first = recovered(dir.path(), first, &reported);
        }
        assert!(first > 300, "the children got somewhere: {first}");
    }
}

/// Opens the directory of a child that started at step `first`, and checks it against the child's
/// reports. Returns the number of surviving steps.
fn recovered(dir: &Path, first: usize, reported: &DurableBounds) -> usize {
    let (store, _) = open_as(dir, Format::Wal);
    let (steps, history) = surviving_prefix(&store);
    for (&local, &(start, end)) in reported {
        let at = reached_at(first, local, (start, end));
        assert!(
            steps >= at,
            "{local} was durable from {start} to {end}, as after step {at} and not after {steps}"
        );
    }
    assert!(steps >= first, "what was recovered once stays");
    for (&local, log) in &history.state.logs {
        log.check_size(store.size_bytes(local).unwrap());
        assert!(log.load().producers.iter().all(|state| state.id < ProducerId(5)));
    }
    steps
}

/// Returns the first step, from step `first` on, after which a partition's log start and end equal
/// `bounds`. Both are compared because a truncation moves the end back, which makes the end alone
/// ambiguous.
fn reached_at(first: usize, local: LocalPartition, bounds: (Offset, Offset)) -> usize {
    let mut history = History::new();
    for step in 0..1_000_000 {
        let log = &history.state.logs[&local];
        if step >= first && (log.start, log.end) == bounds {
            return step;
        }
        history.advance();
    }
    panic!("{local} never lies within {bounds:?}");
}

/// Checks that the store's content equals a prefix of the history, batch by batch, and returns the
/// number of steps in that prefix. If a truncation makes several prefixes equal, the longest is
/// returned.
fn surviving_prefix(store: &RocksStore) -> (usize, History) {
    let loaded: BTreeMap<_, _> = store
        .partitions()
        .unwrap()
        .iter()
        .map(|stored| {
            let log = store.load(stored.local).unwrap();
            let all = store.read(stored.local, Offset::ZERO, Offset::MAX, usize::MAX);
            (stored.local, (log, all.unwrap().batches))
        })
        .collect();
    let ends: BTreeMap<_, _> = loaded
        .iter()
        .map(|(&local, (log, _))| (local, log.log_end))
        .collect();
    let mut history = History::new();
    let mut found = None;
    for steps in 0..1_000_000 {
        let is_same = |(local, log): (&LocalPartition, &RefLog)| {
            let (state, batches) = &loaded[local];
            log.load() == *state && log.batches.iter().map(|batch| &batch.bytes).eq(batches)
        };
        if history.ends() == ends && history.state.logs.iter().all(is_same) {
            found = Some((steps, history.clone()));
        }
        let is_past = |(local, end): (&_, &Offset)| history.state.logs[local].end > *end + MAX_UNDONE;
        if found.as_ref().is_some_and(|(at, _)| steps > at + SAME_WITHIN) || ends.iter().any(is_past) {
            break;
        }
        history.advance();
    }
    found.unwrap_or_else(|| panic!("no prefix of the history is what the store holds: {ends:?}"))
}
