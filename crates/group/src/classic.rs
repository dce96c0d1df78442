//! In-memory state of a classic group, including parked requests and timers. State transitions are
//! in [`decide`](crate::decide).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tidelog_cluster::holdings::Holdings;
use tidelog_types::{GroupId, TopicName, UserName};

use crate::consumer_protocol;
use crate::ids::{InstanceId, MemberId, RequestId};
use crate::record::{AssignedIds, ClassicMember, ClassicValue, GROUP_BYTES, GroupValue};
use crate::state::{Group, GroupPhase, State};
use crate::topics::Topics;

/// The classic groups of a coordinator, indexed by their next deadline.
#[derive(Debug, Default)]
pub(crate) struct ClassicGroups {
    groups: BTreeMap<GroupId, Arc<ClassicGroup>>,
    deadlines: BTreeSet<(Duration, GroupId)>,
    /// The creator and the [unstored bytes](ClassicGroup::unstored_bytes) of each rebalance.
    unstored: BTreeMap<GroupId, (Option<UserName>, usize)>,
    unstored_by_user: Holdings,
}

impl ClassicGroups {
    pub(crate) fn unstored_bytes_of(&self, user: Option<&UserName>) -> usize {
        self.unstored_by_user.held(user)
    }

    /// Counts a group's unstored bytes again, after a decision about it.
    pub(crate) fn recount(&mut self, id: &GroupId, state: &State) {
        if let Some((user, bytes)) = self.unstored.remove(id) {
            self.unstored_by_user.change(user.as_ref(), bytes, 0);
        }
        let (user, stored) = (state.shares().creator(id), state.group(id));
        // A group without a creator has no record until its first generation.
        let own_bytes = if stored.is_none() { GROUP_BYTES } else { 0 };
        let bytes = self
            .get(id)
            .map_or(0, |group| own_bytes + group.unstored_bytes(stored));
        if bytes > 0 {
            self.unstored_by_user.change(user, 0, bytes);
            self.unstored.insert(id.clone(), (user.cloned(), bytes));
        }
    }

    /// Returns the group if it has members or pending joins.
    pub(crate) fn get(&self, id: &GroupId) -> Option<&Arc<ClassicGroup>> {
        self.groups.get(id)
    }

    /// Returns the group if it has members.
    pub(crate) fn with_members(&self, id: &GroupId) -> Option<&Arc<ClassicGroup>> {
        self.get(id).filter(|group| group.member_count() > 0)
    }

    pub(crate) fn len(&self) -> usize {
        self.groups.len()
    }

    pub(crate) fn put(&mut self, id: &GroupId, group: Arc<ClassicGroup>) {
        if let Some(deadline) = self.groups.get(id).and_then(|known| known.deadline()) {
            self.deadlines.remove(&(deadline, id.clone()));
        }
        if group.is_unused() {
            self.groups.remove(id);
            return;
        }
        self.deadlines
            .extend(group.deadline().map(|deadline| (deadline, id.clone())));
        self.groups.insert(id.clone(), group);
    }

    pub(crate) fn next_deadline(&self) -> Option<Duration> {
        self.deadlines.first().map(|(at, _)| *at)
    }

    /// Returns a group whose deadline has passed.
    pub(crate) fn due(&self, now: Duration) -> Option<GroupId> {
        let (at, group) = self.deadlines.first()?;
        (*at <= now).then(|| group.clone())
    }

    /// Delays the group's next deadline to `until`. Called when a timeout was due but its records
    /// could not be written.
    pub(crate) fn postpone(&mut self, id: &GroupId, until: Duration) {
        if let Some(known) = self.groups.get(id) {
            let mut group = (**known).clone();
            group.not_before = until;
            self.put(id, Arc::new(group));
        }
    }
}

/// Live state of a classic group. Only part of it is persisted in the log.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct ClassicGroup {
    pub(crate) phase: Phase,
    pub(crate) generation: u32,
    /// The highest generation that any coordinator has sent to this group's members. Ensures that
    /// no generation number is reused.
    pub(crate) newest: u32,
    /// The members' protocol type, such as "consumer".
    pub(crate) protocol_type: Arc<str>,
    /// The protocol selected for this generation.
    pub(crate) protocol: Option<Arc<str>>,
    pub(crate) leader: Option<MemberId>,
    pub(crate) members: BTreeMap<MemberId, Member>,
    /// The topics of the last assignment.
    pub(crate) topic_ids: Arc<AssignedIds>,
    /// Deadline for `SyncGroup`. Members that miss it are removed.
    pub(crate) sync_deadline: Duration,
    /// Member ids that were issued to clients that have not joined with them yet, with the ids'
    /// expiry times.
    pub(crate) pending_ids: BTreeMap<MemberId, Duration>,
    /// The group's timeouts are not handled before this time. Used to delay a retry after a failed
    /// write.
    pub(crate) not_before: Duration,
}

