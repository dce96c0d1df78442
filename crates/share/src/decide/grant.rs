//! Hands out records. A request only makes its worker wait. All workers that can be served then get
//! their records in one decision, and so with one write.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Unbounded};
use std::time::Duration;

use tidelog_cluster::queue::QueueSettings;
use tidelog_types::mutant::{self, Mutant};
use tidelog_types::{Offset, Refusal, TopicIdPartition};

use super::decision::{Builder, Note};
use crate::command::{Acquire, AcquiredRange, Handout, Reply};
use crate::ids::{RequestId, SessionId, Span};
use crate::limits::{MAX_ACQUIRED_RECORDS, MAX_LOCK, STEP_ENTRIES};
use crate::partition::Partition;
use crate::record::{State, Visibility};
use crate::refusals;
use crate::report::Hindrance;
use crate::waiters::Waiter;

/// The records that one partition can still give in this decision.
struct Supply<'a> {
    id: TopicIdPartition,
    partition: &'a Partition,
    /// Number of locks that may still be taken.
    locks: u64,
    /// False if the list is too full for first deliveries.
    gives_fresh: bool,
    /// Offsets below these are taken, or left to the next decision.
    next: Offset,
    next_last_chance: Offset,
}

impl<'a> Supply<'a> {
    /// Returns the lowest records of `keys` that lie in `wanted`, from `next` on.
    fn lowest(&self, keys: &BTreeSet<Offset>, next: Offset, wanted: Span) -> Option<(Span, &'a State)> {
        let wanted = wanted
            .overlap(Span::new(next, Offset::MAX))
            .filter(|_| self.locks > 0)?;
        let (span, state) = self.partition.list.get(*keys.range(wanted.first..).next()?);
        Some((span.overlap(wanted)?, state))
    }

    fn next_records(&self, wanted: Span) -> Option<(Span, &'a State)> {
        let index = self.partition.list.index();
        let fresh = self
            .lowest(&index.fresh, self.next, wanted)
            .filter(|_| self.gives_fresh);
        let repeats = self.lowest(&index.repeats, self.next, wanted);
        fresh.into_iter().chain(repeats).min_by_key(|(span, _)| *span)
    }

    fn next_last_chance(&self, wanted: Span) -> Option<(Span, &'a State)> {
        self.lowest(
            &self.partition.list.index().last_chances,
            self.next_last_chance,
            wanted,
        )
    }

    fn is_empty(&self) -> bool {
        self.next_records(Span::ALL).is_none() && self.next_last_chance(Span::ALL).is_none()
    }
}

/// Returns the offsets of a partition that a request may get.
fn wanted(acquire: &Acquire, partition: TopicIdPartition) -> Option<Span> {
    let Some(only) = &acquire.only else {
        return Some(Span::ALL);
    };
    let found = only.binary_search_by_key(&partition, |(id, _)| *id);
    found.ok().map(|index| only[index].1)
}

/// Returns the first supply that has a last repetition for this request.
fn last_chance_for<'a>(supplies: &[Supply<'a>], acquire: &Acquire) -> Option<(usize, Span, &'a State)> {
    supplies.iter().enumerate().find_map(|(index, supply)| {
        let (span, state) = supply.next_last_chance(wanted(acquire, supply.id)?)?;
        Some((index, span.take(1), state))
    })
}

impl<'a> Builder<'a> {
    /// Repeats an earlier hand-out (S9), or lets the worker wait.
    pub(super) fn acquire(
        &mut self,
        settings: &QueueSettings,
        request: RequestId,
        acquire: &Acquire,
    ) -> Result<Option<Reply>, Refusal> {
        let (queue, at) = (self.context.queue, self.context.at);
        if queue.resumed.contains(&acquire.session)
            && acquire.only.as_ref().is_none_or(|only| !only.is_empty())
        {
            return Err(refusals::resumed());
        }
        self.end_wait(settings, acquire.session);
        let ranges = self.repeat(settings, acquire);
        if !ranges.is_empty() {
            self.note(Note::Name(acquire.session, acquire.worker.clone()));
            return Ok(Some(self.acquired(settings, acquire, ranges)));
        }
        if queue.waiters.count() >= at.limits.waiters {
            return Err(refusals::too_many_waiters(at.limits.waiters));
        }
        self.note(Note::Wait(Box::new(Waiter {
            request,
            acquire: acquire.clone(),
            deadline: at.now.monotonic + acquire.wait.min(MAX_LOCK),
        })));
        Ok(None)
    }

