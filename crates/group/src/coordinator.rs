//! The group coordinator. It replays one log into two copies of its state, *committed* and
//! *latest*, and holds the decisions that are pending between the two.
//!
//! ```text
//!      committed                     latest
//!          │  pending: records + effects │
//!   ───────┼─────────────────────────────┤  __consumer_offsets-N
//!     high watermark                 log end
//! ```
//!
//! The *latest* state includes every appended record. Decisions are based on it, so appends are
//! pipelined and a slow append blocks nothing. The *committed* state includes only records below
//! the high watermark, and all reads are served from it. Effects are queued in order until the high
//! watermark covers the records that they depend on. This also applies to the effects of decisions
//! without records, because a refusal may depend on a record that is not replicated yet.
//!
//! State is never rolled back in place. A decision that could not be appended was never replayed,
//! and is simply dropped. An appended record is either committed eventually, or lost when this
//! broker loses the leadership. In the latter case the whole coordinator is dropped, and the next
//! coordinator replays the log. The cost is that the state is held twice. The two copies share
//! large values through `Arc`.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use tidelog_cluster::holdings::Holdings;
use tidelog_coordinator::{Machine, NotServed, Now, RefusalOutcome};
use tidelog_types::mutant::{self, Mutant};
use tidelog_types::{GroupId, Offset, Refusal};

use crate::assignment_delay::AssignmentDelay;
use crate::classic::{ClassicGroup, ClassicGroups};
use crate::command::{Command, Decision, Effect, Reply};
use crate::config::GroupConfig;
use crate::creators;
use crate::decide::{self, Context, Markers};
use crate::ids::{MemberEpoch, RequestId};
use crate::keys::Key;
use crate::limits::{EVICTION_PAUSE, MARKER_MEMORY, RETRY_AFTER, USE_RENEWAL_MS, max_groups};
use crate::member_change::MembershipChange;
use crate::membership;
use crate::record::Record;
use crate::refusals;
use crate::sessions::{SessionChange, Sessions};
use crate::shares::SharedLimit;
use crate::state::{Group, State};
use crate::topics::Topics;

const MAX_UNTAKEN_CHANGES: usize = 1000;

/// The coordinator of one partition of `__consumer_offsets`. It lives as long as this broker leads
/// that partition.
///
/// It is a [`Machine`], driven by [`tidelog_coordinator::Executor`].
#[derive(Debug)]
pub struct Coordinator {
    config: GroupConfig,
    pub(crate) topics: Arc<Topics>,
    pub(crate) latest: State,
    pub(crate) committed: State,
    pending: VecDeque<PendingDecision>,
    end: Offset,
    high_watermark: Offset,
    pub(crate) sessions: Sessions,
    pub(crate) classic: ClassicGroups,
    upkeep: Upkeep,
    /// The changes that the driver has not taken yet.
    membership: Vec<MembershipChange>,
    evicted: Vec<GroupId>,
    markers: Markers,
    run: u64,
    last_write: Option<Duration>,
    /// Number of refusals for each [`SharedLimit`].
    shortages: [u64; 2],
}

#[derive(Debug)]
struct PendingDecision {
    end: Offset,
    records: Vec<Record>,
    effects: Vec<Effect>,
}

/// Background work that no client requested.
#[derive(Debug, Default)]
struct Upkeep {
    assignments: AssignmentDelay,
    topics_changed: BTreeSet<GroupId>,
    topics_not_before: Duration,
    /// The groups with offsets in a topic that was just restored.
    restored: BTreeSet<GroupId>,
    /// The groups whose assignment had no memory to grow. The next check assigns them again.
    withheld: BTreeSet<GroupId>,
    /// The groups whose records of their topics may be out of date.
    used: BTreeSet<GroupId>,
    to_expire: BTreeSet<(i64, GroupId)>,
    /// The time of the next search for groups to evict, once a creator is short of room.
    next_eviction: Option<Duration>,
    next_check: Duration,
}

