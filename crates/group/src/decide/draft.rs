//! A working copy of a group, used by every decision about members.
//!
//! Each proposed record is replayed into the draft at once, so that the next step can build on it.
//! [`Draft::finish`] compares each member's resulting assignment with the last assignment pushed to
//! that member, and adds a push if they differ.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tidelog_types::mutant::{self, Mutant};
use tidelog_types::{GroupId, Refusal, TopicId, TopicIdPartition};

use super::Context;
use crate::assignor::{self, AssignmentSpec, MemberSpec};
use crate::command::{Decision, Effect};
use crate::ids::{AssignmentVersion, MemberEpoch, MemberId, Partitions, StreamId};
use crate::record::PARTITION_BYTES;
use crate::record::{CurrentAssignment, GroupValue, MemberValue, Record};
use crate::sessions::{LastPush, Session, SessionChange};
use crate::shares::SharedLimit;
use crate::state::Group;
use crate::subscription::Subscription;

pub(super) struct Draft<'a> {
    context: Context<'a>,
    id: GroupId,
    pub(super) group: Group,
    decision: Decision,
    attached: Option<(MemberId, StreamId)>,
    /// True if the member in `attached` polls for its assignment, and so gets no pushes.
    is_polling: bool,
    /// True if any member may need a push, not only the member in `attached`.
    concerns_all: bool,
}

impl<'a> Draft<'a> {
    pub(super) fn new(context: Context<'a>, id: &GroupId) -> Self {
        let group = context.state.group(id).cloned().unwrap_or_default();
        let decision = Decision {
            group: Some(id.clone()),
            ..Decision::default()
        };
        Self {
            context,
            id: id.clone(),
            group,
            decision,
            attached: None,
            is_polling: false,
            concerns_all: false,
        }
    }

    /// Attaches a stream to a member, and closes the member's previous stream.
    pub(super) fn attach(&mut self, member: &MemberId, stream: StreamId) {
        let older = self.session(member).and_then(|session| session.stream);
        if let Some(older) = older.filter(|older| *older != stream) {
            self.end(older, Some(crate::errors::replaced_stream(member)));
        }
        self.decision
            .sessions
            .push(SessionChange::Attach(member.clone(), stream));
        self.attached = Some((member.clone(), stream));
    }

    /// Attaches the stream of a member that polls for its assignment.
    pub(super) fn attach_polling(&mut self, member: &MemberId, stream: StreamId) {
        self.attach(member, stream);
        self.is_polling = true;
    }

    pub(super) fn subscribe(&mut self, member: &MemberId, subscription: &Subscription) {
        let before = self.group.member(member).cloned();
        if let Some(before) = before.filter(|before| before.subscription != *subscription) {
            let subscription = subscription.clone();
            self.put_member(
                member,
                MemberValue {
                    subscription,
                    ..(*before).clone()
                },
            );
            self.members_changed();
        }
    }

    /// Ends a member's stream with `error`, and removes the member. With `keep_instance`, a static
    /// member keeps its partitions until its session ends.
    pub(super) fn leave(&mut self, member: &MemberId, keep_instance: bool, error: Option<Refusal>) {
        let is_static = self
            .group
            .member(member)
            .is_some_and(|value| value.instance_id.is_some());
        if !(keep_instance && is_static) {
            self.remove(member, error);
            self.members_changed();
            return;
        }
        self.note(SessionChange::Renew(member.clone()));
        self.note(SessionChange::Lease(member.clone(), None));
        if let Some(stream) = self.session(member).and_then(|session| session.stream) {
            self.note(SessionChange::Detach(stream));
            self.end(stream, error);
        }
    }

    pub(super) fn note(&mut self, change: SessionChange) {
        self.decision.sessions.push(change);
    }

    pub(super) fn end(&mut self, stream: StreamId, error: Option<Refusal>) {
        self.decision.effects.push(Effect::End { stream, error });
    }

    /// Switches an empty classic group to the KIP-848 protocol. The group's offsets are kept.
    pub(super) fn clear_classic_state(&mut self) {
        if self.group.classic().is_some() {
            self.emit(Record::Classic {
                group: self.id.clone(),
                value: None,
            });
        }
    }

    pub(super) fn put_member(&mut self, member: &MemberId, value: MemberValue) {
        self.emit(Record::Member {
            group: self.id.clone(),
            member: member.clone(),
            value: Some(Arc::new(value)),
        });
    }

    pub(super) fn put_current(&mut self, member: &MemberId, value: CurrentAssignment) {
        self.emit(Record::Current {
            group: self.id.clone(),
            member: member.clone(),
            value: Some(Arc::new(value)),
        });
    }