/// Rebalance state of a group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum Phase {
    /// The group has no members.
    #[default]
    Empty,
    /// Waiting for members to join. Members of the previous generation must join again.
    Preparing {
        /// Deadline after which the rebalance proceeds with the members that have joined.
        until: Duration,
        /// State of the initial rebalance delay. Set only if the group was empty before this
        /// rebalance.
        first: Option<FirstJoins>,
    },
    /// Waiting for the leader's assignment.
    Completing,
    /// The assignment is available to every member.
    Stable,
}

/// Initial rebalance delay of a new group. More members often follow the first one, so the
/// rebalance waits for them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct FirstJoins {
    /// True if another member has joined since the delay started or was last extended.
    pub(crate) more_joined: bool,
    /// Latest time at which the delay ends, even if members keep joining.
    pub(crate) latest: Duration,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Member {
    pub(crate) value: Arc<ClassicMember>,
    /// The assignment that the leader sent for this member.
    pub(crate) assignment: Arc<[u8]>,
    /// The member's parked `JoinGroup` request.
    pub(crate) joining: Option<RequestId>,
    /// The member's parked `SyncGroup` request.
    pub(crate) syncing: Option<RequestId>,
    /// True if the member has sent `SyncGroup` in this generation.
    pub(crate) has_synced: bool,
    /// True while the member's first join is pending. The client may have abandoned that join, so
    /// the member can still expire.
    pub(crate) is_new: bool,
    /// Session deadline. It does not apply while a request of the member is parked.
    pub(crate) expires: Duration,
}

impl Member {
    /// True if the member is waiting for a response, and so need not send heartbeats.
    fn is_parked(&self) -> bool {
        !self.is_new && (self.joining.is_some() || self.syncing.is_some())
    }

    /// True if the member's session has timed out.
    pub(crate) fn is_expired(&self, now: Duration) -> bool {
        !self.is_parked() && self.expires <= now
    }
}

impl ClassicGroup {
    /// Returns the names of the last assignment that have passed to another topic since.
    pub(crate) fn replaced_topics(&self, topics: &Topics) -> impl Iterator<Item = &TopicName> {
        let assigned = self.topic_ids.iter();
        let replaced = assigned.filter(|(name, id)| topics.get(name).is_some_and(|now| Some(now.id) != **id));
        replaced.map(|(name, _)| name)
    }

    pub(crate) fn member_value(&self, member: &MemberId) -> Option<Arc<ClassicMember>> {
        Some(Arc::clone(&self.members.get(member)?.value))
    }

    /// Returns the topics that the members subscribe to. `None` if their metadata is not in the
    /// consumer protocol's format.
    pub(crate) fn topics(&self) -> Option<BTreeSet<TopicName>> {
        let protocols = self.members.values().flat_map(|member| &member.value.protocols);
        let topics = protocols.map(|protocol| consumer_protocol::subscribed(&protocol.metadata));
        let topics: Option<Vec<_>> = topics.collect();
        Some(topics?.into_iter().flatten().collect())
    }

    /// Restores a group from the log. The members stay in their generation, and each gets a fresh
    /// session. If some are gone since, the others must join again.
    pub(crate) fn restored(value: GroupValue, classic: &ClassicValue, now: Duration) -> Self {
        let present = classic
            .members
            .iter()
            .filter(|(_, (member, _))| !member.is_gone());
        let members = present.map(|(id, (value, assignment))| {
            let member = Member {
                value: Arc::clone(value),
                assignment: Arc::clone(assignment),
                joining: None,
                syncing: None,
                has_synced: true,
                is_new: false,
                expires: now + value.session_timeout,
            };
            (id.clone(), member)
        });
        let members: BTreeMap<_, _> = members.collect();
        Self {
            phase: if members.len() < classic.members.len() {
                let timeouts = members.values().map(|member| member.value.rebalance_timeout);
                let until = now + timeouts.max().unwrap_or_default();
                Phase::Preparing { until, first: None }
            } else if members.is_empty() {
                Phase::Empty
            } else {
                Phase::Stable
            },
            generation: classic.generation,
            newest: value.epoch.0,
            protocol_type: Arc::clone(&classic.protocol_type),
            protocol: classic.protocol.clone(),
            leader: classic
                .leader
                .clone()
                .filter(|leader| members.contains_key(leader)),
            members,
            topic_ids: Arc::clone(&classic.topic_ids),
            sync_deadline: Duration::ZERO,
            pending_ids: BTreeMap::new(),
            not_before: Duration::ZERO,
        }
    }

