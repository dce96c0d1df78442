//! Lookups that would otherwise visit every topic or queue. Replay keeps their indexes, which are
//! never stored.

use std::sync::Arc;

use tidelog_types::space::Space;
use tidelog_types::{
    GroupId, PartitionRegistration, QueueId, Refusal, TopicId, TopicIdPartition, TopicName, UserName,
};

use super::{ClusterImage, TopicImage};
use crate::holdings::Holdings;
use crate::ids::FeatureLevel;
use crate::maps::{OrdSet, Relation, set_member};
use crate::queue::{QueueImage, notes_bytes, queue_weight};
use crate::routing::ExchangeName;

/// First feature level that counts tags in their creator's share.
const COUNTED_TAGS_LEVEL: FeatureLevel = FeatureLevel(6);

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct Indexes {
    compacted: OrdSet<TopicId>,
    with_former_sources: OrdSet<TopicId>,
    deleted_by_name: Relation<TopicName, TopicId>,
    restore_deadlines: OrdSet<(i64, TopicId)>,
    purged: OrdSet<TopicId>,
    moving: OrdSet<TopicIdPartition>,
    running_moves: OrdSet<TopicIdPartition>,
    queues_by_topic: Relation<TopicId, QueueId>,
    queues_by_dead_letter_topic: Relation<TopicName, QueueId>,
    queues_by_letter_exchange: Relation<ExchangeName, QueueId>,
    /// The queues that send their letters to one queue, by the default exchange.
    queues_by_letter_queue: Relation<GroupId, QueueId>,
    topics: Holdings,
    pub(super) partitions: Holdings,
    queues: Holdings,
    queue_notes: Holdings,
}

impl Indexes {
    /// Adds or removes a topic. Its partitions are only counted.
    pub(super) fn file_topic(&mut self, topic: &TopicImage, is_present: bool) {
        let (before, after) = (usize::from(!is_present), usize::from(is_present));
        let (creator, count) = (topic.creator.as_ref(), topic.partitions.len());
        self.topics.change(creator, before, after);
        self.partitions.change(creator, before * count, after * count);
        if !topic.configs.former_queues().sources.is_empty() {
            set_member(&mut self.with_former_sources, topic.id, is_present);
        }
        if let Some(deletion) = topic.deletion {
            self.deleted_by_name.set(topic.name.clone(), topic.id, is_present);
            set_member(
                &mut self.restore_deadlines,
                (deletion.purge_ms, topic.id),
                is_present,
            );
        } else if topic.is_compacted() {
            set_member(&mut self.compacted, topic.id, is_present);
        }
    }

    /// Notes a partition's new state. `None` removes the partition.
    pub(super) fn file_partition(&mut self, id: TopicIdPartition, state: Option<&PartitionRegistration>) {
        let is_moving = state.is_some_and(|state| state.reassignment.is_some() || !state.removed.is_empty());
        set_member(&mut self.moving, id, is_moving);
        let is_running = state.is_some_and(|state| state.reassignment.is_some());
        set_member(&mut self.running_moves, id, is_running);
    }

    pub(super) fn file_purge(&mut self, topic: TopicId, is_present: bool) {
        set_member(&mut self.purged, topic, is_present);
    }

    pub(super) fn file_queue(&mut self, queue: &QueueImage, is_present: bool) {
        let (before, after) = (usize::from(!is_present), usize::from(is_present));
        let (creator, weight) = (queue.extras.creator.as_ref(), queue_weight(&queue.extras.notes));
        self.queues.change(creator, before * weight, after * weight);
        let bytes = notes_bytes(&queue.extras.notes);
        self.queue_notes.change(creator, before * bytes, after * bytes);
        for topic in &queue.topics {
            self.queues_by_topic.set(topic.id, queue.id, is_present);
        }
        if let Some(name) = &queue.settings.dead_letter_topic {
            self.queues_by_dead_letter_topic
                .set(name.clone(), queue.id, is_present);
        }
        if let Some(target) = &queue.settings.dead_letter_exchange {
            let exchange = target.vhost.exchange(&target.exchange);
            match target.key.as_ref().filter(|_| exchange.is_default()) {
                Some(key) => self
                    .queues_by_letter_queue
                    .set(target.vhost.queue(key), queue.id, is_present),
                None => self.queues_by_letter_exchange.set(exchange, queue.id, is_present),
            }
        }
    }
}