    pub(super) fn put_target(&mut self, member: &MemberId, partitions: Partitions) {
        if self.group.target(member) != partitions {
            self.emit(Record::Target {
                group: self.id.clone(),
                member: member.clone(),
                value: Some(partitions),
            });
        }
    }

    /// Removes a member and frees its partitions. Its stream, if any, is closed with `why`.
    pub(super) fn remove(&mut self, member: &MemberId, why: Option<Refusal>) {
        let (group, member) = (self.id.clone(), member.clone());
        self.emit(Record::Current {
            group: group.clone(),
            member: member.clone(),
            value: None,
        });
        self.emit(Record::Target {
            group: group.clone(),
            member: member.clone(),
            value: None,
        });
        self.emit(Record::Member {
            group,
            member: member.clone(),
            value: None,
        });
        if let Some(stream) = self.session(&member).and_then(|session| session.stream) {
            self.end(stream, why);
        }
        self.note(SessionChange::Remove(member));
    }

    /// Frees the member's revoked partitions that it no longer reports in `owned`, and hands them
    /// to the members that have them in their target assignment.
    pub(super) fn release(&mut self, member: &MemberId, owned: &BTreeSet<TopicIdPartition>) {
        let current = self.group.current(member);
        let revoking: BTreeSet<_> = current.revoking.intersection(owned).copied().collect();
        if revoking.len() < current.revoking.len() {
            self.put_current(
                member,
                CurrentAssignment {
                    revoking: Arc::new(revoking),
                    ..(*current).clone()
                },
            );
            self.reconcile();
        }
    }

    /// Bumps the group epoch after a membership or subscription change, and marks the target
    /// assignment for recomputation. The computation runs later, once per batch of changes.
    pub(super) fn members_changed(&mut self) {
        self.raise_epoch(true);
    }

    /// Bumps the group epoch. If `moves_targets` is set, also marks the target assignment for
    /// recomputation.
    pub(super) fn raise_epoch(&mut self, moves_targets: bool) {
        let before = self.group.value();
        let has_members = self.group.members().next().is_some();
        let empty_since_ms = before.empty_since_ms.or(Some(self.context.now.wall_ms));
        self.put_group(GroupValue {
            epoch: before.epoch.next(),
            assignor: before.assignor,
            empty_since_ms: empty_since_ms.filter(|_| !has_members),
            is_assignment_due: has_members && (moves_targets || before.is_assignment_due),
            created_ms: self.group.created_ms().unwrap_or(self.context.now.wall_ms),
        });
    }

    /// Adds a member that owns nothing. It gets a new epoch, which fences commits from its earlier
    /// incarnations.
    pub(super) fn admit(&mut self, member: &MemberId, value: MemberValue) {
        self.put_member(member, value);
        self.members_changed();
        let epoch = MemberEpoch::at(self.group.value().epoch);
        self.put_current(
            member,
            CurrentAssignment {
                epoch,
                ..CurrentAssignment::default()
            },
        );
    }

    /// Recomputes the target assignment of every member.
    ///
    /// A moved partition's new owner takes on the group epoch, and no other member may have owned
    /// the partition in that epoch. So if partitions move, the group epoch is bumped. The bump is
    /// skipped if no member owns anything in the current epoch yet, which means that a membership
    /// change has just bumped it.
    pub(super) fn assign(&mut self) {
        let assignor = assignor::preferred(
            self.group
                .members()
                .map(|(_, member)| member.subscription.assignor()),
        );
        let mut spec = self.assignment_spec();
        self.withhold_growth(&mut spec);
        let assignment = assignor::assign(assignor, &spec);
        let before = self.group.value();
        let moved = assignment
            .iter()
            .any(|(member, target)| *self.group.target(member) != *target);
        if !moved && !before.is_assignment_due {
            return;
        }
        let is_used = self.group.members().any(|(member, _)| {
            let current = self.group.current(member);
            let owns = !current.assigned.is_empty() || !current.revoking.is_empty();
            owns && current.epoch == MemberEpoch::at(before.epoch)
        });
        let epoch = if moved && is_used {
            before.epoch.next()
        } else {
            before.epoch
        };
        self.put_group(GroupValue {
            epoch,
            assignor,
            empty_since_ms: before.empty_since_ms,
            is_assignment_due: false,
            created_ms: before.created_ms,
        });
        for (member, target) in assignment {
            self.put_target(&member, Arc::new(target));
        }
    }

    fn put_group(&mut self, value: GroupValue) {
        self.emit(Record::Group {
            group: self.id.clone(),
            value: Some(value),
        });
    }

    /// Moves every member as far towards its target as is possible now. First, excess partitions
    /// are revoked. Then members get their free target partitions.
    pub(super) fn reconcile(&mut self) {
        self.concerns_all = true;
        let members = self.member_ids();
        for member in &members {
            let target = self.group.target(member);
            self.revoke(member, |partition| !target.contains(partition));
        }
        for member in &members {
            self.advance(member);
        }
        assert!(
            self.group.has_single_owners() || mutant::is_on(Mutant::AssignBeforeRevoked),
            "a partition of group {} would have two owners (G14)",
            self.id
        );
    }

