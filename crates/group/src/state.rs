//! The replicated state, built solely by replaying one partition of `__consumer_offsets`.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;

use tidelog_types::{GroupId, PartitionIndex, TopicId, TopicIdPartition, TopicName};

use crate::ids::{InstanceId, MemberEpoch, MemberId, Partitions};
use crate::interests::{Interest, Interests};
use crate::pending::PendingOffsets;
use crate::record::{
    ClassicValue, CommittedOffset, CurrentAssignment, GroupValue, MemberValue, Record, TopicUse,
};
use crate::shares::Shares;

/// All groups and committed offsets of a coordinator.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct State {
    groups: BTreeMap<GroupId, Group>,
    /// Stored separately from the groups, so that a decision about members copies no offsets.
    offsets: BTreeMap<GroupId, BTreeMap<TopicIdPartition, CommittedOffset>>,
    pending: PendingOffsets,
    uses: BTreeMap<GroupId, BTreeMap<TopicName, Arc<TopicUse>>>,
    shares: Shares,
    interests: Interests,
}

impl State {
    /// Applies one record. This is the only way to change the state.
    pub fn replay(&mut self, record: &Record) {
        let before = self.stored_bytes(record);
        self.index(record);
        self.store(record);
        let after = self.stored_bytes(record);
        self.shares.replay(record, (before, after));
    }

    pub(crate) const fn shares(&self) -> &Shares {
        &self.shares
    }

    /// Returns the memory of the record that is stored under this record's key, or 0.
    pub(crate) fn stored_bytes(&self, record: &Record) -> usize {
        fn set<T: Clone>(value: &mut Option<T>, stored: Option<&T>) -> Option<()> {
            *value = Some(stored?.clone());
            Some(())
        }
        let mut stored = record.clone();
        let mut look_up = || match &mut stored {
            Record::Creator { .. } => None,
            Record::Group { group, value } => set(value, self.group(group)?.value.as_ref()),
            Record::Classic { group, value } => set(value, self.group(group)?.classic()),
            Record::Member { group, member, value } => set(value, self.group(group)?.member(member)),
            Record::Target { group, member, value } => set(value, self.group(group)?.targets.get(&*member)),
            Record::Current { group, member, value } => set(value, self.group(group)?.currents.get(&*member)),
            Record::Offset {
                group,
                partition,
                value,
            } => set(value, self.offset(group, *partition)),
            Record::Pending {
                group,
                partition,
                producer,
                value,
            } => set(value, self.pending.get(group, (*partition, *producer))),
            Record::Topic { group, topic, value } => set(value, self.topic_use(group, topic)),
        };
        look_up().map_or(0, |()| stored.memory_bytes())
    }

    /// Returns the groups in which a member subscribes to this topic. A group may come twice.
    pub(crate) fn subscribers(&self, name: &TopicName) -> Vec<GroupId> {
        let covers = |group: &Group| group.members().any(|(_, value)| value.subscription.covers(name));
        let asked = self
            .interests
            .groups(Interest::AnyName)
            .filter(|id| self.group(id).is_some_and(covers));
        self.interests
            .groups(Interest::Name(name.clone()))
            .chain(asked)
            .cloned()
            .collect()
    }

    pub(crate) fn groups_with_offsets_in(&self, topic: TopicId) -> impl Iterator<Item = &GroupId> {
        self.interests.groups(Interest::Offset(topic))
    }

    /// Returns the groups that have a record of their use of this name.
    pub(crate) fn users_of(&self, name: &TopicName) -> impl Iterator<Item = &GroupId> {
        self.interests.groups(Interest::Use(name.clone()))
    }

    /// Updates the interests for a record that is about to be stored.
    fn index(&mut self, record: &Record) {
        match record {
            Record::Member { group, member, value } => {
                if let Some(old) = self.groups.get(group).and_then(|known| known.member(member)) {
                    self.interests.count_member(group, &old.subscription, -1);
                }
                if let Some(new) = value {
                    self.interests.count_member(group, &new.subscription, 1);
                }
            }
            Record::Offset {
                group,
                partition,
                value,
            } => {
                let change = i32::from(value.is_some()) - i32::from(self.offset(group, *partition).is_some());
                if change != 0 {
                    self.interests
                        .count(group, Interest::Offset(partition.topic_id), change);
                }
            }
            Record::Topic { group, topic, value } => {
                let change = i32::from(value.is_some()) - i32::from(self.topic_use(group, topic).is_some());
                self.interests.count(group, Interest::Use(topic.clone()), change);
            }
            Record::Classic { group, value } => {
                let old = self.groups.get(group).and_then(Group::classic);
                for (classic, change) in [(old, -1), (value.as_ref(), 1)] {
                    for name in classic.iter().flat_map(|classic| classic.topic_ids.keys()) {
                        self.interests.count(group, Interest::Name(name.clone()), change);
                    }
                }
            }
            _ => {}
        }
    }

