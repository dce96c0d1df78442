//! The state of the cluster's metadata after one log index, immutable and shared.

mod delta;
mod indexes;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;

use tidelog_types::archive::Archive;
use tidelog_types::mutant::{self, Mutant};
use tidelog_types::sickness::Sickness;
use tidelog_types::{
    BrokerId, ClusterId, DirectoryId, ErrorCode, GroupId, LeaderEpoch, PartitionIndex, PartitionRegistration,
    ProducerId, QueueId, Refusal, TopicId, TopicIdPartition, TopicName, UserName,
};

pub use self::delta::ImageDelta;
use self::indexes::Indexes;
use crate::broker::{BrokerImage, DiskPace};
use crate::bucket::state::BucketImage;
use crate::change::Change;
use crate::configs::TopicConfigs;
use crate::ids::{BrokerIncarnation, FeatureLevel};
pub use crate::ids::{Deletion, MetadataIndex};
use crate::lineage::Lineage;
use crate::maps::{OrdMap, OrdSet, set_member};
use crate::mirror::Mirrors;
use crate::queue::QueueImage;
use crate::routing::{ConsumerId, ConsumerState, RoutingImage};
use crate::schemas::SchemaImage;
use crate::security::SecurityImage;

/// The cluster metadata that all brokers agree on. Readers share it by `Arc`. Images share their
/// unchanged parts, so a new image and its comparison with an earlier one cost only what changed.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ClusterImage {
    /// The cluster's id, once it has formed.
    pub cluster_id: Option<ClusterId>,
    /// Limits which commands and configs the metadata may contain.
    pub feature_level: FeatureLevel,
    /// The last log index that was applied.
    pub index: MetadataIndex,
    /// Every broker that has registered and was not removed.
    pub brokers: BTreeMap<BrokerId, Arc<BrokerImage>>,
    /// The last directory of each removed broker. Its id may be in use again.
    pub removed_brokers: Arc<BTreeMap<BrokerId, DirectoryId>>,
    /// The brokers that shall vote. `None` while the voters are those that formed the cluster.
    pub voters: Option<BTreeSet<BrokerId>>,
    pub lineage: Lineage,
    /// The first unallocated producer id.
    pub next_producer_id: ProducerIdMark,
    /// A leader epoch above those of the purged topics: a new topic begins there.
    pub first_epoch: LeaderEpoch,
    /// Users, tokens, rules and quotas. Other changes of the metadata keep this `Arc`.
    pub security: Arc<SecurityImage>,
    /// Schemas and subjects. Other changes of the metadata keep this `Arc`.
    pub schemas: Arc<SchemaImage>,
    /// Exchanges, bindings and consumers. Other changes of the metadata keep this `Arc`.
    pub routing: Arc<RoutingImage>,
    /// Bytes per second that each broker may copy for moves, unless it is the default.
    pub move_rate: Option<u64>,
    pub mirrors: Mirrors,
    pub bucket: Arc<BucketImage>,
    archives: OrdMap<TopicIdPartition, Archive>,
    pub queues: OrdMap<QueueId, Arc<QueueImage>>,
    queue_ids: OrdMap<GroupId, QueueId>,
    topics: OrdMap<TopicId, Arc<TopicImage>>,
    topic_ids: OrdMap<TopicName, TopicId>,
    /// Topics that are deleted but not purged yet.
    deleted: OrdMap<TopicId, Arc<TopicImage>>,
    /// Purged topics that some broker may still hold, ordered by the log index of the purge.
    purged: OrdSet<(MetadataIndex, TopicId)>,
    /// The topics of `purged` that do without erasure.
    unerased: OrdSet<TopicId>,
    indexes: Indexes,
}

/// The first unallocated producer id. Starts at 0.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProducerIdMark(pub ProducerId);

impl Default for ProducerIdMark {
    fn default() -> Self {
        Self(ProducerId(0))
    }
}

