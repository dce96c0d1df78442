//! The unfinished records of a group's runner. [`tidelog_member::scheduler`] has the rules.
//!
//! The runner's own future takes records in, and a fixed number of workers take turns out. A worker
//! that ends a turn starts the next one under the same lock, so a record costs no task and no
//! wake-up. While handlers are quick, one worker also takes the records in, a few at a time, so
//! that they stay in its core's cache. The pool's lock comes before the consumer's.

use std::collections::BTreeMap;
use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tidelog_member::quick_map::QuickMap;
use tidelog_member::scheduler::{Job, Order, Outcome, Scheduler, Settings, Turn};
use tidelog_types::{Offset, PartitionIndex, TopicIdPartition, TopicName};
use tokio::sync::Notify;
use tokio::time::Instant;

use super::call::Limits;
use super::monitor::{Stats, Warnings};
use crate::consumer::{Feed, SlotId, Status, decoded_bytes};
use crate::error::{Error, Result};
use crate::grant::{Grant, Ticket};
use crate::record::{ConsumedRecord, Record};

/// Maximum number of records that come in while the lock is held.
const MAX_INTAKE: usize = 1024;
/// Number of records that come in at once while handlers are quick.
const QUICK_INTAKE: usize = 32;
/// Maximum number of records whose refused outputs are remembered.
const MAX_REFUSED: usize = 10_000;
/// A record pins its whole batch. So it is copied once it has waited while this much has come in.
const PINNED_BYTES: usize = 16 * 1024 * 1024;
/// A handler that ends within this time is not worth waking another worker.
const QUICK: Duration = Duration::from_micros(8);
/// A turn that has run this long at a tick no longer keeps the other workers idle.
const BLOCKING: Duration = Duration::from_millis(1);

/// The fate of a group's record that has failed permanently, if there are no dead letters.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum GiveUp {
    /// The record stays unfinished, and later ones of its key or ordered partition wait. It is
    /// tried again after a restart.
    #[default]
    Block,
    /// The runner stops in order, and `run` fails.
    Stop,
    /// The record counts as finished, with a warning.
    Skip,
}

#[derive(Debug)]
pub(super) struct Policy {
    pub(super) limits: Limits,
    pub(super) settings: Settings,
    pub(super) max_attempts: Option<u32>,
    pub(super) give_up: GiveUp,
    pub(super) dead_letters: Option<String>,
    pub(super) transactional_id: Option<String>,
}

/// An unfinished record. It is small, because it moves often.
#[derive(Debug)]
pub(super) struct Entry {
    pub(super) record: Arc<ConsumedRecord>,
    pub(super) history: Option<Box<History>>,
    slot: SlotId,
    /// The number of times that [`PINNED_BYTES`] have come in while it waited.
    sweeps: u8,
}

/// The result of a record's last attempt, unless that simply finished it.
#[derive(Debug, Default)]
pub(super) struct History {
    pub(super) outputs: Vec<Record>,
    pub(super) failure: Option<String>,
    /// The number of the handler's attempts, once only the dead letter is retried.
    pub(super) dead_after: Option<u32>,
    /// True if the cluster has refused its outputs, for the reason in `failure`.
    pub(super) is_refused: bool,
    /// True if its dead letter has no room for further headers.
    pub(super) is_bare: bool,
    /// The reason why its dead letter is not stored yet.
    pub(super) letter_failure: Option<Error>,
}

impl Entry {
    pub(super) fn failure(&self) -> Option<&str> {
        self.history.as_ref()?.failure.as_deref()
    }

    /// Copies the record out of its batch.
    fn detach(&mut self) {
        let record = Arc::make_mut(&mut self.record);
        for part in [&mut record.key, &mut record.value].into_iter().flatten() {
            *part = Bytes::copy_from_slice(part);
        }
        record.headers = record.headers.iter().collect();
    }
}

/// A partition from which records have come in.
#[derive(Debug)]
pub(super) struct Source {
    pub(super) topic: TopicName,
    slot: SlotId,
    grant: Arc<Grant>,
    /// Keeps the partition from moving until the scheduler has none of its records.
    hold: Ticket,
    /// The number of ticks for which it has been held back, if it is.
    full_ticks: Option<u8>,
}