    /// Returns the records that the request has got already. Their locks begin again, because the
    /// worker is only about to see them.
    fn repeat(&mut self, settings: &QueueSettings, acquire: &Acquire) -> Vec<AcquiredRange> {
        let mut ranges = Vec::new();
        if mutant::is_on(Mutant::GrantTwice) {
            return ranges;
        }
        let lock = Visibility::after(acquire.lock.unwrap_or(settings.lock), self.context.at.now);
        for (id, partition) in &self.context.queue.partitions {
            let bounds = partition.bounds.filter(|bounds| bounds.start < bounds.end);
            let valid = bounds.map(|bounds| Span::new(bounds.start, bounds.end - 1));
            let held = partition.list.held_by(acquire.session, acquire.grant);
            for (span, state) in held.filter_map(|(span, state)| Some((span.overlap(valid?)?, state))) {
                if lock.monotonic > state.visible.monotonic {
                    let visible = lock;
                    self.list(*id).set(
                        span,
                        Some(State {
                            visible,
                            ..state.clone()
                        }),
                    );
                }
                ranges.push(AcquiredRange {
                    partition: *id,
                    span,
                    delivery: state.deliveries,
                });
            }
        }
        ranges
    }

    /// Ends a session's wait, if it has one, with an empty reply.
    pub(super) fn end_wait(&mut self, settings: &QueueSettings, session: SessionId) {
        if let Some(waiter) = self.context.queue.waiters.get(session) {
            let reply = self.acquired(settings, &waiter.acquire, Vec::new());
            self.respond_to(waiter, Ok(reply));
        }
    }

    fn respond_to(&mut self, waiter: &Waiter, reply: Result<Reply, Refusal>) {
        self.reply(waiter.request, reply);
        self.note(Note::EndWait(waiter.acquire.session));
    }

    fn acquired(&self, settings: &QueueSettings, acquire: &Acquire, ranges: Vec<AcquiredRange>) -> Reply {
        let partitions = self.context.queue.partitions.iter();
        let partitions = partitions.take_while(|_| ranges.is_empty());
        let hindrance = partitions
            .filter(|(id, _)| wanted(acquire, **id).is_some())
            .find_map(|(id, partition)| {
                let hindrance = partition.hindrance(settings, self.context.at.max_entries)?;
                (!matches!(hindrance, Hindrance::DeadLettersStuck(_))).then_some((*id, hindrance))
            });
        Reply::Handout(Handout {
            epoch: self.context.epoch,
            lock: acquire.lock.unwrap_or(settings.lock),
            ranges,
            hindrance,
        })
    }

    /// Gives records to waiting workers. If there are none to give, ends the waits that are over.
    pub(super) fn serve_waiters(&mut self) {
        let (queue, now) = (self.context.queue, self.context.at.now.monotonic);
        let is_unwritable = queue.unwritable_until.is_some_and(|until| until > now);
        let Some(settings) = self.settings().filter(|_| !is_unwritable) else {
            if is_unwritable {
                for waiter in queue.waiters.overdue(now) {
                    self.respond_to(waiter, Err(refusals::cannot_lock()));
                }
            } else {
                for waiter in queue.waiters.iter() {
                    self.respond_to(waiter, Err(refusals::unknown_queue()));
                }
            }
            return;
        };
        if self.hand_out(settings) {
            return;
        }
        self.note(Note::NothingToGrant);
        let caught_up = queue.waiters.catching_up();
        let caught_up =
            caught_up.filter(|waiter| waiter.deadline > now && self.has_caught_up(&waiter.acquire));
        let ended: Vec<_> = caught_up.chain(queue.waiters.overdue(now)).collect();
        for waiter in ended {
            self.end_wait(settings, waiter.acquire.session);
        }
    }

    /// True if no scan is to be expected for the records that the request knows of (S11).
    fn has_caught_up(&self, acquire: &Acquire) -> bool {
        let at = self.context.at;
        acquire.catch_up.iter().flatten().all(|(id, end)| {
            self.partition(*id).is_none_or(|partition| {
                partition.bounds.is_some_and(|bounds| bounds.end >= *end)
                    || !partition.is_usable()
                    || !partition.wants_records(at.limits, at.max_entries)
            })
        })
    }

    /// Returns true if any worker got records.
    fn hand_out(&mut self, settings: &QueueSettings) -> bool {
        let queue = self.context.queue;
        let mut supplies = self.supplies(settings);
        let (loads, draining) = self.loads(&supplies);
        let mut entries = 0;
        for waiter in queue.waiters.iter() {
            supplies.retain(|supply| !supply.is_empty());
            if supplies.is_empty() || entries >= STEP_ENTRIES {
                break;
            }
            let (acquire, session) = (&waiter.acquire, waiter.acquire.session);
            let mut lists = queue.partitions.values().map(|partition| &partition.list);
            if lists.any(|list| list.holds_last_chance(session)) {
                continue;
            }
            let lock = acquire.lock.unwrap_or(settings.lock);
            let ranges = match last_chance_for(&supplies, acquire) {
                Some((index, span, state)) if loads.get(&session) == Some(&0) => {
                    let supply = &mut supplies[index];
                    supply.next_last_chance = span.last.next();
                    vec![self.lock(supply, (span, state), acquire, lock)]
                }
                Some(_) if draining == Some(session) => continue,
                _ => self.fill(&mut supplies, acquire, lock),
            };
            if !ranges.is_empty() {
                entries += ranges.len();
                let reply = self.acquired(settings, acquire, ranges);
                self.respond_to(waiter, Ok(reply));
            }
        }
        entries > 0
    }

