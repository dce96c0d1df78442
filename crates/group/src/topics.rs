//! The groups' view of the cluster's topics.

use std::collections::{BTreeMap, BTreeSet};

use tidelog_types::{
    ErrorCode, PartitionIndex, Refusal, TopicId, TopicIdPartition, TopicName, check_topic_id,
};

/// The properties of a topic that an assignment needs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Topic {
    pub id: TopicId,
    pub partition_count: u32,
}

/// All topics of the cluster, by name and by id. Immutable: a change creates a new value.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Topics {
    by_name: BTreeMap<TopicName, Topic>,
    names: BTreeMap<TopicId, TopicName>,
    /// Partition counts of deleted topics that can still be restored.
    deleted: BTreeMap<TopicId, u32>,
    /// Creation time of each partition that was added to an existing topic, in milliseconds since
    /// 1970.
    added: BTreeMap<TopicIdPartition, i64>,
}

impl Topics {
    /// Creates a view of the given topics.
    pub fn new(topics: impl IntoIterator<Item = (TopicName, Topic)>) -> Self {
        let by_name: BTreeMap<TopicName, Topic> = topics.into_iter().collect();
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
        let id = partition.topic_id;
        let deleted = self.deleted.get(&id).copied().unwrap_or_default();
        partition.partition.0 < self.partition_count(id).max(deleted)
    }

    /// Returns the time at which a partition was added to its topic, in milliseconds since 1970.
    /// `None` for a partition that was created together with its topic.
    pub fn added_ms(&self, partition: TopicIdPartition) -> Option<i64> {
        self.added.get(&partition).copied()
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
        let new_or_changed = self
            .by_name
            .iter()
            .filter(|(name, topic)| earlier.get(name) != Some(*topic))
            .map(|(name, _)| name);
        let gone = earlier
            .by_name
            .keys()
            .filter(|name| !self.by_name.contains_key(*name));
        new_or_changed.chain(gone).collect()
    }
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
