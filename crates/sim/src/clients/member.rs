//! A simulated consumer group member. It joins the group, takes its assigned partitions, consumes
//! and commits records, and releases partitions. At random it also leaves, crashes or stalls, and
//! then comes back. In some runs its records go through [`handlers`].

mod handlers;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tidelog_group::{
    AssignmentVersion, AssignorName, Effect, Join, MemberEpoch, MemberId, OffsetToCommit, Subscription,
};
use tidelog_history::EventKind;
use tidelog_history::event::{CommitResult, Name, Request};
use tidelog_history::handler_event::HandlerEvent;
use tidelog_member::membership::{Contact, Identity, is_removal};
use tidelog_member::ranges;
use tidelog_member::reconcile::{RevocationTracker, steps};
use tidelog_types::{ErrorCode, GroupId, LeaderEpoch, Offset, Refusal, TopicIdPartition};

use self::handlers::Handlers;
use super::leaders::{Leaders, PendingRequest};
use crate::broker::partition_of;
use crate::config::MEMBERS_GROUP;
use crate::context::Context;
use crate::message::{Address, ClientRequest, ClientResponse, Lane, MemberMessage, Message};
use crate::network::{Handle, NetworkEvent};
use crate::recorder::name;

/// Timeout for opening the stream to the coordinator.
const JOIN_TIMEOUT: Duration = Duration::from_secs(3);

/// A member of the consumer group.
pub(super) struct Member {
    address: Address,
    group: GroupId,
    leaders: Leaders,
    base: String,
    lives: u32,
    identity: Identity,
    stream: Option<Stream>,
    owned: BTreeMap<TopicIdPartition, OwnedPartition>,
    /// An assignment that the member has received but not applied yet, with the time at which it
    /// will be applied.
    directive: Option<Directive>,
    contact: Contact<Duration>,
    handlers: Option<Box<Handlers>>,
    connect_at: Duration,
    /// True if the member has just resumed from a stall. Its next action is based on its outdated
    /// state.
    was_stalled: bool,
    /// If true, the member does not leave or crash on its own.
    pub(super) is_calm: bool,
}

#[derive(Debug)]
struct Directive {
    at: Duration,
    /// True while the member waits for handlers, having applied the rest.
    is_applied: bool,
    version: AssignmentVersion,
    epoch: MemberEpoch,
    target: BTreeSet<TopicIdPartition>,
}

#[derive(Debug)]
struct Stream {
    handle: Handle,
    is_open: bool,
    deadline: Duration,
    beat_at: Duration,
    revocations: RevocationTracker<TopicIdPartition>,
}

/// An offset with its metadata.
type Commit = (Offset, String);

/// State of a partition that the member owns.
#[derive(Debug, Default)]
struct OwnedPartition {
    position: Option<Offset>,
    epoch: Option<LeaderEpoch>,
    committed: Option<Commit>,
    reading: Option<PendingRequest<()>>,
    fetching_offset: Option<PendingRequest<Request>>,
    committing: Option<PendingRequest<(Request, Commit)>>,
    commit_at: Duration,
    read_at: Duration,
    /// Set once the partition waits for its handlers, and true once its last commit has begun.
    handover: Option<bool>,
}

impl Member {
    pub(super) fn new(address: Address, number: u32, context: &mut Context) -> Self {
        let base = format!("member-{number}");
        Self {
            address,
            group: MEMBERS_GROUP.parse().expect("a group's id"),
            leaders: Leaders::default(),
            identity: Identity {
                member_id: format!("{base}-1"),
                ..Identity::default()
            },
            base,
            lives: 1,
            stream: None,
            owned: BTreeMap::new(),
            directive: None,
            contact: Contact::new(context.config.group_session / 3),
            handlers: Handlers::of_run(context),
            connect_at: Duration::from_secs(2),
            was_stalled: false,
            is_calm: context.config.is_directed,
        }
    }

    /// Returns the group's name.
    pub(super) fn group() -> Name {
        name(MEMBERS_GROUP)
    }

    /// Returns each owned partition with the offset of its first unfinished record, if known.
    pub(super) fn positions(&self) -> impl Iterator<Item = (TopicIdPartition, Option<Offset>)> {
        self.owned.iter().map(|(id, owned)| match &self.handlers {
            Some(handlers) => (*id, handlers.frontier(*id)),
            None => (*id, owned.position),
        })
    }

