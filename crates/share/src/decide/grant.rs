//! Hands out records. A request only makes its worker wait. All workers that can be served then get
//! their records in one decision, and so with one write.

use std::collections::BTreeMap;
use std::time::Duration;

use tidelog_cluster::queue::QueueSettings;
use tidelog_types::Refusal;
use tidelog_types::mutant::{self, Mutant};

use super::choose::{Choice, Stock, wanted};
use super::decision::{Builder, Context, Note};
use super::divide::Division;
use crate::command::{Acquire, AcquiredRange, Handout, Reply};
use crate::ids::{RequestId, SessionId, Span};
use crate::limits::{MAX_LOCK, STEP_ENTRIES};
use crate::queue::Queue;
use crate::record::{State, Visibility};
use crate::refusals;
use crate::report::Hindrance;
use crate::waiters::Waiter;

impl Builder<'_> {
    /// Repeats an earlier hand-out (W9), or lets the worker wait.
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
        self.note(Note::Credit(acquire.session, acquire.credit));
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
            let held = held.filter(|(span, state)| !partition.list.is_overtaken(*span, state));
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
                    first_delivery_ms: state.first_delivery_ms,
                    rank: 0,
                    scan_epoch: partition.scan_epoch(),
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
                let hindrance = self.context.hindrance(partition, settings)?;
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
        if !queue.is_ending() && self.hand_out(settings) {
            return;
        }
        self.note(Note::NothingToGrant);
        // A caller that has caught up must not see the records that are about to be pushed out.
        let is_settled = queue.surplus().is_none();
        let caught_up = queue.waiters.catching_up().take_while(|_| is_settled);
        let caught_up =
            caught_up.filter(|waiter| waiter.deadline > now && self.has_caught_up(settings, &waiter.acquire));
        let dismissed = queue.waiters.iter().take_while(|_| queue.is_ending());
        let dismissed = dismissed.filter(|waiter| waiter.deadline > now && waiter.acquire.catch_up.is_none());
        let ended: Vec<_> = caught_up
            .chain(dismissed)
            .chain(queue.waiters.overdue(now))
            .collect();
        for waiter in ended {
            self.end_wait(settings, waiter.acquire.session);
        }
    }

    /// True if no scan is to be expected for the records that the request knows of (W11).
    fn has_caught_up(&self, settings: &QueueSettings, acquire: &Acquire) -> bool {
        let at = self.context.at;
        acquire.catch_up.iter().flatten().all(|(id, end)| {
            self.partition(*id).is_none_or(|partition| {
                partition.bounds.is_some_and(|bounds| bounds.end >= *end)
                    || !partition.is_usable()
                    || !at.ahead.wants_records(partition, settings)
            })
        })
    }

    /// Returns true if any worker got records.
    fn hand_out(&mut self, settings: &QueueSettings) -> bool {
        let queue = self.context.queue;
        let mut stock = Stock::new(
            queue,
            settings,
            self.context.at.limits,
            self.context.at.ahead.max_resting(),
        );
        if stock.is_used_up() {
            return false;
        }
        let (loads, draining) = loads(queue, &stock);
        let (mut division, mut entries) = (Division::new(queue), 0);
        for waiter in queue.waiters.iter() {
            if stock.is_used_up() || entries >= STEP_ENTRIES {
                break;
            }
            let (acquire, session) = (&waiter.acquire, waiter.acquire.session);
            let mut lists = queue.partitions.values().map(|partition| &partition.list);
            let quota = division.quota(acquire);
            if quota == 0 || (!acquire.is_amqp() && lists.any(|list| list.holds_last_chance(session))) {
                continue;
            }
            let lock = acquire.lock.unwrap_or(settings.lock);
            let is_free = !acquire.is_amqp() && loads.get(&session) == Some(&0);
            let chosen = match is_free.then(|| stock.take_last_chance(acquire)).flatten() {
                Some(alone) => vec![alone],
                None if draining == Some(session) && stock.has_last_chance_for(acquire) => continue,
                None => stock.take(acquire, quota),
            };
            let ranges: Vec<_> = chosen
                .iter()
                .map(|choice| self.lock(choice, acquire, lock))
                .collect();
            if !ranges.is_empty() {
                entries += ranges.len();
                division.note_taken(acquire, ranges.iter().map(|range| range.span.count()).sum());
                self.note(Note::HandOut(session));
                let reply = self.acquired(settings, acquire, ranges);
                self.respond_to(waiter, Ok(reply));
            }
        }
        for (session, records) in division.rest().take_while(|_| entries > 0) {
            self.note(Note::Keep(session, records));
        }
        if let Some(partition) = stock.turn {
            self.note(Note::Turn(partition, stock.streak.unwrap_or(0)));
        }
        if settings.ranking.tenant.is_some() {
            self.note(Note::Served(stock.served));
        }
        entries > 0
    }

    fn lock(&mut self, choice: &Choice<'_>, acquire: &Acquire, lock: Duration) -> AcquiredRange {
        let (
            &Choice {
                partition,
                span,
                state,
                rank,
            },
            now,
        ) = (choice, self.context.at.now);
        let state = State {
            visible: Visibility::after(lock, now),
            deliveries: state.deliveries.saturating_add(1),
            first_delivery_ms: match state.deliveries {
                0 => now.wall_ms,
                _ => state.first_delivery_ms,
            },
            grant: Some(acquire.grant),
            holder: Some(acquire.session),
            actor: acquire.actor.clone(),
            ..state.clone()
        };
        let (delivery, first_delivery_ms) = (state.deliveries, state.first_delivery_ms);
        self.list(partition).set(span, Some(state));
        self.count_delivered(partition, span, choice.state);
        AcquiredRange {
            partition,
            span,
            delivery,
            first_delivery_ms,
            rank,
            scan_epoch: self.context.queue.partitions[&partition].scan_epoch(),
        }
    }
}

/// Returns how many records each waiter holds that could take a last repetition. If all hold
/// some, also returns the one that holds fewest: it gets nothing until it is empty (W4).
fn loads(queue: &Queue, stock: &Stock<'_>) -> (BTreeMap<SessionId, u64>, Option<SessionId>) {
    if !stock.has_last_chances() {
        return (BTreeMap::new(), None);
    }
    let load = |acquire: &Acquire| {
        if acquire.is_amqp() {
            0
        } else {
            queue.acquired_by(acquire.session)
        }
    };
    let acquires = queue.waiters.iter().map(|waiter| &waiter.acquire);
    let loads: BTreeMap<_, _> = acquires
        .filter(|acquire| stock.has_last_chance_for(acquire))
        .map(|acquire| (acquire.session, load(acquire)))
        .collect();
    let fewest = loads.iter().min_by_key(|(_, load)| **load);
    let draining = fewest.filter(|(_, load)| **load > 0).map(|(session, _)| *session);
    (loads, draining)
}

/// Returns the session that gets no records until it holds none (W4).
pub(super) fn draining(context: &Context<'_>, settings: &QueueSettings) -> Option<SessionId> {
    let (queue, at) = (context.queue, context.at);
    loads(
        queue,
        &Stock::new(queue, settings, at.limits, at.ahead.max_resting()),
    )
    .1
}
