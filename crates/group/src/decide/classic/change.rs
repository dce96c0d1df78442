//! A working copy of a classic group. Each decision modifies such a copy and collects its replies
//! there.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tidelog_types::mutant::{self, Mutant};
use tidelog_types::{ErrorCode, GroupId, Refusal};

use super::super::Context;
use crate::classic::{ClassicGroup, FirstJoins, Member, Phase};
use crate::command::{
    ClassicAssignment, ClassicGeneration, ClassicResponse, Decision, Effect, MemberMetadata, Reply,
};
use crate::ids::{GroupEpoch, MemberId, RequestId};
use crate::record::{AssignedIds, ClassicProtocol, ClassicValue, GroupValue, Record};
use crate::state::Group;
use crate::{consumer_protocol, errors};

/// Each departure writes the whole stored generation again, until that adds up to this many bytes.
const MAX_REWRITTEN_BYTES: usize = 16 * 1024 * 1024;

pub(super) struct Change<'a> {
    pub(super) context: Context<'a>,
    pub(super) id: &'a GroupId,
    pub(super) group: ClassicGroup,
    effects: Vec<Effect>,
    /// True if this change starts a new generation. The generation number is persisted before any
    /// member receives it.
    is_numbered: bool,
    /// True if the whole group must be persisted, because it has a new assignment or has become
    /// empty.
    is_written: bool,
    has_removed: bool,
}

impl<'a> Change<'a> {
    pub(super) fn of(context: Context<'a>, id: &'a GroupId) -> Self {
        let group = context.classic.get(id).map(|group| (**group).clone());
        let mut group = group.unwrap_or_default();
        // Do not reuse, as a generation number, an epoch that the group had under the KIP-848
        // protocol.
        let epoch = context.state.group(id).map_or(0, |known| known.value().epoch.0);
        group.newest = group.newest.max(epoch);
        Self {
            context,
            id,
            group,
            effects: Vec::new(),
            is_numbered: false,
            is_written: false,
            has_removed: false,
        }
    }

    pub(super) fn now(&self) -> Duration {
        self.context.now.monotonic
    }

    pub(super) fn reply(&mut self, request: RequestId, answer: Result<ClassicResponse, Refusal>) {
        let reply = Reply::Classic(answer);
        self.effects.push(Effect::Reply { request, reply });
    }

    /// Marks the group to be persisted.
    pub(super) fn write(&mut self) {
        self.is_written = true;
    }

    /// Returns the ids that the assigned names have now. A name that the group has never known a
    /// topic for is left out, since no member can have a position there.
    pub(super) fn assigned_ids(&self) -> AssignedIds {
        let Context { topics, state, .. } = self.context;
        if !topics.has_positions || *self.group.protocol_type != *consumer_protocol::PROTOCOL_TYPE {
            return AssignedIds::new();
        }
        let members = self.group.members.values();
        let assigned = members.filter_map(|member| consumer_protocol::assigned(&member.assignment));
        let ids = assigned.flatten().filter_map(|(name, _)| {
            let id = topics.get(&name).map(|topic| topic.id);
            (id.is_some() || state.topic_use(self.id, &name).is_some()).then_some((name, id))
        });
        ids.collect()
    }

    /// Renews a member's session.
    pub(super) fn renew_session(&mut self, id: &MemberId) {
        let now = self.now();
        let member = self.group.members.get_mut(id);
        if let Some(member) = member.filter(|member| !member.is_new) {
            member.expires = now + member.value.session_timeout;
        }
    }

    /// Starts a rebalance after a change of members or metadata. All members must rejoin.
    pub(super) fn rebalance(&mut self) {
        match self.group.phase {
            Phase::Preparing { .. } => return self.complete_if_all_joined(),
            Phase::Empty if self.group.members.is_empty() => return,
            _ => {}
        }
        let now = self.now();
        let mut waiting = Vec::new();
        for member in self.group.members.values_mut() {
            if let Some(request) = member.syncing.take() {
                member.expires = now + member.value.session_timeout;
                waiting.push(request);
            }
        }
        for request in waiting {
            let error = errors::rebalancing(self.id);
            self.reply(request, Err(error));
        }
        let timeout = self.group.rebalance_timeout();
        let was_empty = self.group.phase == Phase::Empty;
        let first = was_empty.then_some(FirstJoins {
            more_joined: false,
            latest: now + timeout,
        });
        let wait = if was_empty {
            self.context.config.initial_rebalance_delay.min(timeout)
        } else {
            timeout
        };
        self.group.phase = Phase::Preparing {
            until: now + wait,
            first,
        };
        self.complete_if_all_joined();
    }

