//! Decides which record a handler gets next.
//!
//! 1. A partition's records are divided into *lanes*: one for all of them, one for each key, or
//!    none. Only a lane's first record can start. It keeps its lane until it is finished.
//! 2. Partitions take turns, and each starts its lowest offset first, so that commits follow soon.
//! 3. A failed record waits for its retry, or for ever, without taking a running one's place.
//! 4. Once a partition is revoked, its running records may finish, but no other starts.
//! 5. Once it is lost, their outcomes do not count. Their lanes stay busy until they end, because
//!    the partition may come back.
//! 6. Each partition has an equal share of the memory, so that a blocked one starves no other. It
//!    keeps what it has when the shares shrink.

mod partition;
#[cfg(test)]
mod tests;

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use tidelog_types::mutant::{self, Mutant};
use tidelog_types::{Offset, TopicIdPartition};

use self::partition::Partition;
use crate::quick_map::QuickMap;

/// A partition takes at least this many unfinished records, if their size allows.
const MIN_WINDOW: usize = 1000;

/// The records that never run at the same time, and start in the order of their offsets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Order {
    /// Those of one partition.
    Partition,
    /// Those of one partition that have the same key. Records without a key have no order.
    Key,
    /// None: a record starts as soon as there is room.
    None,
}

#[derive(Debug, Clone, Copy)]
pub struct Settings {
    /// Maximum number of turns that run at once.
    pub concurrency: usize,
    pub order: Order,
    /// Maximum number of records in a turn. They come from one lane.
    pub max_batch: usize,
    /// The pause before a record's first retry. It doubles with each failure.
    pub first_pause: Duration,
    pub max_pause: Duration,
    /// Maximum size of all records that are not finished, and of the results that are kept.
    pub max_bytes: usize,
}

/// A record that is not finished.
#[derive(Debug)]
pub struct Job<T> {
    pub offset: Offset,
    /// The number of its attempts that have failed.
    pub failures: u32,
    pub value: T,
    /// The time at which the scheduler took it.
    pub since: Duration,
    /// The hash of its key, and after [`Scheduler::admit`] its lane.
    lane: Option<u64>,
    bytes: usize,
    /// True if a batch with this record has failed.
    is_alone: bool,
}

impl<T> Job<T> {
    /// `key` is a hash. Two keys with the same hash only wait for each other.
    pub const fn new(offset: Offset, key: Option<u64>, bytes: usize, value: T, now: Duration) -> Self {
        Self {
            offset,
            failures: 0,
            value,
            since: now,
            lane: key,
            bytes,
            is_alone: false,
        }
    }
}

/// One call of a handler. It must be given back to [`Scheduler::end`].
#[derive(Debug)]
#[must_use]
pub struct Turn<T> {
    pub partition: TopicIdPartition,
    pub first: Job<T>,
    /// The further records of a batch.
    pub rest: Vec<Job<T>>,
    generation: u64,
}

impl<T> Turn<T> {
    pub fn jobs(&self) -> impl Iterator<Item = &Job<T>> {
        std::iter::once(&self.first).chain(&self.rest)
    }
}

/// The outcome of a turn.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    Finished,
    /// The record has results of this size, which wait for [`Scheduler::take_results`].
    Kept(usize),
    /// The record is retried after a pause. The records of a batch are retried one by one.
    Failed,
    /// The record keeps its lane until its partition goes.
    Blocked,
}

/// The unfinished records of one member. Times are on its monotonic clock.
#[derive(Debug)]
pub struct Scheduler<T> {
    settings: Settings,
    partitions: QuickMap<TopicIdPartition, Partition<T>>,
    /// The partitions that may have a record to start.
    turns: VecDeque<TopicIdPartition>,
    retries: BTreeSet<(Duration, TopicIdPartition, Offset)>,
    running: usize,
    /// The memory of each partition.
    share_bytes: usize,
    generations: u64,
}