/// A topic's entry in the cluster metadata.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicImage {
    pub id: TopicId,
    pub name: TopicName,
    /// The topic's partitions, indexed by partition number.
    pub partitions: Vec<PartitionRegistration>,
    /// The topic's overrides, with defaults for all other configs.
    pub configs: TopicConfigs,
    /// Set if the topic is deleted and restorable. `name` is then its last name.
    pub deletion: Option<Deletion>,
    /// True if the topic belongs to the cluster itself. Such a topic is never deleted.
    pub is_internal: bool,
    /// The user to whose share the topic and its partitions count.
    pub creator: Option<UserName>,
}

impl TopicImage {
    /// Returns the partition with this index.
    pub fn partition(&self, index: PartitionIndex) -> Option<&PartitionRegistration> {
        self.partitions.get(index.0 as usize)
    }

    /// True if replicas compact the topic by key. An internal topic is never compacted, whatever
    /// its policy: coordinators copy the live records and trim the rest.
    pub fn is_compacted(&self) -> bool {
        self.configs.is_compacted() && !self.is_internal
    }

    /// Refuses something that only its mirror may do to a mirrored topic.
    pub fn check_unmirrored(&self) -> Result<(), Refusal> {
        self.configs
            .mirror()
            .map_or(Ok(()), |_| Err(mirrored(self.name.as_str())))
    }

    /// Returns the change that recreates this topic, without its partitions.
    pub(crate) fn to_change(&self) -> Change {
        Change::Topic {
            topic_id: self.id,
            name: self.name.clone(),
            configs: self.configs.clone(),
            deletion: self.deletion,
            creator: self.creator.clone(),
        }
    }

    /// Iterates over the partitions with their ids.
    pub fn iter(&self) -> impl Iterator<Item = (TopicIdPartition, &PartitionRegistration)> {
        self.partitions.iter().zip(0..).map(|(registration, index)| {
            (
                TopicIdPartition {
                    topic_id: self.id,
                    partition: PartitionIndex(index),
                },
                registration,
            )
        })
    }
}

/// Returns the refusal of a write to a mirrored topic.
pub fn mirrored(topic: &str) -> Refusal {
    let text = format!("topic {topic} is a mirror's copy, which nothing else may change");
    Refusal::new(ErrorCode::PolicyViolation, text)
        .with_advice("write to the source cluster, or first run `tidelog mirror promote`")
}

impl ClusterImage {
    /// Returns the topics that only this mirror may write to.
    pub fn mirrored_topics<'a>(&'a self, mirror: &'a str) -> impl Iterator<Item = &'a Arc<TopicImage>> {
        self.topics()
            .filter(move |topic| topic.configs.mirror() == Some(mirror))
    }

    /// Returns the topic with this id, unless it is deleted.
    pub fn topic(&self, id: TopicId) -> Option<&Arc<TopicImage>> {
        self.topics.get(&id)
    }

    /// Returns the deleted but restorable topic with this id.
    pub fn deleted_topic(&self, id: TopicId) -> Option<&Arc<TopicImage>> {
        self.deleted.get(&id)
    }

    /// Returns all deleted but restorable topics, ordered by id.
    pub fn deleted_topics(&self) -> impl ExactSizeIterator<Item = &Arc<TopicImage>> {
        self.deleted.values()
    }

    /// Returns the purged topics whose records brokers must remove, oldest first. An entry is
    /// dropped once every broker has removed the records.
    pub fn purged(&self) -> &OrdSet<(MetadataIndex, TopicId)> {
        &self.purged
    }

    /// True unless the topic was purged with `erase.on.delete=false`. A moved replica is always
    /// erased, because that config can still change.
    pub fn must_erase(&self, id: TopicId) -> bool {
        !self.unerased.contains(&id)
    }

    /// Returns the topic with this name.
    pub fn topic_by_name(&self, name: &TopicName) -> Option<&Arc<TopicImage>> {
        self.topics.get(self.topic_ids.get(name)?)
    }

    /// Returns all topics, ordered by id.
    pub fn topics(&self) -> impl ExactSizeIterator<Item = &Arc<TopicImage>> {
        self.topics.values()
    }