    /// Returns the partitions that have records to give, beginning with the one whose turn it is.
    fn supplies(&self, settings: &QueueSettings) -> Vec<Supply<'a>> {
        let (partitions, turn) = (&self.context.queue.partitions, self.context.queue.turn);
        let later = partitions.range((turn.map_or(Unbounded, Excluded), Unbounded));
        let earlier = partitions
            .iter()
            .take_while(|(id, _)| turn.is_some_and(|turn| **id <= turn));
        let supply = |(id, partition): (&TopicIdPartition, &'a Partition)| {
            let counts = partition.list.index().counts;
            let gives = counts.available > 0 && partition.is_usable() && partition.unread_until.is_none();
            gives.then(|| Supply {
                id: *id,
                partition,
                locks: u64::from(settings.max_locks).saturating_sub(counts.acquired),
                gives_fresh: partition.list.entries().len() < 2 * self.context.at.limits.list_entries,
                next: Offset::ZERO,
                next_last_chance: Offset::ZERO,
            })
        };
        later.chain(earlier).filter_map(supply).collect()
    }

    /// Returns how many records each waiter holds that could take a last repetition. If all hold
    /// some, also returns the one that holds fewest: it gets nothing until it is empty (S4).
    fn loads(&self, supplies: &[Supply<'a>]) -> (BTreeMap<SessionId, u64>, Option<SessionId>) {
        if supplies
            .iter()
            .all(|supply| supply.next_last_chance(Span::ALL).is_none())
        {
            return (BTreeMap::new(), None);
        }
        let (queue, now) = (self.context.queue, self.context.at.now.monotonic);
        let acquires = queue.waiters.iter().map(|waiter| &waiter.acquire);
        let loads: BTreeMap<_, _> = acquires
            .filter(|acquire| last_chance_for(supplies, acquire).is_some())
            .map(|acquire| (acquire.session, queue.acquired_by(acquire.session, now)))
            .collect();
        let fewest = loads.iter().min_by_key(|(_, load)| **load);
        let draining = fewest.filter(|(_, load)| **load > 0).map(|(session, _)| *session);
        (loads, draining)
    }

    /// Takes records from as few partitions as possible, and moves those to the end of the line.
    fn fill(&mut self, supplies: &mut [Supply<'a>], acquire: &Acquire, lock: Duration) -> Vec<AcquiredRange> {
        let mut left = u64::from(acquire.max_records.clamp(1, MAX_ACQUIRED_RECORDS));
        let (mut ranges, mut used) = (Vec::new(), 0);
        for (index, supply) in supplies.iter_mut().enumerate() {
            let Some(wanted) = wanted(acquire, supply.id) else {
                continue;
            };
            while left > 0
                && let Some((span, state)) = supply.next_records(wanted)
            {
                let span = span.take(left.min(supply.locks));
                (left, supply.next, used) = (left - span.count(), span.last.next(), index + 1);
                ranges.push(self.lock(supply, (span, state), acquire, lock));
            }
            if left == 0 {
                break;
            }
        }
        if let Some(last) = ranges.last() {
            self.note(Note::Turn(last.partition));
        }
        supplies.rotate_left(used);
        ranges
    }

    fn lock(
        &mut self,
        supply: &mut Supply<'a>,
        (span, state): (Span, &State),
        acquire: &Acquire,
        lock: Duration,
    ) -> AcquiredRange {
        let now = self.context.at.now;
        let state = State {
            visible: Visibility::after(lock, now),
            deliveries: state.deliveries.saturating_add(1),
            first_delivery_ms: match state.deliveries {
                0 => now.wall_ms,
                _ => state.first_delivery_ms,
            },
            grant: Some(acquire.grant),
            holder: Some(acquire.session),
            ..state.clone()
        };
        let (partition, delivery) = (supply.id, state.deliveries);
        self.list(partition).set(span, Some(state));
        supply.locks -= span.count();
        self.totals.deliveries += span.count();
        AcquiredRange {
            partition,
            span,
            delivery,
        }
    }
}
