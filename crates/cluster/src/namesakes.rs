//! Gives a topic that is created again to the queues of the deleted one, from feature level 7.
//!
//! A queue of AMQP or SQS is left out, because its topic needs configs that only its client knows.

use std::sync::Arc;

use tidelog_types::{ErrorCode, Refusal, TopicId, TopicName};

use crate::change::Change;
use crate::image::{ClusterImage, TopicImage};
use crate::level::SEVENTH;
use crate::queue::extras::SQS_NOTE;
use crate::queue::{MAX_QUEUE_TOPICS, QueueImage, QueueTopic};

fn follows_names(image: &ClusterImage, queue: &QueueImage) -> bool {
    let is_foreign = queue.declaration().is_some() || queue.extras.notes.contains_key(SQS_NOTE);
    image.feature_level >= SEVENTH && !is_foreign && !queue.holds_delays() && !queue.is_ending()
}

/// Returns the queues that would read a new topic of this name.
pub fn waiting_for<'a>(
    image: &'a ClusterImage,
    name: &'a TopicName,
) -> impl Iterator<Item = &'a Arc<QueueImage>> {
    let deleted: Vec<_> = image
        .deleted_topics_named(name.clone())
        .map(|topic| topic.id)
        .collect();
    image.queues.values().filter(move |queue| {
        let has_lost =
            queue.extras.lost_topics.contains(name) || deleted.iter().any(|id| queue.has_topic(*id));
        has_lost && follows_names(image, queue)
    })
}

/// Replaces the deleted topic by the new one, which each queue reads from its start.
pub(crate) fn after_creation(image: &ClusterImage, name: &TopicName, id: TopicId) -> Vec<Change> {
    let attach = |queue: &Arc<QueueImage>| {
        let mut queue = QueueImage::clone(queue);
        let is_other = |old: TopicId| {
            image.topic(old).is_some() || image.deleted_topic(old).is_some_and(|old| old.name != *name)
        };
        queue.topics.retain(|old| is_other(old.id));
        queue.extras.own_topic.take_if(|old| !is_other(*old));
        queue.extras.lost_topics.retain(|lost| lost != name);
        queue.topics.push(QueueTopic {
            id,
            first_partitions: 0,
        });
        (queue.topics.len() <= MAX_QUEUE_TOPICS).then(|| Change::Queue(Arc::new(queue)))
    };
    let queues = waiting_for(image, name).filter(|queue| !queue.has_topic(id));
    queues.filter_map(attach).collect()
}

/// Gives a topic that is restored as `name` to the queues that wait for that name. Refuses if one
/// of them has gone on to a later topic, and so has forgotten which records it has finished.
pub(crate) fn after_restore(
    image: &ClusterImage,
    topic: &TopicImage,
    name: &TopicName,
) -> Result<Vec<Change>, Refusal> {
    let mut queues = waiting_for(image, name).filter(|queue| !queue.has_topic(topic.id));
    match queues.next() {
        Some(queue) if topic.name == *name => {
            let text = format!(
                "topic {name} was not restored, because queue \"{}\" has read another topic of that name, and \
                 does not know which records of this one are finished",
                queue.name
            );
            Err(Refusal::new(ErrorCode::InvalidRequest, text).with_advice(
                "delete that queue, restore the topic, and create the queue again with a start; or restore it \
                 under another name",
            ))
        }
        Some(_) => Ok(after_creation(image, name, topic.id)),
        None => Ok(Vec::new()),
    }
}

/// Lets the queues of these topics remember their names.
pub(crate) fn after_purge(image: &ClusterImage, topics: &[TopicId]) -> Vec<Change> {
    let mut queues: Vec<_> = topics.iter().flat_map(|id| image.queues_of(*id)).collect();
    queues.sort_unstable_by_key(|queue| queue.id);
    queues.dedup_by_key(|queue| queue.id);
    queues.retain(|queue| follows_names(image, queue));
    let remember = |queue: &Arc<QueueImage>| {
        let mut queue = QueueImage::clone(queue);
        let purged = queue.topics.iter().filter(|own| topics.contains(&own.id));
        let lost = &mut queue.extras.lost_topics;
        for topic in purged.filter_map(|own| image.topic(own.id).or_else(|| image.deleted_topic(own.id))) {
            lost.retain(|name| *name != topic.name);
            lost.push(topic.name.clone());
        }
        lost.drain(..lost.len().saturating_sub(MAX_QUEUE_TOPICS));
        Change::Queue(Arc::new(queue))
    };
    queues.into_iter().map(remember).collect()
}
