//! The transaction coordinator as a [`Machine`].
//!
//! It has one state, which includes every appended record. All output waits until the high
//! watermark covers the records before it, so reads are commands too.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;
use std::time::Duration;

use tidelog_cluster::holdings::Holdings;
use tidelog_coordinator::{Machine, NotServed, Now, RefusalOutcome};
use tidelog_types::fair;
use tidelog_types::mutant::{self, Mutant};
use tidelog_types::{Offset, Refusal, TransactionNumber, TransactionalId, UserName};

use crate::command::{Command, Effect, EndCause, IdQuery, Reply, Request, RequestId};
use crate::errors;
use crate::late::NewestConnections;
use crate::record::{IdState, Record, memory_bytes};
use crate::requests::Draft;
use crate::schedule::Schedule;
use crate::view::{Settings, View};

/// Time after which an end gets its reply, although some partition lacks its marker.
pub const MAX_MARKER_WAIT: Duration = Duration::from_secs(5);
/// The first and the longest pause before markers are sent again.
const RESEND_PAUSES: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(2));
/// Time that an open transaction gets at a new coordinator, however old it seems. Its producer
/// could not commit during the change, and the coordinators' clocks may differ.
const GRACE: Duration = Duration::from_secs(10);
/// Delay before a timeout whose record was refused is tried again.
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// Interval at which unused ids are forgotten, at most.
const FORGET_INTERVAL: Duration = Duration::from_mins(10);
/// Time without use from which a one-off id may have to make room for a new id.
pub const MIN_IDLE: Duration = Duration::from_hours(1);
/// Size of the records in one reply to a query, in bytes.
const LISTING_BYTES: usize = 256 * 1024;
/// The id under which a proof of leadership is stored. A client may use it too, because the proof
/// repeats the id's state.
const PROOF_ID: &str = "-";

/// The coordinator of one partition of `__transaction_state`, for one leadership.
#[derive(Debug)]
pub struct Coordinator {
    settings: Settings,
    view: Arc<View>,
    ids: BTreeMap<TransactionalId, Arc<IdState>>,
    /// The ids with something open or owed.
    unfinished: BTreeSet<TransactionalId>,
    /// The [one-off](IdState::is_one_off) ids, by creator and by the time of their last use.
    one_offs: BTreeMap<Option<UserName>, BTreeSet<(i64, TransactionalId)>>,
    creators: Holdings,
    /// The memory of the ids, with their transactions.
    bytes: Holdings,
    /// The memory of the partitions in transactions of ids without a creator.
    partition_bytes: usize,
    /// Number of refusals for each [`Shortage`].
    shortages: [u64; 2],
    end: Offset,
    high_watermark: Offset,
    /// Effects, each with the offset that the high watermark must reach first.
    pending: VecDeque<(Offset, Vec<Effect>)>,
    /// Replies that depend on no record that is still being replicated.
    ready: Vec<Effect>,
    timeouts: Schedule<TransactionalId, ()>,
    /// The next time to send each id's markers, and the pause after that.
    sends: Schedule<TransactionalId, Duration>,
    /// The ids that have a [`Effect::Send`] in `pending`.
    sending: BTreeSet<TransactionalId>,
    /// The ends that wait for their markers.
    waits: Schedule<RequestId, Wait>,
    waiters: BTreeMap<TransactionalId, Vec<RequestId>>,
    /// The connections of each id's present producer.
    connections: BTreeMap<TransactionalId, NewestConnections>,
    /// Applies to a producer from an earlier coordinator, until it has an entry in `connections`.
    first_connection: u64,
    forget_at: Duration,
}

#[derive(Debug, Clone, Copy)]
enum Shortage {
    Ids,
    Bytes,
}

#[derive(Debug, Clone)]
struct Wait {
    id: TransactionalId,
    number: TransactionNumber,
    reply: Reply,
}