    /// Returns the topics in name order, starting after `after`.
    pub fn topics_by_name<'a>(
        &'a self,
        after: Option<&TopicName>,
    ) -> impl Iterator<Item = &'a Arc<TopicImage>> + use<'a> {
        let from = after.map_or(Unbounded, |name| Excluded(name.clone()));
        self.topic_ids
            .range((from, Unbounded))
            .filter_map(|(_, id)| self.topics.get(id))
    }

    /// True if this name belongs to the cluster itself. The name of the queues' state topic does so
    /// only from feature level 4 on, because users could take it before.
    pub fn is_internal(&self, name: &TopicName) -> bool {
        name.is_internal()
            || (self.feature_level >= FeatureLevel(4) && name.as_str() == TopicName::SHARE_GROUP_STATE)
    }

    pub fn queue_by_name(&self, name: &GroupId) -> Option<&Arc<QueueImage>> {
        self.queues.get(self.queue_ids.get(name)?)
    }

    /// Returns a queue unless it is deleted, even if it still sends dead letters.
    pub fn live_queue(&self, id: QueueId) -> Option<&Arc<QueueImage>> {
        self.queues.get(&id).filter(|queue| !queue.is_ending())
    }

    /// Returns the queues in name order, starting after `after`.
    pub fn queues_by_name<'a>(
        &'a self,
        after: Option<&GroupId>,
    ) -> impl Iterator<Item = &'a Arc<QueueImage>> + use<'a> {
        let from = after.map_or(Unbounded, |name| Excluded(name.clone()));
        let ids = self.queue_ids.range((from, Unbounded));
        ids.filter_map(|(_, id)| self.queues.get(id))
    }

    /// Returns the state of a consumer that was attached at or before this image.
    pub fn consumer_state(&self, id: ConsumerId) -> ConsumerState {
        let consumer = self.routing.consumer(id);
        match consumer.and_then(|consumer| self.queues.get(&consumer.queue)) {
            None => ConsumerState::Ended,
            Some(queue)
                if queue.has_single_consumer() && self.routing.consumers_of(queue.id).next() != Some(id) =>
            {
                ConsumerState::Waiting
            }
            Some(_) => ConsumerState::Active,
        }
    }

    /// A partition's registration.
    pub fn partition(&self, partition: TopicIdPartition) -> Option<&PartitionRegistration> {
        self.topics
            .get(&partition.topic_id)?
            .partition(partition.partition)
    }

    /// Returns a partition's registration, even if its topic is deleted but restorable. A broker
    /// uses the result to decide whether to keep its replica.
    pub fn kept_partition(&self, partition: TopicIdPartition) -> Option<&PartitionRegistration> {
        let deleted = || {
            self.deleted
                .get(&partition.topic_id)?
                .partition(partition.partition)
        };
        self.partition(partition).or_else(deleted)
    }

    /// Returns all partitions, including those of deleted but restorable topics.
    pub fn kept_partitions(&self) -> impl Iterator<Item = (TopicIdPartition, &PartitionRegistration)> {
        let topics = self.topics.values().chain(self.deleted.values());
        topics.flat_map(|topic| topic.iter())
    }

    /// Returns a partition's archive, even if its topic is deleted but restorable.
    pub fn archive(&self, partition: TopicIdPartition) -> Option<&Archive> {
        self.archives.get(&partition)
    }

    /// Returns all archives, ordered by partition.
    pub fn archives(&self) -> impl Iterator<Item = (TopicIdPartition, &Archive)> {
        self.archives.iter().map(|(id, archive)| (*id, archive))
    }

    /// Returns a broker, dead or alive.
    pub fn broker(&self, id: BrokerId) -> Option<&Arc<BrokerImage>> {
        self.brokers.get(&id)
    }

    /// True if the broker is unfenced and `incarnation` is its current registration.
    pub fn is_unfenced_as(&self, incarnation: BrokerIncarnation) -> bool {
        self.broker(incarnation.broker)
            .is_some_and(|known| known.epoch == incarnation.epoch && !known.fenced)
    }

    /// True if the broker has registered again since `incarnation`, or was removed since.
    pub fn has_replaced(&self, incarnation: BrokerIncarnation) -> bool {
        match self.broker(incarnation.broker) {
            Some(known) => known.epoch > incarnation.epoch,
            // A broker epoch is the index of its registration.
            None => {
                self.removed_brokers.contains_key(&incarnation.broker) && self.index.0 > incarnation.epoch.0
            }
        }
    }

    /// True if some partition is not led by its preferred leader, although that replica is in sync
    /// and should lead.
    pub fn is_unbalanced(&self) -> bool {
        let mut partitions = self.topics().flat_map(|topic| &topic.partitions);
        partitions.any(|partition| {
            partition.replicas.first().is_some_and(|preferred| {
                partition.leader.is_some_and(|leader| leader != *preferred)
                    && partition.isr.contains(preferred)
                    && self.should_lead(*preferred)
            })
        })
    }

    /// Returns the number of brokers that are not retiring, dead or alive.
    pub fn staying_brokers(&self) -> u32 {
        self.brokers.values().filter(|broker| !broker.retiring).count() as u32
    }

    /// Returns the number of unfenced brokers.
    pub fn unfenced(&self) -> usize {
        self.brokers.values().filter(|broker| !broker.fenced).count()
    }

    /// True if the broker may lead partitions and join an ISR.
    pub fn is_active(&self, id: BrokerId) -> bool {
        self.brokers.get(&id).is_some_and(|broker| broker.is_active())
    }

    /// See [`BrokerImage::should_lead`].
    pub fn should_lead(&self, id: BrokerId) -> bool {
        self.brokers.get(&id).is_some_and(|broker| broker.should_lead())
    }

    /// Returns the active broker, if any, whose slow or full disk would delay every
    /// acknowledgement. It is excluded from every ISR that stays large enough without it.
    pub fn excluded_slow_broker(&self) -> Option<BrokerId> {
        let marked = |disk| {
            self.brokers
                .values()
                .filter(move |broker| broker.disk == disk && broker.is_active())
        };
        // If others are as full, the partitions would lose a good copy and gain nothing.
        let mut full = marked(DiskPace::FullAndOut);
        let only_full = || full.next().filter(|_| full.next().is_none());
        let found = marked(DiskPace::SlowAndOut).next().or_else(only_full);
        found.map(|broker| broker.id)
    }

    /// Returns the broker that is marked as sick, and its mark.
    pub fn sick_broker(&self) -> Option<(BrokerId, Sickness)> {
        let mut brokers = self.brokers.values();
        brokers.find_map(|broker| Some((broker.id, broker.sickness?)))
    }

    pub fn sickness(&self, id: BrokerId) -> Option<Sickness> {
        self.brokers.get(&id)?.sickness
    }

    /// True if no other active broker is marked as sick or slow (R27).
    pub fn may_mark(&self, id: BrokerId) -> bool {
        let mut others = self
            .brokers
            .values()
            .filter(|other| other.id != id && other.is_active());
        !others.any(|other| other.sickness.is_some() || other.disk.is_slow())
            || mutant::is_on(Mutant::MarkSecondBroker)
    }

    /// True if the broker is registered and unfenced.
    pub fn is_unfenced(&self, id: BrokerId) -> bool {
        self.brokers.get(&id).is_some_and(|broker| !broker.fenced)
    }

    /// Returns the total number of partitions, including those of deleted but restorable topics.
    pub const fn partition_count(&self) -> u32 {
        self.indexes.partitions.total() as u32
    }

    /// Applies the changes that were decided at a log index. This is the only method that modifies
    /// the image. It is also called for log entries without changes (a refused command, or an
    /// internal Raft entry), so that `index` tracks the log position.
    pub fn replay(&mut self, index: MetadataIndex, changes: &[Change]) {
        assert!(
            index >= self.index,
            "metadata index {index} was replayed out of order, after index {}",
            self.index
        );
        for change in changes {
            self.replay_one(change);
        }
        self.index = index;
    }

    fn replay_one(&mut self, change: &Change) {
        match change {
            Change::ClusterNamed(id) => self.cluster_id = Some(*id),
            Change::FeatureLevel(level) => {
                self.feature_level = *level;
                // A stored image may bring its level after its topics.
                if let Some(topic) = self.topic_by_name(&TopicName::share_group_state()) {
                    self.replay_one(&topic.to_change());
                }
            }
            Change::Broker(broker) => {
                self.brokers.insert(broker.id, Arc::clone(broker));
            }
            Change::Topic {
                topic_id,
                name,
                configs,
                deletion,
                creator,
            } => {
                let topic = self.take_topic(*topic_id).unwrap_or_else(|| TopicImage {
                    id: *topic_id,
                    name: name.clone(),
                    partitions: Vec::new(),
                    configs: TopicConfigs::default(),
                    deletion: None,
                    is_internal: false,
                    creator: None,
                });
                let topic = Arc::new(TopicImage {
                    name: name.clone(),
                    configs: configs.clone(),
                    deletion: *deletion,
                    is_internal: deletion.is_none() && self.is_internal(name),
                    creator: creator.clone(),
                    ..topic
                });
                self.indexes.file_topic(&topic, true);
                if deletion.is_some() {
                    self.deleted.insert(*topic_id, topic);
                } else {
                    self.topic_ids.insert(name.clone(), *topic_id);
                    self.topics.insert(*topic_id, topic);
                }
            }
            Change::TopicGone(topic_id) => self.remove_topic(*topic_id),
            Change::TopicPurged { topic_id, at, erases } => {
                self.remove_topic(*topic_id);
                self.purged.insert((*at, *topic_id));
                set_member(&mut self.unerased, *topic_id, !erases);
                self.indexes.file_purge(*topic_id, true);
            }
            Change::PurgedForgotten { through } => {
                while let Some((at, id)) = self.purged.get_min().copied()
                    && at <= *through
                {
                    self.purged.remove(&(at, id));
                    self.unerased.remove(&id);
                    self.indexes.file_purge(id, false);
                }
            }
            Change::Partition {
                partition,
                registration,
                ..
            } => self.replay_partition(*partition, registration),
            Change::NextProducerId(id) => self.next_producer_id = ProducerIdMark(*id),
            Change::FirstEpoch(epoch) => self.first_epoch = *epoch,
            Change::SecuritySet(entry) => Arc::make_mut(&mut self.security).set(entry),
            Change::SecurityRemoved(key) => Arc::make_mut(&mut self.security).remove(key),
            Change::Queue(queue) => {
                if let Some(old) = self.queues.insert(queue.id, Arc::clone(queue)) {
                    self.indexes.file_queue(&old, false);
                } else {
                    self.queue_ids.insert(queue.name.clone(), queue.id);
                }
                self.indexes.file_queue(queue, true);
            }
            Change::Schemas(change) => Arc::make_mut(&mut self.schemas).replay(change),
            Change::RoutingSet(entry, stamp) => Arc::make_mut(&mut self.routing).set(entry, stamp),
            Change::RoutingRemoved(key) => Arc::make_mut(&mut self.routing).remove(key),
            Change::Bucket(bucket) => self.bucket = Arc::clone(bucket),
            &Change::Archive { partition, archive } => {
                match archive {
                    Some(archive) => self.archives.insert(partition, archive),
                    None => self.archives.remove(&partition),
                };
            }
            Change::Mirrors(mirrors) => self.mirrors = Arc::clone(mirrors),
            Change::MoveRate(rate) => self.move_rate = *rate,
            Change::BrokerRemoved { broker, directory } => {
                self.brokers.remove(broker);
                Arc::make_mut(&mut self.removed_brokers).insert(*broker, *directory);
            }
            Change::Lineage(lineage) => self.lineage = lineage.clone(),
            Change::Voters(voters) => self.voters = Some(voters.clone()),
            Change::QueueDeleted(id) => {
                if let Some(queue) = self.queues.remove(id) {
                    self.queue_ids.remove(&queue.name);
                    self.indexes.file_queue(&queue, false);
                }
            }
        }
    }

    fn remove_topic(&mut self, id: TopicId) {
        if let Some(topic) = self.take_topic(id) {
            for (partition, _) in topic.iter() {
                self.indexes.file_partition(partition, None);
                self.archives.remove(&partition);
            }
        }
    }

    /// Removes a live or deleted topic and releases its name.
    fn take_topic(&mut self, id: TopicId) -> Option<TopicImage> {
        let topic = self.topics.remove(&id).or_else(|| self.deleted.remove(&id))?;
        if topic.deletion.is_none() {
            self.topic_ids.remove(&topic.name);
        }
        self.indexes.file_topic(&topic, false);
        Some(Arc::unwrap_or_clone(topic))
    }

    fn replay_partition(&mut self, partition: TopicIdPartition, registration: &PartitionRegistration) {
        self.indexes.file_partition(partition, Some(registration));
        let id = partition.topic_id;
        let topic = match self.topics.get_mut(&id) {
            Some(topic) => topic,
            None => self
                .deleted
                .get_mut(&id)
                .expect("a topic is replayed before its partitions"),
        };
        let topic = Arc::make_mut(topic);
        let index = partition.partition.0 as usize;
        match topic.partitions.get_mut(index) {
            Some(known) => known.clone_from(registration),
            None => {
                assert_eq!(
                    topic.partitions.len(),
                    index,
                    "partitions of {} must be created in order",
                    topic.name
                );
                topic.partitions.push(registration.clone());
                self.indexes.partitions.change(topic.creator.as_ref(), 0, 1);
            }
        }
    }

    /// Returns an image with only the brokers, which is enough to check liveness.
    pub(crate) fn brokers_only(&self) -> Self {
        Self {
            brokers: self.brokers.clone(),
            index: self.index,
            ..Self::default()
        }
    }

    /// The changes that build this image from an empty one: its snapshot.
    pub fn to_changes(&self) -> Vec<Change> {
        let mut changes = Vec::new();
        changes.extend(self.cluster_id.map(Change::ClusterNamed));
        let is_raised = self.feature_level > FeatureLevel::FIRST;
        changes.extend(is_raised.then_some(Change::FeatureLevel(self.feature_level)));
        let removed = self.removed_brokers.iter();
        changes.extend(removed.map(|(&broker, &directory)| Change::BrokerRemoved { broker, directory }));
        changes.extend(self.voters.clone().map(Change::Voters));
        changes.extend((!self.lineage.0.is_empty()).then(|| Change::Lineage(self.lineage.clone())));
        changes.extend(self.brokers.values().cloned().map(Change::Broker));
        changes.push(Change::NextProducerId(self.next_producer_id.0));
        changes.extend((self.first_epoch > LeaderEpoch(0)).then_some(Change::FirstEpoch(self.first_epoch)));
        for (at, topic_id) in &self.purged {
            changes.push(Change::TopicPurged {
                topic_id: *topic_id,
                at: *at,
                erases: self.must_erase(*topic_id),
            });
        }
        for topic in self.topics.values().chain(self.deleted.values()) {
            changes.push(topic.to_change());
            changes.extend(topic.iter().map(|(partition, registration)| Change::Partition {
                partition,
                registration: registration.clone(),
                unclean: false,
            }));
        }
        changes.extend(self.security.entries().map(Change::SecuritySet));
        changes.extend(self.queues.values().cloned().map(Change::Queue));
        changes.extend(self.move_rate.map(|rate| Change::MoveRate(Some(rate))));
        changes.extend((!self.mirrors.is_empty()).then(|| Change::Mirrors(Arc::clone(&self.mirrors))));
        if *self.bucket != BucketImage::default() {
            changes.push(Change::Bucket(Arc::clone(&self.bucket)));
        }
        changes.extend(self.archives().map(|(partition, archive)| Change::Archive {
            partition,
            archive: Some(*archive),
        }));
        changes.extend(self.schemas.to_changes().map(Change::Schemas));
        let routing = self.routing.entries();
        changes.extend(routing.map(|(entry, stamp)| Change::RoutingSet(entry, stamp.clone())));
        changes
    }
}