    /// True if the member has consumed records for which it has not sent a commit yet.
    pub(super) fn owes_commit(&self) -> bool {
        self.owned.keys().any(|id| self.owed_commit(*id).is_some())
    }

    /// Returns the commit that a partition needs, unless one is under way.
    fn owed_commit(&self, id: TopicIdPartition) -> Option<Commit> {
        let owned = self.owned.get(&id).filter(|owned| owned.committing.is_none())?;
        let commit = match &self.handlers {
            Some(handlers) => handlers.committable(id),
            None => owned.position.map(|offset| (offset, String::new())),
        };
        commit.filter(|commit| owned.committed.as_ref() != Some(commit))
    }

    /// Resumes the member after a stall. It continues as if no time had passed.
    pub(super) fn wake(&mut self) {
        self.was_stalled = true;
    }

    pub(super) fn tick(&mut self, context: &mut Context) {
        self.leaders.refresh(self.address, context);
        if std::mem::take(&mut self.was_stalled) {
            // Act as a zombie: commit for all held partitions before checking the session timeout.
            for id in self.partitions() {
                self.commit(id, context);
            }
        }
        if self
            .contact
            .session_deadline()
            .is_some_and(|at| at <= context.now)
        {
            self.lose(context);
        }
        self.behave(context);
        self.run_handlers(context);
        let has_given_up = self.hand_over(context);
        self.act(has_given_up, context);
        self.keep_stream(context);
        for id in self.partitions() {
            self.work(id, context);
        }
    }

    pub(super) fn receive(&mut self, received: NetworkEvent, context: &mut Context) {
        match received {
            NetworkEvent::Opened(handle) => self.opened(handle, context),
            NetworkEvent::Closed(handle) if self.is_on(handle) => self.broken(context),
            NetworkEvent::Received(handle, Message::Coordinator(effect)) if self.is_on(handle) => {
                self.on_effect(effect, context);
            }
            NetworkEvent::Datagram(_, Message::ClientResponse { id, response })
                if !self.leaders.take(id, &response) =>
            {
                context.history.stats.operations += 1;
                self.on_response(id, response, context);
            }
            _ => {}
        }
    }

    fn is_on(&self, handle: Handle) -> bool {
        self.stream.as_ref().is_some_and(|stream| stream.handle == handle)
    }

    fn partitions(&self) -> Vec<TopicIdPartition> {
        self.owned.keys().copied().collect()
    }

    fn name(&self) -> Name {
        name(&self.identity.member_id)
    }

    fn id_and_epoch(&self) -> (MemberId, MemberEpoch) {
        let id = self.identity.member_id.parse().expect("a member's id");
        (id, MemberEpoch(self.identity.epoch))
    }

    fn coordinator(&self, context: &Context) -> TopicIdPartition {
        let topic = &context.config.offsets_topic;
        TopicIdPartition {
            topic_id: topic.id,
            partition: partition_of(&self.group, topic.partitions),
        }
    }

    /// Occasionally leaves gracefully or crashes.
    fn behave(&mut self, context: &mut Context) {
        if self.is_calm || !self.identity.is_member() || !context.random.per_mille(2) {
            return;
        }
        if context.random.per_mille(500) {
            self.leave(context);
        } else {
            self.end(context);
        }
    }

    /// Leaves the group gracefully. A new member joins in its place.
    pub(super) fn leave(&mut self, context: &mut Context) {
        self.give_up(&self.owned.keys().copied().collect(), context);
        if let Some(stream) = self.stream.as_ref().filter(|stream| stream.is_open) {
            context.send_on(stream.handle, Message::Member(MemberMessage::Leave));
        }
        self.end(context);
    }

    /// Ends this member. A new member with a new id joins in its place.
    fn end(&mut self, context: &mut Context) {
        context.record(EventKind::MemberEnded {
            group: Self::group(),
            member: self.name(),
        });
        self.forget(context);
        self.lives += 1;
        self.identity.member_id = format!("{}-{}", self.base, self.lives);
        self.handlers = Handlers::of_run(context);
        self.connect_at = context.now + context.random.millis(50, 4000);
    }

