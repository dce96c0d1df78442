//! The coordinator of the queues of one partition of `__share_group_state`.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use tidelog_cluster::image::{ClusterImage, MetadataIndex};
use tidelog_cluster::level;
use tidelog_coordinator::{Machine, NotServed, Now, RefusalOutcome};
use tidelog_types::mutant::{self, Mutant};
use tidelog_types::{LeaderEpoch, Offset, PartitionIndex, QueueId, Refusal, queue_partition};

use crate::command::{Command, Effect, Task};
use crate::decide::{self, Context, Decision, Note};
use crate::ids::Place;
use crate::labels::Labels;
use crate::limits::{CREDIT_TERM, Limits};
use crate::lookahead::Lookahead;
use crate::meter;
use crate::partition::{Partition, Source};
use crate::queue::Queue;
use crate::record::{Bounds, Change, Entry, Key, Record};
use crate::refusals;
use crate::report::{Backlog, Totals};
use crate::schedule::Circumstances;
use crate::shares::Shares;
use crate::unsent::UnsentLocks;

/// Time after which the driver calls again although nothing is due.
const IDLE: Duration = Duration::from_hours(1);
/// Interval at which a queue at its share looks whether others have made room.
const ROOM_CHECK: Duration = Duration::from_secs(1);

/// The state machine. Its state includes all appended records, and its effects wait until those
/// are replicated.
#[derive(Debug)]
pub struct Coordinator {
    partition: PartitionIndex,
    epoch: LeaderEpoch,
    limits: Limits,
    metadata: Arc<ClusterImage>,
    queues: BTreeMap<QueueId, Queue>,
    shares: Shares,
    /// Number of finished entries in all queues.
    finished_count: usize,
    /// The queues that may have a task.
    changed: BTreeSet<QueueId>,
    /// The queues with an agenda. They take turns, and every other queue goes first.
    busy: VecDeque<QueueId>,
    wakes: BTreeSet<(Duration, QueueId)>,
    /// The queues whose meters have counts, each behind the time of its next check.
    metered: VecDeque<(Duration, QueueId)>,
    /// The queues with a partition that no scan watches.
    unwatched: BTreeSet<QueueId>,
    /// The queues with records from newer metadata, each behind the index that it waits for.
    ahead: BTreeSet<(MetadataIndex, QueueId)>,
    /// Effects, each with the log end that must be replicated first.
    pending: VecDeque<(Offset, Vec<Effect>)>,
    unsent: UnsentLocks,
    log_end: Offset,
    next_job: u64,
    /// The latest time that the machine has seen. `None` until it starts.
    now: Option<Duration>,
    started: Duration,
}

impl Coordinator {
    /// Creates the empty coordinator for this partition of the state topic and this leader epoch.
    pub fn new(
        (partition, epoch): (PartitionIndex, LeaderEpoch),
        metadata: Arc<ClusterImage>,
        limits: Limits,
    ) -> Self {
        Self {
            partition,
            epoch,
            limits,
            metadata,
            queues: BTreeMap::new(),
            shares: Shares::default(),
            finished_count: 0,
            changed: BTreeSet::new(),
            busy: VecDeque::new(),
            wakes: BTreeSet::new(),
            metered: VecDeque::new(),
            unwatched: BTreeSet::new(),
            ahead: BTreeSet::new(),
            pending: VecDeque::new(),
            unsent: UnsentLocks::default(),
            log_end: Offset::ZERO,
            next_job: 0,
            now: None,
            started: Duration::ZERO,
        }
    }

    /// Takes over newer metadata, and visits only the queues that it concerns.
    pub fn follow(&mut self, metadata: Arc<ClusterImage>) {
        let earlier = std::mem::replace(&mut self.metadata, metadata);
        if self.now.is_none() {
            return;
        }
        if !Arc::ptr_eq(&earlier.security, &self.metadata.security) {
            self.follow_security();
        }
        for id in self.metadata.affected_queues(&earlier) {
            self.follow_queue(id);
        }
        while let Some((index, id)) = self.ahead.first().copied()
            && index <= self.metadata.index
        {
            self.ahead.pop_first();
            self.changed.insert(id);
        }
    }