    /// Revokes partitions that stay in their owners' targets. They return in a new epoch.
    pub(super) fn take_back(&mut self, partitions: &BTreeSet<TopicIdPartition>) {
        for member in self.member_ids() {
            self.revoke(&member, |partition| partitions.contains(partition));
        }
        if self.has_records() {
            self.concerns_all = true;
            self.raise_epoch(false);
        }
    }

    fn member_ids(&self) -> Vec<MemberId> {
        self.group.members().map(|(member, _)| member.clone()).collect()
    }

    /// Makes a member release those of its partitions for which `is_lost` holds.
    fn revoke(&mut self, member: &MemberId, is_lost: impl Fn(&TopicIdPartition) -> bool) {
        let current = self.group.current(member);
        if !current.assigned.iter().any(&is_lost) {
            return;
        }
        let (mut revoking, kept): (BTreeSet<_>, _) = current.assigned.iter().copied().partition(is_lost);
        revoking.extend(current.revoking.iter());
        self.put_current(
            member,
            CurrentAssignment {
                assigned: Arc::new(kept),
                revoking: Arc::new(revoking),
                ..*current
            },
        );
    }

    /// Assigns a member the free partitions of its target. If the member's partitions change, its
    /// epoch is raised to the group epoch. That fences commits from an earlier period in which the
    /// member owned a partition. A member's epoch never changes merely because other members
    /// changed.
    ///
    /// Only a member with a lease advances while it has partitions to release. Kafka's clients
    /// expect their epoch to stay until then.
    fn advance(&mut self, member: &MemberId) {
        let (current, target) = (self.group.current(member), self.group.target(member));
        let uses_lease = self.group.member(member).is_some_and(|value| value.uses_lease);
        if !current.revoking.is_empty() && !uses_lease {
            return;
        }
        let mine = |partition: &&TopicIdPartition| {
            let is_free = mutant::is_on(Mutant::AssignBeforeRevoked)
                || self.group.owner(**partition).is_none_or(|owner| owner == member);
            is_free && !current.revoking.contains(partition)
        };
        let assigned: BTreeSet<TopicIdPartition> = target.iter().filter(mine).copied().collect();
        let before = self.before(member);
        let gave_up = !before.revoking.is_subset(&current.revoking);
        if current.epoch != MemberEpoch::NONE && !gave_up && *current.assigned == assigned {
            return;
        }
        if gave_up && before.epoch == MemberEpoch::at(self.group.value().epoch) {
            self.raise_epoch(false);
        }
        let keeps_epoch = mutant::is_on(Mutant::KeepEpochThoughTargetMoved);
        let epoch = if keeps_epoch && current.epoch != MemberEpoch::NONE {
            current.epoch
        } else {
            MemberEpoch::at(self.group.value().epoch)
        };
        let previous_epoch = if current.epoch == epoch {
            current.previous_epoch
        } else {
            current.epoch
        };
        let revoking = Arc::clone(&current.revoking);
        let next = CurrentAssignment {
            epoch,
            previous_epoch,
            assigned: Arc::new(assigned),
            revoking,
        };
        if next != *current {
            self.put_current(member, next);
        }
    }

    /// Returns a member's assignment from before this decision.
    fn before(&self, member: &MemberId) -> Arc<CurrentAssignment> {
        let group = self.context.state.group(&self.id);
        group.map_or_default(|group| group.current(member))
    }

    pub(super) fn has_records(&self) -> bool {
        !self.decision.records.is_empty()
    }

    /// Builds the decision: the records, and the pushes that result from them.
    pub(super) fn finish(mut self) -> Decision {
        if let Some((member, stream)) = self.attached.clone().filter(|_| !self.is_polling) {
            let epoch = self.group.member_epoch(&member);
            self.decision.effects.push(Effect::Joined {
                stream,
                member,
                epoch,
                lease: None,
            });
        }
        let is_concerned = |member: &MemberId| {
            let attached = self.attached.as_ref().map(|(attached, _)| attached);
            self.concerns_all || attached == Some(member)
        };
        let members: Vec<(MemberId, Arc<MemberValue>)> = self
            .group
            .members()
            .filter(|(member, _)| is_concerned(member))
            .map(|(member, value)| (member.clone(), Arc::clone(value)))
            .collect();
        for (member, value) in members {
            self.watch_revocation(&member, value.max_poll_interval);
            self.push(&member, &value);
        }
        self.decision
    }

