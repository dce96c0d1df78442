//! Encoding of queues and their commands.

use bytes::Bytes;
use tidelog_cluster::command::{AlterQueue, CreateQueue};
use tidelog_cluster::queue::{QueueImage, QueueSettings, QueueTopic};
use tidelog_proto::storage::v1 as pb;
use tidelog_types::{GroupId, TopicId};

use super::{DecodeError, uuid};

pub(super) fn image_to(queue: &QueueImage) -> pb::QueueRecord {
    let topics = queue.topics.iter().map(|topic| pb::queue_record::Topic {
        topic_id: Bytes::copy_from_slice(topic.id.as_bytes()),
        first_partitions: topic.first_partitions,
    });
    pb::QueueRecord {
        queue_id: Bytes::copy_from_slice(queue.id.as_bytes()),
        name: queue.name.to_string(),
        topics: topics.collect(),
        configs: queue.configs.clone(),
        follows_members: queue.follows_members,
    }
}

pub(super) fn image_from(queue: pb::QueueRecord) -> Result<QueueImage, DecodeError> {
    let topics = queue.topics.iter().map(|topic| {
        Ok(QueueTopic {
            id: uuid!(TopicId, topic.topic_id, "topic id")?,
            first_partitions: topic.first_partitions,
        })
    });
    Ok(QueueImage {
        id: uuid!(QueueId, queue.queue_id, "queue id")?,
        name: name_from(&queue.name)?,
        topics: topics.collect::<Result<_, DecodeError>>()?,
        follows_members: queue.follows_members,
        settings: QueueSettings::trusted(&queue.configs),
        configs: queue.configs,
    })
}

pub(super) fn create_to(create: &CreateQueue) -> pb::CreateQueueCommand {
    pb::CreateQueueCommand {
        queue_id: Bytes::copy_from_slice(create.queue_id.as_bytes()),
        name: create.name.to_string(),
        topic_ids: topics_to(&create.topics),
        configs: create.configs.clone(),
        follows_members: create.follows_members,
    }
}

pub(super) fn create_from(create: pb::CreateQueueCommand) -> Result<CreateQueue, DecodeError> {
    Ok(CreateQueue {
        queue_id: uuid!(QueueId, create.queue_id, "queue id")?,
        name: name_from(&create.name)?,
        topics: topics_from(&create.topic_ids)?,
        configs: create.configs,
        follows_members: create.follows_members,
    })
}

pub(super) fn alter_to(alter: &AlterQueue) -> pb::AlterQueueCommand {
    pb::AlterQueueCommand {
        queue_id: Bytes::copy_from_slice(alter.queue_id.as_bytes()),
        set: alter.set.clone(),
        remove: alter.remove.clone(),
        add_topic_ids: topics_to(&alter.add_topics),
        checked_topic_ids: topics_to(&alter.checked_topics),
        remove_topic_ids: topics_to(&alter.remove_topics),
    }
}

pub(super) fn alter_from(alter: pb::AlterQueueCommand) -> Result<AlterQueue, DecodeError> {
    Ok(AlterQueue {
        queue_id: uuid!(QueueId, alter.queue_id, "queue id")?,
        set: alter.set,
        remove: alter.remove,
        add_topics: topics_from(&alter.add_topic_ids)?,
        checked_topics: topics_from(&alter.checked_topic_ids)?,
        remove_topics: topics_from(&alter.remove_topic_ids)?,
    })
}

fn name_from(name: &str) -> Result<GroupId, DecodeError> {
    name.parse().map_err(|_| DecodeError::Field("queue name"))
}

fn topics_to(topics: &[TopicId]) -> Vec<Bytes> {
    topics
        .iter()
        .map(|id| Bytes::copy_from_slice(id.as_bytes()))
        .collect()
}

fn topics_from(ids: &[Bytes]) -> Result<Vec<TopicId>, DecodeError> {
    ids.iter().map(|id| uuid!(TopicId, id, "topic id")).collect()
}