/// Records to append, and what follows once they are.
#[derive(Debug, Default)]
pub struct Decision {
    records: Vec<Record>,
    effects: Vec<Effect>,
    is_splittable: bool,
    wait: Option<(RequestId, Wait)>,
    /// The waiting ends that no marker holds up any longer.
    released: Vec<RequestId>,
    /// True if the command reports written markers.
    are_markers_written: bool,
    shortage: Option<Shortage>,
    connections: Option<(TransactionalId, NewestConnections)>,
}

impl Coordinator {
    pub fn new(settings: Settings, view: Arc<View>) -> Self {
        Self {
            settings,
            view,
            ids: BTreeMap::new(),
            unfinished: BTreeSet::new(),
            one_offs: BTreeMap::new(),
            creators: Holdings::default(),
            bytes: Holdings::default(),
            partition_bytes: 0,
            shortages: [0; 2],
            end: Offset::ZERO,
            high_watermark: Offset::ZERO,
            pending: VecDeque::new(),
            ready: Vec::new(),
            timeouts: Schedule::default(),
            sends: Schedule::default(),
            sending: BTreeSet::new(),
            waits: Schedule::default(),
            waiters: BTreeMap::new(),
            connections: BTreeMap::new(),
            first_connection: 0,
            forget_at: Duration::ZERO,
        }
    }

    /// Sets the number of the broker's next connection. Earlier ones may hold requests that their
    /// clients have repeated at another coordinator.
    #[must_use]
    pub const fn with_first_connection(mut self, first: u64) -> Self {
        self.first_connection = first;
        self
    }

    /// Updates the metadata. The time of a deleted or denied user's transactions is over at once.
    pub fn follow(&mut self, view: Arc<View>) {
        self.view = view;
        for id in &self.unfinished {
            if self.timeouts.get(id).is_some() && self.view.is_orphaned(id, &self.ids[id]) {
                self.timeouts.set(id, Duration::ZERO, ());
            }
        }
    }

    /// Returns every id's state, with the records that are not replicated yet.
    pub const fn ids(&self) -> &BTreeMap<TransactionalId, Arc<IdState>> {
        &self.ids
    }

    /// Returns the maximum number of ids, their creators, and how many new ids found no room.
    pub fn shares(&self) -> (usize, &Holdings, u64) {
        (
            self.max_ids(),
            &self.creators,
            self.shortages[Shortage::Ids as usize],
        )
    }

    /// Like [`Self::shares`], for the memory of the ids and their transactions.
    pub const fn byte_shares(&self) -> (usize, &Holdings, u64) {
        (
            self.settings.max_bytes,
            &self.bytes,
            self.shortages[Shortage::Bytes as usize],
        )
    }

    /// Iterates over the states with something open or owed.
    pub fn unfinished(&self) -> impl Iterator<Item = &Arc<IdState>> {
        self.unfinished.iter().filter_map(|id| self.ids.get(id))
    }

    fn max_ids(&self) -> usize {
        if self.view.has_shares {
            fair::capacity_for(self.settings.max_ids)
        } else {
            self.settings.max_ids
        }
    }

    fn draft<'a>(&'a self, id: &'a TransactionalId, now: Now) -> Draft<'a> {
        let mut draft = Draft {
            id,
            state: self.ids.get(id).map(|state| IdState::clone(state)),
            settings: &self.settings,
            view: &self.view,
            now_ms: now.wall_ms,
            ending: None,
        };
        draft.inherit();
        draft
    }

    /// Turns a draft into a decision, which has a record if the state has changed.
    fn finish(&self, mut draft: Draft<'_>) -> Decision {
        let id = draft.id;
        let is_paid = |request: &&RequestId| {
            let wait = self.waits.get(request);
            wait.is_some_and(|wait| draft.owed().all(|(number, _)| number != wait.number))
        };
        let released = self.waiters.get(id).into_iter().flatten().filter(is_paid);
        let mut decision = Decision {
            released: released.copied().collect(),
            ..Decision::default()
        };
        let ended = draft.ending.map(|ending| Effect::Ended(id.clone(), ending));
        decision.effects.extend(ended);
        if draft.state.as_ref() != self.ids.get(id).map(AsRef::as_ref) {
            if let Some(state) = &mut draft.state {
                state.used_ms = draft.now_ms;
            }
            let (id, state) = (id.clone(), draft.state.map(Arc::new));
            decision.records.push(Record { id, state });
        }
        decision
    }

