//! A group's position in each partition of its topics.
//!
//! The coordinator does not know its clients' reset policy, and does not guess it. A position is
//! one of these:
//!
//! 1. An offset that a client has committed.
//! 2. The offset at which a member was seen to begin ([`crate::beginnings`]). It counts once the
//!    group has committed anywhere.
//! 3. Offset 0, in a partition that is newer than the group's use of its topic's name.

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tidelog_types::mutant::{self, Mutant};
use tidelog_types::{GroupId, Offset, PartitionIndex, SkipCounts, TopicId, TopicIdPartition, TopicName};

use crate::consumer_protocol;
use crate::ids::MemberId;
use crate::limits::NEW_PARTITION_MARGIN_MS;
use crate::record::{CommittedOffset, TopicUse};
use crate::state::State;
use crate::topics::{Topic, Topics};

/// The place at which a group goes on in a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Position {
    At(Offset),
    /// Offset 0, in a partition that the group must read whole, whatever its reset policy.
    New,
    /// A client has committed "the log start, wherever that is".
    LogStart,
    /// The clients' reset policy decides.
    Unknown,
}

impl Position {
    /// Returns the first offset that the group is owed.
    pub const fn offset(self) -> Option<Offset> {
        match self {
            Self::At(offset) => Some(offset),
            Self::New => Some(Offset::ZERO),
            Self::LogStart | Self::Unknown => None,
        }
    }
}

/// The owner of a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Owner {
    pub member: MemberId,
    pub client_id: String,
    pub host: String,
}

/// One group's positions at one moment.
pub struct Positions<'a> {
    state: &'a State,
    topics: &'a Topics,
    pub(crate) group: &'a GroupId,
    now_ms: i64,
    pub has_committed: bool,
    assigned: OnceCell<BTreeMap<TopicId, u32>>,
    last_use_ms: OnceCell<i64>,
    /// The latest topic that was asked about, with the number of its older partitions.
    latest: std::cell::Cell<Option<(TopicId, u32)>>,
}

impl<'a> Positions<'a> {
    pub(crate) fn new(state: &'a State, topics: &'a Topics, group: &'a GroupId, now_ms: i64) -> Self {
        Self {
            state,
            topics,
            group,
            now_ms,
            has_committed: state.has_committed(group),
            assigned: OnceCell::new(),
            last_use_ms: OnceCell::new(),
            latest: std::cell::Cell::new(None),
        }
    }

    pub fn of(&self, partition: TopicIdPartition) -> Position {
        match self.stored(partition) {
            Some(stored) if stored.is_beginning => Position::LogStart,
            Some(stored) => Position::At(stored.offset),
            None if self.is_new(partition) => Position::New,
            None => Position::Unknown,
        }
    }