    /// Handles removal from the group, whether reported or assumed after a timeout.
    fn lose(&mut self, context: &mut Context) {
        if context.random.per_mille(500) {
            return self.end(context);
        }
        // Rejoin under the same member id, with no partitions.
        context.record(EventKind::MemberEnded {
            group: Self::group(),
            member: self.name(),
        });
        self.forget(context);
        self.connect_at = context.now + context.random.millis(10, 300);
    }

    fn forget(&mut self, context: &mut Context) {
        for id in self.partitions() {
            self.drop_partition(id, context);
        }
        self.directive = None;
        self.identity.lose();
        self.contact.lose();
        if let Some(stream) = self.stream.take() {
            context.close(stream.handle);
        }
    }

    fn drop_partition(&mut self, id: TopicIdPartition, context: &mut Context) {
        self.abandon_commit(id, context);
        self.owned.remove(&id);
        if let Some(handlers) = &mut self.handlers {
            handlers.lose(id);
        }
    }

    /// Abandons a pending commit and records its outcome as unknown.
    fn abandon_commit(&mut self, id: TopicIdPartition, context: &mut Context) {
        let committing = self.owned.get_mut(&id).and_then(|owned| owned.committing.take());
        if let Some(pending) = committing {
            context.record(EventKind::CommitEnded {
                request: pending.purpose.0,
                result: CommitResult::Unknown,
            });
        }
    }

    fn broken(&mut self, context: &mut Context) {
        if let Some(stream) = self.stream.take() {
            context.close(stream.handle);
        }
        self.directive = None;
        let coordinator = self.coordinator(context);
        self.leaders.refused(coordinator, None);
        self.connect_at = context.now + context.random.millis(20, 300);
    }

    fn keep_stream(&mut self, context: &mut Context) {
        let now = context.now;
        let Some(stream) = &mut self.stream else {
            if self.connect_at <= now
                && let Some((leader, _)) = self.leaders.of(self.coordinator(context))
            {
                self.stream = Some(Stream {
                    handle: context.open(self.address, leader, Lane::Group),
                    is_open: false,
                    deadline: now + JOIN_TIMEOUT,
                    beat_at: now + context.config.group_heartbeat,
                    revocations: RevocationTracker::at_join(BTreeSet::new()),
                });
            }
            return;
        };
        let is_late = !stream.is_open && stream.deadline <= now;
        let is_silent = stream.is_open && self.contact.response_deadline().is_some_and(|at| at <= now);
        if is_late || is_silent {
            self.broken(context);
        } else if stream.is_open && stream.beat_at <= now && self.identity.is_member() {
            stream.beat_at = now + context.config.group_heartbeat;
            self.contact.lease.heartbeat_sent(now);
            context.send_on(
                stream.handle,
                Message::Member(MemberMessage::Heartbeat(MemberEpoch(self.identity.epoch))),
            );
        }
    }

    fn opened(&mut self, handle: Handle, context: &mut Context) {
        let topics = context.config.topics.iter().map(|topic| topic.name.clone());
        let subscription = Subscription::new(topics.collect(), None, AssignorName::Uniform);
        let (member, epoch) = self.id_and_epoch();
        let join = Join {
            group: self.group.clone(),
            member,
            epoch,
            instance_id: None,
            subscription: subscription.expect("topics were named"),
            owned: self.owned.keys().copied().collect(),
            client_id: String::new(),
            client_host: String::new(),
            max_poll_interval: Duration::from_secs(20),
            uses_lease: true,
        };
        let Some(stream) = self.stream.as_mut().filter(|stream| stream.handle == handle) else {
            return;
        };
        stream.is_open = true;
        stream.revocations = RevocationTracker::at_join(join.owned.clone());
        self.contact.lease.join_sent(context.now);
        context.send_on(handle, Message::Member(MemberMessage::Join(Box::new(join))));
    }

    fn on_effect(&mut self, effect: Effect, context: &mut Context) {
        match effect {
            Effect::Joined {
                member, epoch, lease, ..
            } => {
                self.contact.set_session_timeout(context.config.group_session);
                self.identity.joined(member.as_str().to_owned(), epoch.0);
                self.answered(lease, context);
            }
            Effect::HeartbeatResponse { epoch, lease, .. } => {
                self.identity.raise_epoch(epoch.0);
                self.answered(lease, context);
            }
            Effect::Assign {
                version,
                epoch,
                partitions,
                ..
            } => {
                self.identity.raise_epoch(epoch.0);
                if let Some(stream) = &mut self.stream {
                    stream.revocations.assigned(version.0, &partitions);
                }
                let after = match context.random.below(10) {
                    0..5 => Duration::ZERO,
                    5..9 => context.random.millis(1, 400),
                    _ => context.random.millis(400, 2500),
                };
                self.directive = Some(Directive {
                    at: context.now + after,
                    is_applied: false,
                    version,
                    epoch,
                    target: Arc::unwrap_or_clone(partitions),
                });
            }
            Effect::End { error, .. } => {
                if error.is_some_and(|error| is_removal(error.code)) {
                    self.lose(context);
                } else {
                    self.broken(context);
                }
            }
            Effect::Reply { .. } => {}
        }
    }

