//! The queries of a coordinator. They read the replicated state.

use std::collections::BTreeSet;
use std::sync::Arc;

use tidelog_types::{GroupId, Refusal, TopicId, TopicIdPartition, TopicPartition};

use crate::assignor::AssignorName;
use crate::coordinator::Coordinator;
use crate::description::{GroupDescription, GroupSummary, MemberDescription, NamedOffset};
use crate::holds::{self, Needs};
use crate::ids::{GroupEpoch, MemberEpoch, MemberId, Partitions};
use crate::positions::Positions;
use crate::progress::GroupPositions;
use crate::record::{ClassicMember, ClassicValue, CommittedOffset, MemberValue};
use crate::subscription::Subscription;
use crate::{consumer_protocol, decide, errors};

impl Coordinator {
    /// Returns a group's stored offsets for `partitions`, or for all partitions if `partitions`
    /// is `None`. If `member` is given, its epoch is checked in the same way as for a commit.
    ///
    /// A request for a partition of a deleted topic is refused. If the response showed no committed
    /// offset, the member could start at the wrong position once the topic is restored.
    pub fn offsets(
        &self,
        group: &GroupId,
        member: Option<&(MemberId, MemberEpoch)>,
        partitions: Option<&[TopicIdPartition]>,
    ) -> Result<Vec<NamedOffset>, Refusal> {
        if let Some(member) = member {
            let requested = || partitions.unwrap_or_default().to_vec();
            let member = decide::effective_epoch(&self.committed, &self.sessions, group, member, requested);
            decide::check_committer(&self.committed, &self.classic, group, Some(&member), None)?;
        }
        let named = |partition: &TopicIdPartition, offset: &CommittedOffset| {
            let topic = self.topics.name(partition.topic_id)?.clone();
            Some(NamedOffset {
                partition: TopicPartition {
                    topic,
                    partition: partition.partition,
                },
                topic_id: partition.topic_id,
                committed: offset.clone(),
            })
        };
        let is_deleted = |p: &&TopicIdPartition| {
            let exists = self.topics.name(p.topic_id).is_some();
            !exists && self.topics.keeps_offset(**p)
        };
        if let Some(deleted) = partitions.unwrap_or_default().iter().find(is_deleted) {
            return Err(errors::deleted_topic(deleted));
        }
        Ok(match partitions {
            _ if !self.committed.has_committed(group) => Vec::new(),
            None => self
                .committed
                .offsets(group)
                .filter_map(|(p, offset)| named(p, offset))
                .collect(),
            Some(wanted) => wanted
                .iter()
                .filter_map(|p| named(p, self.committed.offset(group, *p)?))
                .collect(),
        })
    }

    /// Returns a group's position in each partition. The time is in milliseconds since 1970.
    pub fn positions<'a>(&'a self, group: &'a GroupId, now_ms: i64) -> Positions<'a> {
        Positions::new(&self.committed, &self.topics, group, now_ms)
    }

    /// Returns the positions of the groups after `after`, until they have about `max` partitions.
    pub fn positions_after(&self, after: Option<&GroupId>, max: usize, now_ms: i64) -> Vec<GroupPositions> {
        let (mut groups, mut count) = (Vec::new(), 0);
        for (id, group) in self.committed.groups_after(after) {
            let read = GroupPositions::read(&self.positions(id, now_ms), &self.topics, group.member_count());
            count += 1 + read.partitions().count();
            groups.push(read);
            if count >= max {
                break;
            }
        }
        groups
    }

    /// Returns the lowest offsets that this coordinator's groups have yet to read in a partition.
    pub fn needs(&self, partition: TopicIdPartition, now_ms: i64) -> Needs {
        // After a long stop of the cluster, the uses of a group with members are not renewed yet.
        let is_renewing = |group: &GroupId| self.is_renewing(group);
        holds::needs(
            (&self.committed, &self.latest),
            &self.topics,
            partition,
            (now_ms, is_renewing),
        )
    }