    /// A deleted user may hold locks, and an owner may have its right to copy dead records again.
    /// Locks and refused copies have timers, so a queue at rest has neither.
    fn follow_security(&mut self) {
        self.changed.extend(self.wakes.iter().map(|(_, id)| *id));
        self.changed.extend(&self.busy);
        for id in &self.changed {
            if let Some(queue) = self.queues.get_mut(id) {
                queue.partitions.values_mut().for_each(Partition::retry_copies);
            }
        }
    }

    fn follow_queue(&mut self, id: QueueId) {
        let image = self.metadata.queues.get(&id);
        if image.is_some_and(|image| queue_partition(&image.name) == self.partition) {
            self.queues.entry(id).or_default();
        }
        if let Some(queue) = self.queues.get_mut(&id) {
            queue.follow(id, &self.metadata);
            self.shares.set(id, queue.image.as_ref(), queue.entry_count);
            self.changed.insert(id);
        }
    }

    fn follow_all(&mut self) {
        let unknown = self
            .metadata
            .queues
            .keys()
            .filter(|id| !self.queues.contains_key(*id));
        let ids: Vec<_> = self.queues.keys().chain(unknown).copied().collect();
        for id in ids {
            self.follow_queue(id);
        }
    }

    /// Makes a new coordinator pool its entries with the others of its broker.
    #[must_use]
    pub fn sharing(mut self, shares: Shares) -> Self {
        self.shares = shares;
        self
    }

    /// Returns the backlogs of all queues, without waking any.
    pub fn backlogs(&self) -> Vec<Backlog> {
        let mut backlogs = Vec::new();
        for (&queue, known) in &self.queues {
            let present = known
                .partitions
                .iter()
                .filter(|(_, own)| own.source != Source::Absent);
            backlogs.extend(present.map(|(&partition, own)| Backlog {
                place: Place { queue, partition },
                counts: own.list.index().counts,
                scanned_end: own.bounds.map(|bounds| bounds.end),
                density: own.density(),
            }));
        }
        backlogs
    }

    /// Returns the partitions whose new records only [`crate::Request::LogEnds`] can report, each
    /// with the end that is known.
    pub fn unwatched(&self) -> Vec<(Place, Option<Offset>)> {
        let queues = self
            .unwatched
            .iter()
            .filter_map(|id| self.queues.get_key_value(id));
        let places = queues.flat_map(|(&queue, known)| {
            let partitions = known.partitions.iter().filter(|(_, own)| own.is_unwatched());
            partitions.map(move |(&partition, own)| (Place { queue, partition }, own.arrivals.counted_end))
        });
        places.collect()
    }

    /// Returns the end of the records that a queue knows of, also behind its list.
    pub fn known_end(&self, place: Place) -> Option<Offset> {
        self.queues
            .get(&place.queue)?
            .partitions
            .get(&place.partition)?
            .known_end()
    }

    /// Returns what a queue has counted since this coordinator's start.
    pub fn totals(&self, queue: QueueId) -> Totals {
        self.queues.get(&queue).map_or_default(|queue| queue.totals)
    }

    /// Returns a partition's bounds, and its entries by their last offsets. Some may be void.
    pub fn list(&self, place: Place) -> Option<(Bounds, &BTreeMap<Offset, Entry>)> {
        let partition = self.queues.get(&place.queue)?.partitions.get(&place.partition)?;
        Some((partition.bounds?, partition.list.entries()))
    }

    pub fn queue_count(&self) -> usize {
        self.queues.len()
    }

    /// Returns the value of every key, including appended records that are not replicated yet.
    pub fn stored(&self) -> impl Iterator<Item = Record> {
        self.stored_after(None)
    }