    fn answered(&mut self, term: Option<Duration>, context: &mut Context) {
        self.contact.answered(term);
        if let Some(end) = self.contact.lease.end().filter(|_| self.handlers.is_some()) {
            context.record_of_handlers(HandlerEvent::Leased(self.name(), end));
        }
    }

    /// Applies a due assignment: releases partitions, takes the new ones, then acknowledges.
    fn act(&mut self, has_given_up: bool, context: &mut Context) {
        let is_due = |due: &mut Directive| due.at <= context.now && (has_given_up || !due.is_applied);
        let Some(mut directive) = self.directive.take_if(is_due) else {
            return;
        };
        let (version, epoch) = (directive.version, directive.epoch);
        let steps = steps(&self.owned.keys().copied().collect(), &directive.target);
        if self.handlers.is_none() {
            self.give_up(&steps.revoke, context);
        }
        let is_whole = self.owned.values().all(|owned| owned.handover.is_none());
        directive.is_applied = true;
        self.directive = (!is_whole).then_some(directive);
        let new = Vec::from_iter(steps.begin);
        if !new.is_empty() {
            context.record(EventKind::Assigned {
                group: Self::group(),
                member: self.name(),
                epoch: Some(epoch.0),
                partitions: new.clone(),
            });
        }
        for id in new {
            self.owned.insert(id, OwnedPartition::default());
        }
        // Members without handlers confirm every assignment, as those in other languages do.
        if let Some(stream) = &mut self.stream
            && (stream.revocations.reconciled(version.0, is_whole) || self.handlers.is_none())
        {
            let owned = self.owned.keys().copied().collect();
            let message = MemberMessage::Revoked { version, owned };
            context.send_on(stream.handle, Message::Member(message));
        }
    }

    fn give_up(&mut self, partitions: &BTreeSet<TopicIdPartition>, context: &mut Context) {
        if partitions.is_empty() {
            return;
        }
        for id in partitions {
            self.drop_partition(*id, context);
        }
        context.record(EventKind::GaveUp {
            group: Self::group(),
            member: self.name(),
            partitions: partitions.iter().copied().collect(),
        });
    }

    fn work(&mut self, id: TopicIdPartition, context: &mut Context) {
        let now = context.now;
        let is_late = |owned: &OwnedPartition| {
            owned
                .committing
                .as_ref()
                .is_some_and(|pending| pending.is_expired(context))
        };
        if self.owned.get(&id).is_some_and(is_late) {
            self.abandon_commit(id, context);
        }
        let Some(owned) = self.owned.get_mut(&id) else {
            return;
        };
        if owned
            .reading
            .take_if(|pending| pending.is_expired(context))
            .is_some()
        {
            self.leaders.refused(id, None);
        }
        if owned
            .fetching_offset
            .take_if(|pending| pending.is_expired(context))
            .is_some()
        {
            let coordinator = self.coordinator(context);
            self.leaders.refused(coordinator, None);
        }
        let Some(owned) = self.owned.get_mut(&id) else {
            return;
        };
        let is_full = self
            .handlers
            .as_ref()
            .is_some_and(|handlers| !handlers.wants_more(id));
        let is_busy = owned.reading.is_some() || owned.fetching_offset.is_some();
        if owned.read_at > now || is_busy || is_full || owned.handover.is_some() {
            return self.commit_if_due(id, context);
        }
        match owned.position {
            None => self.fetch_committed(id, context),
            Some(offset) => self.fetch(id, offset, context),
        }
        self.commit_if_due(id, context);
    }