    /// Returns a record that changes nothing. Once it is replicated, this was still the leader.
    fn unchanged(&self, id: TransactionalId) -> Record {
        let state = self.ids.get(&id).cloned();
        Record { id, state }
    }

    /// Returns a record that changes nothing, for a reply that concerns no single id.
    fn proof_of_leadership(&self) -> Record {
        self.unchanged(PROOF_ID.parse().expect("the constant is a valid id"))
    }

    fn request(&self, request: RequestId, id: &TransactionalId, body: &Request, now: Now) -> Decision {
        let (is_late, newest) = self.note_origin(id, body);
        let mut draft = self.draft(id, now);
        let room = match body {
            Request::Init(init) if draft.state.is_none() => self.make_room(id, init.user.as_ref(), now),
            Request::Join(_) => self.check_join(id).map(|()| Vec::new()),
            _ => Ok(Vec::new()),
        };
        let (room, displaced, shortage) = match room {
            Ok(displaced) => (Ok(()), displaced, None),
            Err((shortage, refusal)) => (Err(refusal), Vec::new(), Some(shortage)),
        };
        let reply = match body {
            _ if is_late => Ok(Reply::Late),
            Request::Init(init) => draft.init(init, room),
            Request::Join(join) => draft.join(join, room),
            Request::End(end) => draft.end(end),
            Request::Abort => draft.abort(EndCause::Abort),
            Request::Describe => match &draft.state {
                Some(state) => Ok(Reply::States(vec![(id.clone(), Arc::new(state.clone()))], false)),
                None => Err(errors::unknown(id)),
            },
        };
        let ended = draft.state.as_ref().map(|state| state.ended);
        let owed = ended.filter(|ended| draft.owed().any(|(number, _)| number == *ended));
        let mut decision = self.finish(draft);
        decision.shortage = shortage.filter(|_| reply.is_err());
        if matches!(reply, Ok(Reply::Producer(_))) {
            for id in displaced {
                decision.records.insert(0, Record { id, state: None });
            }
        }
        decision.connections = newest.map(|newest| (id.clone(), newest));
        // A producer stops at a final error, so a replaced coordinator must not give one.
        let is_final = reply.as_ref().is_err_and(|error| !error.code.is_retriable());
        if is_final && decision.records.is_empty() && *body != Request::Describe {
            decision.records.push(self.unchanged(id.clone()));
        }
        match (body, reply, owed) {
            (Request::End(_) | Request::Abort, Ok(reply @ Reply::Producer(_)), Some(number)) => {
                let id = id.clone();
                decision.wait = Some((request, Wait { id, number, reply }));
            }
            (_, reply, _) => decision.effects.push(Effect::Reply(request, reply)),
        }
        decision
    }

    /// If the user has no room for a new id, returns the idle ids to forget for it. Those are never
    /// the ids of a user that holds less.
    fn make_room(
        &self,
        new: &TransactionalId,
        user: Option<&UserName>,
        now: Now,
    ) -> Result<Vec<TransactionalId>, (Shortage, Refusal)> {
        let (max_bytes, needed) = (self.settings.max_bytes, memory_bytes(new, None));
        if (user.is_some() || self.view.has_shares) && needed > self.bytes.memory_room(max_bytes, user, true)
        {
            return user
                .and_then(|_| self.bytes.largest())
                .and_then(|(largest, _)| self.idle_ids(Some(largest), needed, now))
                .or_else(|| self.idle_ids(user, needed, now))
                .ok_or_else(|| {
                    (
                        Shortage::Bytes,
                        errors::no_memory(new, max_bytes, &self.bytes, user),
                    )
                });
        }
        let (max, creators) = (self.max_ids(), &self.creators);
        if creators.room(max, user) > 0 {
            return Ok(Vec::new());
        }
        self.idle_ids(None, 1, now)
            .filter(|_| user.is_none() || creators.held(user) < fair::most(max))
            .or_else(|| self.idle_ids(Some(creators.largest()?.0), 1, now))
            .or_else(|| self.idle_ids(user, 1, now))
            .ok_or_else(|| (Shortage::Ids, errors::too_many_ids(new, max, creators, user)))
    }