impl Coordinator {
    /// Creates an empty coordinator. `topics` must come from metadata that is at least as recent as
    /// this broker's election as the partition's leader.
    pub fn new(config: GroupConfig, topics: Arc<Topics>) -> Self {
        Self {
            config,
            topics,
            latest: State::default(),
            committed: State::default(),
            pending: VecDeque::new(),
            end: Offset::ZERO,
            high_watermark: Offset::ZERO,
            sessions: Sessions::default(),
            classic: ClassicGroups::default(),
            upkeep: Upkeep::default(),
            membership: Vec::new(),
            evicted: Vec::new(),
            markers: Markers::new(),
            run: 0,
            last_write: None,
            shortages: [0; 2],
        }
    }

    /// Gives the coordinator a number that no other one of its partition on this broker has had.
    #[must_use]
    pub const fn with_run(mut self, run: u64) -> Self {
        self.run = run;
        self
    }

    /// Returns the number for an [`OffsetPermit`](crate::OffsetPermit).
    pub const fn run(&self) -> u64 {
        self.run
    }

    /// Returns who has joined or left since the last call. Only the first thousand are kept.
    pub fn take_membership_changes(&mut self) -> Vec<MembershipChange> {
        std::mem::take(&mut self.membership)
    }

    /// Returns the groups that have lost offsets for lack of room since the last call.
    pub fn take_evicted(&mut self) -> Vec<GroupId> {
        std::mem::take(&mut self.evicted)
    }

    /// Updates the topics. [`Self::due`] later returns the commands for the affected groups.
    pub fn set_topics(&mut self, topics: Arc<Topics>) {
        let before = std::mem::replace(&mut self.topics, topics);
        if self.topics.has_positions && !before.has_positions {
            self.review_all();
        }
        let concerned = &mut self.upkeep.topics_changed;
        for name in self.topics.changed_since(&before) {
            concerned.extend(self.latest.subscribers(name));
            if let Some(topic) = self.topics.get(name).filter(|topic| before.is_deleted(topic.id)) {
                let groups = || self.latest.groups_with_offsets_in(topic.id).cloned();
                self.upkeep.restored.extend(groups());
                self.upkeep.used.extend(groups());
            }
        }
        for topic in self.topics.dropped_since(&before) {
            concerned.extend(self.latest.groups_with_offsets_in(topic).cloned());
        }
    }

    pub fn capacity(&self, limit: SharedLimit) -> usize {
        match limit {
            SharedLimit::Groups => max_groups(self.topics.has_shares),
            SharedLimit::Bytes => self.config.max_bytes,
        }
    }

    /// Returns the holders of a limit, and how often it has refused a command.
    pub const fn shares(&self, limit: SharedLimit) -> (&Holdings, u64) {
        (
            self.latest.shares().holdings(limit),
            self.shortages[limit as usize],
        )
    }

    /// Returns the replicated state.
    pub fn committed(&self) -> &State {
        &self.committed
    }

    /// Returns the state including all appended records.
    pub fn latest(&self) -> &State {
        &self.latest
    }

    /// Returns the streams, sessions and deadlines.
    pub fn sessions(&self) -> &Sessions {
        &self.sessions
    }

    /// Returns the topics available for assignment.
    pub fn topics(&self) -> &Topics {
        &self.topics
    }

    /// True if the group's records of its topics are about to be brought up to date.
    pub(crate) fn is_renewing(&self, group: &GroupId) -> bool {
        self.upkeep.used.contains(group)
    }

    /// Returns the groups that have something to expire, by the time of their last use.
    fn expired_groups(&self, now: Now) -> BTreeSet<(i64, GroupId)> {
        let known = self.latest.groups().map(|(id, _)| id);
        let known = known.chain(self.latest.groups_with_offsets());
        let expired =
            known.filter_map(|id| Some((decide::expired_since(self.context(now), id)?, id.clone())));
        expired.collect()
    }

    /// Has every group's topics looked at.
    fn review_all(&mut self) {
        let all = || self.latest.groups().map(|(id, _)| id.clone());
        self.upkeep.topics_changed.extend(all());
        self.upkeep.used.extend(all());
    }