#[derive(Debug)]
pub(super) struct State {
    pub(super) scheduler: Scheduler<Entry>,
    pub(super) sources: QuickMap<TopicIdPartition, Source>,
    pub(super) stats: Stats,
    pub(super) warnings: Warnings,
    pub(super) is_stopping: bool,
    /// The error with which the runner ends.
    pub(super) error: Option<Error>,
    /// The start of the first transaction since the last commit, and the latest one's failure.
    pub(super) committing: Option<(Duration, Option<Error>)>,
    /// The records that are read again because their outputs were refused, with the reason.
    refused: BTreeMap<(TopicIdPartition, Offset), String>,
    departures: u64,
    taken_bytes: usize,
    idle_workers: usize,
    is_waking: bool,
    /// The number of the latest turns that were not [`QUICK`].
    slow_turns: u8,
    /// True while a turn runs that has left all others to its worker.
    has_lone_turn: bool,
}

impl State {
    /// One slow turn proves nothing, since it may have included an intake.
    const fn is_quick(&self) -> bool {
        self.slow_turns < 2
    }
}

#[derive(Debug)]
pub(super) struct Pool {
    pub(super) state: Mutex<State>,
    pub(super) feed: Feed,
    pub(super) policy: Policy,
    pub(super) began: Instant,
    keys: RandomState,
    /// Wakes an idle worker.
    pub(super) work: Notify,
    /// Wakes the runner's own future.
    pub(super) news: Notify,
    /// Signals that there may be outputs to commit.
    pub(super) results: Notify,
}

/// The state of a worker.
pub(super) struct Work {
    pub(super) turn: Option<Turn<Entry>>,
    pub(super) outcome: Outcome,
    pub(super) started: Duration,
    /// True if no other worker runs beside this turn, unless it has to wait.
    pub(super) is_lone: bool,
}

impl Pool {
    pub(super) fn new(feed: Feed, policy: Policy) -> Self {
        let state = State {
            scheduler: Scheduler::new(policy.settings),
            sources: QuickMap::default(),
            stats: Stats::default(),
            warnings: Warnings::default(),
            is_stopping: false,
            error: None,
            committing: None,
            refused: BTreeMap::new(),
            departures: 0,
            taken_bytes: 0,
            idle_workers: 0,
            is_waking: false,
            slow_turns: u8::MAX,
            has_lone_turn: false,
        };
        Self {
            state: Mutex::new(state),
            feed,
            policy,
            began: Instant::now(),
            keys: RandomState::new(),
            work: Notify::new(),
            news: Notify::new(),
            results: Notify::new(),
        }
    }

    /// Takes in the records that have room, and lets due retries start. Returns the time at which
    /// to call again without news.
    pub(super) fn take_in(&self, now: Instant) -> Result<Option<Instant>> {
        let (state, time) = (&mut *self.state.lock(), now - self.began);
        let status = self.feed.status([], now);
        self.follow(state, status);
        if state.is_stopping {
            return Ok(None);
        }
        let retry = state.scheduler.retry_due(time).map(|due| self.began + due);
        if state.is_quick() && (state.is_waking || state.has_lone_turn) {
            return Ok(retry);
        }
        let again = self.fill(state, status, now);
        if status.has_lease {
            self.wake(state);
        }
        Ok(again?.into_iter().chain(retry).min())
    }

    fn fill(&self, state: &mut State, status: Status, now: Instant) -> Result<Option<Instant>> {
        state.scheduler.set_partition_count(status.partition_count);
        let limit = if state.is_quick() {
            QUICK_INTAKE
        } else {
            MAX_INTAKE
        };
        let (limit, time) = (limit.max(self.policy.settings.max_batch), now - self.began);
        let again = self
            .feed
            .take(limit, now, |slot, record| self.admit(state, slot, record, time));
        if state.taken_bytes >= PINNED_BYTES {
            state.taken_bytes = 0;
            for entry in state.scheduler.idle_values().filter(|entry| entry.sweeps < 2) {
                entry.sweeps += 1;
                if entry.sweeps == 2 {
                    entry.detach();
                }
            }
        }
        again
    }