    /// Returns enough of a creator's idle one-off ids to free `bytes`, the longest unused first.
    fn idle_ids(
        &self,
        creator: Option<&UserName>,
        mut bytes: usize,
        now: Now,
    ) -> Option<Vec<TransactionalId>> {
        let (mut oldest, mut idle) = (self.one_offs.get(&creator.cloned())?.iter(), Vec::new());
        while bytes > 0 {
            let (used_ms, id) = oldest.next()?;
            if now.wall_ms.saturating_sub(*used_ms) < MIN_IDLE.as_millis() as i64 {
                return None;
            }
            bytes = bytes.saturating_sub(memory_bytes(id, None));
            idle.push(id.clone());
        }
        Some(idle)
    }

    /// Refuses more partitions once the id's creator holds four fifths of the memory. That is above
    /// its share, so that a user with all its ids can still use them.
    ///
    /// An older version's ids may exceed the memory, so their transactions always get an eighth.
    fn check_join(&self, id: &TransactionalId) -> Result<(), (Shortage, Refusal)> {
        let max = self.settings.max_bytes;
        let creator = self.ids.get(id).and_then(|state| state.creator.as_ref());
        let held = self.bytes.held(creator);
        let is_full = match creator {
            Some(_) => held >= max / 5 * 4,
            None => self.view.has_shares && held >= max && self.partition_bytes >= max / 8,
        };
        if is_full {
            return Err((Shortage::Bytes, errors::no_memory(id, max, &self.bytes, creator)));
        }
        Ok(())
    }

    /// Returns true if the request is late, and else its producer's connections if they must be
    /// noted. The requests of any other than the present producer change nothing.
    fn note_origin(&self, id: &TransactionalId, request: &Request) -> (bool, Option<NewestConnections>) {
        let present = self.ids.get(id).map(|state| state.producer);
        let Some((_, origin)) = request
            .origin()
            .filter(|(producer, _)| Some(*producer) == present)
        else {
            return (false, None);
        };
        let inherited = NewestConnections::since(self.first_connection);
        let newest = self.connections.get(id).unwrap_or(&inherited).with(origin);
        (newest.is_none(), newest)
    }

    fn list(&self, request: RequestId, query: &IdQuery) -> Decision {
        let range = (query.after.as_ref().map_or(Unbounded, Excluded), Unbounded);
        let ids: Box<dyn Iterator<Item = &TransactionalId>> = if query.only_unfinished {
            Box::new(self.unfinished.range::<TransactionalId, _>(range))
        } else {
            Box::new(self.ids.range::<TransactionalId, _>(range).map(|(id, _)| id))
        };
        let is_wanted = |state: &IdState| {
            let owed = state.owed.iter().map(|debt| debt.marker.producer);
            let mut producers = owed.chain([state.producer]);
            query.producers.is_empty() || producers.any(|producer| query.producers.contains(&producer.id))
        };
        let mut wanted = ids.filter(|id| is_wanted(&self.ids[*id])).peekable();
        let (mut states, mut bytes) = (Vec::new(), 0);
        while let Some(id) = wanted.next_if(|_| states.len() < query.max && bytes < LISTING_BYTES) {
            bytes += self.unchanged(id.clone()).size_bytes();
            states.push((id.clone(), Arc::clone(&self.ids[id])));
        }
        let reply = Reply::States(states, wanted.peek().is_some());
        let proof = (!query.producers.is_empty()).then(|| self.proof_of_leadership());
        Decision {
            records: proof.into_iter().collect(),
            effects: vec![Effect::Reply(request, Ok(reply))],
            ..Decision::default()
        }
    }