    /// True if a group has an offset in the topic, or a member that subscribes to it.
    pub fn has_reader(&self, topic: TopicId) -> bool {
        let subscribers = self
            .topics
            .name(topic)
            .map(|name| self.committed.subscribers(name));
        self.committed.groups_with_offsets_in(topic).next().is_some()
            || subscribers.is_some_and(|groups| !groups.is_empty())
    }

    /// Returns a classic group's protocol type, and the metadata that this member has sent.
    pub fn classic_member(
        &self,
        group: &GroupId,
        member: &MemberId,
    ) -> Option<(Arc<str>, Arc<ClassicMember>)> {
        let group = self.classic.with_members(group)?;
        Some((Arc::clone(&group.protocol_type), group.member_value(member)?))
    }

    /// Returns up to `max` groups with ids greater than `after`, in id order.
    pub fn list(&self, after: Option<&GroupId>, max: usize) -> Vec<GroupSummary> {
        self.committed
            .groups_after(after)
            .take(max)
            .map(|(id, group)| {
                let classic = self.classic.with_members(id);
                GroupSummary {
                    group: id.clone(),
                    phase: classic.map_or_else(|| group.phase(), |classic| classic.phase()),
                    member_count: classic
                        .map_or_else(|| group.member_count(), |classic| classic.member_count()),
                    protocol_type: classic
                        .map(|classic| Arc::clone(&classic.protocol_type))
                        .or_else(|| group.protocol_type()),
                }
            })
            .collect()
    }

    /// Describes a group. Fails with GROUP_ID_NOT_FOUND if it does not exist.
    pub fn describe(&self, id: &GroupId, now_ms: i64) -> Result<GroupDescription, Refusal> {
        let group = self
            .committed
            .group(id)
            .ok_or_else(|| errors::group_not_found(id))?;
        let member = |(member, value): (&MemberId, &Arc<MemberValue>)| {
            let current = group.current(member);
            MemberDescription {
                member: member.clone(),
                value: Arc::clone(value),
                epoch: current.epoch,
                owned: Arc::new(current.assigned.union(&current.revoking).copied().collect()),
                target: group.target(member),
            }
        };
        // Prefer the in-memory state, because joins and leaves since the last assignment are not in
        // the log yet.
        let live = self.classic.with_members(id);
        let classic = live
            .map(|live| Arc::new(live.value()))
            .or_else(|| group.classic().cloned());
        let positions = self.positions(id, now_ms);
        let mut uncommitted = positions.partitions();
        uncommitted.retain(|partition| positions.stored(*partition).is_none());
        Ok(GroupDescription {
            uncommitted,
            phase: live.map_or_else(|| group.phase(), |live| live.phase()),
            protocol_type: live
                .map(|live| Arc::clone(&live.protocol_type))
                .or_else(|| group.protocol_type()),
            epoch: group.value().epoch,
            assignor: group.value().assignor,
            members: match &classic {
                Some(classic) => self.classic_members(classic),
                None => group.members().map(member).collect(),
            },
            classic,
            offsets: self.offsets(id, None, None)?,
        })
    }

    /// Describes the members of a classic group, with the partitions that the leader assigned to
    /// them.
    fn classic_members(&self, classic: &ClassicValue) -> Vec<MemberDescription> {
        let members = classic.members.iter().map(|(id, (member, assignment))| {
            let owned = consumer_protocol::partitions(assignment, &self.topics);
            let owned: Partitions = Arc::new(owned.unwrap_or_default());
            let metadata = MemberValue {
                instance_id: member.instance_id.clone(),
                subscription: Subscription::restored(BTreeSet::new(), None, AssignorName::default()),
                client_id: member.client_id.clone(),
                client_host: member.client_host.clone(),
                max_poll_interval: member.rebalance_timeout,
                uses_lease: false,
            };
            MemberDescription {
                member: id.clone(),
                value: Arc::new(metadata),
                epoch: MemberEpoch::at(GroupEpoch(classic.generation)),
                target: Arc::clone(&owned),
                owned,
            }
        });
        members.collect()
    }
}