    /// Returns false if the record's partition is full now.
    #[inline]
    fn admit(&self, state: &mut State, slot: SlotId, record: ConsumedRecord, time: Duration) -> bool {
        let id = partition_of(&record);
        let source = match state.sources.get_mut(&id) {
            Some(source) if record.ticket.is_of(&source.grant) => source,
            _ => {
                state.scheduler.lose(id);
                let grant = record.ticket.grant().cloned().unwrap_or_default();
                let source = Source {
                    topic: record.topic.clone(),
                    slot,
                    hold: Ticket::holding(&grant),
                    grant,
                    full_ticks: None,
                };
                state.sources.entry(id).insert_entry(source).into_mut()
            }
        };
        let key = record
            .key
            .as_deref()
            .filter(|_| self.policy.settings.order == Order::Key);
        let (key, offset) = (key.map(|key| self.keys.hash_one(key)), Offset(record.offset));
        let bytes = decoded_bytes(&record);
        state.taken_bytes += bytes;
        let entry = Entry {
            record: Arc::new(record),
            history: state.refused.get(&(id, offset)).map(|reason| {
                Box::new(History {
                    failure: Some(reason.clone()),
                    is_refused: true,
                    ..History::default()
                })
            }),
            slot,
            sweeps: 0,
        };
        let has_room = state
            .scheduler
            .admit(id, Job::new(offset, key, bytes, entry, time));
        source.full_ticks = (!has_room).then_some(0);
        has_room
    }

    /// Drops the records of the partitions that are leaving or lost.
    fn follow(&self, state: &mut State, status: Status) {
        if std::mem::replace(&mut state.departures, status.departures) == status.departures {
            return;
        }
        state.sources.retain(|id, source| {
            let is_lost = source.grant.ended.is_cancelled();
            if is_lost {
                state.scheduler.lose(*id);
            } else if source.grant.is_leaving() {
                state.scheduler.revoke(*id);
                self.resume(&state.scheduler, *id, source);
            }
            !is_lost
        });
    }

    /// Notes that a handler is not quick after all, so that others start beside it.
    pub(super) fn spread(&self, state: &mut State) {
        (state.slow_turns, state.has_lone_turn) = (u8::MAX, false);
        self.wake(state);
        self.news.notify_one();
    }

    /// Wakes one more worker, who wakes the next, if there is a turn for it.
    fn wake(&self, state: &mut State) {
        if state.idle_workers > 0 && !state.is_waking && state.scheduler.may_start() {
            (state.is_waking, state.idle_workers) = (true, state.idle_workers - 1);
            self.work.notify_one();
        }
    }

    /// Ends a worker's turn, or notes that it was woken, and gives it the next one. Without a turn,
    /// the worker must wait for [`Self::work`].
    pub(super) fn next(&self, work: &mut Work) {
        let now = Instant::now();
        let (state, time) = (&mut *self.state.lock(), now - self.began);
        let is_finished = work.outcome == Outcome::Finished;
        let finished = work
            .turn
            .iter()
            .filter(|turn| is_finished && state.scheduler.is_current(turn));
        let finished = finished
            .flat_map(Turn::jobs)
            .map(|job| (job.value.slot, job.offset));
        let status = self.feed.status(finished, now);
        self.follow(state, status);
        if let Some(turn) = work.turn.take() {
            state.has_lone_turn &= !work.is_lone;
            if time < work.started + QUICK {
                state.slow_turns = 0;
            } else if state.slow_turns == 1 {
                self.spread(state);
            } else {
                state.slow_turns = state.slow_turns.saturating_add(1);
            }
            self.end(state, turn, work.outcome, time);
        } else {
            state.is_waking = false;
        }
        (work.started, work.is_lone) = (time, state.is_quick());
        let had_turns = state.scheduler.may_start();
        // Beside a quick handler, a second worker would only contend for the lock.
        if !(work.is_lone && state.has_lone_turn) {
            if work.is_lone && status.has_lease && !state.is_stopping && !had_turns {
                let again = self.fill(state, status, now);
                // A partition repeats its error for the runner.
                if again.is_err() || (again != Ok(None) && !state.scheduler.may_start()) {
                    self.news.notify_one();
                }
            }
            work.turn = state.scheduler.start(status.has_lease, time);
        }
        if work.turn.is_none() {
            state.idle_workers += 1;
            // The line may have had only partitions without a record to start.
            if work.is_lone && !state.has_lone_turn && had_turns && status.has_lease {
                self.news.notify_one();
            }
        } else if work.is_lone {
            state.has_lone_turn = true;
        } else {
            self.wake(state);
        }
    }