    fn send(&self, id: &TransactionalId, now: Now) -> Decision {
        let mut draft = self.draft(id, now);
        draft.pay(|_, partition| {
            self.view.is_purged(partition)
                || (self.view.is_deleted(partition) && mutant::is_on(Mutant::PayForAbsentTopics))
        });
        let debts = draft.state.iter().flat_map(|state| &state.owed);
        let sends = debts.filter_map(|debt| {
            let partitions = debt.partitions.iter().copied();
            let partitions: Vec<_> = partitions.filter(|partition| self.view.has(*partition)).collect();
            (!partitions.is_empty()).then(|| Effect::Send {
                id: id.clone(),
                marker: debt.marker,
                partitions,
            })
        });
        let sends: Vec<_> = sends.collect();
        let mut decision = self.finish(draft);
        decision.effects.extend(sends);
        decision
    }

    fn unused(&self, now: Now) -> Vec<TransactionalId> {
        let before_ms = now
            .wall_ms
            .saturating_sub(self.settings.id_expiration.as_millis() as i64);
        let unused = self.ids.iter();
        let unused =
            unused.filter(|(id, state)| state.used_ms <= before_ms && !self.unfinished.contains(*id));
        unused.map(|(id, _)| id.clone()).collect()
    }

    /// Starts and ends the timers of an id whose state was `before`.
    fn set_timers(&mut self, id: &TransactionalId, before: Option<&IdState>, now: Now) {
        let Some(state) = self.ids.get(id) else {
            self.connections.remove(id);
            return;
        };
        if state.open.is_none() {
            self.timeouts.remove(id);
        } else if let Some(open) = state.open.as_ref().filter(|_| self.timeouts.get(id).is_none()) {
            let is_inherited = state.cluster != self.view.cluster;
            let left = if is_inherited || self.view.is_orphaned(id, state) {
                Duration::ZERO
            } else {
                let age =
                    Duration::from_millis(now.wall_ms.saturating_sub(open.since_ms).max(0).unsigned_abs());
                state.timeout.saturating_sub(age).max(state.timeout.min(GRACE))
            };
            self.timeouts.set(id, now.monotonic + left, ());
        }
        if state.owed.is_empty() {
            self.sends.remove(id);
        } else if before.is_none_or(|before| before.ended < state.ended) {
            self.sends.set(id, now.monotonic, RESEND_PAUSES.0);
            self.sending.remove(id);
        }
    }

    fn take_wait(&mut self, request: RequestId) -> Option<Effect> {
        let wait = self.waits.remove(&request)?;
        let others = self.waiters.get_mut(&wait.id)?;
        others.retain(|other| *other != request);
        if others.is_empty() {
            self.waiters.remove(&wait.id);
        }
        Some(Effect::Reply(request, Ok(wait.reply)))
    }
}

impl Machine for Coordinator {
    type Command = Command;
    type Record = Record;
    type Decision = Decision;
    type Effect = Effect;
    type Key = TransactionalId;

