//! Workers' verdicts on their records, and the end of their sessions.

use std::collections::BTreeSet;
use std::num::NonZeroU64;
use std::sync::Arc;
use std::time::Duration;

use tidelog_cluster::queue::QueueSettings;
use tidelog_types::mutant::{self, Mutant};
use tidelog_types::{Offset, Refusal, TopicIdPartition};

use super::decision::{Builder, Exit, Note, PartitionNote};
use crate::command::{Acknowledgement, Outcome};
use crate::ids::{SessionId, Span};
use crate::index::Rules;
use crate::limits::{MAX_ACKNOWLEDGED_RECORDS, MAX_HELD_RECEIPTS, UNREADABLE_PAUSE};
use crate::record::{Comeback, DeadCause, Duty, State, Visibility};
use crate::refusals::{self, stale};

impl Builder<'_> {
    /// Returns the acknowledgements that failed, by index.
    pub(super) fn acknowledge(
        &mut self,
        settings: &QueueSettings,
        all: &[Acknowledgement],
    ) -> Vec<(u32, Refusal)> {
        let mut left = MAX_ACKNOWLEDGED_RECORDS;
        let results = all.iter().map(|one| {
            let further = one.span.last.0.checked_sub(one.span.first.0);
            left -= 1 + further
                .filter(|further| *further < left)
                .ok_or_else(refusals::bad_range)?;
            self.acknowledge_one(settings, one)
        });
        let failures = (0..).zip(results);
        failures
            .filter_map(|(index, result)| Some((index, result.err()?)))
            .collect()
    }

    /// Gives the outcome to all records of the acknowledgement, or to none.
    fn acknowledge_one(&mut self, settings: &QueueSettings, one: &Acknowledgement) -> Result<(), Refusal> {
        if one.epoch > self.context.epoch {
            return Err(refusals::moved());
        }
        let bounds = self
            .partition(one.partition)
            .and_then(|partition| partition.bounds);
        let one = &self.without_lost_tail(one);
        let Some(bounds) = bounds.filter(|bounds| one.span.last < bounds.end) else {
            return Err(stale(one.span.last, "was never delivered by this queue"));
        };
        let live = one.span.overlap(Span::new(bounds.start, Offset::MAX));
        let open = live.map_or_default(|live| self.list(one.partition).within(live));
        let accepts = matches!(one.outcome, Outcome::Accept | Outcome::Delete);
        let finishes = accepts || one.outcome == Outcome::Missing;
        if !finishes && open.iter().map(|(span, _)| span.count()).sum::<u64>() < one.span.count() {
            return Err(stale(one.span.first, "was already acknowledged or deleted"));
        }
        let mut changing = Vec::with_capacity(open.len());
        let (list, renews) = (
            &self.context.queue.partitions[&one.partition].list,
            matches!(one.outcome, Outcome::Renew { .. }),
        );
        for (span, state) in open {
            // An accepted record would not come again after the older one that is being repeated.
            let needs_order = renews || accepts;
            if needs_order && !state.is_acquired(list.index().now) && list.is_overtaken(span, &state) {
                // The worker now forgets it, so a resumption would take it for one it never saw.
                if !renews && is_to_change(one, span, &state) == Ok(true) {
                    let (delay, reason) = (None, None);
                    let release = Outcome::Release { delay, reason };
                    self.apply_outcome(settings, one.partition, span, state, &release);
                }
                return Err(stale(
                    span.first,
                    "lost its lock, and now waits for another record with the same key",
                ));
            }
            if is_to_change(one, span, &state)? {
                changing.push((span, state));
            }
        }
        let releases = self.context.at.is_level_seven
            && matches!(one.outcome, Outcome::Release { .. } | Outcome::Requeue);
        for (span, mut state) in changing {
            if let Some(session) = state.holder.filter(|_| !renews) {
                state.releases = state.releases.saturating_add(releases.into());
                self.note(Note::Verdict(session));
            }
            self.apply_outcome(settings, one.partition, span, state, &one.outcome);
        }
        Ok(())
    }

    /// A new leader may lack the last records of a hand-out (W13). The others must still go back.
    fn without_lost_tail(&mut self, one: &Acknowledgement) -> Acknowledgement {
        let mut rest = one.clone();
        if matches!(one.outcome, Outcome::Unused | Outcome::Unread)
            && let Some(bounds) = self
                .partition(one.partition)
                .and_then(|partition| partition.bounds)
        {
            let mut open = self.list(one.partition).within(one.span).into_iter();
            if let Some((span, _)) =
                open.rfind(|(span, state)| span.first < bounds.end && state.grant == Some(one.grant))
            {
                rest.span.last = span.last.min(bounds.end - 1);
            }
        }
        rest
    }

    pub(super) fn apply_outcome(
        &mut self,
        settings: &QueueSettings,
        partition: TopicIdPartition,
        span: Span,
        mut state: State,
        outcome: &Outcome,
    ) {
        let now = self.context.at.now;
        match outcome {
            Outcome::Accept | Outcome::Delete => return self.finish(partition, span, &state, Exit::Accept),
            Outcome::Missing => return self.finish(partition, span, &state, self.missing(partition)),
            Outcome::Release { delay, reason } => {
                self.release(
                    settings,
                    (partition, span),
                    &mut state,
                    (*delay, reason.as_ref()),
                    Offset::ZERO,
                );
            }
            Outcome::Requeue => {
                let bounds = self.partition(partition).and_then(|own| own.bounds);
                let behind = bounds
                    .filter(|_| settings.delivery_limit.is_none())
                    .map_or(Offset::ZERO, |own| own.end);
                self.release(
                    settings,
                    (partition, span),
                    &mut state,
                    (Some(Duration::ZERO), None),
                    behind,
                );
            }
            Outcome::Reject { reason } => {
                self.totals.rejected += span.count();
                give_back(&mut state, reason.as_ref());
                self.mark_dead(partition, span, &mut state, DeadCause::Rejected);
            }
            // The back-off counts from the end of the lock.
            Outcome::Renew {
                lock: Some(Duration::ZERO),
            } if !settings.backoff.is_zero() => state.visible = Visibility::now(now),
            Outcome::Renew { lock } => state.visible = Visibility::after(lock.unwrap_or(settings.lock), now),
            Outcome::Unused | Outcome::Unread => {
                give_back(&mut state, None);
                (state.grant, state.dead, state.duty) = (None, None, Duty::None);
                state.deliveries = state.deliveries.saturating_sub(1);
                if state.deliveries == 0 {
                    state.first_delivery_ms = 0;
                }
                if *outcome == Outcome::Unread {
                    let until = now.monotonic + UNREADABLE_PAUSE;
                    self.note_partition(partition, PartitionNote::UnreadUntil(until));
                }
            }
        }
        self.list(partition).set(span, Some(state));
    }

    fn release(
        &mut self,
        settings: &QueueSettings,
        (partition, span): (TopicIdPartition, Span),
        state: &mut State,
        (delay, reason): (Option<Duration>, Option<&Arc<str>>),
        behind: Offset,
    ) {
        self.totals.flow.released += state.holder.map_or(0, |_| span.count());
        give_back(state, reason);
        if settings
            .delivery_limit
            .is_some_and(|limit| state.deliveries >= limit)
        {
            return self.mark_dead(partition, span, state, DeadCause::DeliveryLimit);
        }
        let delay = delay.unwrap_or_else(|| Rules::of(settings).backoff(state.deliveries));
        state.visible = Visibility::after(delay, self.context.at.now);
        let number = NonZeroU64::new(self.context.queue.totals.flow.released + self.totals.flow.released);
        state.comeback = number
            .filter(|_| settings.ranking.is_quorum)
            .map(|number| Comeback { behind, number });
    }

    /// Ends a session, and returns the number of records that moved to the new one.
    pub(super) fn resume(
        &mut self,
        settings: &QueueSettings,
        old: SessionId,
        new: Option<SessionId>,
        held: &[(TopicIdPartition, Offset)],
    ) -> u64 {
        let queue = self.context.queue;
        self.end_wait(settings, old);
        self.note(Note::Credit(old, None));
        if new.is_some() {
            self.note(Note::Resumed(old));
        }
        if let (Some(new), Some(name)) = (new, queue.names.get(&old)) {
            self.note(Note::Name(new, Arc::clone(name)));
        }
        let held: BTreeSet<_> = held.iter().copied().take(MAX_HELD_RECEIPTS).collect();
        let rest = match new {
            Some(_) => Outcome::Unused,
            None => Outcome::Release {
                delay: None,
                reason: Some("the worker's connection was lost".into()),
            },
        };
        let is_namesake = |session: &SessionId| queue.names.get(session) == queue.names.get(&old);
        let namesakes = queue.names.keys().copied().filter(is_namesake);
        let sessions: Vec<_> = if new.is_none() && mutant::is_on(Mutant::ReleaseByMember) {
            namesakes.map(|session| session..=session).collect()
        } else {
            vec![old.ended_by(new)]
        };
        let entries = queue.partitions.iter().flat_map(|(id, partition)| {
            let entries = sessions
                .iter()
                .flat_map(|sessions| partition.list.held_by_any(sessions.clone()));
            entries.map(|(span, state)| (*id, span, state))
        });
        let mut entries = entries.peekable();
        if entries.peek().is_none() {
            // A deposed coordinator does not know its successor's grants, and must not answer.
            let mut partitions = queue.partitions.iter();
            if let Some((id, bounds)) = partitions.find_map(|(id, own)| Some((*id, own.bounds?))) {
                self.set_bounds(id, bounds);
            }
        }
        let mut moved = 0;
        // The locks of any further entries end by themselves.
        for (id, span, state) in entries.take(MAX_HELD_RECEIPTS) {
            let kept = held
                .range((id, span.first)..=(id, span.last))
                .filter(|_| new.is_some());
            let mut next = span.first;
            for offset in kept.map(|(_, offset)| *offset) {
                if next < offset {
                    self.apply_outcome(settings, id, Span::new(next, offset - 1), state.clone(), &rest);
                }
                let holder = new;
                self.list(id).set(
                    Span::of(offset),
                    Some(State {
                        holder,
                        ..state.clone()
                    }),
                );
                (next, moved) = (offset.next(), moved + 1);
            }
            if next <= span.last {
                self.apply_outcome(settings, id, Span::new(next, span.last), state.clone(), &rest);
            }
        }
        moved
    }
}

