//! Records that get no further delivery: how they die, where they go, and how they come back.

use std::time::Duration;

use tidelog_types::mutant::{self, Mutant};
use tidelog_types::{ErrorCode, Offset, Refusal, TopicIdPartition};

use super::choose::Stock;
use super::decision::{Builder, Exit, Note, PartitionNote};
use crate::command::{CopyResult, DeadAction, DeadLetter, DeadLetters, Effect};
use crate::drops::DropReason;
use crate::ids::Span;
use crate::labels::Labels;
use crate::limits::STEP_ENTRIES;
use crate::partition::Job;
use crate::record::{DeadCause, Disposition, Duty, REDRIVEN, State, Visibility};

/// Maximum number of records that one job copies.
const COPIES_PER_JOB: usize = 200;
/// Pause after a job that failed for a reason that passes, such as a missing leader.
const RETRY: Duration = Duration::from_secs(1);
/// Pause before a record that the dead-letter topic refused is tried again.
const REFUSED_RETRY: Duration = Duration::from_mins(1);
/// The shortest pause before deferred records are tried again. It grows with their wait.
const DEFERRED_RETRY: Duration = Duration::from_millis(250);
/// Number of dead entries of a partition that keep their own times.
const DISTINCT_DEATHS: usize = 4;

impl<'a> Builder<'a> {
    /// Marks records dead that have used up their deliveries or their time.
    pub(super) fn expire(&mut self, id: TopicIdPartition) {
        let Some(partition) = self.partition(id) else {
            return;
        };
        let (index, now_ms) = (partition.list.index(), self.context.at.now.wall_ms);
        let expired = partition.expired(now_ms).map(|span| (span, DeadCause::Expired));
        let spent = index
            .spent
            .iter()
            .map(|last| (partition.list.get(*last).0, DeadCause::DeliveryLimit));
        for (due, cause) in expired.chain(spent).take(STEP_ENTRIES) {
            // An entry can be both expired and spent, and must count once.
            for (span, mut state) in self.list(id).within(due) {
                self.mark_dead(id, span, &mut state, cause);
                self.set_dead(id, span, state);
            }
        }
    }

    /// Among many dead entries, records that no worker saw join the runs beside them, which then
    /// have their time of death. Otherwise a backlog that expires would fill the list.
    fn set_dead(&mut self, id: TopicIdPartition, mut span: Span, mut state: State) {
        let list = &self.context.queue.partitions[&id].list;
        if state.deliveries == 0 && list.index().dead.len() >= DISTINCT_DEATHS {
            state.expires_at_ms = None;
            let is_alike = |other: &State| {
                *other
                    == State {
                        visible: other.visible,
                        expires_at_ms: other.expires_at_ms,
                        ..state.clone()
                    }
            };
            if let Some((last, before)) = list.entries().range(..span.first).next_back()
                && last.next() == span.first
                && is_alike(&before.state)
            {
                span.first = before.first;
            }
            if let Some((last, after)) = list.entries().range(span.last.next()..).next()
                && after.first == span.last.next()
                && is_alike(&after.state)
            {
                span.last = *last;
            }
        }
        self.list(id).set(span, Some(state));
    }

    pub(super) fn mark_dead(
        &mut self,
        id: TopicIdPartition,
        span: Span,
        state: &mut State,
        cause: DeadCause,
    ) {
        let settings = self.settings().filter(|_| self.context.at.is_level_six);
        state.duty = settings.map_or_default(Duty::of);
        if self.partition(id).is_some_and(|own| own.retries.is_running()) {
            self.note_partition(id, PartitionNote::Died(span));
        }
        if state.dead.replace(cause).is_none() {
            self.totals.flow.dead += span.count();
        }
        state.visible = Visibility::of_death(self.context.at.now);
        state.comeback = None;
    }

    /// Marks the next records dead, as far as they exceed the queue's length (W14).
    pub(super) fn shorten(&mut self, id: TopicIdPartition) {
        let Some((_, mut left)) = self.context.queue.surplus() else {
            return;
        };
        let room = self.context.queue.room();
        let head = self.head(id, room + left.min(STEP_ENTRIES as u64)).into_iter();
        let records: u64 = head.clone().map(|(span, _)| span.count()).sum();
        // The first records are on their way to consumers. The step must still get rid of some.
        let mut spared = room.min(records.saturating_sub(left.min(STEP_ENTRIES as u64)));
        let beyond = head.filter_map(|(whole, state)| {
            let rest = whole.overlap(Span::new(whole.first + spared, Offset::MAX));
            spared = spared.saturating_sub(whole.count());
            Some((rest?, state))
        });
        for (whole, state) in beyond.take(STEP_ENTRIES) {
            let (span, mut state) = (whole.take(left), state.clone());
            self.mark_dead(id, span, &mut state, DeadCause::Overflow);
            self.set_dead(id, span, state);
            left -= span.count();
            if left == 0 {
                break;
            }
        }
    }

