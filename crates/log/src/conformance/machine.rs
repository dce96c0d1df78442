//! The conformance suite: runs random histories of calls and restarts on a store, and compares it
//! with the [`Reference`].

use std::marker::PhantomData;
use std::sync::Arc;

use bytes::Bytes;
use proptest::prelude::*;
use proptest::test_runner::{Config, TestRunner};
use proptest_state_machine::{ReferenceStateMachine, StateMachineTest};
use tidelog_types::{LocalPartition, Offset};

use super::recorder::Recorder;
use super::reference::{Draw, RefLog, Reference, Step, draws};
use crate::{LogStore, StoreError, StoreListener, StoredPartition};

/// Maximum number of steps drawn for one history.
const MAX_DRAWS: usize = 60;
/// Maximum number of shrink attempts after a history fails.
const MAX_SHRINKS: u32 = 200;

/// A store under test, together with the state needed to restart it.
pub trait Subject: Sized {
    /// Creates an empty store.
    fn fresh(listener: Arc<dyn StoreListener>) -> Self;
    /// Returns the running store. A restart replaces it.
    fn store(&self) -> &dyn LogStore;
    /// Waits until the given log start and log end are reported as durable.
    fn wait_durable(&self, recorder: &Recorder, partition: LocalPartition, log_start: Offset, end: Offset) {
        recorder.wait_durable(partition, end);
        recorder.wait_durable_start(partition, log_start);
    }
    /// Stops the store, cleanly if `orderly`, and reopens it on the same data. Called after
    /// everything is durable.
    #[must_use]
    fn restart(self, orderly: bool, listener: Arc<dyn StoreListener>) -> Self;
}

/// Runs the suite with `histories` random histories.
///
/// # Panics
/// If the store deviates from the reference. The message shows a minimized history.
pub fn check<S: Subject>(histories: u32) {
    let config = Config {
        cases: histories,
        max_shrink_iters: MAX_SHRINKS,
        failure_persistence: None,
        ..Config::default()
    };
    let drawn = Histories::sequential_strategy(1..MAX_DRAWS);
    let outcome = TestRunner::new(config.clone()).run(&drawn, |(state, draws, seen)| {
        Conformance::<S>::test_sequential(config.clone(), state, draws, seen);
        Ok(())
    });
    if let Err(failure) = outcome {
        panic!("{failure}");
    }
}

/// The state machine that generates histories.
struct Histories;

impl ReferenceStateMachine for Histories {
    type State = Reference;
    type Transition = Draw;

    fn init_state() -> BoxedStrategy<Self::State> {
        Just(Reference::default()).boxed()
    }

    fn transitions(_state: &Self::State) -> BoxedStrategy<Self::Transition> {
        draws().boxed()
    }

    fn apply(mut state: Self::State, draw: &Self::Transition) -> Self::State {
        state.draw(draw);
        state
    }
}

/// The store under test, and what it reported.
struct RunningStore<S> {
    subject: S,
    recorder: Arc<Recorder>,
}

struct Conformance<S>(PhantomData<S>);

impl<S: Subject> StateMachineTest for Conformance<S> {
    type SystemUnderTest = RunningStore<S>;
    type Reference = Histories;

    fn init_test(_state: &Reference) -> Self::SystemUnderTest {
        let recorder = Arc::new(Recorder::default());
        RunningStore {
            subject: S::fresh(Arc::clone(&recorder) as Arc<dyn StoreListener>),
            recorder,
        }
    }

    fn apply(running: Self::SystemUnderTest, state: &Reference, _draw: Draw) -> Self::SystemUnderTest {
        match &state.last {
            Some(Step::Restart { orderly }) => {
                for (&local, log) in &state.logs {
                    running.settle(local, log);
                }
                running.recorder.forget();
                let listener = Arc::clone(&running.recorder) as Arc<dyn StoreListener>;
                let subject = running.subject.restart(*orderly, listener);
                let running = RunningStore { subject, ..running };
                compare(running.subject.store(), state);
                running
            }
            Some(step) => {
                running.perform(step, state);
                running
            }
            None => running,
        }
    }

    fn teardown(running: Self::SystemUnderTest, state: Reference) {
        compare(running.subject.store(), &state);
        assert_eq!(running.recorder.reports().failures, []);
    }
}