    fn fetch(&mut self, id: TopicIdPartition, offset: Offset, context: &mut Context) {
        let Some((leader, epoch)) = self.leaders.of(id) else {
            return;
        };
        let Some(owned) = self.owned.get_mut(&id) else {
            return;
        };
        let max_wait = Duration::from_millis(300);
        let body = ClientRequest::Fetch {
            partition: id,
            leader_epoch: Some(owned.epoch.map_or(epoch, |seen| seen.max(epoch))),
            offset,
            max_batches: context.random.between(1, 16) as usize,
            max_wait,
        };
        owned.reading = Some(PendingRequest::request(
            self.address,
            leader,
            body,
            max_wait,
            (),
            context,
        ));
    }

    fn fetch_committed(&mut self, id: TopicIdPartition, context: &mut Context) {
        let Some((leader, _)) = self.leaders.of(self.coordinator(context)) else {
            return;
        };
        let request = Request(context.fresh());
        context.record(EventKind::OffsetRequested {
            request,
            group: Self::group(),
            partition: id,
        });
        let body = ClientRequest::Offsets {
            group: self.group.clone(),
            member: Some(self.id_and_epoch()),
            partition: id,
        };
        let pending_request =
            PendingRequest::request(self.address, leader, body, Duration::ZERO, request, context);
        if let Some(owned) = self.owned.get_mut(&id) {
            owned.fetching_offset = Some(pending_request);
        }
    }

    fn commit_if_due(&mut self, id: TopicIdPartition, context: &mut Context) {
        let Some(owned) = self.owned.get_mut(&id) else {
            return;
        };
        if owned.commit_at <= context.now {
            owned.commit_at = context.now + context.random.millis(100, 1200);
            self.commit(id, context);
        }
    }

    fn commit(&mut self, id: TopicIdPartition, context: &mut Context) {
        let coordinator = self.coordinator(context);
        let Some((leader, _)) = self.leaders.of(coordinator) else {
            return;
        };
        let topic = context.config.topics.iter().find(|topic| topic.id == id.topic_id);
        let Some(topic) = topic.map(|topic| topic.name.clone()) else {
            return;
        };
        let Some((offset, metadata)) = self.owed_commit(id) else {
            return;
        };
        if self.handlers.is_some() {
            let ranges = ranges::decode(offset, &metadata).map_or_default(|(_, ranges)| ranges);
            context.record_of_handlers(HandlerEvent::Committing(id, offset, ranges));
        }
        let request = Request(context.fresh());
        context.record(EventKind::CommitBegan {
            request,
            group: Self::group(),
            partition: id,
            offset: Some(offset),
        });
        let body = ClientRequest::Commit {
            group: self.group.clone(),
            member: Some(self.id_and_epoch()),
            offsets: vec![OffsetToCommit {
                topic,
                topic_id: Some(id.topic_id),
                partition: id.partition,
                offset: Some(offset),
                is_beginning: false,
                is_copy: false,
                leader_epoch: None,
                metadata: metadata.clone(),
            }],
        };
        let wait = Duration::from_secs(3);
        let purpose = (request, (offset, metadata));
        let pending = PendingRequest::request(self.address, leader, body, wait, purpose, context);
        if let Some(owned) = self.owned.get_mut(&id) {
            owned.committing = Some(pending);
        }
    }

    fn on_response(&mut self, id: u64, response: ClientResponse, context: &mut Context) {
        for partition in self.partitions() {
            let Some(owned) = self.owned.get_mut(&partition) else {
                continue;
            };
            if owned.reading.take_if(|pending| pending.has_id(id)).is_some() {
                return self.fetched(partition, response, context);
            }
            if let Some(pending) = owned.fetching_offset.take_if(|pending| pending.has_id(id)) {
                return self.found_committed(partition, pending.purpose, response, context);
            }
            if let Some(pending) = owned.committing.take_if(|pending| pending.has_id(id)) {
                return self.committed(partition, pending.purpose, response, context);
            }
        }
    }