impl<T> Scheduler<T> {
    pub fn new(settings: Settings) -> Self {
        Self {
            settings,
            partitions: QuickMap::default(),
            turns: VecDeque::new(),
            retries: BTreeSet::new(),
            running: 0,
            share_bytes: settings.max_bytes,
            generations: 0,
        }
    }

    /// Divides the memory among the partitions that the member owns.
    pub fn set_partition_count(&mut self, count: usize) {
        self.share_bytes = self.settings.max_bytes / count.max(1);
    }

    /// Takes a partition's next record. Returns false if the partition is full now. After
    /// [`Self::revoke`], the partition must first be [lost](Self::lose).
    #[inline]
    pub fn admit(&mut self, id: TopicIdPartition, mut job: Job<T>) -> bool {
        job.lane = match self.settings.order {
            Order::Partition => Some(0),
            Order::Key => job.lane,
            Order::None => None,
        };
        let partition = self.partitions.entry(id).or_default();
        if partition.generation == 0 {
            self.generations += 1;
            partition.generation = self.generations;
        }
        partition.admit(job);
        partition.line_up(id, &mut self.turns);
        partition.count < window(&self.settings) && partition.bytes < self.share_bytes
    }

    /// True if a partition that was full should get records again.
    pub fn wants_more(&self, id: TopicIdPartition) -> bool {
        self.partitions.get(&id).is_none_or(|partition| {
            // Records come in larger steps while others wait for a handler anyway.
            let limit = window(&self.settings) / if partition.is_queued { 2 } else { 1 };
            partition.count == 0 || (partition.bytes < self.share_bytes && partition.count < limit)
        })
    }

    /// True if a partition has no unfinished record and no result.
    pub fn is_idle(&self, id: TopicIdPartition) -> bool {
        self.partitions
            .get(&id)
            .is_none_or(|partition| partition.count == 0)
    }

    /// True if [`Self::start`] may return a turn.
    pub fn may_start(&self) -> bool {
        self.running < self.settings.concurrency && !self.turns.is_empty()
    }

    /// Returns the next turn. `has_lease` is false while another member may own the partitions.
    #[inline]
    pub fn start(&mut self, has_lease: bool, now: Duration) -> Option<Turn<T>> {
        if self.running >= self.settings.concurrency
            || !(has_lease || mutant::is_on(Mutant::StartWithoutLease))
        {
            return None;
        }
        while let Some(id) = self.turns.pop_front() {
            let Some(partition) = self.partitions.get_mut(&id) else {
                continue;
            };
            partition.is_queued = false;
            if let Some(turn) = partition.start(id, (self.settings.max_batch, self.share_bytes), now) {
                partition.line_up(id, &mut self.turns);
                self.running += 1;
                return Some(turn);
            }
        }
        None
    }

    /// False if a turn's partition was lost, so that its outcome does not count.
    pub fn is_current(&self, turn: &Turn<T>) -> bool {
        let partition = self.partitions.get(&turn.partition);
        partition.is_some_and(|partition| partition.generation == turn.generation)
    }

    /// Ends a turn.
    #[inline]
    pub fn end(&mut self, mut turn: Turn<T>, outcome: Outcome, now: Duration) {
        let id = turn.partition;
        self.running -= 1;
        let Some(partition) = self.partitions.get_mut(&id) else {
            return;
        };
        partition.stop(&turn);
        match outcome {
            _ if partition.generation != turn.generation => partition.advance(turn.first.lane),
            Outcome::Finished => partition.finish(&turn),
            Outcome::Kept(bytes) => partition.keep(turn, bytes),
            Outcome::Failed | Outcome::Blocked if partition.is_revoked => partition.abandon(&turn),
            Outcome::Failed | Outcome::Blocked => {
                turn.first.failures += 1;
                let is_retried = outcome == Outcome::Failed || !turn.rest.is_empty();
                let due = is_retried.then(|| now + pause(&self.settings, &turn.first));
                self.retries.extend(due.map(|due| (due, id, turn.first.offset)));
                partition.hold(turn, due);
            }
        }
        partition.line_up(id, &mut self.turns);
        if partition.is_gone() {
            self.partitions.remove(&id);
        }
    }

