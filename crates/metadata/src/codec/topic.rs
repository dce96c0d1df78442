//! Encoding of a topic's creation, which is a command and also part of a queue's.

use bytes::Bytes;
use tidelog_cluster::command::CreateTopic;
use tidelog_cluster::configs::{FormerQueues, FormerSource};
use tidelog_cluster::routing::ExchangeName;
use tidelog_proto::storage::v1 as pb;
use tidelog_types::{BrokerId, UserName};

use super::{DecodeError, broker_ids, broker_numbers, uuid};

pub(super) fn create_to(create: &CreateTopic) -> pb::CreateTopicCommand {
    pb::CreateTopicCommand {
        name: create.name.as_str().to_owned(),
        topic_id: Bytes::copy_from_slice(create.topic_id.as_bytes()),
        partitions: create.partitions,
        replication_factor: create.replication_factor,
        configs: create.configs.clone(),
        placement_start: create.placement_start,
        replicas: placed_to(&create.replicas),
        creator: create.creator.as_ref().map(ToString::to_string),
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
        replicas: placed_from(create.replicas)?,
        internal: create.internal,
        creator: creator_from(create.creator)?,
    })
}

pub(super) fn placed_to(placed: &[Vec<BrokerId>]) -> Vec<pb::ReplicaList> {
    let lists = placed.iter().map(|replicas| broker_numbers(replicas));
    lists.map(|broker_ids| pb::ReplicaList { broker_ids }).collect()
}

pub(super) fn placed_from(lists: Vec<pb::ReplicaList>) -> Result<Vec<Vec<BrokerId>>, DecodeError> {
    lists
        .into_iter()
        .map(|list| broker_ids(list.broker_ids))
        .collect()
}

pub(super) fn source_to(source: &FormerSource) -> pb::topic_record::FormerSource {
    pb::topic_record::FormerSource {
        exchange: source.exchange.to_string(),
        binder: source.binder.as_ref().map(ToString::to_string),
    }
}

pub(super) fn former_queues_from(
    has_read: bool,
    sources: Vec<pb::topic_record::FormerSource>,
) -> Result<FormerQueues, DecodeError> {
    let sources = sources.into_iter().map(|source| {
        Ok(FormerSource {
            exchange: ExchangeName::new(source.exchange),
            binder: creator_from(source.binder)?,
        })
    });
    let sources = sources.collect::<Result<_, DecodeError>>()?;
    Ok(FormerQueues { has_read, sources })
}

pub(super) fn creator_from(name: Option<String>) -> Result<Option<UserName>, DecodeError> {
    name.map(|name| name.parse().map_err(|_| DecodeError::Field("creator")))
        .transpose()
}