    /// Returns at least so many of the records that would go next, or all.
    fn head(&mut self, id: TopicIdPartition, records: u64) -> Vec<(Span, &'a State)> {
        let (queue, limits) = (self.context.queue, self.context.at.limits);
        if let Some(settings) = self.settings().filter(|settings| settings.ranking.is_quorum) {
            let mut stock = Stock::new(queue, settings, limits, usize::MAX);
            if let head @ [_, ..] = &stock.head(id, records)[..] {
                self.note(Note::Turn(id, stock.streak.unwrap_or(0)));
                return head.iter().map(|choice| (choice.span, choice.state)).collect();
            }
        }
        let list = &queue.partitions[&id].list;
        list.index()
            .line
            .head(records as usize)
            .into_iter()
            .map(|last| list.get(last))
            .collect()
    }

    /// Drops the oldest dead records of a full list (W7).
    pub(super) fn make_room(&mut self, id: TopicIdPartition) {
        let step = (self.context.at.limits.list_entries / 100).clamp(1, STEP_ENTRIES);
        let list = &self.context.queue.partitions[&id].list;
        for (span, state) in list.index().dead.iter().take(step).map(|last| list.get(*last)) {
            self.finish(id, span, state, Exit::Drop(DropReason::ListFull));
        }
    }

    pub(super) fn drop_dead(&mut self, id: TopicIdPartition) {
        let list = &self.context.queue.partitions[&id].list;
        for (span, state) in list
            .index()
            .to_drop
            .iter()
            .take(STEP_ENTRIES)
            .map(|last| list.get(*last))
        {
            if mutant::is_on(Mutant::DropUncounted) {
                self.list(id).set(span, None);
                continue;
            }
            let reason = state.dead.map_or(DropReason::Discarded, DropReason::from);
            self.finish(id, span, state, Exit::Drop(reason));
        }
    }

    pub(super) fn revive_spent(&mut self, id: TopicIdPartition) {
        let list = &self.context.queue.partitions[&id].list;
        for last in list.index().to_revive.iter().take(STEP_ENTRIES) {
            let (span, state) = list.get(*last);
            self.revive(id, span, state.labels);
        }
    }

    /// Redrives or discards dead records, and returns their number.
    pub(super) fn change_dead(
        &mut self,
        action: DeadAction,
        only: Option<&[(TopicIdPartition, Span)]>,
    ) -> u64 {
        let partitions = &self.context.queue.partitions;
        let all = || partitions.keys().map(|id| (*id, Span::ALL)).collect();
        let chosen: Vec<_> = only.map_or_else(all, <[_]>::to_vec);
        let dead = chosen.into_iter().filter_map(|(id, wanted)| {
            let partition = partitions
                .get(&id)
                .filter(|partition| !partition.has_void_entries())?;
            let keys = partition.list.index().dead.range(wanted.first..);
            Some(keys.map_while(move |last| Some((id, partition.list.get(*last).0.overlap(wanted)?))))
        });
        let mut records = 0;
        for (id, span) in dead.flatten().take(STEP_ENTRIES) {
            // The request may name a record twice.
            let still_dead = self.list(id).within(span).into_iter();
            for (span, state) in still_dead.filter(|(_, state)| state.dead.is_some()) {
                records += span.count();
                match action {
                    DeadAction::Redrive => self.revive(id, span, state.labels),
                    DeadAction::Discard => self.finish(id, span, &state, Exit::Drop(DropReason::Discarded)),
                }
            }
        }
        records
    }

    /// Opens finished or dead records again. Returns those for which that is impossible, by index.
    pub(super) fn reopen(&mut self, records: &[(TopicIdPartition, Offset, Labels)]) -> Vec<(u32, Refusal)> {
        let mut failures = Vec::new();
        for (index, &(id, offset, labels)) in (0..).zip(records) {
            let partition = self.partition(id);
            if partition.is_some_and(|own| own.endings(offset).any(|one| one.ending == Disposition::Accepted))
            {
                let text = format!("a worker has accepted the original record at offset {offset}");
                failures.push((index, Refusal::new(ErrorCode::InvalidRecordState, text)));
                continue;
            }
            let bounds = partition.and_then(|partition| partition.bounds);
            let Some(bounds) = bounds.filter(|bounds| (bounds.start..bounds.end).contains(&offset)) else {
                let text = format!("the original record at offset {offset} was purged or deleted");
                failures.push((index, Refusal::new(ErrorCode::OffsetOutOfRange, text)));
                continue;
            };
            let open = self.list(id).within(Span::of(offset));
            if open.first().is_none_or(|(_, state)| state.dead.is_some()) {
                self.revive(id, Span::of(offset), labels);
                if partition.is_some_and(|own| own.endings(offset).next().is_none()) {
                    self.mark_redriven(id, Span::of(offset));
                }
            } else {
                // A deposed coordinator must not confirm that the record is open.
                self.set_bounds(id, bounds);
            }
        }
        failures
    }