    fn stored_after(&self, after: Option<(Place, Key)>) -> impl Iterator<Item = Record> {
        let queues = self.queues.iter();
        let queues = queues.skip_while(move |(id, _)| after.is_some_and(|(place, _)| **id < place.queue));
        let partitions = queues.flat_map(|(queue, state)| {
            state.partitions.iter().map(|(partition, state)| {
                let (queue, partition) = (*queue, *partition);
                (Place { queue, partition }, state)
            })
        });
        partitions
            .filter(move |(place, _)| after.is_none_or(|(last, _)| *place >= last))
            .flat_map(move |(place, state)| {
                let after = after.filter(|(last, _)| *last == place).map(|(_, key)| key);
                state.stored(after).map(move |change| Record { place, change })
            })
    }

    fn circumstances(&self, id: QueueId, now: Now) -> Circumstances {
        let (queue, mut limits) = (self.queues.get(&id), self.limits);
        let partitions = queue.map_or(0, |own| own.partitions.len());
        if self.finished_count > limits.coordinator_entries {
            let part = limits.coordinator_entries / (self.queues.len() * partitions).max(1);
            limits.finished_entries = part.max(1).min(limits.finished_entries);
        }
        let is_at_share = !self.shares.has_room(id);
        Circumstances {
            now,
            limits,
            ahead: Lookahead {
                limits,
                partitions,
                is_at_share,
                is_crowded: is_at_share
                    || (self.shares.is_tight(id) && queue.is_some_and(Queue::only_seeks_urgent)),
                demand: queue
                    .filter(|own| own.asked_until > now.monotonic)
                    .map_or(0, |own| own.demand as usize),
                is_seeking: queue.is_some_and(|own| own.waiters.is_any_seeking()),
            },
            metadata_index: self.metadata.index,
            may_scan_ahead: self.metadata.feature_level >= level::FIFTH,
            is_level_six: self.metadata.feature_level >= level::SIXTH,
            is_level_seven: self.metadata.feature_level >= level::SEVENTH,
        }
    }

    fn change(&mut self, Record { place, change }: Record) {
        if let Some(index) = change.judged_from().filter(|index| *index > self.metadata.index) {
            self.ahead.insert((index, place.queue));
        }
        let queue = self.queues.entry(place.queue).or_default();
        let partition = queue.partitions.entry(place.partition).or_default();
        queue.entry_count -= partition.list.entries().len();
        self.finished_count -= partition.finished.len();
        partition.change(change, self.now.is_some());
        self.finished_count += partition.finished.len();
        queue.entry_count += partition.list.entries().len();
    }

    fn note(&mut self, id: QueueId, note: Note) {
        let Some(queue) = self.queues.get_mut(&id) else {
            return;
        };
        let now = self.now.unwrap_or_default();
        match note {
            Note::Wait(waiter) => {
                if waiter.acquire.only.as_ref().is_none_or(|only| !only.is_empty()) {
                    let earlier = if queue.asked_until > now { queue.demand } else { 0 };
                    queue.demand = earlier.max(waiter.acquire.max_records).max(1);
                    queue.asked_until = queue.asked_until.max(waiter.deadline + CREDIT_TERM);
                }
                queue.name(waiter.acquire.session, Arc::clone(&waiter.acquire.worker));
                queue.waiters.add(*waiter);
            }
            Note::EndWait(session) => {
                queue.waiters.remove(session);
                queue.consumers.renew(session, now);
            }
            Note::Credit(session, credit) => queue.set_credit(session, credit, now),
            Note::Verdict(session) => queue.consumers.renew(session, now),
            Note::HandOut(session) => queue
                .consumers
                .note_served(session, queue.acquired_by(session), now),
            Note::Keep(session, records) => queue.consumers.keep_for(session, records),
            Note::Name(session, name) => queue.name(session, name),
            Note::Resumed(session) => queue.note_resumed(session),
            Note::Turn(partition, streak) => (queue.turn, queue.streak) = (Some(partition), streak),
            Note::Served(tenants) => {
                for tenant in tenants {
                    queue.tenants.note_served(tenant);
                }
            }
            Note::NothingToGrant => queue.should_grant = false,
            Note::Count(totals) => {
                if queue.meter.is_empty() {
                    self.metered.push_back((now + meter::MEMORY, id));
                }
                queue.totals += *totals;
                queue.meter.add(totals.flow, now);
            }
            Note::Partition(partition, note) => {
                self.next_job += 1;
                if let Some(partition) = queue.partitions.get_mut(&partition) {
                    note.apply(partition, self.log_end);
                }
            }
        }
    }