    fn store(&mut self, record: &Record) {
        if let Record::Offset {
            group,
            partition,
            value,
        } = record
        {
            return put_nested(&mut self.offsets, group, partition, value.as_ref());
        }
        if let Record::Topic { group, topic, value } = record {
            return put_nested(&mut self.uses, group, topic, value.as_ref());
        }
        if let Record::Pending {
            group,
            partition,
            producer,
            value,
        } = record
        {
            return self
                .pending
                .replay(group, (*partition, *producer), value.as_ref());
        }
        let group = self.groups.entry(record.group().clone()).or_default();
        group.replay(record);
        if group.is_vacant() {
            self.groups.remove(record.group());
        }
    }

    /// Returns a group, if it exists.
    pub fn group(&self, group: &GroupId) -> Option<&Group> {
        self.groups.get(group)
    }

    /// Returns all groups in id order.
    pub fn groups(&self) -> impl Iterator<Item = (&GroupId, &Group)> {
        self.groups.iter()
    }

    pub(crate) const fn groups_by_id(&self) -> &BTreeMap<GroupId, Group> {
        &self.groups
    }

    pub(crate) const fn offsets_by_group(
        &self,
    ) -> &BTreeMap<GroupId, BTreeMap<TopicIdPartition, CommittedOffset>> {
        &self.offsets
    }

    /// Returns the groups with ids greater than `after`, in id order.
    pub fn groups_after(&self, after: Option<&GroupId>) -> impl Iterator<Item = (&GroupId, &Group)> {
        let from = after.map_or(Unbounded, Excluded);
        self.groups.range::<GroupId, _>((from, Unbounded))
    }

    pub fn group_count(&self) -> usize {
        self.groups.len()
    }

    /// Returns a group's committed offsets in partition order.
    pub fn offsets(&self, group: &GroupId) -> impl Iterator<Item = (&TopicIdPartition, &CommittedOffset)> {
        self.offsets.get(group).into_iter().flatten()
    }

    /// Returns a group's offsets in one topic.
    pub(crate) fn offsets_in(
        &self,
        group: &GroupId,
        topic_id: TopicId,
    ) -> impl Iterator<Item = &CommittedOffset> {
        let at = |index| TopicIdPartition {
            topic_id,
            partition: PartitionIndex(index),
        };
        let (first, last) = (at(0), at(u32::MAX));
        let of_group = self.offsets.get(group).into_iter();
        of_group.flat_map(move |offsets| offsets.range(first..=last).map(|(_, offset)| offset))
    }

    /// Returns a group's committed offset for a partition.
    pub fn offset(&self, group: &GroupId, partition: TopicIdPartition) -> Option<&CommittedOffset> {
        self.offsets.get(group)?.get(&partition)
    }

    /// Returns the offsets of the transactions that have not ended.
    pub const fn pending(&self) -> &PendingOffsets {
        &self.pending
    }

    /// Returns the groups that have committed offsets.
    pub fn groups_with_offsets(&self) -> impl Iterator<Item = &GroupId> {
        self.offsets.keys()
    }

    /// Returns a group's use of a topic's name.
    pub fn topic_use(&self, group: &GroupId, name: &TopicName) -> Option<&Arc<TopicUse>> {
        self.uses.get(group)?.get(name)
    }

    /// Returns a group's uses of topics, in name order.
    pub fn topic_uses(&self, group: &GroupId) -> impl Iterator<Item = (&TopicName, &Arc<TopicUse>)> {
        self.uses.get(group).into_iter().flatten()
    }

    pub(crate) const fn uses_by_group(&self) -> &BTreeMap<GroupId, BTreeMap<TopicName, Arc<TopicUse>>> {
        &self.uses
    }

    /// True if a client has committed for the group, even if that topic is gone.
    pub fn has_committed(&self, group: &GroupId) -> bool {
        self.topic_uses(group).any(|(_, used)| used.has_committed)
            || self.offsets(group).any(|(_, offset)| !offset.is_observed)
    }
}

/// The state of a group in Kafka's terms.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GroupPhase {
    /// The group has no members.
    Empty,
    /// Members or subscriptions have changed, and the targets have not been recomputed yet.
    Assigning,
    /// At least one member has not reached its target yet.
    Reconciling,
    /// Every member owns its target.
    Stable,
    /// A classic group is waiting for its members to join.
    PreparingRebalance,
    /// A classic group is waiting for its leader's assignment.
    CompletingRebalance,
}

