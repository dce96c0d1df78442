//! Places the topic that is created with a queue, and says when it goes with the queue.

use std::sync::Arc;

use tidelog_types::limits::MAX_MAX_MESSAGE_BYTES;
use tidelog_types::{GroupId, QueueId, TopicId, TopicName, queue_partition};

use crate::command::CreateTopic;
use crate::image::{ClusterImage, TopicImage};
use crate::level::SEVENTH;
use crate::queue::QueueImage;
use crate::queue::extras::SQS_NOTE;

/// Gives a topic of one partition the replicas of the queue's state, so that a record and its lock
/// share writes and syncs. Changes nothing if that would use a broker in trouble, or if some broker
/// coordinates no queues, and so would never get such a topic.
pub fn place_with_coordinator(image: &ClusterImage, queue: &GroupId, topic: &mut CreateTopic) {
    let Some(states) = image.topic_by_name(&TopicName::share_group_state()) else {
        return;
    };
    let mut fit = image.brokers.values().filter(|broker| broker.should_lead());
    let is_spread = fit.all(|broker| {
        states
            .iter()
            .any(|(_, state)| state.replicas.first() == Some(&broker.id))
    });
    if let Some(state) = states.partition(queue_partition(queue)).filter(|_| is_spread)
        && (topic.partitions, topic.replication_factor) == (Some(1), Some(state.replicas.len() as u32))
        && state.reassignment.is_none()
        && state.replicas.iter().all(|id| image.should_lead(*id))
    {
        topic.replicas = vec![state.replicas.clone()];
        (topic.partitions, topic.replication_factor) = (None, None);
    }
}

/// Returns a queue's own topic, unless another queue reads it or sends dead letters to it.
pub fn unshared<'a>(image: &'a ClusterImage, queue: &QueueImage) -> Option<&'a Arc<TopicImage>> {
    let topic = image.topic(queue.extras.own_topic?)?;
    let mut users = image
        .queues_of(topic.id)
        .chain(image.dead_letter_sources(topic.name.as_str()));
    users.all(|user| user.id == queue.id).then_some(topic)
}

/// Returns the topic that is purged by any deletion of this queue. Restorable topics of
/// short-lived queues would soon fill the limit of topics.
pub fn temporary<'a>(image: &'a ClusterImage, queue: &QueueImage) -> Option<&'a Arc<TopicImage>> {
    let has_group = image.feature_level >= SEVENTH && queue.extras.notes.contains_key(GROUP_NOTE);
    if queue.holds_delays() || (!has_group && queue.declaration_in_force()?.is_temporary()) {
        unshared(image, queue)
    } else {
        None
    }
}

/// A note of a queue whose topic a consumer group has read. That topic outlasts the queue.
pub const GROUP_NOTE: &str = "read-by-a-group";

/// Returns the queue that needs [`GROUP_NOTE`] once a group reads this topic.
pub fn endangering(image: &ClusterImage, topic: TopicId) -> Option<QueueId> {
    let queue = (image.queues_of(topic).next()).filter(|queue| !queue.holds_delays())?;
    let goes = temporary(image, queue).is_some_and(|own| own.id == topic);
    (goes && image.feature_level >= SEVENTH).then_some(queue.id)
}

/// True if a topic has the retention that it got with its declared queue.
pub fn has_declared_retention(image: &ClusterImage, topic: &TopicImage) -> bool {
    let is_own = |queue: &Arc<QueueImage>| {
        queue.extras.own_topic == Some(topic.id) && queue.declaration().is_some() && !queue.is_stream()
    };
    let configs = &topic.configs;
    // A topic that has outlasted its queue is known by the other config that it got.
    let is_left = configs.was_held() && configs.max_message_bytes() == MAX_MAX_MESSAGE_BYTES;
    configs.kept_ms() == Some(DECLARED_RETENTION_MS) && (is_left || image.queues_of(topic.id).any(is_own))
}

/// The default of `amqp.retention_ms`.
pub const DECLARED_RETENTION_MS: i64 = 24 * 60 * 60 * 1000;
/// The default `MessageRetentionPeriod` of SQS.
const SQS_RETENTION_MS: i64 = 4 * DECLARED_RETENTION_MS;

/// True if a topic was created with its queue, and no user has asked it to keep finished messages.
pub fn keeps_by_default(image: &ClusterImage, topic: &TopicImage) -> bool {
    let (configs, mut queues) = (&topic.configs, image.queues_of(topic.id));
    let (Some(queue), Some(kept_ms)) = (
        queues.find(|queue| queue.extras.own_topic == Some(topic.id)),
        configs.kept_ms(),
    ) else {
        return false;
    };
    let is_default = !configs.is_retention_chosen()
        || (queue.declaration().is_some() && kept_ms == DECLARED_RETENTION_MS)
        || (queue.extras.notes.contains_key(SQS_NOTE) && kept_ms == SQS_RETENTION_MS);
    // A dead letter without content only points to its original, and a stream finishes nothing.
    let is_needed = image
        .queues_of(topic.id)
        .any(|queue| !queue.settings.copies_content || queue.is_stream());
    is_default && !is_needed && !topic.is_compacted()
}
