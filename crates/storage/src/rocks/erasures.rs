//! The partitions whose removed records must still be erased from the disk (`eraser.rs`).
//!
//! The write that removes the records also stores a request in the index, so that it survives a
//! restart. Requests are numbered by *round*. A round takes all earlier requests, and deletes their
//! keys when it is done.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};
use tidelog_log::{PendingErasure, StoreError};
use tidelog_types::LocalPartition;

use super::changes::Changes;
use super::db::{Db, Family, failed};
use super::keys::{self, MetaKind};

/// The requests that one round fulfils.
pub(crate) struct Round {
    pub(crate) numbers: Range<u32>,
    pub(crate) partitions: BTreeSet<LocalPartition>,
}

/// Pending work for the eraser thread.
pub(crate) struct Erasures {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    /// The numbers of `taken`. The end is the number of `waiting`.
    numbers: Range<u32>,
    /// The requests of the running round, or of a round that failed.
    taken: Requests,
    waiting: Requests,
    bytes: u64,
    stopped: bool,
}

#[derive(Default)]
struct Requests {
    partitions: BTreeSet<LocalPartition>,
    since: Option<Instant>,
}

impl Requests {
    fn add(&mut self, local: LocalPartition) {
        self.partitions.insert(local);
        self.since.get_or_insert_with(Instant::now);
    }
}

impl State {
    fn since(&self) -> Option<Instant> {
        self.taken.since.or(self.waiting.since)
    }
}

impl Erasures {
    /// Loads the requests that an earlier process left.
    pub(crate) fn load(db: &Db) -> Result<Self, StoreError> {
        let mut state = State::default();
        let mut iterator = db.range(Family::Meta, &start_of(0), &start_of(u32::MAX));
        iterator.seek_to_first();
        while let Some((number, local)) = iterator.key().and_then(keys::parse_file_key) {
            state.numbers.end = number;
            state.waiting.add(local);
            iterator.next();
        }
        iterator
            .status()
            .map_err(|error| failed("reading the index", &error))?;
        Ok(Self {
            state: Mutex::new(state),
            changed: Condvar::new(),
        })
    }

    /// Requests the erasure of everything that has been removed from a partition, including what
    /// `changes` remove. Only the writer thread calls this, just before it writes `changes`.
    pub(crate) fn request(&self, changes: &mut Changes, local: LocalPartition) {
        let mut state = self.state.lock();
        state.waiting.add(local);
        let key = keys::file_key(MetaKind::Erasure, state.numbers.end, local);
        changes.put(Family::Meta, &key, &[]);
        self.changed.notify_all();
    }

    /// Waits until `not_before`, and until a request is `delay` old. Returns all requests, or
    /// `None` once stopped. The last ones may not be written yet.
    pub(crate) fn next(&self, not_before: Instant, delay: Duration) -> Option<Round> {
        let mut state = self.state.lock();
        loop {
            match state.since().map(|since| not_before.max(since + delay)) {
                _ if state.stopped => return None,
                Some(due) if due <= Instant::now() => break,
                Some(due) => drop(self.changed.wait_until(&mut state, due)),
                None => self.changed.wait(&mut state),
            }
        }
        state.taken.since = state.since();
        let waiting = std::mem::take(&mut state.waiting);
        state.taken.partitions.extend(waiting.partitions);
        state.numbers.end += 1;
        Some(Round {
            numbers: state.numbers.clone(),
            partitions: state.taken.partitions.clone(),
        })
    }

    /// Records that the last round is done.
    pub(crate) fn finish(&self) {
        let mut state = self.state.lock();
        state.numbers.start = state.numbers.end;
        (state.taken, state.bytes) = (Requests::default(), 0);
    }

    pub(crate) fn set_bytes(&self, bytes: u64) {
        self.state.lock().bytes = bytes;
    }

    pub(crate) fn pending(&self) -> PendingErasure {
        let state = self.state.lock();
        PendingErasure {
            partitions: state.taken.partitions.union(&state.waiting.partitions).count() as u64,
            bytes: state.bytes,
            age: state.since().map_or(Duration::ZERO, |since| since.elapsed()),
        }
    }

    /// Stops the eraser thread.
    pub(crate) fn stop(&self) {
        self.state.lock().stopped = true;
        self.changed.notify_all();
    }
}

/// Returns the changes that delete the requests with these numbers.
pub(crate) fn fulfilled(numbers: &Range<u32>) -> Changes {
    let mut changes = Changes::default();
    changes.delete_range(Family::Meta, &start_of(numbers.start), &start_of(numbers.end));
    changes
}

fn start_of(number: u32) -> [u8; 5] {
    keys::file_start(MetaKind::Erasure, number)
}