/// Checks a receipt against the record's state (W2). Returns false for a repetition of an
/// acknowledgement that has taken effect.
fn is_to_change(one: &Acknowledgement, span: Span, state: &State) -> Result<bool, Refusal> {
    if one.outcome == Outcome::Delete && state.deliveries > 0 && state.labels.key.is_none() {
        return Ok(true);
    }
    let is_own =
        state.grant == Some(one.grant) || (mutant::is_on(Mutant::ReceiptByCount) && state.deliveries == 1);
    if !is_own {
        return Err(stale(
            span.first,
            "has since been released, or delivered to another worker",
        ));
    }
    match (&one.outcome, state.holder, state.dead) {
        // The session's end may have released the record, and knew of no delay.
        (
            Outcome::Release {
                delay: Some(delay), ..
            },
            None,
            None,
        ) if !delay.is_zero() => Ok(true),
        (
            Outcome::Release { .. } | Outcome::Requeue,
            None,
            None | Some(DeadCause::DeliveryLimit | DeadCause::Expired | DeadCause::Overflow),
        )
        | (Outcome::Reject { .. }, None, Some(DeadCause::Rejected)) => Ok(false),
        (_, None, _) => Err(stale(span.first, "was already released or rejected")),
        (Outcome::Release { .. } | Outcome::Requeue | Outcome::Renew { .. }, Some(_), Some(_)) => {
            Err(stale(span.first, "became a dead letter when its lock expired"))
        }
        _ => Ok(true),
    }
}

fn give_back(state: &mut State, reason: Option<&Arc<str>>) {
    (state.holder, state.actor, state.visible) = (None, None, Visibility::default());
    if let Some(reason) = reason {
        state.reason = Some(Arc::clone(reason));
    }
}