    /// Returns a partition's stored offset, if it counts.
    pub fn stored(&self, partition: TopicIdPartition) -> Option<&'a CommittedOffset> {
        self.state
            .offset(self.group, partition)
            .filter(|_| self.has_committed)
    }

    /// Returns the partitions that the group reads: those with a position or an owner, and all
    /// others of the topics that it has subscribed to.
    pub fn partitions(&self) -> BTreeSet<TopicIdPartition> {
        let stored = self.state.offsets(self.group).map(|(partition, _)| *partition);
        let mut all: BTreeSet<_> = stored.filter(|_| self.has_committed).collect();
        all.retain(|partition| self.topics.name(partition.topic_id).is_some());
        let with_offsets = all
            .iter()
            .filter_map(|partition| self.topics.name(partition.topic_id));
        let used = self.state.topic_uses(self.group).map(|(name, _)| name);
        let names: BTreeSet<_> = with_offsets.chain(used).collect();
        for (name, topic) in names
            .into_iter()
            .filter_map(|name| Some((name, self.topics.get(name)?)))
        {
            let is_whole = self.reads_whole(name);
            all.extend(partitions_of(topic).filter(|partition| is_whole || self.is_new(*partition)));
        }
        all.extend(self.owners(|_| true).into_keys());
        all
    }

    /// True if the group has committed, and reads every partition under this name.
    pub(crate) fn reads_whole(&self, name: &TopicName) -> bool {
        let used = self.state.topic_use(self.group, name);
        self.has_committed && used.is_some_and(|used| used.is_subscribed)
    }

    /// Returns the owner of each partition, among the owners for which `is_wanted` holds.
    pub fn owners(&self, is_wanted: impl Fn(&Owner) -> bool) -> BTreeMap<TopicIdPartition, Arc<Owner>> {
        let mut owners = BTreeMap::new();
        let Some(group) = self.state.group(self.group) else {
            return owners;
        };
        let wanted = |member: &MemberId, client_id: &str, host: &str| {
            let owner = Owner {
                member: member.clone(),
                client_id: client_id.to_owned(),
                host: host.to_owned(),
            };
            is_wanted(&owner).then(|| Arc::new(owner))
        };
        for (member, value) in group.members() {
            if let Some(owner) = wanted(member, &value.client_id, &value.client_host) {
                let current = group.current(member);
                let owned = current.assigned.union(&current.revoking);
                owners.extend(owned.map(|partition| (*partition, Arc::clone(&owner))));
            }
        }
        let classic = group.classic();
        let classic = classic.filter(|classic| *classic.protocol_type == *consumer_protocol::PROTOCOL_TYPE);
        for (member, (value, assignment)) in classic.iter().flat_map(|classic| &classic.members) {
            if let Some(owner) = wanted(member, &value.client_id, &value.client_host) {
                let owned = consumer_protocol::partitions(assignment, self.topics).unwrap_or_default();
                owners.extend(owned.into_iter().map(|partition| (partition, Arc::clone(&owner))));
            }
        }
        // A classic group's leader may assign partitions that do not exist.
        owners.retain(|id: &TopicIdPartition, _| id.partition.0 < self.topics.partition_count(id.topic_id));
        owners
    }

    /// Returns the assigned topics, each with the number of partitions that its assignor knew.
    pub(crate) fn assigned(&self) -> &BTreeMap<TopicId, u32> {
        self.assigned.get_or_init(|| {
            let group = self.state.group(self.group);
            let targeted = group.into_iter().flat_map(super::state::Group::targeted);
            let mut counts = BTreeMap::new();
            for id in targeted.chain(self.owners(|_| true).into_keys()) {
                let count = counts.entry(id.topic_id).or_default();
                *count = (id.partition.0 + 1).max(*count);
            }
            counts
        })
    }

    pub(crate) fn uses(&self) -> impl Iterator<Item = (&TopicName, &Arc<TopicUse>)> {
        self.state.topic_uses(self.group)
    }

    /// Returns the group's record for a name, or the one that it would get now.
    pub fn topic_use(&self, name: &TopicName) -> Option<Arc<TopicUse>> {
        let stored = self.state.topic_use(self.group, name).cloned();
        stored.or_else(|| Some(Arc::new(self.first_use(self.topics.get(name)?))))
    }

    fn first_use(&self, topic: &Topic) -> TopicUse {
        let commits = self.state.offsets_in(self.group, topic.id);
        let committed_ms = commits
            .filter(|offset| !offset.is_observed)
            .map(|offset| offset.committed_ms)
            .max();
        let assigned = self.assigned().get(&topic.id).copied();
        let is_young = || {
            let mut first = partitions_of(topic).take(1);
            first.any(|first| self.topics.was_young_in(first, self.last_use_ms()..=self.now_ms))
        };
        let older_partitions = match assigned.filter(|_| committed_ms.is_none() && self.topics.has_positions)
        {
            // A pattern finds a new topic only minutes after its first records, or after a rest.
            Some(_) if self.has_committed && is_young() && !mutant::is_on(Mutant::SkipYoungTopic) => 0,
            Some(count) => count,
            None => self.older_than_group(topic),
        };
        TopicUse {
            topic_id: topic.id,
            older_partitions,
            is_subscribed: assigned.is_some(),
            has_committed: self.has_committed,
            used_ms: committed_ms.filter(|_| assigned.is_none()).unwrap_or(self.now_ms),
            skipped: SkipCounts::default(),
            lost_ms: None,
            deleted: None,
        }
    }

    /// Returns the last stored use of any topic.
    fn last_use_ms(&self) -> i64 {
        *self.last_use_ms.get_or_init(|| {
            let commits = self
                .state
                .offsets(self.group)
                .map(|(_, offset)| offset.committed_ms);
            let uses = self.uses().map(|(_, used)| used.used_ms);
            commits.chain(uses).max().unwrap_or(self.now_ms)
        })
    }

    /// Counts the partitions that are older than the group, for a use whose start was not seen.
    fn older_than_group(&self, topic: &Topic) -> u32 {
        let group = self.state.group(self.group);
        let created_ms = group.map_or(i64::MAX, |group| group.value().created_ms);
        let is_older = |partition: &TopicIdPartition| {
            let added_ms = self.topics.added_ms(*partition);
            added_ms.is_none_or(|added_ms| added_ms.saturating_add(NEW_PARTITION_MARGIN_MS) <= created_ms)
        };
        partitions_of(topic).take_while(is_older).count() as u32
    }

    /// True if a client that begins at the end would skip records which the group is owed. A group
    /// that never commits would read them again at each rebalance, so it gets only young ones.
    fn is_new(&self, partition: TopicIdPartition) -> bool {
        let counts =
            self.has_committed || !self.topics.has_positions || self.topics.is_young(partition, self.now_ms);
        let existing = self.topics.partition_count(partition.topic_id);
        counts && (self.older_partitions(partition.topic_id)..existing).contains(&partition.partition.0)
    }

    fn older_partitions(&self, id: TopicId) -> u32 {
        if let Some((_, count)) = self.latest.get().filter(|(latest, _)| *latest == id) {
            return count;
        }
        let used = self.topics.name(id).and_then(|name| self.topic_use(name));
        let count = match used.filter(|used| used.topic_id == id) {
            Some(_) if mutant::is_on(Mutant::GuessLogStart) => 0,
            Some(used) if used.older_partitions > 0 && mutant::is_on(Mutant::SkipAddedPartition) => u32::MAX,
            Some(used) => used.older_partitions,
            None if mutant::is_on(Mutant::SkipRecreatedTopic) => u32::MAX,
            None => 0,
        };
        self.latest.set(Some((id, count)));
        count
    }
}

fn partitions_of(topic: &Topic) -> impl Iterator<Item = TopicIdPartition> {
    (0..topic.partition_count).map(|index| TopicIdPartition {
        topic_id: topic.id,
        partition: PartitionIndex(index),
    })
}