    /// Returns the log end for which an eager scan waits. It only reads, so the locks before it
    /// need not be replicated. At most two of a partition's results are unreplicated.
    fn early_release(&mut self, effects: &[Effect]) -> Option<Offset> {
        let [Effect::Scan { place, scan, .. }] = effects else {
            return None;
        };
        let partition = self
            .queues
            .get_mut(&place.queue)?
            .partitions
            .get_mut(&place.partition)?;
        partition.earlier_result_end.take().filter(|_| scan.is_eager)
    }

    /// Frees the meters of queues that have come to rest. That is worth no wake of its own.
    fn expire_meters(&mut self, now: Duration) {
        while let Some((_, id)) = self.metered.pop_front_if(|(at, _)| *at <= now) {
            if let Some(queue) = self.queues.get_mut(&id) {
                queue.meter.expire(now);
                if !queue.meter.is_empty() {
                    self.metered.push_back((now + meter::MEMORY, id));
                }
            }
        }
    }

    /// Returns the most urgent task of a changed queue without an agenda.
    fn search(&mut self, now: Now) -> Option<Command> {
        while let Some(id) = self.next_changed() {
            let at = self.circumstances(id, now);
            if let Some(queue) = self.queues.get_mut(&id) {
                if !queue.agenda.is_empty() {
                    self.changed.remove(&id);
                    continue;
                }
                if queue.consumers.are_changing() {
                    let most = if queue.has_single_consumer() {
                        1
                    } else {
                        usize::MAX
                    };
                    queue
                        .consumers
                        .expect_at_most(self.metadata.routing.consumer_count(id).min(most));
                }
                queue.advance(now.monotonic);
                if let Some(task) = queue.next_task(at, &self.metadata.security) {
                    if !matches!(task, Task::Grant) {
                        queue.plan(at);
                        self.busy.extend((!queue.agenda.is_empty()).then_some(id));
                    }
                    return Some(Command::Tend(id, task));
                }
            }
            self.changed.remove(&id);
            self.rest(id, at);
        }
        None
    }

    /// Puts a queue without a task to rest, and forgets what is gone.
    fn rest(&mut self, id: QueueId, at: Circumstances) {
        let Some(queue) = self.queues.get_mut(&id) else {
            return;
        };
        let mut is_unwatched = false;
        queue.partitions.retain(|_, partition| {
            is_unwatched |= partition.is_unwatched();
            if partition.list.entries().len() == partition.list.index().dead.len() {
                partition.arrivals.forget_all();
            }
            partition.source != Source::Absent || partition.bounds.is_some() || partition.entry_count() > 0
        });
        if is_unwatched {
            self.unwatched.insert(id);
        } else {
            self.unwatched.remove(&id);
        }
        let room_check = at.ahead.is_crowded.then_some(at.now.monotonic + ROOM_CHECK);
        let wake = queue.next_wake(at).into_iter().chain(room_check).min();
        if let Some(old) = std::mem::replace(&mut queue.wake, wake) {
            self.wakes.remove(&(old, id));
        }
        if let Some(wake) = wake {
            self.wakes.insert((wake, id));
        } else if queue.image.is_none() && queue.partitions.is_empty() {
            self.queues.remove(&id);
        }
    }

    /// A worker that waits goes before the upkeep of other queues.
    fn next_changed(&self) -> Option<QueueId> {
        const MAX_LOOKS: usize = 64;
        let is_awaited = |id: &&QueueId| self.queues.get(*id).is_some_and(|own| own.waiters.count() > 0);
        self.changed
            .iter()
            .take(MAX_LOOKS)
            .find(is_awaited)
            .or(self.changed.first())
            .copied()
    }
}