impl GroupPhase {
    /// Returns Kafka's name for the state.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::Assigning => "Assigning",
            Self::Reconciling => "Reconciling",
            Self::Stable => "Stable",
            Self::PreparingRebalance => "PreparingRebalance",
            Self::CompletingRebalance => "CompletingRebalance",
        }
    }
}

/// A group's members and their assignments.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Group {
    value: Option<GroupValue>,
    members: BTreeMap<MemberId, Arc<MemberValue>>,
    targets: BTreeMap<MemberId, Partitions>,
    currents: BTreeMap<MemberId, Arc<CurrentAssignment>>,
    /// Owner of each partition that is assigned or still being revoked. Derived from `currents`.
    owners: BTreeMap<TopicIdPartition, MemberId>,
    /// Set for a classic group. Such a group has no members that use the KIP-848 protocol.
    classic: Option<Arc<ClassicValue>>,
}

impl Group {
    /// Applies one record of this group. Offset records are ignored.
    pub(crate) fn replay(&mut self, record: &Record) {
        match record {
            Record::Group { value, .. } => self.value = *value,
            Record::Member { member, value, .. } => put(&mut self.members, member, value.clone()),
            Record::Target { member, value, .. } => put(&mut self.targets, member, value.clone()),
            Record::Current { member, value, .. } => self.replay_current(member, value.clone()),
            Record::Classic { value, .. } => self.classic.clone_from(value),
            Record::Creator { .. }
            | Record::Offset { .. }
            | Record::Pending { .. }
            | Record::Topic { .. } => {}
        }
    }

    /// Returns the group-level records, if there are any.
    pub(crate) fn copy_whole(&self, group: &GroupId) -> impl Iterator<Item = Record> + use<> {
        let whole = self.value.map(|value| Record::Group {
            group: group.clone(),
            value: Some(value),
        });
        let classic = self.classic.clone().map(|value| Record::Classic {
            group: group.clone(),
            value: Some(value),
        });
        whole.into_iter().chain(classic)
    }

    /// Returns the classic group state, if this is a classic group.
    pub fn classic(&self) -> Option<&Arc<ClassicValue>> {
        self.classic.as_ref()
    }

    /// Returns the records of one member.
    pub(crate) fn copy_member(
        &self,
        group: &GroupId,
        member: &MemberId,
    ) -> impl Iterator<Item = Record> + use<> {
        let key = || (group.clone(), member.clone());
        let value = self.members.get(member).cloned().map(|value| {
            let (group, member) = key();
            let value = Some(value);
            Record::Member { group, member, value }
        });
        let target = self.targets.get(member).cloned().map(|value| {
            let (group, member) = key();
            let value = Some(value);
            Record::Target { group, member, value }
        });
        let current = self.currents.get(member).cloned().map(|value| {
            let (group, member) = key();
            let value = Some(value);
            Record::Current { group, member, value }
        });
        [value, target, current].into_iter().flatten()
    }

    /// Returns the next member after `member` that has records. `None` starts from the first.
    pub(crate) fn member_after(&self, member: Option<&MemberId>) -> Option<&MemberId> {
        let members = next(&self.members, member);
        let targets = next(&self.targets, member);
        let currents = next(&self.currents, member);
        [members, targets, currents].into_iter().flatten().min()
    }

    /// Returns the group-level metadata, or the default if none was written yet.
    pub fn value(&self) -> GroupValue {
        self.value.unwrap_or_default()
    }

    /// Creation time in milliseconds since 1970, if the group has a record.
    pub fn created_ms(&self) -> Option<i64> {
        self.value.map(|value| value.created_ms)
    }

    /// Returns all members in id order.
    pub fn members(&self) -> impl Iterator<Item = (&MemberId, &Arc<MemberValue>)> {
        self.members.iter()
    }

    /// Returns a member's metadata. `None` if the group has no such member.
    pub fn member(&self, member: &MemberId) -> Option<&Arc<MemberValue>> {
        self.members.get(member)
    }

    /// Number of members, whether they use the classic or the KIP-848 protocol.
    pub fn member_count(&self) -> usize {
        self.members.len() + self.classic.as_ref().map_or(0, |classic| classic.members.len())
    }

    /// Returns the member that holds an instance id.
    pub fn instance(&self, instance: &InstanceId) -> Option<&MemberId> {
        let holds = |value: &MemberValue| value.instance_id.as_ref() == Some(instance);
        self.members
            .iter()
            .find(|(_, value)| holds(value))
            .map(|(member, _)| member)
    }