    fn fetched(&mut self, id: TopicIdPartition, response: ClientResponse, context: &mut Context) {
        let pause = context.random.millis(1, 80);
        let member = self.name();
        let Some(owned) = self.owned.get_mut(&id) else {
            return;
        };
        owned.read_at = context.now + pause;
        match response {
            _ if owned.handover.is_some() => {}
            // The records are fetched again, which stands for keeping them in a buffer.
            ClientResponse::Fetched { .. } if !self.contact.lease.holds(context.now) => {}
            ClientResponse::Fetched {
                batches,
                leader_epoch,
                next,
                ..
            } => {
                owned.epoch = owned.epoch.max(Some(leader_epoch));
                let from = owned.position.unwrap_or(next);
                let records = batches.iter().flat_map(|batch| {
                    let new = batch.entry.records().filter(|record| record.offset >= from);
                    new.map(|record| (record, batch.entry.leader_epoch))
                });
                if let Some(handlers) = &mut self.handlers {
                    let fetched = (records, next.max(from));
                    owned.position = Some(handlers.admit(&member, id, fetched, context));
                    return;
                }
                for (record, _) in records {
                    context.record(EventKind::Delivered {
                        group: Self::group(),
                        member: member.clone(),
                        partition: id,
                        offset: record.offset,
                    });
                }
                owned.position = Some(next);
            }
            ClientResponse::Ends { start, .. } => {
                owned.position = owned.position.max(Some(start));
                if let Some(handlers) = &mut self.handlers {
                    handlers.skip_to(id, start);
                }
            }
            ClientResponse::Refused(error) => {
                self.leaders.refused(id, Some(&error));
                if error.code == ErrorCode::OffsetOutOfRange {
                    self.find_start(id, context);
                }
            }
            _ => {}
        }
    }

    /// Looks up the log start offset and continues from there. Used when the next record to read
    /// has been deleted.
    fn find_start(&mut self, id: TopicIdPartition, context: &mut Context) {
        let Some((leader, _)) = self.leaders.of(id) else {
            return;
        };
        let body = ClientRequest::Ends {
            partition: id,
            leader_epoch: None,
        };
        let pending_request =
            PendingRequest::request(self.address, leader, body, Duration::ZERO, (), context);
        if let Some(owned) = self.owned.get_mut(&id) {
            owned.reading = Some(pending_request);
        }
    }

    fn found_committed(
        &mut self,
        id: TopicIdPartition,
        request: Request,
        response: ClientResponse,
        context: &mut Context,
    ) {
        match response {
            ClientResponse::Offset(offset, metadata) => {
                context.record(EventKind::OffsetReturned { request, offset });
                let start = offset.unwrap_or(Offset::ZERO);
                if let Some(handlers) = &mut self.handlers {
                    handlers.begin(id, start, &metadata);
                }
                if let Some(owned) = self.owned.get_mut(&id) {
                    owned.position = Some(start);
                    owned.committed = offset.map(|offset| (offset, metadata));
                }
            }
            ClientResponse::Refused(error) => self.refused(id, &error, context),
            _ => {}
        }
    }

    fn committed(
        &mut self,
        id: TopicIdPartition,
        (request, commit): (Request, Commit),
        response: ClientResponse,
        context: &mut Context,
    ) {
        let result = match &response {
            ClientResponse::Committed(failures) if failures.is_empty() => CommitResult::Acknowledged,
            ClientResponse::Committed(_) => CommitResult::Refused,
            ClientResponse::Refused(error) if is_definite(error) => CommitResult::Refused,
            _ => CommitResult::Unknown,
        };
        context.record(EventKind::CommitEnded { request, result });
        let seen = &mut context.history.stats;
        match result {
            CommitResult::Acknowledged => {
                seen.commits += 1;
                if let Some(owned) = self.owned.get_mut(&id) {
                    owned.committed = Some(commit);
                }
            }
            CommitResult::Refused => seen.zombie_commits += 1,
            CommitResult::Unknown => {}
        }
        if let ClientResponse::Refused(error) = response {
            self.refused(id, &error, context);
        }
    }

    fn refused(&mut self, id: TopicIdPartition, error: &Refusal, context: &mut Context) {
        if let Some(owned) = self.owned.get_mut(&id) {
            owned.read_at = context.now + context.random.millis(20, 150);
        }
        if matches!(error.code, ErrorCode::UnknownMemberId) {
            self.lose(context);
        } else if !is_definite(error) {
            let coordinator = self.coordinator(context);
            self.leaders.refused(coordinator, Some(error));
        }
    }
}

/// True if the error guarantees that the request had no effect.
fn is_definite(error: &Refusal) -> bool {
    matches!(
        error.code,
        ErrorCode::StaleMemberEpoch
            | ErrorCode::FencedMemberEpoch
            | ErrorCode::UnknownMemberId
            | ErrorCode::UnknownTopicOrPartition
    )
}