    /// Returns the value that is persisted once the members have an assignment.
    pub(crate) fn value(&self) -> ClassicValue {
        let members = self.members.iter().map(|(id, member)| {
            let parts = (Arc::clone(&member.value), Arc::clone(&member.assignment));
            (id.clone(), parts)
        });
        ClassicValue {
            generation: self.generation,
            protocol_type: Arc::clone(&self.protocol_type),
            protocol: self.protocol.clone(),
            leader: self.leader.clone(),
            members: members.collect(),
            topic_ids: Arc::clone(&self.topic_ids),
        }
    }

    /// Estimates the memory beyond the stored generation. A join has no record until its sync.
    pub(crate) fn unstored_bytes(&self, stored: Option<&Group>) -> usize {
        const PENDING_ID_BYTES: usize = 256;
        let members = self
            .members
            .values()
            .map(|member| member.value.memory_bytes(&member.assignment));
        let bytes = members.sum::<usize>() + PENDING_ID_BYTES * self.pending_ids.len();
        bytes.saturating_sub(
            stored
                .and_then(Group::classic)
                .map_or(0, |value| value.memory_bytes()),
        )
    }

    /// Number of members, including those that have just joined.
    pub(crate) fn member_count(&self) -> usize {
        self.members.len()
    }

    /// True if a member has missed the `SyncGroup` deadline.
    pub(crate) fn is_sync_overdue(&self, now: Duration) -> bool {
        self.syncs_by().is_some_and(|until| until <= now)
    }

    fn syncs_by(&self) -> Option<Duration> {
        let is_begun = matches!(self.phase, Phase::Completing | Phase::Stable);
        let waits = is_begun && self.members.values().any(|member| !member.has_synced);
        waits.then_some(self.sync_deadline)
    }

    /// Returns a copy of the group in which the member's session is renewed.
    pub(crate) fn with_renewed_session(&self, id: &MemberId, now: Duration) -> Arc<Self> {
        let mut group = self.clone();
        if let Some(member) = group.members.get_mut(id).filter(|member| !member.is_new) {
            member.expires = now + member.value.session_timeout;
        }
        Arc::new(group)
    }

    /// Returns the group's state in Kafka's terms.
    pub(crate) fn phase(&self) -> GroupPhase {
        match self.phase {
            Phase::Empty => GroupPhase::Empty,
            Phase::Preparing { .. } => GroupPhase::PreparingRebalance,
            Phase::Completing => GroupPhase::CompletingRebalance,
            Phase::Stable => GroupPhase::Stable,
        }
    }

    /// Returns the member that holds an instance id.
    pub(crate) fn instance(&self, instance: &InstanceId) -> Option<&MemberId> {
        let holds = |member: &Member| member.value.instance_id.as_ref() == Some(instance);
        let mut members = self.members.iter();
        members.find(|(_, member)| holds(member)).map(|(id, _)| id)
    }

    /// Returns the longest rebalance timeout of any member.
    pub(crate) fn rebalance_timeout(&self) -> Duration {
        let timeouts = self.members.values().map(|member| member.value.rebalance_timeout);
        timeouts.max().unwrap_or_default()
    }

    /// True if the group has no members and no pending joins, so that it need not be kept in
    /// memory.
    pub(crate) fn is_unused(&self) -> bool {
        self.members.is_empty() && self.pending_ids.is_empty() && self.phase == Phase::Empty
    }

    fn deadline(&self) -> Option<Duration> {
        let phase = match self.phase {
            Phase::Preparing { until, .. } => Some(until),
            Phase::Completing | Phase::Stable => self.syncs_by(),
            Phase::Empty => None,
        };
        let members = self.members.values().filter(|member| !member.is_parked());
        let members = members.map(|member| member.expires).min();
        let pending_ids = self.pending_ids.values().min().copied();
        let earliest = [phase, members, pending_ids].into_iter().flatten().min()?;
        Some(earliest.max(self.not_before))
    }
}
