//! A decision, and the means to build one.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tidelog_cluster::queue::QueueSettings;
use tidelog_cluster::security::SecurityImage;
use tidelog_types::{LeaderEpoch, Offset, PartitionIndex, QueueId, Refusal, TopicIdPartition};

use crate::arrivals::Mark;
use crate::audit::Audit;
use crate::command::{Credit, Effect, Reply};
use crate::draft::Draft;
use crate::drops::DropReason;
use crate::ids::{Place, RequestId, SessionId, Span};
use crate::partition::{Job, Partition};
use crate::queue::Queue;
use crate::record::{Bounds, Change, Disposition, FinishedEntry, Record, State};
use crate::report::{Hindrance, Totals};
use crate::schedule::Circumstances;
use crate::shares::Shares;
use crate::waiters::Waiter;
use crate::weight::Scale;

/// The records and effects that result from a command. The records go into one batch.
#[derive(Debug, Default)]
pub struct Decision {
    /// `None` for a part of a snapshot.
    pub(crate) queue: Option<QueueId>,
    pub(crate) records: Vec<Record>,
    pub(crate) effects: Vec<Effect>,
    pub(crate) notes: Vec<Note>,
}

/// A change of the state that is not stored.
#[derive(Debug)]
pub(crate) enum Note {
    Wait(Box<Waiter>),
    EndWait(SessionId),
    Credit(SessionId, Option<Credit>),
    /// The session has made room.
    Verdict(SessionId),
    HandOut(SessionId),
    /// So many more records are kept for a consumer between two requests.
    Keep(SessionId, u64),
    Name(SessionId, Arc<str>),
    Resumed(SessionId),
    /// The queue's new `turn` and `streak`.
    Turn(TopicIdPartition, u64),
    /// These tenants got records, in this order.
    Served(Vec<u64>),
    NothingToGrant,
    Count(Box<Totals>),
    Partition(TopicIdPartition, PartitionNote),
}

#[derive(Debug)]
pub(crate) enum PartitionNote {
    Scan(Job),
    ScanIsLazy(bool),
    CaughtUp(bool),
    TookOver,
    Close,
    Copy(Job),
    Audit(Audit),
    Died(Span),
    /// So many copies had a result. These were refused, and wait at least until this time.
    Tried(u64, Vec<Offset>, Duration),
    DeferredSince(Option<Duration>),
    UnreadUntil(Duration),
    Promise(Offset, Duration),
    Scale(Scale),
    CountedEnd(Offset),
    /// The marks of a scan, and the time in milliseconds since 1970.
    Marks(Vec<Mark>, i64),
    /// The waits of the records below this offset do not count.
    MeasureFrom(Offset),
}

impl PartitionNote {
    pub(crate) fn apply(self, partition: &mut Partition, log_end: Offset) {
        match self {
            Self::Scan(job) => partition.scan = job,
            Self::ScanIsLazy(is_lazy) => partition.is_scan_lazy = is_lazy,
            Self::CaughtUp(is_caught_up) => partition.is_caught_up = is_caught_up,
            Self::TookOver => {
                partition.earlier_result_end = Some(std::mem::replace(&mut partition.result_end, log_end));
            }
            Self::Close => partition.is_closed = true,
            Self::Copy(job) => partition.copy = job,
            Self::Audit(audit) => partition.audit = audit,
            Self::Died(span) => partition.retries.add(span),
            Self::Tried(count, refused, until) => partition.retries.note(count, &refused, until),
            Self::DeferredSince(since) => partition.deferred_since = since,
            Self::UnreadUntil(until) => partition.unread_until = Some(until),
            Self::Promise(end, until) => partition.promised = Some((end, until)),
            Self::Scale(scale) => partition.scale = scale,
            Self::CountedEnd(end) => partition.arrivals.counted_end = Some(end),
            Self::Marks(marks, now_ms) => {
                if let Some((_, oldest)) = partition.list.entries().first_key_value() {
                    partition.arrivals.forget_below(oldest.first);
                }
                partition.arrivals.add(marks, now_ms);
            }
            Self::MeasureFrom(offset) => partition.arrivals.forget_below(offset),
        }
    }
}