    fn replay(&mut self, Record { id, state }: &Record) {
        if state.as_ref().is_some_and(|state| state.since_ms().is_some()) {
            self.unfinished.insert(id.clone());
        } else {
            self.unfinished.remove(id);
        }
        let before = match state {
            Some(state) => self.ids.insert(id.clone(), Arc::clone(state)),
            None => self.ids.remove(id),
        };
        if let Some(before) = before {
            self.creators.change(before.creator.as_ref(), 1, 0);
            let bytes = memory_bytes(id, Some(&before));
            self.bytes.change(before.creator.as_ref(), bytes, 0);
            if before.creator.is_none() {
                self.partition_bytes -= bytes - memory_bytes(id, None);
            }
            if let Some(own) = self.one_offs.get_mut(&before.creator) {
                own.remove(&(before.used_ms, id.clone()));
                if own.is_empty() {
                    self.one_offs.remove(&before.creator);
                }
            }
        }
        if let Some(state) = state {
            self.creators.change(state.creator.as_ref(), 0, 1);
            let bytes = memory_bytes(id, Some(state));
            self.bytes.change(state.creator.as_ref(), 0, bytes);
            if state.creator.is_none() {
                self.partition_bytes += bytes - memory_bytes(id, None);
            }
            if state.is_one_off() {
                let own = self.one_offs.entry(state.creator.clone()).or_default();
                own.insert((state.used_ms, id.clone()));
            }
        }
    }

    fn start(&mut self, end: Offset, now: Now) {
        (self.end, self.high_watermark) = (end, end);
        for id in self.unfinished.clone() {
            self.set_timers(&id, None, now);
        }
        if mutant::is_on(Mutant::ForgetOwed) {
            self.sends = Schedule::default();
        }
        self.forget_at = now.monotonic + FORGET_INTERVAL.min(self.settings.id_expiration);
    }

    fn decide(&self, command: &Command, now: Now) -> Decision {
        match command {
            Command::Request(request, id, body) => self.request(*request, id, body, now),
            Command::List(request, query) => self.list(*request, query),
            Command::Written {
                id,
                number,
                partitions,
            } => {
                let (mut draft, written) = (self.draft(id, now), BTreeSet::from_iter(partitions));
                draft.pay(|owed, partition| owed == *number && written.contains(&partition));
                let mut decision = self.finish(draft);
                let is_of_number =
                    |request: &RequestId| self.waits.get(request).is_some_and(|wait| wait.number == *number);
                decision.released.retain(is_of_number);
                decision.are_markers_written = true;
                decision
            }
            Command::TimeOut(id) => {
                let mut draft = self.draft(id, now);
                let cause = match &draft.state {
                    Some(state) if self.view.is_orphaned(id, state) => EndCause::Abort,
                    _ => EndCause::Timeout,
                };
                // The transaction of an inherited id is aborted by now.
                let _ = draft.abort(cause);
                self.finish(draft)
            }
            Command::Send(id) => self.send(id, now),
            Command::StopWaiting(_) => Decision::default(),
            Command::Forget(ids) => Decision {
                records: ids.iter().cloned().map(|id| Record { id, state: None }).collect(),
                is_splittable: true,
                ..Decision::default()
            },
        }
    }

    fn records(decision: &Decision) -> &[Record] {
        &decision.records
    }

    fn is_splittable(decision: &Decision) -> bool {
        decision.is_splittable
    }

    fn first_records(mut decision: Decision, count: usize) -> Decision {
        decision.records.truncate(count);
        decision
    }

    fn apply(&mut self, decision: Decision, end: Option<Offset>, now: Now) {
        self.end = end.unwrap_or(self.end);
        self.connections.extend(decision.connections);
        for record in &decision.records {
            let before = self.ids.get(&record.id).cloned();
            self.replay(record);
            // No other coordinator has served a new producer, so any connection will do.
            if before.as_ref().map(|state| state.producer)
                != record.state.as_ref().map(|state| state.producer)
            {
                self.connections
                    .insert(record.id.clone(), NewestConnections::since(0));
            }
            self.set_timers(&record.id, before.as_deref(), now);
        }
        if let Some(shortage) = decision.shortage {
            self.shortages[shortage as usize] += 1;
        }
        if let Some((request, wait)) = decision.wait {
            self.waiters.entry(wait.id.clone()).or_default().push(request);
            self.waits.set(&request, now.monotonic + MAX_MARKER_WAIT, wait);
        }
        let mut effects = decision.effects;
        let released: Vec<_> = decision
            .released
            .into_iter()
            .filter_map(|id| self.take_wait(id))
            .collect();
        // A marker is written only after its outcome is replicated, so the reply need not wait for
        // the record which says so. That saves one sync of five.
        if decision.are_markers_written {
            self.ready.extend(released);
        } else {
            effects.extend(released);
        }
        for effect in &effects {
            if let Effect::Send { id, .. } = effect {
                self.sending.insert(id.clone());
            }
        }
        if end.is_some() || !effects.is_empty() {
            self.pending.push_back((self.end, effects));
        }
    }

