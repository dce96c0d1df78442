//! The groups' view of the cluster's topics.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use tidelog_cluster::maps::{OrdMap, differing_keys};
use tidelog_cluster::{ClusterImage, TopicImage, level};
use tidelog_types::{
    ErrorCode, LeaderEpoch, PartitionIndex, Refusal, TopicId, TopicIdPartition, TopicName, check_topic_id,
};

use crate::limits::YOUNG_MS;

/// The properties of a topic that an assignment needs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Topic {
    pub id: TopicId,
    pub partition_count: u32,
}

/// All topics of the cluster, by name and by id. Cheap to clone.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Topics {
    by_name: OrdMap<TopicName, Topic>,
    names: OrdMap<TopicId, TopicName>,
    /// Partition counts of deleted topics that can still be restored.
    deleted: OrdMap<TopicId, u32>,
    /// Creation time of each partition that was added to an existing topic, in milliseconds since
    /// 1970.
    added: OrdMap<TopicIdPartition, i64>,
    /// The leader epoch in which a topic began, unless that is 0.
    pub(crate) first_epochs: OrdMap<TopicId, LeaderEpoch>,
    /// True from feature level 7 on. Older versions would take an observed beginning for a commit.
    pub(crate) has_positions: bool,
    /// True from feature level 5 on, which has more groups and limits their memory.
    pub(crate) has_shares: bool,
    /// True from feature level 6 on. Below it, a coordinator's predecessor may have responded to
    /// heartbeats without confirming that it led.
    pub(crate) stores_leases: bool,
}

impl Topics {
    /// Creates a view of the given topics.
    pub fn new(topics: impl IntoIterator<Item = (TopicName, Topic)>) -> Self {
        let by_name: OrdMap<TopicName, Topic> = topics.into_iter().collect();
        let names = by_name
            .iter()
            .map(|(name, topic)| (topic.id, name.clone()))
            .collect();
        Self {
            by_name,
            names,
            ..Self::default()
        }
    }

    /// Adds the deleted topics that can still be restored, with their partition counts. They are
    /// not assigned, but their committed offsets are kept.
    #[must_use]
    pub fn with_deleted(mut self, topics: impl IntoIterator<Item = (TopicId, u32)>) -> Self {
        self.deleted = topics.into_iter().collect();
        self
    }

    /// Adds the creation times of partitions that were added to existing topics, in milliseconds
    /// since 1970.
    #[must_use]
    pub fn with_added(mut self, partitions: impl IntoIterator<Item = (TopicIdPartition, i64)>) -> Self {
        self.added = partitions.into_iter().collect();
        self
    }

    /// Turns the view of the image `earlier` into the view of `image`.
    pub fn update(&mut self, earlier: &ClusterImage, image: &ClusterImage) {
        self.has_shares = image.feature_level >= level::FIFTH;
        self.stores_leases = image.feature_level >= level::SIXTH;
        self.has_positions = image.feature_level >= level::SEVENTH;
        let changed = image.changed_topics(earlier);
        // A name may have passed to another topic, so all removals come first.
        for id in &changed {
            self.deleted.remove(id);
            if let Some(topic) = earlier.topic(*id) {
                self.remove(topic);
            }
        }
        for id in changed {
            if let Some(topic) = image.deleted_topic(id) {
                self.deleted.insert(id, topic.partitions.len() as u32);
            }
            // A pattern skips internal topics by name, which does not work for that of queues.
            if let Some(topic) = image.topic(id)
                && topic.is_internal == topic.name.is_internal()
            {
                self.insert(topic);
            }
        }
    }

    fn insert(&mut self, topic: &TopicImage) {
        let (id, partition_count) = (topic.id, topic.partitions.len() as u32);
        self.by_name
            .insert(topic.name.clone(), Topic { id, partition_count });
        self.names.insert(id, topic.name.clone());
        self.added.extend(added_partitions(topic));
        if topic.configs.first_epoch() > LeaderEpoch(0) {
            self.first_epochs.insert(id, topic.configs.first_epoch());
        }
    }

    fn remove(&mut self, topic: &TopicImage) {
        self.by_name.remove(&topic.name);
        self.names.remove(&topic.id);
        self.first_epochs.remove(&topic.id);
        for (partition, _) in added_partitions(topic) {
            self.added.remove(&partition);
        }
    }

    /// Looks up a topic by name.
    pub fn get(&self, name: &TopicName) -> Option<&Topic> {
        self.by_name.get(name)
    }

    /// Looks up a topic's name by id.
    pub fn name(&self, id: TopicId) -> Option<&TopicName> {
        self.names.get(&id)
    }

    /// Returns a topic's partition count, or 0 if the topic does not exist.
    pub fn partition_count(&self, id: TopicId) -> u32 {
        self.names
            .get(&id)
            .and_then(|name| self.by_name.get(name))
            .map_or(0, |topic| topic.partition_count)
    }

    /// True if a partition's committed offset must be kept, because the partition exists or can be
    /// restored.
    pub fn keeps_offset(&self, partition: TopicIdPartition) -> bool {
        partition.partition.0 < self.kept_count(partition.topic_id)
    }