/// All that a decision is based on.
pub(crate) struct Context<'a> {
    pub(crate) id: QueueId,
    pub(crate) queue: &'a Queue,
    pub(crate) security: &'a SecurityImage,
    pub(crate) epoch: LeaderEpoch,
    pub(crate) shares: &'a Shares,
    pub(crate) at: Circumstances,
    /// A number that no job has had.
    pub(crate) next_job: u64,
    /// The monotonic time at which the coordinator began to serve.
    pub(crate) started: Duration,
}

impl Context<'_> {
    /// Returns what holds up a partition of the queue.
    pub(super) fn hindrance(&self, partition: &Partition, settings: &QueueSettings) -> Option<Hindrance> {
        match partition.hindrance(settings, self.at.ahead.max_entries(), self.at.ahead.max_resting())? {
            Hindrance::ListFull(counts) if partition.list.entries().len() < self.at.limits.list_entries => {
                Some(Hindrance::Crowded(counts, self.shares.largest(self.id)?.into()))
            }
            other => Some(other),
        }
    }
}

/// The way in which records leave their queue.
#[derive(Clone, Copy)]
pub(super) enum Exit {
    Accept,
    /// The copy has this place in the dead-letter topic.
    Topic(PartitionIndex, Offset),
    Exchange,
    Drop(DropReason),
}

/// Builds the decision for one queue.
pub(super) struct Builder<'a> {
    pub(super) context: &'a Context<'a>,
    pub(super) totals: Totals,
    drafts: BTreeMap<TopicIdPartition, Draft<'a>>,
    finished: BTreeMap<TopicIdPartition, BTreeMap<Offset, FinishedEntry>>,
    decision: Decision,
}

impl<'a> Builder<'a> {
    pub(super) fn new(context: &'a Context<'a>) -> Self {
        Self {
            context,
            totals: Totals::default(),
            drafts: BTreeMap::new(),
            finished: BTreeMap::new(),
            decision: Decision {
                queue: Some(context.id),
                ..Decision::default()
            },
        }
    }