    /// Completes the join phase if all members have joined. Does nothing during the initial
    /// rebalance delay.
    pub(super) fn complete_if_all_joined(&mut self) {
        let has_all = self.group.pending_ids.is_empty()
            && self.group.members.values().all(|member| member.joining.is_some());
        if matches!(self.group.phase, Phase::Preparing { first: None, .. }) && has_all {
            self.complete();
        }
    }

    /// Starts the next generation with the members that have joined. Static members that have not
    /// joined stay until their sessions expire.
    pub(super) fn complete(&mut self) {
        let now = self.now();
        let stays = |member: &Member| member.joining.is_some() || member.value.instance_id.is_some();
        self.has_removed |= !self.group.members.values().all(stays);
        self.group.members.retain(|_, member| stays(member));
        let mut joined = self
            .group
            .members
            .iter()
            .filter(|(_, member)| member.joining.is_some());
        let first = joined.next().map(|(id, _)| id.clone());
        if first.is_none() && !self.group.members.is_empty() {
            // No member has rejoined, so none can be the leader. Wait until a member joins or the
            // sessions expire.
            let until = now + self.group.rebalance_timeout();
            self.group.phase = Phase::Preparing { until, first: None };
            return;
        }
        self.group.newest += 1;
        self.group.generation = self.group.newest;
        self.is_numbered = true;
        let has_joined = |leader: &MemberId| {
            let member = self.group.members.get(leader);
            member.is_some_and(|member| member.joining.is_some())
        };
        let leader = self.group.leader.take().filter(has_joined);
        self.group.leader = leader.or(first);
        if self.group.members.is_empty() {
            self.group.phase = Phase::Empty;
            self.group.protocol = None;
            self.group.topic_ids = Arc::default();
            return self.write();
        }
        self.group.protocol = self.group.select_protocol();
        self.group.phase = Phase::Completing;
        self.group.sync_deadline = now + self.group.rebalance_timeout();
        let mut responses = Vec::new();
        for (id, member) in &mut self.group.members {
            // A static member that has not rejoined need not send `SyncGroup`.
            member.has_synced = member.joining.is_none();
            if let Some(request) = member.joining.take() {
                member.is_new = false;
                member.expires = now + member.value.session_timeout;
                responses.push((request, id.clone()));
            }
        }
        for (request, member) in responses {
            let joined = ClassicResponse::Joined(self.group.generation_for(&member));
            self.reply(request, Ok(joined));
        }
    }

    /// Removes a member, and fails its parked requests with the given error.
    pub(super) fn remove(&mut self, id: &MemberId, why: &Refusal) {
        let Some(member) = self.group.members.remove(id) else {
            return;
        };
        self.has_removed = true;
        if !mutant::is_on(Mutant::ForgetHeldRequests) {
            self.refuse_parked(&member, why);
        }
        if self.group.leader.as_ref() == Some(id) {
            self.group.leader = None;
        }
    }

    pub(super) fn refuse_parked(&mut self, member: &Member, why: &Refusal) {
        for request in member.joining.into_iter().chain(member.syncing) {
            self.reply(request, Err(why.clone()));
        }
    }

    pub(super) fn finish(self) -> Decision {
        let mut records = Vec::new();
        if self.is_numbered || self.is_written {
            records.push(Record::Group {
                group: self.id.clone(),
                value: Some(self.numbered()),
            });
        }
        if self.is_written {
            records.push(Record::Classic {
                group: self.id.clone(),
                value: Some(Arc::new(self.group.value())),
            });
        } else if let Some(value) = self.with_ended_sessions() {
            records.push(Record::Classic {
                group: self.id.clone(),
                value: Some(Arc::new(value)),
            });
        }
        Decision {
            records,
            effects: self.effects,
            group: Some(self.id.clone()),
            classic: Some(Arc::new(self.group)),
            ..Decision::default()
        }
    }

    /// Returns the stored generation with a session of zero for each member that this change has
    /// removed, if it has such a member. The next coordinator then does not wait for it.
    fn with_ended_sessions(&self) -> Option<ClassicValue> {
        let stored = self
            .context
            .state
            .group(self.id)
            .filter(|_| self.has_removed)?
            .classic()?;
        let ended = stored.members.values().filter(|(member, _)| member.is_gone());
        if ended.count() * stored.memory_bytes() > MAX_REWRITTEN_BYTES {
            return None;
        }
        let (mut value, mut is_changed) = (ClassicValue::clone(stored), false);
        for (id, (member, _)) in &mut value.members {
            if !member.is_gone() && !self.group.members.contains_key(id) {
                Arc::make_mut(member).session_timeout = Duration::ZERO;
                is_changed = true;
            }
        }
        is_changed.then_some(value)
    }

