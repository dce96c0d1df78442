//! Random histories in which each write, sync and crash is a separate event. After each event, the
//! store is compared with the reference state at the corresponding write.

use std::collections::HashMap;

use proptest::prelude::*;

use super::*;
use crate::conformance::{Draw, Reference, Step, compare, draws};

/// One event of a history.
#[derive(Debug, Clone)]
enum Event {
    Call(Draw),
    /// Performs at most this many writes.
    Write(usize),
    BeginSync,
    EndSync,
    /// Loads a log, which writes everything that was enqueued.
    Load(u8),
    /// Crashes, keeping this many unsynced writes.
    Crash(usize),
    Restart,
}

fn events() -> impl Strategy<Value = Vec<Event>> {
    let one = prop_oneof![
        12 => draws().prop_map(Event::Call),
        6 => (1usize..6).prop_map(Event::Write),
        3 => Just(Event::BeginSync),
        3 => Just(Event::EndSync),
        1 => any::<u8>().prop_map(Event::Load),
        2 => (0usize..8).prop_map(Event::Crash),
        1 => Just(Event::Restart),
    ];
    prop::collection::vec(one, 1..80)
}

/// The expected disk contents over time. Everything that happened before the first entry of
/// `writes` is durable.
struct Timeline {
    /// The disk state before the first write, and after each write.
    states: Vec<Reference>,
    writes: Vec<Step>,
    /// Number of entries of `writes` that are written. `durable` and `syncing` likewise count the
    /// entries that are durable, and that the sync in progress covers.
    written: usize,
    durable: usize,
    syncing: Option<usize>,
    /// The expected reports since the last crash.
    reported_written: Vec<Progress>,
    reported_durable: HashMap<LocalPartition, (Offset, Offset)>,
}

impl Timeline {
    fn beginning_with(state: Reference) -> Self {
        Self {
            states: vec![state],
            writes: Vec::new(),
            written: 0,
            durable: 0,
            syncing: None,
            reported_written: Vec::new(),
            reported_durable: HashMap::new(),
        }
    }

    fn latest(&self) -> &Reference {
        self.states.last().expect("there is a first one")
    }

    fn push(&mut self, write: Step, state: Reference) {
        self.writes.push(write);
        self.states.push(state);
    }

    /// True if a truncation is waiting to be synced.
    fn is_blocked(&self) -> bool {
        let unsynced = &self.writes[self.durable..self.written];
        unsynced.iter().any(is_barrier)
    }

    /// Returns the progress that a write reports, if any.
    fn progress(&self, write: usize) -> Option<Progress> {
        let partition = match &self.writes[write] {
            Step::Append(append) => append.partition,
            Step::Truncate(truncate) => truncate.partition,
            Step::ResetLog(reset) => reset.partition,
            Step::Trim(local, _) => *local,
            _ => return None,
        };
        let log = &self.states[write + 1].logs[&partition];
        Some(Progress {
            partition,
            log_start: log.start,
            end: log.end,
        })
    }

    /// Performs the next write. Returns false if none can be performed.
    fn write(&mut self) -> bool {
        if self.written == self.writes.len() || self.is_blocked() {
            return false;
        }
        let is_reported_later = is_barrier(&self.writes[self.written]);
        if !is_reported_later {
            self.reported_written.extend(self.progress(self.written));
        }
        self.written += 1;
        true
    }

    /// Begins a sync. Returns false if one is in progress or there is nothing to sync.
    fn begin_sync(&mut self) -> bool {
        let may = self.syncing.is_none() && self.durable < self.written;
        if may {
            self.syncing = Some(self.written);
        }
        may
    }

    /// Completes the sync. Returns false if none was in progress.
    fn end_sync(&mut self) -> bool {
        let Some(end) = self.syncing.take() else {
            return false;
        };
        for write in self.durable..end {
            let progress = self.progress(write);
            if is_barrier(&self.writes[write]) {
                self.reported_written.extend(progress);
            }
            self.reported_durable
                .extend(progress.map(|report| (report.partition, (report.log_start, report.end))));
        }
        self.durable = end;
        true
    }

    fn sync(&mut self) {
        self.end_sync();
        self.begin_sync();
        self.end_sync();
    }

    fn drain(&mut self) {
        while self.written < self.writes.len() {
            if !self.write() {
                self.sync();
            }
        }
    }
}

/// A store and its expected state.
struct Harness {
    store: Arc<MemoryStore>,
    recorder: Arc<Recorder>,
    expected: Timeline,
}

impl Harness {
    fn new() -> Self {
        let recorder = Arc::new(Recorder::default());
        let mut harness = Self {
            store: MemoryStore::new(Arc::clone(&recorder) as Arc<dyn StoreListener>),
            recorder,
            expected: Timeline::beginning_with(Reference::default()),
        };
        for _ in 0..2 {
            harness.call(&Draw::Create);
        }
        harness
    }