    /// Returns the queue's configs, unless the queue is gone.
    pub(super) fn settings(&self) -> Option<&'a QueueSettings> {
        self.context.queue.image.as_ref().map(|image| &image.settings)
    }

    pub(super) fn partition(&self, id: TopicIdPartition) -> Option<&'a Partition> {
        self.context.queue.partitions.get(&id)
    }

    pub(super) const fn place(&self, partition: TopicIdPartition) -> Place {
        Place {
            queue: self.context.id,
            partition,
        }
    }

    /// Returns the list of a partition, which must exist, with this decision's changes so far.
    pub(super) fn list(&mut self, id: TopicIdPartition) -> &mut Draft<'a> {
        let queue = self.context.queue;
        let new = || Draft::new(queue.partitions[&id].list.entries());
        self.drafts.entry(id).or_insert_with(new)
    }

    pub(super) fn record(&mut self, partition: TopicIdPartition, change: Change) {
        let place = self.place(partition);
        self.decision.records.push(Record { place, change });
    }

    pub(super) fn set_bounds(&mut self, partition: TopicIdPartition, bounds: Bounds) {
        self.record(partition, Change::Bounds(Some(bounds)));
    }

    /// Accounts for records that leave the queue (Q14). Only a move of the bounds needs no
    /// [`Self::finish`] for that.
    pub(super) fn leave(&mut self, records: u64, exit: Exit) {
        *match exit {
            Exit::Accept => &mut self.totals.flow.accepted,
            Exit::Topic(..) | Exit::Exchange => &mut self.totals.dead_lettered,
            Exit::Drop(reason) => &mut self.totals.drops[reason],
        } += records;
    }

    /// Returns the exit of a record that a read did not find.
    pub(super) fn missing(&self, id: TopicIdPartition) -> Exit {
        let is_compacted = self.partition(id).is_some_and(|own| own.is_compacted);
        Exit::Drop(if is_compacted {
            DropReason::Compacted
        } else {
            DropReason::Deleted
        })
    }

    /// Removes records from the list. Remembers how they ended, unless the first attempt succeeded.
    pub(super) fn finish(&mut self, partition: TopicIdPartition, span: Span, state: &State, exit: Exit) {
        self.list(partition).set(span, None);
        // Entries below the start were counted when it moved.
        let start = self
            .partition(partition)
            .and_then(|own| own.bounds)
            .map_or(Offset::MAX, |own| own.start);
        self.leave(
            span.overlap(Span::new(start, Offset::MAX)).map_or(0, Span::count),
            exit,
        );
        let ending = match exit {
            Exit::Accept => Disposition::Accepted,
            Exit::Topic(index, offset) => Disposition::DeadLetter(index, offset),
            Exit::Exchange => Disposition::Forwarded,
            Exit::Drop(DropReason::Deleted | DropReason::Compacted) => return,
            Exit::Drop(_) if state.dead.is_none() => return,
            Exit::Drop(_) => Disposition::Discarded,
        };
        let earlier = &self.context.queue.partitions[&partition].finished;
        let was_redriven = state.reason.is_some() || earlier.range(span.first..=span.last).next().is_some();
        if state.deliveries > 1 || state.dead.is_some() || was_redriven {
            let finished = FinishedEntry {
                first: span.first,
                ending,
                deliveries: state.deliveries,
                at_ms: self.context.at.now.wall_ms,
                reason: state.dead_reason().or_else(|| state.reason.clone()),
            };
            self.finished
                .entry(partition)
                .or_default()
                .insert(span.last, finished);
        }
    }

    pub(super) fn effect(&mut self, effect: Effect) {
        self.decision.effects.push(effect);
    }

    pub(super) fn reply(&mut self, request: RequestId, reply: Result<Reply, Refusal>) {
        self.effect(Effect::Reply(request, reply));
    }

    pub(super) fn note(&mut self, note: Note) {
        self.decision.notes.push(note);
    }

    pub(super) fn note_partition(&mut self, partition: TopicIdPartition, note: PartitionNote) {
        self.note(Note::Partition(partition, note));
    }

    pub(super) fn build(mut self) -> Decision {
        for (partition, draft) in std::mem::take(&mut self.drafts) {
            for change in draft.into_changes() {
                self.record(partition, change);
            }
        }
        for (partition, finished) in std::mem::take(&mut self.finished) {
            self.remember(partition, finished);
        }
        if self.totals != Totals::default() {
            self.note(Note::Count(Box::new(self.totals)));
        }
        for (reason, records) in self
            .totals
            .drops
            .by_reason()
            .filter(|(reason, _)| reason.loss().is_some() || *reason == DropReason::QueueDeleted)
        {
            let (id, queue) = (self.context.id, self.context.queue);
            let name = queue
                .image
                .as_ref()
                .map(|image| &image.name)
                .or(queue.last_name.as_ref());
            let queue = name.map_or_else(|| id.to_string(), ToString::to_string);
            self.effect(Effect::Lost {
                queue,
                reason,
                records,
            });
        }
        self.decision
    }

    /// Stores finished entries, and forgets the oldest to make room. A redriven record has a low
    /// offset, and a second copy of its letter may come next.
    fn remember(&mut self, partition: TopicIdPartition, mut new: BTreeMap<Offset, FinishedEntry>) {
        let limit = self.context.at.limits.finished_entries;
        while new.len() > limit {
            new.pop_first();
        }
        let old = &self.context.queue.partitions[&partition].finished;
        let added = new.keys().filter(|last| !old.contains_key(last)).count();
        let surplus = (old.len() + added).saturating_sub(limit);
        let others = old.iter().filter(|(last, _)| !new.contains_key(last));
        let mut oldest: Vec<_> = others
            .take_while(|_| surplus > 0)
            .map(|(last, one)| (one.at_ms, *last))
            .collect();
        if surplus < oldest.len() {
            oldest.select_nth_unstable(surplus);
            oldest.truncate(surplus);
        }
        for (_, last) in oldest {
            self.record(partition, Change::Finished(last, None));
        }
        for (last, finished) in new {
            self.record(partition, Change::Finished(last, Some(finished)));
        }
    }
}
