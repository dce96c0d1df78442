//! Encoding of a topic's creation, which is a command and also part of a queue's.

use bytes::Bytes;
use tidelog_cluster::command::CreateTopic;
use tidelog_proto::storage::v1 as pb;

use super::{DecodeError, uuid};

pub(super) fn create_to(create: &CreateTopic) -> pb::CreateTopicCommand {
    pb::CreateTopicCommand {
        name: create.name.as_str().to_owned(),
        topic_id: Bytes::copy_from_slice(create.topic_id.as_bytes()),
        partitions: create.partitions,
        replication_factor: create.replication_factor,
        configs: create.configs.clone(),
        placement_start: create.placement_start,
        internal: create.internal,
    }
}

pub(super) fn create_from(create: pb::CreateTopicCommand) -> Result<CreateTopic, DecodeError> {
    Ok(CreateTopic {
        name: create
            .name
            .parse()
            .map_err(|_| DecodeError::Field("topic name"))?,
        topic_id: uuid!(TopicId, create.topic_id, "topic id")?,
        partitions: create.partitions,
        replication_factor: create.replication_factor,
        configs: create.configs,
        placement_start: create.placement_start,
        internal: create.internal,
    })
}
