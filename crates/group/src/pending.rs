//! The offsets of transactions that have not ended.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Unbounded};

use tidelog_types::{GroupId, ProducerId, TopicIdPartition};

use crate::record::PendingOffset;

/// A pending offset's place within its group.
pub(crate) type Place = (TopicIdPartition, ProducerId);

/// The pending offsets of all groups of a coordinator.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct PendingOffsets {
    by_group: BTreeMap<GroupId, BTreeMap<Place, PendingOffset>>,
    by_producer: BTreeMap<ProducerId, BTreeSet<(GroupId, TopicIdPartition)>>,
}

impl PendingOffsets {
    pub(crate) fn replay(&mut self, group: &GroupId, place: Place, value: Option<&PendingOffset>) {
        let (partition, producer) = place;
        let of_group = self.by_group.entry(group.clone()).or_default();
        let of_producer = self.by_producer.entry(producer).or_default();
        if let Some(value) = value {
            of_group.insert(place, value.clone());
            of_producer.insert((group.clone(), partition));
            return;
        }
        of_group.remove(&place);
        of_producer.remove(&(group.clone(), partition));
        if of_group.is_empty() {
            self.by_group.remove(group);
        }
        if of_producer.is_empty() {
            self.by_producer.remove(&producer);
        }
    }

    /// True if the group has any.
    pub fn has_group(&self, group: &GroupId) -> bool {
        self.by_group.contains_key(group)
    }

    /// Iterates over the partitions in which a group has any.
    pub fn partitions(&self, group: &GroupId) -> impl Iterator<Item = TopicIdPartition> {
        let places = self.by_group.get(group).into_iter().flatten();
        places.map(|((partition, _), _)| *partition)
    }

    /// Iterates over those of one partition, with their producers.
    pub fn of_partition(
        &self,
        group: &GroupId,
        partition: TopicIdPartition,
    ) -> impl Iterator<Item = (ProducerId, &PendingOffset)> {
        let places = (partition, ProducerId(0))..=(partition, ProducerId(u64::MAX));
        let found = self.by_group.get(group).map(|of_group| of_group.range(places));
        found
            .into_iter()
            .flatten()
            .map(|((_, producer), value)| (*producer, value))
    }

    /// Iterates over the producers that have any.
    pub fn producers(&self) -> impl Iterator<Item = ProducerId> {
        self.by_producer.keys().copied()
    }

    /// Iterates over those of one producer.
    pub fn of_producer(
        &self,
        producer: ProducerId,
    ) -> impl Iterator<Item = (&GroupId, TopicIdPartition, &PendingOffset)> {
        let places = self.by_producer.get(&producer).into_iter().flatten();
        places.filter_map(move |(group, partition)| {
            Some((group, *partition, self.get(group, (*partition, producer))?))
        })
    }

    pub(crate) fn get(&self, group: &GroupId, place: Place) -> Option<&PendingOffset> {
        self.by_group.get(group)?.get(&place)
    }

    pub(crate) fn group_after(&self, group: Option<&GroupId>) -> Option<&GroupId> {
        let from = group.map_or(Unbounded, Excluded);
        Some(self.by_group.range::<GroupId, _>((from, Unbounded)).next()?.0)
    }

    pub(crate) fn place_after(&self, group: &GroupId, place: Option<Place>) -> Option<Place> {
        let from = place.map_or(Unbounded, Excluded);
        Some(*self.by_group.get(group)?.range((from, Unbounded)).next()?.0)
    }
}