impl ClusterImage {
    /// Returns the creators that hold a space. Deleted but restorable topics count.
    pub fn holdings(&self, space: Space) -> &Holdings {
        match space {
            Space::Topics => &self.indexes.topics,
            Space::Partitions => &self.indexes.partitions,
            Space::Queues => &self.indexes.queues,
            Space::QueueTagBytes => &self.indexes.queue_notes,
            Space::ExchangeTagBytes => &self.routing.held_arguments,
            Space::Exchanges => &self.routing.held_exchanges,
            Space::Bindings => &self.routing.held_bindings,
            Space::Consumers => &self.routing.held_consumers,
            Space::ExclusiveQueues => &self.routing.held_claims,
            Space::Policies => &self.routing.held_policies,
            Space::SchemaBytes | Space::Schemas | Space::Subjects | Space::Versions => {
                self.schemas.holdings(space)
            }
        }
    }

    /// Refuses tags that grow from `before` to `after` bytes beyond their creator's share.
    pub(crate) fn check_tags(
        &self,
        space: Space,
        creator: Option<&UserName>,
        (before, after): (usize, usize),
    ) -> Result<(), Refusal> {
        if after <= before || self.feature_level < COUNTED_TAGS_LEVEL {
            return Ok(());
        }
        let checked = self.holdings(space).check(space, creator, after - before);
        checked.map_err(|full| full.with_advice("remove unused ones, or shorten their tags and policies"))
    }

    pub(crate) fn has_former_sources(&self) -> bool {
        !self.indexes.with_former_sources.is_empty()
    }

    /// Returns the topics that replicas compact, ordered by id.
    pub fn compacted_topics(&self) -> impl Iterator<Item = &Arc<TopicImage>> {
        self.indexes.compacted.iter().filter_map(|id| self.topic(*id))
    }

    /// Returns the deleted but restorable topics that last had this name, ordered by id.
    pub fn deleted_topics_named(&self, name: TopicName) -> impl Iterator<Item = &Arc<TopicImage>> {
        self.indexes
            .deleted_by_name
            .of(name)
            .filter_map(|id| self.deleted_topic(*id))
    }

    /// Returns the time of each deleted topic's purge, in milliseconds since 1970, earliest first.
    pub(crate) fn restore_deadlines(&self) -> impl Iterator<Item = (i64, TopicId)> {
        self.indexes.restore_deadlines.iter().copied()
    }

    /// True if the topic is in the purged list.
    pub fn is_purged(&self, id: TopicId) -> bool {
        self.indexes.purged.contains(&id)
    }

    /// Returns the partitions that are moving or still list a removed replica, including those of
    /// deleted but restorable topics.
    pub(crate) fn moving_partitions(
        &self,
    ) -> impl Iterator<Item = (TopicIdPartition, &PartitionRegistration)> {
        self.indexes
            .moving
            .iter()
            .filter_map(|id| Some((*id, self.kept_partition(*id)?)))
    }

    /// Like [`Self::moving_partitions`], without those that only list a removed replica. A dead
    /// broker's stay listed until it returns or is removed.
    pub(crate) fn running_moves(&self) -> impl Iterator<Item = (TopicIdPartition, &PartitionRegistration)> {
        let ids = self.indexes.running_moves.iter();
        ids.filter_map(|id| Some((*id, self.kept_partition(*id)?)))
    }

    /// Returns the queues whose dead-letter topic has this name, ordered by id.
    pub fn dead_letter_sources<'a>(
        &'a self,
        name: &str,
    ) -> impl Iterator<Item = &'a Arc<QueueImage>> + use<'a> {
        let index = &self.indexes.queues_by_dead_letter_topic;
        let names = name.parse::<TopicName>().ok().into_iter();
        names
            .flat_map(move |name| index.of(name))
            .filter_map(move |id| self.queues.get(id))
    }

    /// Returns the queues whose dead letters enter this exchange.
    pub(crate) fn letter_senders_to(&self, exchange: &ExchangeName) -> impl Iterator<Item = QueueId> {
        self.indexes
            .queues_by_letter_exchange
            .of(exchange.clone())
            .copied()
    }

    /// Returns the queues whose dead letters go to this queue by the default exchange.
    pub(crate) fn letter_senders_by_name(&self, queue: &GroupId) -> impl Iterator<Item = QueueId> {
        self.indexes.queues_by_letter_queue.of(queue.clone()).copied()
    }

    /// Returns the queues that read a topic, ordered by id.
    pub fn queues_of(&self, topic: TopicId) -> impl Iterator<Item = &Arc<QueueImage>> {
        self.indexes
            .queues_by_topic
            .of(topic)
            .filter_map(|id| self.queues.get(id))
    }
}