    /// Lets the records whose pause has ended start again. Returns the end of the next pause.
    pub fn retry_due(&mut self, now: Duration) -> Option<Duration> {
        while let Some(&(due, id, offset)) = self.retries.first() {
            if due > now {
                return Some(due);
            }
            self.retries.pop_first();
            if let Some(partition) = self.partitions.get_mut(&id) {
                partition.retry(offset);
                partition.line_up(id, &mut self.turns);
            }
        }
        None
    }

    /// Drops the records of a partition that have not started.
    pub fn revoke(&mut self, id: TopicIdPartition) {
        let Some(partition) = self.partitions.get_mut(&id) else {
            return;
        };
        for (offset, (_, due)) in &partition.waiting {
            if let Some(due) = due {
                self.retries.remove(&(*due, id, *offset));
            }
        }
        partition.revoke();
    }

    /// Forgets a partition, with its results. It may get records again afterwards.
    pub fn lose(&mut self, id: TopicIdPartition) {
        self.revoke(id);
        if let Some(partition) = self.partitions.get_mut(&id) {
            partition.lose();
            if partition.is_gone() {
                self.partitions.remove(&id);
            }
        }
    }

    /// Removes the records with results that no unfinished record precedes, in order for each
    /// partition.
    pub fn take_results(&mut self) -> Vec<T> {
        let mut results = Vec::new();
        for (id, partition) in &mut self.partitions {
            partition.take_results(&mut results);
            partition.line_up(*id, &mut self.turns);
        }
        results
    }

    /// Returns the number of turns that run.
    pub const fn running(&self) -> usize {
        self.running
    }

    /// Returns the number of records that are unfinished, or whose results are kept.
    pub fn unfinished(&self) -> usize {
        self.partitions.values().map(|partition| partition.count).sum()
    }

    /// Returns the first record of each running turn, with the turn's start.
    pub fn turns(&self) -> impl Iterator<Item = (TopicIdPartition, Offset, Duration)> {
        self.partitions.iter().flat_map(|(id, partition)| {
            partition
                .running
                .iter()
                .map(|turn| (*id, turn.offset, turn.started))
        })
    }

    /// Returns the records that wait after a failure, each with true if it will be retried.
    pub fn failed(&self) -> impl Iterator<Item = (&Job<T>, bool)> {
        let waiting = self
            .partitions
            .values()
            .flat_map(|partition| partition.waiting.values());
        waiting.map(|(job, due)| (job, due.is_some()))
    }

    /// Returns the unfinished record that has been here longest, with the time of its arrival.
    pub fn oldest(&self) -> Option<(TopicIdPartition, Offset, Duration)> {
        let firsts = self.partitions.iter().filter_map(|(id, partition)| {
            let (offset, since) = partition.first_unfinished()?;
            Some((*id, offset, since))
        });
        firsts.min_by_key(|(.., since)| *since)
    }

    /// Returns the values of all records that do not run.
    pub fn idle_values(&mut self) -> impl Iterator<Item = &mut T> {
        self.partitions.values_mut().flat_map(Partition::idle_values)
    }
}

fn window(settings: &Settings) -> usize {
    let running = settings.concurrency.max(settings.max_batch);
    MIN_WINDOW.max(running.saturating_mul(4))
}

/// Returns the pause before a retry. Its last quarter varies with the offset, so that records which
/// failed together do not all come back at once.
fn pause<T>(settings: &Settings, job: &Job<T>) -> Duration {
    let factor = 1_u32.checked_shl(job.failures - 1).unwrap_or(u32::MAX);
    let pause = settings
        .first_pause
        .saturating_mul(factor)
        .min(settings.max_pause);
    let spread = (job.offset.0 % 64) as u32;
    pause
        .saturating_sub(pause / 256 * spread)
        .max(settings.first_pause)
}