    #[inline]
    fn end(&self, state: &mut State, mut turn: Turn<Entry>, outcome: Outcome, time: Duration) {
        let (id, entry) = (turn.partition, &mut turn.first.value);
        match outcome {
            Outcome::Finished | Outcome::Kept(_) if entry.failure().is_none() => {
                state.stats.finished += 1 + turn.rest.len() as u64;
            }
            Outcome::Finished | Outcome::Kept(_) => {}
            Outcome::Failed | Outcome::Blocked => {
                if std::mem::replace(&mut entry.sweeps, 2) < 2 {
                    entry.detach();
                }
            }
        }
        state.scheduler.end(turn, outcome, time);
        if matches!(outcome, Outcome::Kept(_)) {
            self.results.notify_one();
        }
        if outcome == Outcome::Failed || state.is_stopping {
            self.news.notify_one();
        }
        if let Some(source) = state.sources.get_mut(&id) {
            self.resume(&state.scheduler, id, source);
        }
    }

    /// Lets a partition move once it is leaving and idle, or else takes more of its records.
    fn resume(&self, scheduler: &Scheduler<Entry>, id: TopicIdPartition, source: &mut Source) {
        if source.grant.is_leaving() {
            if scheduler.is_idle(id) {
                source.hold.release();
            }
        } else if source.full_ticks.take_if(|_| scheduler.wants_more(id)).is_some() {
            self.feed.resume(source.slot);
        }
    }

    /// Resumes the partitions that have room again, and stops fetching those that stay full.
    pub(super) fn tick(&self, state: &mut State) {
        let mut blocked = Vec::new();
        for (id, source) in &mut state.sources {
            self.resume(&state.scheduler, *id, source);
            source.full_ticks = source.full_ticks.map(|ticks| ticks.saturating_add(1));
            blocked.extend((source.full_ticks == Some(4)).then_some(source.slot));
        }
        if !blocked.is_empty() {
            self.feed.pause(blocked);
        }
        // A handler may block its thread without ever waiting.
        let time = self.began.elapsed();
        if state
            .scheduler
            .turns()
            .any(|(.., started)| started + BLOCKING < time)
        {
            self.spread(state);
        }
        self.wake(state);
    }

    /// Removes the records whose outputs can be committed now. Each still holds its partition.
    pub(super) fn take_results(&self) -> Vec<(Entry, Ticket)> {
        let (state, now) = (&mut *self.state.lock(), Instant::now());
        self.follow(state, self.feed.status([], now));
        let held = |entry: Entry| {
            let hold = entry.record.ticket.grant().map_or_default(Ticket::holding);
            (entry, hold)
        };
        let results = state.scheduler.take_results().into_iter().map(held).collect();
        for (id, source) in &mut state.sources {
            self.resume(&state.scheduler, *id, source);
        }
        self.wake(state);
        results
    }

    /// Makes a record fail permanently when it comes again.
    pub(super) fn refuse(&self, record: &ConsumedRecord, reason: String) {
        let refused = &mut self.state.lock().refused;
        if refused.len() >= MAX_REFUSED {
            refused.pop_first();
        }
        refused.insert((partition_of(record), Offset(record.offset)), reason);
    }

    /// Lets no further record start. The first error is the runner's result.
    pub(super) fn stop(&self, error: Option<Error>) {
        let state = &mut *self.state.lock();
        state.is_stopping = true;
        state.error = state.error.take().or(error);
        for id in state.sources.keys() {
            state.scheduler.revoke(*id);
        }
        self.news.notify_one();
    }
}

const fn partition_of(record: &ConsumedRecord) -> TopicIdPartition {
    TopicIdPartition {
        topic_id: record.topic_id,
        partition: PartitionIndex(record.partition),
    }
}