    fn advance(&mut self, high_watermark: Offset) -> Vec<Effect> {
        self.high_watermark = self.high_watermark.max(high_watermark);
        let mut effects = std::mem::take(&mut self.ready);
        while let Some((_, due)) = self.pending.pop_front_if(|(end, _)| *end <= self.high_watermark) {
            effects.extend(due);
        }
        for effect in &effects {
            if let Effect::Send { id, .. } = effect {
                self.sending.remove(id);
            }
        }
        effects
    }

    fn copy(&self, after: Option<&TransactionalId>, bytes: usize) -> (Decision, Option<TransactionalId>) {
        let range = (after.map_or(Unbounded, Excluded), Unbounded);
        let mut rest = self.ids.range::<TransactionalId, _>(range).peekable();
        let (mut records, mut copied_bytes) = (Vec::new(), 0);
        while let Some((id, _)) = rest.next_if(|_| records.is_empty() || copied_bytes < bytes) {
            let record = self.unchanged(id.clone());
            copied_bytes += record.size_bytes();
            records.push(record);
        }
        let last = rest.peek().and(records.last()).map(|last| last.id.clone());
        let decision = Decision {
            records,
            is_splittable: true,
            ..Decision::default()
        };
        (decision, last)
    }

    fn size_bytes(record: &Record) -> usize {
        record.size_bytes()
    }

    fn min_log_bytes(&self) -> usize {
        self.settings.min_log_bytes
    }

    fn pending_count(&self) -> usize {
        self.pending.len()
    }

    fn due(&mut self, now: Now) -> Option<Command> {
        let at = now.monotonic;
        while let Some(id) = self.sends.due(at) {
            let pause = self.sends.get(&id).copied().unwrap_or(RESEND_PAUSES.1);
            self.sends.set(&id, at + pause, (2 * pause).min(RESEND_PAUSES.1));
            if !self.sending.contains(&id) {
                return Some(Command::Send(id));
            }
        }
        if let Some(id) = self.timeouts.due(at) {
            self.timeouts.set(&id, at + RETRY_AFTER, ());
            return Some(Command::TimeOut(id));
        }
        if let Some(request) = self.waits.due(at) {
            let reply = self.take_wait(request);
            self.pending.push_back((self.end, reply.into_iter().collect()));
            return Some(Command::StopWaiting(request));
        }
        if at < self.forget_at {
            return None;
        }
        self.forget_at = at + FORGET_INTERVAL.min(self.settings.id_expiration);
        Some(Command::Forget(self.unused(now)))
    }

    fn took(&mut self, _: Duration, _: Now) {}

    fn postpone(&mut self, _: &Command, _: Now) {
        // `due` has set the command's next time already.
    }

    fn next_deadline(&self) -> Duration {
        let deadlines = [
            self.sends.next_deadline(),
            self.timeouts.next_deadline(),
            self.waits.next_deadline(),
        ];
        deadlines
            .into_iter()
            .flatten()
            .fold(self.forget_at, Duration::min)
    }

    fn refused(command: &Command, error: Refusal) -> RefusalOutcome<Self> {
        let effects = match command {
            Command::Request(request, ..) | Command::List(request, _) => {
                vec![Effect::Reply(*request, Err(error))]
            }
            _ => Vec::new(),
        };
        RefusalOutcome { effects, then: None }
    }

    fn undelivered(_: &Effect) -> Option<Command> {
        None
    }

    fn refusal(why: NotServed) -> Refusal {
        errors::not_served(why)
    }
}