    /// True if a record that was just applied outdates its group's records of its topics.
    fn changes_use(&self, record: &Record) -> bool {
        match record {
            Record::Target { value, .. } => value.is_some(),
            Record::Classic { .. } => true,
            Record::Group { value, .. } => value.is_some_and(|value| value.empty_since_ms.is_some()),
            Record::Offset {
                group,
                partition,
                value: Some(offset),
            } if !offset.is_observed => {
                let name = self.topics.name(partition.topic_id);
                let used = name.and_then(|name| self.latest.topic_use(group, name));
                used.is_none_or(|used| {
                    !used.has_committed || offset.committed_ms - used.used_ms > USE_RENEWAL_MS
                })
            }
            _ => false,
        }
    }

    fn context(&self, now: Now) -> Context<'_> {
        Context {
            config: &self.config,
            topics: &self.topics,
            state: &self.latest,
            sessions: &self.sessions,
            classic: &self.classic,
            markers: &self.markers,
            run: self.run,
            last_write: self.last_write,
            now,
        }
    }
}

impl Machine for Coordinator {
    type Command = Command;
    type Record = Record;
    type Decision = Decision;
    type Effect = Effect;
    type Key = Key;

    fn replay(&mut self, record: &Record) {
        if matches!(record, Record::Pending { .. }) && mutant::is_on(Mutant::ForgetPendingOffsets) {
            return;
        }
        self.committed.replay(record);
    }

    fn start(&mut self, end: Offset, now: Now) {
        self.latest = self.committed.clone();
        (self.end, self.high_watermark) = (end, end);
        for (id, group) in self.latest.groups() {
            self.sessions.inherit(id, group, &self.config, now.monotonic);
            if let Some(classic) = group.classic() {
                let restored = ClassicGroup::restored(group.value(), classic, now.monotonic);
                self.classic.put(id, Arc::new(restored));
            }
            self.upkeep.assignments.note(id, group.value().is_assignment_due);
        }
        self.review_all();
        self.upkeep
            .topics_changed
            .extend(self.latest.groups_with_offsets().cloned());
        self.upkeep.next_check = now.monotonic + self.config.expiry_interval();
    }

    fn decide(&self, command: &Command, now: Now) -> Decision {
        let mut decision = decide::decide(self.context(now), command);
        if let Err((limit, error)) = creators::charge(self.context(now), command, &mut decision) {
            let RefusalOutcome { effects, then } = Self::refused(command, error);
            let detached = then.map(|then| decide::decide(self.context(now), &then));
            return Decision {
                effects,
                shortage: Some(limit),
                ..detached.unwrap_or_default()
            };
        }
        creators::release(self.context(now), &mut decision);
        decision.membership = membership::changes(self.context(now), command, &decision);
        decision
    }

    fn records(decision: &Decision) -> &[Record] {
        &decision.records
    }

    fn is_splittable(decision: &Decision) -> bool {
        decision.is_splittable
    }

    fn first_records(decision: Decision, count: usize) -> Decision {
        decision.first_records(count)
    }

    fn apply(&mut self, decision: Decision, end: Option<Offset>, now: Now) {
        assert_eq!(
            decision.records.is_empty(),
            end.is_none(),
            "an end offset requires appended records"
        );
        if let Some(end) = end {
            assert!(
                end > self.end,
                "appended records end at offset {end}, which must be above {}",
                self.end
            );
            (self.end, self.last_write) = (end, Some(now.monotonic));
        }
        if let Some(marker) = decision.marker {
            let last = self.markers.entry(marker.producer.id).or_default();
            *last = (marker.number.max(last.0), now.monotonic);
        }
        if let Some(limit) = decision.shortage {
            self.shortages[limit as usize] += 1;
            self.upkeep.withheld.extend(decision.group.clone());
        }
        self.membership.extend(decision.membership);
        self.membership.truncate(MAX_UNTAKEN_CHANGES);
        self.evicted.extend(decision.evicted);
        self.evicted.truncate(MAX_UNTAKEN_CHANGES);
        for record in &decision.records {
            self.latest.replay(record);
            if self.topics.has_positions && self.changes_use(record) {
                self.upkeep.used.insert(record.group().clone());
            }
            if let Record::Group { group, value } = record {
                let is_due = value.is_some_and(|value| value.is_assignment_due);
                self.upkeep.assignments.note(group, is_due);
            }
        }
        let written = decision.records.last().map(Record::group);
        if self.upkeep.next_eviction.is_none()
            && (decision.shortage.is_some()
                || written.is_some_and(|id| decide::is_crowded(self.context(now), id)))
        {
            self.upkeep.next_eviction = Some(now.monotonic + EVICTION_PAUSE);
        }
        if let Some(group) = decision.group {
            if let Some(classic) = decision.classic {
                self.classic.put(&group, classic);
                self.classic.recount(&group, &self.latest);
            }
            let expires = now.monotonic + self.config.session_timeout;
            for change in decision.sessions {
                if change == SessionChange::TopicsSeen {
                    self.upkeep.topics_changed.remove(&group);
                }
                self.sessions.apply(&group, change, expires);
            }
        }
        if !decision.records.is_empty() || !decision.effects.is_empty() {
            let (records, effects) = (decision.records, decision.effects);
            self.pending.push_back(PendingDecision {
                end: self.end,
                records,
                effects,
            });
        }
    }