    /// Returns the group record with the new generation number. The record keeps its previous
    /// `empty_since_ms` until an assignment is persisted, because the next coordinator would not
    /// know about the new members before then.
    fn numbered(&self) -> GroupValue {
        let wall_ms = self.context.now.wall_ms;
        let known = self.context.state.group(self.id);
        let before = known.map_or_default(Group::value);
        GroupValue {
            epoch: GroupEpoch(self.group.newest),
            empty_since_ms: if self.is_written {
                self.group.members.is_empty().then_some(wall_ms)
            } else {
                known.map_or(Some(wall_ms), |_| before.empty_since_ms)
            },
            is_assignment_due: false,
            created_ms: known.and_then(Group::created_ms).unwrap_or(wall_ms),
            assignor: before.assignor,
        }
    }
}

impl ClassicGroup {
    /// Builds a member's `JoinGroup` response. The response to the group leader includes the
    /// metadata of all members.
    pub(super) fn generation_for(&self, id: &MemberId) -> ClassicGeneration {
        let is_leader = self.leader.as_ref() == Some(id);
        ClassicGeneration {
            member: id.clone(),
            generation: self.generation,
            protocol_type: Arc::clone(&self.protocol_type),
            protocol: self.protocol.clone(),
            leader: self.leader.clone(),
            skips_assignment: false,
            members: if is_leader {
                self.member_metadata()
            } else {
                Vec::new()
            },
        }
    }

    /// Returns each member's metadata for the selected protocol.
    pub(super) fn member_metadata(&self) -> Vec<MemberMetadata> {
        let members = self.members.iter().map(|(id, member)| {
            let matching = member.value.protocols.iter();
            let mut matching = matching.filter(|protocol| Some(&protocol.name) == self.protocol.as_ref());
            MemberMetadata {
                member: id.clone(),
                instance_id: member.value.instance_id.clone(),
                metadata: matching
                    .next()
                    .map_or_default(|protocol| Arc::clone(&protocol.metadata)),
            }
        });
        members.collect()
    }

    /// Builds a member's `SyncGroup` response.
    pub(super) fn assignment_of(&self, id: &MemberId) -> ClassicAssignment {
        let member = self.members.get(id);
        ClassicAssignment {
            protocol_type: Arc::clone(&self.protocol_type),
            protocol: self.protocol.clone(),
            assignment: member.map_or_default(|member| Arc::clone(&member.assignment)),
        }
    }

    /// Selects the protocol that most members prefer, among those that all members support.
    pub(super) fn select_protocol(&self) -> Option<Arc<str>> {
        let members = || self.members.values().map(|member| &*member.value.protocols);
        let common = common_protocols(members());
        let favourite = |protocols: &'_ [ClassicProtocol]| {
            let mut known = protocols.iter().map(|protocol| &protocol.name);
            known.find(|name| common.contains(&***name)).cloned()
        };
        let mut votes: BTreeMap<Arc<str>, usize> = BTreeMap::new();
        for name in members().filter_map(favourite) {
            *votes.entry(name).or_default() += 1;
        }
        // Break ties by name, so that the choice is stable.
        let mut votes = votes.into_iter().rev();
        let first = votes.next()?;
        let winner = votes.fold(
            first,
            |winner, vote| if vote.1 >= winner.1 { vote } else { winner },
        );
        Some(winner.0)
    }
}

/// Returns the names of the protocols that all `members` support.
pub(super) fn common_protocols<'a>(
    mut members: impl Iterator<Item = &'a [ClassicProtocol]>,
) -> BTreeSet<&'a str> {
    let names = |protocols: &'a [ClassicProtocol]| protocols.iter().map(|protocol| &*protocol.name);
    let mut common: BTreeSet<&str> = members.next().into_iter().flat_map(names).collect();
    for protocols in members {
        common.retain(|name| names(protocols).any(|known| known == *name));
    }
    common
}

/// Refuses a member that is unknown, or whose instance id now belongs to another member.
pub(super) fn check_member(
    id: &GroupId,
    group: &ClassicGroup,
    member: &MemberId,
    instance: Option<&crate::InstanceId>,
) -> Result<(), Refusal> {
    if let Some(instance) = instance
        && let Some(holder) = group.instance(instance)
        && holder != member
    {
        return Err(errors::fenced_instance(instance));
    }
    if group.members.contains_key(member) {
        return Ok(());
    }
    Err(errors::unknown_member(id, member))
}

/// Refuses a request from a different generation.
pub(super) fn check_generation(id: &GroupId, group: &ClassicGroup, generation: i32) -> Result<(), Refusal> {
    if i64::from(generation) == i64::from(group.generation) {
        return Ok(());
    }
    let message = format!(
        "the member sent generation {generation}, but group {id} is in generation {}",
        group.generation
    );
    Err(Refusal::new(ErrorCode::IllegalGeneration, message).with_advice("rejoin the group"))
}