    /// Returns a member's target assignment.
    pub fn target(&self, member: &MemberId) -> Partitions {
        self.targets.get(member).cloned().unwrap_or_default()
    }

    /// Returns a member's current assignment.
    pub fn current(&self, member: &MemberId) -> Arc<CurrentAssignment> {
        self.currents.get(member).cloned().unwrap_or_default()
    }

    /// Returns a member's epoch, or [`MemberEpoch::NONE`] for a non-member.
    pub fn member_epoch(&self, member: &MemberId) -> MemberEpoch {
        self.currents
            .get(member)
            .map_or(MemberEpoch::NONE, |current| current.epoch)
    }

    /// Returns the member that owns a partition: the partition is either assigned to that member,
    /// or revoked but not yet released.
    pub fn owner(&self, partition: TopicIdPartition) -> Option<&MemberId> {
        self.owners.get(&partition)
    }

    /// Returns the partitions in the members' target assignments.
    pub(crate) fn targeted(&self) -> impl Iterator<Item = TopicIdPartition> {
        self.targets.values().flat_map(|target| target.iter().copied())
    }

    /// Returns the protocol type of a classic group, such as "consumer". Returns an empty string
    /// for a group that has committed offsets but never had members, because Kafka counts such a
    /// group as classic too.
    pub fn protocol_type(&self) -> Option<Arc<str>> {
        let has_only_offsets = self.member_count() == 0 && self.value().epoch.0 == 0;
        let classic = self.classic.as_ref();
        classic
            .map(|classic| Arc::clone(&classic.protocol_type))
            .or_else(|| has_only_offsets.then(Arc::default))
    }

    /// Returns the group's state in Kafka's terms.
    pub fn phase(&self) -> GroupPhase {
        if self.member_count() == 0 {
            return GroupPhase::Empty;
        }
        if self.value().is_assignment_due {
            return GroupPhase::Assigning;
        }
        let settled = |member: &MemberId| {
            let current = self.current(member);
            current.revoking.is_empty() && current.assigned == self.target(member)
        };
        if self.members.keys().all(settled) {
            GroupPhase::Stable
        } else {
            GroupPhase::Reconciling
        }
    }

    /// True if every partition has at most one owner (G14). This always holds after a complete
    /// decision has been replayed.
    pub fn has_single_owners(&self) -> bool {
        let held: usize = self
            .currents
            .values()
            .map(|c| c.assigned.len() + c.revoking.len())
            .sum();
        held == self.owners.len()
    }

    fn is_vacant(&self) -> bool {
        let is_consumer = self.members.is_empty() && self.targets.is_empty() && self.currents.is_empty();
        self.value.is_none() && self.classic.is_none() && is_consumer
    }

    fn replay_current(&mut self, member: &MemberId, value: Option<Arc<CurrentAssignment>>) {
        if let Some(old) = self.currents.get(member) {
            for partition in old.assigned.iter().chain(old.revoking.iter()) {
                // In a compacted log, the record of the partition's next owner may have been
                // replayed first. So remove the entry only if it still names this member.
                if self.owners.get(partition) == Some(member) {
                    self.owners.remove(partition);
                }
            }
        }
        if let Some(new) = &value {
            for partition in new.assigned.iter().chain(new.revoking.iter()) {
                self.owners.insert(*partition, member.clone());
            }
        }
        put(&mut self.currents, member, value);
    }
}

/// Returns the first key greater than `after`, or the first key if `after` is `None`.
pub(crate) fn next<'a, K: Ord, V>(map: &'a BTreeMap<K, V>, after: Option<&K>) -> Option<&'a K> {
    let from = after.map_or(Unbounded, Excluded);
    map.range::<K, _>((from, Unbounded)).next().map(|(key, _)| key)
}

fn put_nested<K: Ord + Clone, V: Clone>(
    groups: &mut BTreeMap<GroupId, BTreeMap<K, V>>,
    group: &GroupId,
    key: &K,
    value: Option<&V>,
) {
    if let Some(value) = value {
        let of_group = groups.entry(group.clone()).or_default();
        of_group.insert(key.clone(), value.clone());
    } else if let Some(of_group) = groups.get_mut(group) {
        of_group.remove(key);
        if of_group.is_empty() {
            groups.remove(group);
        }
    }
}

fn put<V>(map: &mut BTreeMap<MemberId, V>, member: &MemberId, value: Option<V>) {
    match value {
        Some(value) => {
            map.insert(member.clone(), value);
        }
        None => {
            map.remove(member);
        }
    }
}