    fn advance(&mut self, high_watermark: Offset) -> Vec<Effect> {
        self.high_watermark = self.high_watermark.max(high_watermark);
        let mut effects = Vec::new();
        while let Some(pending) = self
            .pending
            .pop_front_if(|pending| pending.end <= self.high_watermark)
        {
            for record in &pending.records {
                self.committed.replay(record);
            }
            effects.extend(pending.effects);
        }
        effects
    }

    fn copy(&self, after: Option<&Key>, bytes: usize) -> (Decision, Option<Key>) {
        let state = if mutant::is_on(Mutant::CopyWhatIsReplicated) {
            &self.committed
        } else {
            &self.latest
        };
        let (records, last) = state.copy(after, bytes);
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
        self.config.min_log_bytes
    }

    fn pending_count(&self) -> usize {
        self.pending.len()
    }

    fn due(&mut self, now: Now) -> Option<Command> {
        if let Some((group, members)) = self.sessions.due(now.monotonic) {
            return Some(Command::Expire { group, members });
        }
        if let Some(group) = self.classic.due(now.monotonic) {
            return Some(Command::ClassicDue { group });
        }
        if let Some(group) = self.upkeep.assignments.due(now.monotonic) {
            return Some(Command::Assign { group });
        }
        if now.monotonic >= self.upkeep.topics_not_before {
            // A use must be written before the offsets of a purged topic go.
            if let Some(group) = self.upkeep.used.pop_first() {
                return Some(Command::TopicsUsed { group });
            }
            if let Some(group) = self.upkeep.topics_changed.first() {
                return Some(Command::TopicsChanged { group: group.clone() });
            }
        }
        if let Some(group) = self.upkeep.restored.pop_first() {
            return Some(Command::TopicRestored { group });
        }
        if now.monotonic >= self.upkeep.next_check {
            self.upkeep.next_check = now.monotonic + self.config.expiry_interval();
            self.upkeep.to_expire = self.expired_groups(now);
            self.upkeep.topics_changed.append(&mut self.upkeep.withheld);
            for (id, group) in self.latest.groups().filter(|(_, group)| group.member_count() > 0) {
                self.upkeep.used.insert(id.clone());
                self.upkeep
                    .topics_changed
                    .extend(group.classic().map(|_| id.clone()));
            }
            self.markers
                .retain(|_, (_, at)| now.monotonic < *at + MARKER_MEMORY);
        }
        if self
            .upkeep
            .next_eviction
            .take_if(|at| *at <= now.monotonic)
            .is_some()
        {
            self.upkeep.to_expire = self.expired_groups(now);
        }
        let expired = self.upkeep.to_expire.pop_first();
        expired.map(|(_, group)| Command::ExpireOffsets { group })
    }

    fn took(&mut self, elapsed: Duration, now: Now) {
        let latest = &self.latest;
        let members = |group: &GroupId| latest.group(group).map_or(0, Group::member_count);
        self.upkeep.assignments.took(elapsed, now.monotonic, members);
    }