    /// True if the topic is deleted, and can be restored.
    pub(crate) fn is_deleted(&self, id: TopicId) -> bool {
        self.deleted.contains_key(&id)
    }

    fn kept_count(&self, id: TopicId) -> u32 {
        let deleted = self.deleted.get(&id).copied().unwrap_or_default();
        self.partition_count(id).max(deleted)
    }

    /// Returns the time at which a partition was added to its topic, in milliseconds since 1970.
    /// `None` for a partition that was created together with its topic.
    pub fn added_ms(&self, partition: TopicIdPartition) -> Option<i64> {
        self.added.get(&partition).copied()
    }

    /// True if a partition was added, or its topic created, in the last ten minutes.
    pub(crate) fn is_young(&self, partition: TopicIdPartition, now_ms: i64) -> bool {
        self.was_young_in(partition, now_ms..=now_ms)
    }

    /// True if a partition was young at any of these times.
    pub(crate) fn was_young_in(&self, partition: TopicIdPartition, times_ms: RangeInclusive<i64>) -> bool {
        let created_ms = self
            .added_ms(partition)
            .or_else(|| partition.topic_id.created_ms());
        created_ms.is_some_and(|created_ms| {
            let nearest_ms = created_ms.max(*times_ms.start()).min(*times_ms.end());
            nearest_ms.abs_diff(created_ms) < YOUNG_MS
        })
    }

    /// Resolves a partition by topic name. Fails if it does not exist, or if the topic does not
    /// have the expected id.
    pub fn resolve(
        &self,
        name: &TopicName,
        expected_id: Option<TopicId>,
        partition: PartitionIndex,
    ) -> Result<TopicIdPartition, Refusal> {
        let topic = self.get(name);
        check_topic_id(name, expected_id, topic.map(|topic| topic.id))?;
        let found = topic.filter(|topic| partition.0 < topic.partition_count);
        found
            .map(|topic| TopicIdPartition {
                topic_id: topic.id,
                partition,
            })
            .ok_or_else(|| {
                let message = format!("partition {name}-{partition} does not exist");
                Refusal::new(ErrorCode::UnknownTopicOrPartition, message)
            })
    }

    /// Returns all topics in name order.
    pub fn iter(&self) -> impl Iterator<Item = (&TopicName, &Topic)> {
        self.by_name.iter()
    }

    /// Returns the names of the topics that were created, deleted, recreated or expanded since
    /// `earlier`.
    pub fn changed_since<'a>(&'a self, earlier: &'a Self) -> Vec<&'a TopicName> {
        differing_keys(&earlier.by_name, &self.by_name).collect()
    }

    /// Returns the topics with offsets that `earlier` keeps, and this view does not.
    pub(crate) fn dropped_since(&self, earlier: &Self) -> Vec<TopicId> {
        differing_keys(&earlier.by_name, &self.by_name)
            .filter_map(|name| Some(&earlier.get(name)?.id))
            .chain(differing_keys(&earlier.deleted, &self.deleted))
            .copied()
            .filter(|id| self.kept_count(*id) < earlier.kept_count(*id))
            .collect()
    }
}

/// Returns the partitions that a topic got after its creation, with their creation times.
fn added_partitions(topic: &TopicImage) -> impl Iterator<Item = (TopicIdPartition, i64)> {
    let times = topic
        .iter()
        .map(|(id, registration)| (id, registration.created_ms));
    times.filter(|(_, created_ms)| *created_ms > 0)
}

/// Groups partitions by topic, in order.
pub fn by_topic(partitions: &BTreeSet<TopicIdPartition>) -> BTreeMap<TopicId, Vec<PartitionIndex>> {
    let mut topics: BTreeMap<TopicId, Vec<PartitionIndex>> = BTreeMap::new();
    for partition in partitions {
        topics
            .entry(partition.topic_id)
            .or_default()
            .push(partition.partition);
    }
    topics
}

#[cfg(test)]
mod tests {
    use tidelog_cluster::{Change, Deletion, MetadataIndex, TopicConfigs};

    use super::*;

    #[test]
    fn updated_view_equals_new_view_whichever_images_are_skipped() {
        let id = |number: u8| TopicId::from_slice(&[number; 16]).unwrap();
        let topic = |number: u8, name: &str, is_deleted: bool| Change::Topic {
            topic_id: id(number),
            name: name.parse().unwrap(),
            configs: TopicConfigs::default(),
            deletion: is_deleted.then_some(Deletion {
                deleted_ms: 0,
                purge_ms: 1,
            }),
            creator: None,
        };
        let changes = [
            topic(2, "a", false),
            topic(2, "a", true),
            topic(1, "a", false),
            topic(2, "b", false),
            topic(1, "a", true),
            Change::TopicGone(id(1)),
        ];
        let after = |count: usize| {
            let (mut image, mut view) = (ClusterImage::default(), Topics::default());
            image.replay(MetadataIndex(1), &changes[..count]);
            view.update(&ClusterImage::default(), &image);
            assert_eq!(view.iter().count(), image.topics().len());
            (image, view)
        };
        for later in 1..=changes.len() {
            let (image, expected) = after(later);
            for (earlier, mut view) in (0..later).map(after) {
                view.update(&earlier, &image);
                assert_eq!(view, expected);
            }
        }
    }
}