impl<S: Subject> RunningStore<S> {
    fn perform(&self, step: &Step, state: &Reference) {
        let store = self.subject.store();
        match step {
            Step::Create(partition, local) => {
                assert_eq!(store.create(*partition), Ok(*local));
                let again = StoreError::AlreadyExists {
                    partition: *partition,
                    local: *local,
                };
                assert_eq!(store.create(*partition), Err(again));
            }
            Step::Delete(local) => {
                store.delete(*local).unwrap();
                let unknown = StoreError::UnknownPartition(*local);
                assert_eq!(store.load(*local), Err(unknown.clone()));
                assert_eq!(store.intervals(*local, 1), Err(unknown.clone()));
                assert_eq!(store.size_bytes(*local), Err(unknown));
            }
            Step::Append(append) => store.append(append.clone()),
            Step::Truncate(truncate) => {
                store.truncate(truncate.clone());
                let local = truncate.partition;
                let log = &state.logs[&local];
                assert_eq!(store.load(local), Ok(log.load()), "after {step:?}");
                let size_bytes = store.size_bytes(local).unwrap();
                log.check_size(size_bytes);
                check_intervals(store, local, log, size_bytes);
            }
            Step::Trim(local, start) => {
                store.trim(*local, *start);
                let read = store.read(*local, Offset::ZERO, Offset::MAX, 1).unwrap();
                assert!(
                    read.next >= *start,
                    "what lies below the log start is unreadable at once"
                );
            }
            Step::ResetLog(anew) => {
                store.reset_log(anew.clone());
                let (local, log) = (anew.partition, &state.logs[&anew.partition]);
                assert_eq!(store.load(local), Ok(log.load()), "after {step:?}");
                check_intervals(store, local, log, store.size_bytes(local).unwrap());
            }
            Step::Replace(replace) => {
                store.replace(replace.clone());
                let (local, log) = (replace.partition, &state.logs[&replace.partition]);
                assert_eq!(store.load(local), Ok(log.load()), "after {step:?}");
                let size_bytes = store.size_bytes(local).unwrap();
                log.check_size(size_bytes);
                check_intervals(store, local, log, size_bytes);
                check_read(store, local, log, (Offset::ZERO, Offset::MAX), usize::MAX);
            }
            Step::Checkpoint(local, offset) => store.checkpoint(*local, *offset),
            Step::Read {
                local,
                from,
                until,
                max_bytes,
            } => {
                store.load(*local).unwrap();
                state.logs[local].check_size(store.size_bytes(*local).unwrap());
                check_read(store, *local, &state.logs[local], (*from, *until), *max_bytes);
            }
            Step::Find(local, timestamp_ms) => {
                store.load(*local).unwrap();
                let expected = state.logs[local].find(*timestamp_ms);
                assert_eq!(store.offset_for_timestamp(*local, *timestamp_ms), Ok(expected));
            }
            Step::Restart { .. } => unreachable!("a restart needs the subject itself"),
        }
    }

    /// Waits until a partition is durable up to the expected log end. Does not wait if the store
    /// has reported no write for the partition.
    fn settle(&self, local: LocalPartition, log: &RefLog) {
        self.subject.store().load(local).unwrap();
        if self.recorder.reports().written_ends().contains_key(&local) {
            self.subject
                .wait_durable(&self.recorder, local, log.start, log.end);
            assert_eq!(self.recorder.reports().written_ends()[&local], log.end, "{local}");
        }
    }
}

/// Compares the whole store with the reference, using every read method.
pub(crate) fn compare(store: &dyn LogStore, state: &Reference) {
    let stored = |(&local, log): (_, &RefLog)| StoredPartition {
        local,
        partition: log.partition,
    };
    assert_eq!(
        store.partitions().unwrap(),
        state.logs.iter().map(stored).collect::<Vec<_>>()
    );
    for (&local, log) in &state.logs {
        assert_eq!(store.load(local), Ok(log.load()), "{local}");
        let size_bytes = store.size_bytes(local).unwrap();
        log.check_size(size_bytes);
        check_intervals(store, local, log, size_bytes);
        check_read(store, local, log, (Offset::ZERO, Offset::MAX), usize::MAX);
        let middle = Offset(log.start.0.midpoint(log.end.0));
        for (from, until) in [(Offset::ZERO, middle), (middle, Offset::MAX)] {
            let notes = log.aborts.iter().copied();
            let notes = notes.filter(|note| note.marker >= from && note.from < until);
            assert_eq!(store.aborts(local, from, until), Ok(notes.collect()), "{local}");
        }
        for timestamp_ms in [i64::MIN, 0, 50, 150, i64::MAX] {
            assert_eq!(
                store.offset_for_timestamp(local, timestamp_ms),
                Ok(log.find(timestamp_ms))
            );
        }
    }
}

fn check_intervals(store: &dyn LogStore, local: LocalPartition, log: &RefLog, size_bytes: u64) {
    let all = store.intervals(local, usize::MAX).unwrap();
    log.check_intervals(&all, size_bytes);
    let some = store.intervals(local, 2).unwrap();
    let count = all.intervals.len().min(2);
    assert_eq!(some.intervals, all.intervals[..count]);
    assert_eq!(some.tail.is_some(), count == all.intervals.len());
    let mut rest_bytes = all.size_bytes;
    for interval in &some.intervals {
        rest_bytes -= interval.size_bytes;
        assert_eq!(
            store.bytes_from(local, interval.last_batch.next()).unwrap(),
            rest_bytes
        );
    }
}

fn check_read(
    store: &dyn LogStore,
    local: LocalPartition,
    log: &RefLog,
    (from, until): (Offset, Offset),
    max_bytes: usize,
) {
    let (expected, next) = log.read(from, until, max_bytes);
    let expected: Vec<Bytes> = expected.into_iter().map(|batch| batch.bytes).collect();
    let read = store.read(local, from, until, max_bytes).unwrap();
    let count = read.batches.len();
    assert_eq!(read.batches, expected[..count.min(expected.len())]);
    if count == expected.len() {
        assert_eq!(read.next, next);
    } else {
        let last = read.batches.last().expect("at least one batch if there is one");
        let size_bytes = read.batches.iter().map(Bytes::len).sum::<usize>();
        assert!(size_bytes + last.len() > max_bytes, "it ended too early");
        let rest = store.read(local, read.next, until, usize::MAX).unwrap();
        assert_eq!(
            rest.batches.first(),
            expected.get(count),
            "it goes on where it ended"
        );
    }
    log.check_read_append_ms(&read);
    if let Some(cached) = store.read_cached(local, from, until, max_bytes) {
        log.check_read_append_ms(&cached);
        assert_eq!((cached.batches, cached.next), (expected, next));
    }
}