    fn postpone(&mut self, command: &Command, now: Now) {
        let until = now.monotonic + RETRY_AFTER;
        match command {
            Command::Expire { group, members } => {
                for member in members {
                    self.sessions.postpone(group, member, until);
                }
            }
            Command::ClassicDue { group } => self.classic.postpone(group, until),
            Command::Assign { group } => self.upkeep.assignments.postpone(group, until),
            Command::TopicsChanged { .. } => self.upkeep.topics_not_before = until,
            Command::TopicsUsed { group } => {
                self.upkeep.used.insert(group.clone());
                self.upkeep.topics_not_before = until;
            }
            // Offset expiry is retried at the next periodic check.
            _ => {}
        }
    }

    fn next_deadline(&self) -> Duration {
        let has_topics = !self.upkeep.topics_changed.is_empty() || !self.upkeep.used.is_empty();
        let topics = has_topics.then_some(self.upkeep.topics_not_before);
        let check = if self.upkeep.to_expire.is_empty() && self.upkeep.restored.is_empty() {
            self.upkeep.next_check
        } else {
            Duration::ZERO
        };
        let assignment = self.upkeep.assignments.next_deadline();
        let classic = self.classic.next_deadline();
        [
            self.sessions.next_deadline(),
            classic,
            assignment,
            topics,
            self.upkeep.next_eviction,
        ]
        .into_iter()
        .flatten()
        .fold(check, Duration::min)
    }

    fn refused(command: &Command, error: Refusal) -> RefusalOutcome<Self> {
        let stream = match command {
            Command::By { command, .. } => return Self::refused(command, error),
            Command::Commit { request, .. }
            | Command::Reset { request, .. }
            | Command::CommitPending { request, .. }
            | Command::DeleteOffsets { request, .. } => {
                return reply(*request, Reply::Committed(Err(error)));
            }
            Command::Delete { request, .. }
            | Command::Observe { request, .. }
            | Command::EndTransaction { request, .. }
            | Command::Remove { request, .. } => {
                return reply(*request, Reply::Deleted(Err(error)));
            }
            Command::PollJoin { request, .. } | Command::Poll { request, .. } => {
                return reply(*request, Reply::Polled(Err(error)));
            }
            Command::Classic { request, .. } => return reply(*request, Reply::Classic(Err(error))),
            Command::Join { stream, .. }
            | Command::Heartbeat { stream, .. }
            | Command::Revoked { stream, .. }
            | Command::Subscribe { stream, .. }
            | Command::Leave { stream, .. }
            | Command::Disconnected { stream }
            | Command::Broken { stream } => *stream,
            Command::Renew { .. }
            | Command::Expire { .. }
            | Command::ClassicDue { .. }
            | Command::Assign { .. }
            | Command::TopicsChanged { .. }
            | Command::TopicsUsed { .. }
            | Command::TopicRestored { .. }
            | Command::ExpireOffsets { .. } => {
                return RefusalOutcome {
                    effects: Vec::new(),
                    then: None,
                };
            }
        };
        // Close the stream. The member will resume and report its owned partitions, which replaces
        // the message that is dropped here.
        let error = Some(error);
        let then = match command {
            // The member is alive, and must not be removed as soon as the log takes records again.
            Command::Join { join, .. } if join.epoch != MemberEpoch::NONE => Command::Renew {
                group: join.group.clone(),
                member: join.member.clone(),
            },
            _ => Command::Broken { stream },
        };
        RefusalOutcome {
            effects: vec![Effect::End { stream, error }],
            then: Some(then),
        }
    }

    fn undelivered(effect: &Effect) -> Option<Command> {
        match effect {
            Effect::Joined { stream, .. }
            | Effect::Assign { stream, .. }
            | Effect::HeartbeatResponse { stream, .. } => Some(Command::Disconnected { stream: *stream }),
            // The stream of an `End` effect is already detached, and an undelivered reply needs no
            // cleanup.
            Effect::End { .. } | Effect::Reply { .. } => None,
        }
    }

    fn refusal(why: NotServed) -> Refusal {
        refusals::refusal(why)
    }
}

fn reply(request: RequestId, reply: Reply) -> RefusalOutcome<Coordinator> {
    RefusalOutcome {
        effects: vec![Effect::Reply { request, reply }],
        then: None,
    }
}