impl Drop for Coordinator {
    fn drop(&mut self) {
        if self.now.is_some() {
            self.shares
                .leave(self.limits.coordinator_entries, self.queues.keys());
        }
    }
}

impl Machine for Coordinator {
    type Command = Command;
    type Record = Record;
    type Decision = Decision;
    type Effect = Effect;
    type Key = (Place, Key);

    fn replay(&mut self, record: &Record) {
        self.change(record.clone());
    }

    fn start(&mut self, end: Offset, now: Now) {
        (self.log_end, self.now) = (end, Some(now.monotonic));
        self.started = now.monotonic;
        self.shares.join(self.limits.coordinator_entries);
        for partition in self
            .queues
            .values_mut()
            .flat_map(|queue| queue.partitions.values_mut())
        {
            partition.list.start(now);
        }
        self.follow_all();
        for (id, queue) in &mut self.queues {
            queue
                .consumers
                .expect(self.metadata.routing.consumer_count(*id), now.monotonic);
        }
    }

    fn decide(&self, command: &Command, now: Now) -> Decision {
        let id = command.queue();
        let Some(queue) = self.queues.get(&id) else {
            return decide::without_queue(command);
        };
        let context = Context {
            id,
            queue,
            security: &self.metadata.security,
            epoch: self.epoch,
            shares: &self.shares,
            at: self.circumstances(id, now),
            next_job: self.next_job,
            started: self.started,
        };
        decide::decide(&context, command)
    }

    fn records(decision: &Decision) -> &[Record] {
        &decision.records
    }

    fn is_splittable(decision: &Decision) -> bool {
        decision.queue.is_none()
    }

    fn first_records(mut decision: Decision, count: usize) -> Decision {
        decision.records.truncate(count);
        decision
    }

    fn apply(&mut self, decision: Decision, end: Option<Offset>, now: Now) {
        (self.log_end, self.now) = (end.unwrap_or(self.log_end), Some(now.monotonic));
        if let Some((queue, end)) = decision.queue.zip(end) {
            self.unsent.add(queue, &decision.effects, end, now.monotonic);
        }
        if end.is_some() || !decision.effects.is_empty() {
            let due = self.early_release(&decision.effects).unwrap_or(self.log_end);
            let at = self.pending.partition_point(|(other, _)| *other <= due);
            self.pending.insert(at, (due, decision.effects));
        }
        // A snapshot's copies change nothing.
        let Some(id) = decision.queue else { return };
        for record in decision.records {
            self.change(record);
        }
        if let Some(queue) = self.queues.get_mut(&id) {
            self.shares.set(id, queue.image.as_ref(), queue.entry_count);
            queue.should_grant = true;
            queue.unwritable_until = queue.unwritable_until.filter(|_| end.is_none());
            self.changed.insert(id);
        }
        for note in decision.notes {
            self.note(id, note);
        }
    }

    fn advance(&mut self, high_watermark: Offset) -> Vec<Effect> {
        let is_early = mutant::is_on(Mutant::RespondBeforeReplicated);
        self.unsent.high_watermark = high_watermark;
        let mut effects = Vec::new();
        while let Some((_, more)) = self
            .pending
            .pop_front_if(|(end, _)| *end <= high_watermark || is_early)
        {
            effects.extend(more);
        }
        effects
    }

    fn copy(&self, after: Option<&Self::Key>, bytes: usize) -> (Decision, Option<Self::Key>) {
        let (mut decision, mut copied) = (Decision::default(), 0);
        for record in self.stored_after(after.copied()) {
            copied += Self::size_bytes(&record);
            let key = (record.place, record.change.key());
            decision.records.push(record);
            if copied >= bytes {
                return (decision, Some(key));
            }
        }
        (decision, None)
    }