    fn push(&mut self, member: &MemberId, value: &MemberValue) {
        let Some((stream, last_push)) = self.stream_of(member) else {
            return;
        };
        let current = self.group.current(member);
        let owns_nothing = current.assigned.is_empty() && current.revoking.is_empty();
        if last_push.is_none() && owns_nothing && self.group.value().is_assignment_due {
            // The member's first assignment is about to be computed and pushed.
            return;
        }
        let unknown_topics = value.subscription.unknown(self.context.topics);
        let up_to_date = last_push.as_ref().is_some_and(|last_push| {
            last_push.epoch == current.epoch
                && last_push.assigned == current.assigned
                && last_push.unknown_topics == unknown_topics
        });
        let last_push = last_push.unwrap_or_default();
        if up_to_date && last_push.revoking == current.revoking {
            return;
        }
        let version = if up_to_date {
            last_push.version
        } else {
            AssignmentVersion(last_push.version.0 + 1)
        };
        let revokes_more = !current.revoking.is_subset(&last_push.revoking);
        if !up_to_date {
            self.decision.effects.push(Effect::Assign {
                stream,
                version,
                epoch: current.epoch,
                partitions: Arc::clone(&current.assigned),
                unknown_topics: unknown_topics.clone(),
            });
        }
        let pushed = LastPush {
            version,
            revoke_version: if revokes_more {
                version
            } else {
                last_push.revoke_version
            },
            epoch: current.epoch,
            assigned: Arc::clone(&current.assigned),
            revoking: Arc::clone(&current.revoking),
            unknown_topics,
        };
        self.note(SessionChange::RecordPush(member.clone(), pushed));
    }

    fn watch_revocation(&mut self, member: &MemberId, max_poll_interval: Duration) {
        let before = self.before(member);
        let current = self.group.current(member);
        let running = self.session(member).and_then(|session| session.revoke_by);
        let more = !current.revoking.is_subset(&before.revoking);
        if current.revoking.is_empty() {
            if running.is_some() {
                self.note(SessionChange::RevokeBy(member.clone(), None));
            }
        } else if more || running.is_none() {
            let at = self.context.now.monotonic + max_poll_interval;
            self.note(SessionChange::RevokeBy(member.clone(), Some(at)));
        }
    }

    /// Returns the stream on which assignments are pushed to a member, and the last push on that
    /// stream. Returns `None` for a polling or disconnected member.
    fn stream_of(&self, member: &MemberId) -> Option<(StreamId, Option<LastPush>)> {
        if let Some((attached, stream)) = &self.attached
            && attached == member
        {
            return (!self.is_polling).then_some((*stream, None));
        }
        let session = self.session(member).filter(|session| session.poll.is_none())?;
        Some((session.stream?, session.pushed.clone()))
    }

    fn session(&self, member: &MemberId) -> Option<&'a Session> {
        self.context.sessions.get(&self.id, member)
    }

    /// Leaves the group with the partitions that it has, if there is no memory for more.
    fn withhold_growth(&mut self, spec: &mut AssignmentSpec) {
        let assigned = || spec.members.values().flat_map(|member| member.previous.iter());
        let wanted: usize = spec.topics.values().map(|count| *count as usize).sum();
        let more_bytes = wanted.saturating_sub(assigned().count()) * PARTITION_BYTES;
        let (shares, capacity) = (self.context.state.shares(), self.context.config.max_bytes);
        if more_bytes == 0 || shares.admits_assignment(capacity, &self.id, more_bytes) {
            return;
        }
        let mut kept: BTreeMap<TopicId, u32> = BTreeMap::new();
        for partition in assigned() {
            let count = kept.entry(partition.topic_id).or_default();
            *count = (*count).max(partition.partition.0 + 1);
        }
        spec.topics.retain(|topic, count| {
            *count = (*count).min(kept.get(topic).copied().unwrap_or(0));
            *count > 0
        });
        for member in spec.members.values_mut() {
            member.topics.retain(|topic| spec.topics.contains_key(topic));
        }
        self.decision.shortage = Some(SharedLimit::Bytes);
    }

    fn assignment_spec(&self) -> AssignmentSpec {
        let mut topics: BTreeMap<TopicId, u32> = BTreeMap::new();
        let mut members = BTreeMap::new();
        for (id, value) in self.group.members() {
            let resolved = value.subscription.resolve(self.context.topics);
            topics.extend(
                resolved
                    .iter()
                    .map(|topic| (*topic, self.context.topics.partition_count(*topic))),
            );
            let spec = MemberSpec {
                instance_id: value.instance_id.clone(),
                topics: resolved,
                previous: self.group.target(id),
            };
            members.insert(id.clone(), spec);
        }
        AssignmentSpec { members, topics }
    }

    fn emit(&mut self, record: Record) {
        self.group.replay(&record);
        self.decision.records.push(record);
    }
}
