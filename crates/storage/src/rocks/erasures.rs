//! The partitions whose removed records must still be erased from the disk (`eraser.rs`).
//!
//! The write that removes the records also stores a request in the index, so that it survives a
//! restart. Requests are numbered by *round*. A round takes all earlier requests, and deletes their
//! keys when it is done.
//!
//! A round may rewrite far more than it removes. After such a round, requests are gathered for one
//! interval per MiB that it rewrote, up to a maximum. A restart ends that pause, so restarts cannot
//! put an erasure off.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};
use tidelog_log::{PendingErasure, StoreError};
use tidelog_types::LocalPartition;

use super::changes::Changes;
use super::db::{Db, Family, failed};
use super::keys::{self, MetaKind};

/// The worth of a request that has a deadline of its own, and is therefore not gathered.
pub(crate) const URGENT: u64 = u64::MAX;
/// Size of the rewritten data that one interval pays for, in bytes.
const BYTES_PER_INTERVAL: u64 = 1024 * 1024;
/// Maximum number of intervals between the beginnings of two rounds: an hour by default.
const MAX_INTERVALS: u64 = 120;
/// A round begins at the earliest this part of the interval after its first request, so that it
/// serves all partitions of a topic.
const DELAY_PART: u32 = 10;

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
    /// The beginning of the last round.
    began: Option<Instant>,
    /// Size of the data that the last round rewrote, in bytes. 0 unless it has succeeded.
    rewritten_bytes: u64,
    stopped: bool,
}

#[derive(Default)]
struct Requests {
    partitions: BTreeSet<LocalPartition>,
    since: Option<Instant>,
    /// Size of the rewriting that these requests justify, in bytes.
    worth_bytes: u64,
}

impl Requests {
    fn add(&mut self, local: LocalPartition, worth_bytes: u64, now: Instant) {
        self.partitions.insert(local);
        self.since.get_or_insert(now);
        self.worth_bytes = self.worth_bytes.saturating_add(worth_bytes);
    }
}

impl State {
    fn since(&self) -> Option<Instant> {
        self.taken.since.or(self.waiting.since)
    }

    /// Returns the time of the next round, if there is a request.
    fn due(&self, interval: Duration) -> Option<Instant> {
        let earliest = self.since()? + interval / DELAY_PART;
        let unpaid_bytes = self.rewritten_bytes.saturating_sub(self.waiting.worth_bytes);
        let pause = interval * (unpaid_bytes / BYTES_PER_INTERVAL).clamp(1, MAX_INTERVALS) as u32;
        Some(self.began.map_or(earliest, |began| earliest.max(began + pause)))
    }

    fn begin(&mut self, now: Instant) -> Round {
        (self.began, self.rewritten_bytes) = (Some(now), 0);
        self.taken.since = self.since();
        let waiting = std::mem::take(&mut self.waiting);
        self.taken.partitions.extend(waiting.partitions);
        self.numbers.end += 1;
        Round {
            numbers: self.numbers.clone(),
            partitions: self.taken.partitions.clone(),
        }
    }

    fn finish(&mut self, rewritten_bytes: u64) {
        self.numbers.start = self.numbers.end;
        (self.taken, self.bytes) = (Requests::default(), 0);
        self.rewritten_bytes = rewritten_bytes;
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
            state.waiting.add(local, URGENT, Instant::now());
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
    /// `worth_bytes` is the size of the removed records, or [`URGENT`].
    pub(crate) fn request(&self, changes: &mut Changes, local: LocalPartition, worth_bytes: u64) {
        let mut state = self.state.lock();
        state.waiting.add(local, worth_bytes, Instant::now());
        let key = keys::file_key(MetaKind::Erasure, state.numbers.end, local);
        changes.put(Family::Meta, &key, &[]);
        self.changed.notify_all();
    }

    /// Waits until a round is due. Returns all requests, or `None` once stopped. The last ones may
    /// not be written yet.
    pub(crate) fn next(&self, interval: Duration) -> Option<Round> {
        let mut state = self.state.lock();
        loop {
            match state.due(interval) {
                _ if state.stopped => return None,
                Some(due) if due <= Instant::now() => return Some(state.begin(Instant::now())),
                Some(due) => drop(self.changed.wait_until(&mut state, due)),
                None => self.changed.wait(&mut state),
            }
        }
    }

    /// Records that the last round is done.
    pub(crate) fn finish(&self, rewritten_bytes: u64) {
        self.state.lock().finish(rewritten_bytes);
    }

    #[cfg(test)]
    pub(crate) fn rewritten_bytes(&self) -> u64 {
        self.state.lock().rewritten_bytes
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

#[cfg(test)]
mod tests {
    use super::*;

    const INTERVAL: Duration = Duration::from_secs(30);
    const MIB: u64 = 1024 * 1024;

    /// Deletes 1,000 partitions, one in each interval. Returns the bytes that the rounds rewrite,
    /// and the longest wait of a request.
    fn churn(worth_bytes: u64, neighbour_bytes: u64) -> (u64, Duration) {
        let (mut state, start) = (State::default(), Instant::now());
        let (mut rewritten_bytes, mut longest) = (0, Duration::ZERO);
        for number in 0..1000 {
            let now = start + INTERVAL * number;
            state.waiting.add(LocalPartition(number), worth_bytes, now);
            let due = state.due(INTERVAL).unwrap();
            longest = longest.max(due.duration_since(state.since().unwrap()));
            if due < now + INTERVAL {
                state.begin(due);
                state.finish(neighbour_bytes);
                rewritten_bytes += neighbour_bytes;
            }
        }
        (rewritten_bytes, longest)
    }

    #[test]
    fn thousand_small_topics_share_few_rounds_within_an_hour_each() {
        for (neighbour_bytes, rounds) in [(39 * MIB, 27), (100_000 * MIB, 9)] {
            let (rewritten_bytes, longest) = churn(100, neighbour_bytes);
            assert_eq!(rewritten_bytes, rounds * neighbour_bytes);
            assert!(longest <= Duration::from_hours(1), "{longest:?}");
        }
    }

    #[test]
    fn cheap_large_and_urgent_erasures_are_not_gathered() {
        for (worth_bytes, neighbour_bytes) in [(100, MIB), (39 * MIB, 39 * MIB), (URGENT, 39 * MIB)] {
            assert_eq!(churn(worth_bytes, neighbour_bytes).1, INTERVAL / DELAY_PART);
        }
    }
}