    /// Makes the partition remember the end of a record whose death it has forgotten.
    fn mark_redriven(&mut self, id: TopicIdPartition, span: Span) {
        for (span, state) in self.list(id).within(span) {
            let reason = Some(REDRIVEN.into());
            self.list(id).set(span, Some(State { reason, ..state }));
        }
    }

    fn revive(&mut self, id: TopicIdPartition, span: Span, labels: Labels) {
        // A queue that passes its expired records on may have no consumer at all.
        let timer = self
            .settings()
            .filter(|settings| settings.dead_letter_exchange.is_some());
        let lifetime = timer.and_then(|settings| settings.time_to_live);
        let state = State {
            labels,
            expires_at_ms: lifetime.map(|time| {
                self.context
                    .at
                    .now
                    .wall_ms
                    .saturating_add(time.as_millis() as i64)
            }),
            ..State::default()
        };
        self.list(id).set(span, Some(state));
        // The time that a record was dead is no wait.
        self.note_partition(id, PartitionNote::MeasureFrom(span.last.next()));
        self.void_copies(id);
    }

    /// Makes the running copy job void. Its records may die again, and then need a new copy.
    pub(super) fn void_copies(&mut self, id: TopicIdPartition) {
        self.note_partition(id, PartitionNote::Copy(Job::default()));
    }

    pub(super) fn start_copy(&mut self, id: TopicIdPartition) {
        let settings = self.settings().filter(|settings| settings.forwards_dead());
        let (Some(partition), Some(settings)) = (self.partition(id), settings) else {
            return;
        };
        let letters = partition
            .uncopied()
            .take(COPIES_PER_JOB)
            .filter_map(|(offset, state)| {
                Some(DeadLetter {
                    offset,
                    deliveries: state.deliveries,
                    cause: state.dead?,
                    duty: state.duty,
                    reason: state.dead_reason()?,
                    labels: state.labels,
                    died_ms: state.visible.at_ms,
                })
            });
        // Copies that cannot be noted would be made again and again, so a write comes first.
        if let Some(bounds) = partition.bounds {
            self.set_bounds(id, bounds);
        }
        self.effect(Effect::CopyDeadLetters(DeadLetters {
            place: self.place(id),
            job: self.context.next_job,
            topic: settings.dead_letter_topic.clone(),
            letters: letters.collect(),
            scan_epoch: partition.scan_epoch(),
        }));
        let running = Job {
            running: Some(self.context.next_job),
            not_before: Duration::ZERO,
            error: partition.copy.error.clone(),
        };
        self.note_partition(id, PartitionNote::Copy(running));
    }

    /// Removes the dead records whose copies are replicated (Q8).
    pub(super) fn dead_letters_written(
        &mut self,
        id: TopicIdPartition,
        job: u64,
        copies: &[(Offset, CopyResult)],
        error: Option<&Refusal>,
    ) {
        let Some(partition) = self.partition(id).filter(|own| own.copy.running == Some(job)) else {
            return;
        };
        let mut refused = Vec::new();
        for &(offset, result) in copies {
            let open = self.list(id).within(Span::of(offset));
            let Some((span, state)) = open.into_iter().find(|(_, state)| state.dead.is_some()) else {
                continue;
            };
            match result {
                CopyResult::Written(index, at) => self.finish(id, span, &state, Exit::Topic(index, at)),
                CopyResult::Forwarded => self.finish(id, span, &state, Exit::Exchange),
                CopyResult::Dropped(DropReason::NoRoute | DropReason::TargetFull | DropReason::Circle)
                    if self.context.at.is_level_seven =>
                {
                    let duty = Duty::Keep;
                    self.set_dead(id, span, State { duty, ..state });
                }
                CopyResult::Dropped(reason) => self.finish(id, span, &state, Exit::Drop(reason)),
                CopyResult::Missing => self.finish(id, span, &state, self.missing(id)),
                CopyResult::Refused | CopyResult::Deferred => refused.push(offset),
            }
        }
        let now = self.context.at.now.monotonic;
        let has = |result| copies.iter().any(|(_, own)| *own == result);
        let since = partition.deferred_since.filter(|_| !has(CopyResult::Forwarded));
        let since = has(CopyResult::Deferred).then(|| since.unwrap_or(now));
        let retry = since.map_or(REFUSED_RETRY, |since| {
            (now.saturating_sub(since) / 8).clamp(DEFERRED_RETRY, REFUSED_RETRY)
        });
        self.note_partition(id, PartitionNote::DeferredSince(since));
        let has_refused = !refused.is_empty() || partition.retries.next_round().is_some();
        let pause = match error {
            Some(_) if refused.is_empty() => RETRY,
            _ => Duration::ZERO,
        };
        let old_error = partition.copy.error.clone().filter(|_| has_refused);
        let ended = Job {
            running: None,
            not_before: now + pause,
            error: error.map(|error| error.message.as_str().into()).or(old_error),
        };
        self.note_partition(id, PartitionNote::Copy(ended));
        self.note_partition(
            id,
            PartitionNote::Tried(copies.len() as u64, refused, now + retry),
        );
    }
}