    fn apply(&mut self, event: &Event) {
        match event {
            Event::Call(draw) => self.call(draw),
            Event::Write(max) => {
                for _ in 0..*max {
                    assert_eq!(self.store.step_write(), self.expected.write());
                }
            }
            Event::BeginSync => assert_eq!(self.store.begin_sync(), self.expected.begin_sync()),
            Event::EndSync => assert_eq!(self.store.end_sync(), self.expected.end_sync()),
            Event::Load(pick) => {
                let logs = &self.expected.latest().logs;
                if let Some(at) = usize::from(*pick).checked_rem(logs.len()) {
                    let (&local, log) = logs.iter().nth(at).unwrap();
                    assert_eq!(self.store.load(local), Ok(log.load()));
                    self.expected.drain();
                }
            }
            Event::Crash(kept) => {
                let unsynced = self.expected.written - self.expected.durable;
                assert_eq!(self.store.unsynced_writes(), unsynced);
                self.store.crash(*kept);
                let left = self.expected.durable + unsynced.min(*kept);
                self.begin_again(self.expected.states[left].clone());
            }
            Event::Restart => {
                self.store.restart().unwrap();
                self.begin_again(self.expected.latest().clone());
            }
        }
        self.compare_without_writing();
    }

    fn call(&mut self, draw: &Draw) {
        let mut state = self.expected.latest().clone();
        state.draw(draw);
        let Some(step) = state.last.clone() else {
            return;
        };
        match &step {
            Step::Create(partition, local) => {
                assert_eq!(self.store.create(*partition), Ok(*local));
                self.expected.drain();
                self.expected.sync();
                self.settle(state);
                return;
            }
            Step::Delete(local) => {
                assert_eq!(self.store.delete(*local), Ok(()));
                self.expected.drain();
                self.expected.sync();
                self.settle(state);
                return;
            }
            Step::Append(append) => self.store.append(append.clone()),
            Step::Truncate(truncate) => self.store.truncate(truncate.clone()),
            Step::Trim(local, start) => self.store.trim(*local, *start),
            Step::ResetLog(reset) => self.store.reset_log(reset.clone()),
            Step::Replace(replace) => self.store.replace(replace.clone()),
            Step::Checkpoint(local, offset) => self.store.checkpoint(*local, *offset),
            // Skip reads, because the whole store is read and compared after every step anyway.
            Step::Read { .. } | Step::Find(..) | Step::Restart { .. } => return,
        }
        self.expected.push(step, state);
    }

    /// Restarts the timeline at `state`. Call this only when everything is durable and no sync is
    /// in progress.
    fn settle(&mut self, state: Reference) {
        let Timeline {
            reported_written,
            reported_durable,
            ..
        } = std::mem::replace(&mut self.expected, Timeline::beginning_with(state));
        self.expected.reported_written = reported_written;
        self.expected.reported_durable = reported_durable;
    }

    fn begin_again(&mut self, state: Reference) {
        self.recorder.forget();
        compare(&*self.store, &state);
        self.expected = Timeline::beginning_with(state);
    }

    /// Compares readable data and reports with the timeline, using only calls that write nothing.
    fn compare_without_writing(&self) {
        let (written, latest) = (
            &self.expected.states[self.expected.written],
            self.expected.latest(),
        );
        for (&local, log) in &written.logs {
            // Trimmed records are unreadable even before the trim is written.
            let start = latest.logs[&local].start;
            let (expected, next) = log.read(start, Offset::MAX, usize::MAX);
            let expected: Vec<_> = expected.into_iter().map(|batch| batch.bytes).collect();
            let read = self
                .store
                .read(local, Offset::ZERO, Offset::MAX, usize::MAX)
                .unwrap();
            assert_eq!((read.batches, read.next), (expected, next), "{local}");
            log.check_size(self.store.size_bytes(local).unwrap());
        }
        let reports = self.recorder.reports();
        assert_eq!(reports.written, self.expected.reported_written);
        let durable = reports
            .durable
            .iter()
            .map(|report| (report.partition, (report.log_start, report.end)));
        assert_eq!(durable.collect::<HashMap<_, _>>(), self.expected.reported_durable);
        assert_eq!(reports.failures, []);
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 1024,
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn crash_keeps_prefix_of_whole_writes(events in events()) {
        let mut harness = Harness::new();
        for event in &events {
            harness.apply(event);
        }
    }
}

fn is_barrier(write: &Step) -> bool {
    matches!(write, Step::Truncate(_) | Step::ResetLog(..))
}