    fn size_bytes(record: &Record) -> usize {
        const KEY_BYTES: usize = 56;
        const VALUE_BYTES: usize = 40;
        const LABEL_BYTES: usize = 20;
        let text_bytes = |reason: Option<&str>| reason.map_or(0, str::len);
        let more_bytes = match &record.change {
            Change::Bounds(None)
            | Change::Filters(None)
            | Change::Open(_, None)
            | Change::Finished(_, None) => {
                return KEY_BYTES;
            }
            Change::Bounds(Some(_)) => 0,
            Change::Filters(Some(filters)) => {
                let earlier = filters.earlier.iter().map(|(filter, _)| filter);
                let texts = earlier.chain([&filters.current]).map(|filter| filter.texts());
                texts
                    .map(|(subjects, headers)| subjects.len() + headers.len())
                    .sum()
            }
            Change::Open(_, Some(Entry { state, .. })) => {
                text_bytes(state.reason.as_deref())
                    + text_bytes(state.actor.as_ref().map(|actor| actor.user.as_str()))
                    + usize::from(state.labels != Labels::default()) * LABEL_BYTES
            }
            Change::Finished(_, Some(finished)) => text_bytes(finished.reason.as_deref()),
        };
        KEY_BYTES + VALUE_BYTES + more_bytes
    }

    fn min_log_bytes(&self) -> usize {
        self.limits.min_log_bytes
    }

    fn pending_count(&self) -> usize {
        self.pending.len()
    }

    fn due(&mut self, now: Now) -> Option<Command> {
        self.now = Some(now.monotonic);
        self.unsent.restart(&mut self.queues, now.monotonic);
        self.expire_meters(now.monotonic);
        let woken = self.wakes.iter().take_while(|(at, _)| *at <= now.monotonic);
        self.changed.extend(woken.map(|(_, id)| *id));
        loop {
            if let Some(command) = self.search(now) {
                return Some(command);
            }
            let id = self.busy.pop_front()?;
            let at = self.circumstances(id, now);
            self.changed.insert(id);
            if let Some(queue) = self.queues.get_mut(&id)
                && let Some(task) = queue.next_planned(at)
            {
                self.busy.extend((!queue.agenda.is_empty()).then_some(id));
                return Some(Command::Tend(id, task));
            }
        }
    }

    fn took(&mut self, _: Duration, _: Now) {}

    fn postpone(&mut self, command: &Command, _: Now) {
        if let Some(queue) = self.queues.get_mut(&command.queue()) {
            queue.was_refused = true;
        }
    }

    fn next_deadline(&self) -> Duration {
        let now = self.now.unwrap_or_default();
        if !self.changed.is_empty() || !self.busy.is_empty() {
            return now;
        }
        self.wakes
            .first()
            .map_or(now + IDLE, |(at, _)| (*at).min(now + IDLE))
    }

    fn refused(command: &Command, error: Refusal) -> RefusalOutcome<Self> {
        // A job's result is submitted again as a failure, which needs no record.
        let (effects, then) = match *command {
            Command::Request { id, .. } => (vec![Effect::Reply(id, Err(error))], None),
            Command::TakeOver { place, job, .. } => {
                let result = Err(error);
                (Vec::new(), Some(Command::TakeOver { place, job, result }))
            }
            Command::DeadLettersWritten { place, job, .. } => {
                let (copies, error) = (Vec::new(), Some(error));
                (
                    Vec::new(),
                    Some(Command::DeadLettersWritten {
                        place,
                        job,
                        copies,
                        error,
                    }),
                )
            }
            Command::EndAudit { place, job, .. } => (
                Vec::new(),
                Some(Command::EndAudit {
                    place,
                    job,
                    result: None,
                }),
            ),
            Command::Tend(..) => (Vec::new(), None),
        };
        RefusalOutcome { effects, then }
    }

    fn undelivered(_: &Effect) -> Option<Command> {
        None
    }

    fn refusal(why: NotServed) -> Refusal {
        refusals::not_served(why)
    }
}
