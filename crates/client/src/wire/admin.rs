//! The Admin service.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use tidelog_api::v1;
use tidelog_types::TopicId;
use tidelog_types::bucket::PartitionTiers;

use super::{accepted, id_bytes, malformed, next_page, unary};
use crate::admin_types::{
    ConfigSource, CreatedTopic, DeletedListing, DeletedTopic, NewPartitions, NewTopic, PartitionDescription,
    TopicConfig, TopicDescription, TopicKey, TopicListing, TopicListings,
};
use crate::connection::Channel;
use crate::error::Result;

/// Creates a topic. Also returns the index of this change in the metadata log.
pub(crate) async fn create_topic(
    channel: Channel,
    topic: NewTopic,
    timeout: Duration,
) -> Result<(CreatedTopic, u64)> {
    let wait = topic.timeout.unwrap_or(timeout).min(timeout);
    let message = v1::CreateTopicRequest {
        name: topic.name,
        partitions: topic.partitions,
        replication_factor: topic.replication_factor,
        configs: topic.configs.into_iter().collect(),
        validate_only: topic.validate_only,
        timeout_ms: (wait.as_millis() as u32).max(1),
    };
    let response = unary(channel, message, timeout).await?;
    accepted(response.error)?;
    let created = CreatedTopic {
        topic_id: TopicId::from_slice(&response.topic_id),
        partitions: response.partitions,
        replication_factor: response.replication_factor,
    };
    Ok((created, response.metadata_index))
}

/// Deletes a topic. Also returns the index of this change in the metadata log.
pub(crate) async fn delete_topic(
    channel: Channel,
    topic: TopicKey,
    at_once: bool,
    timeout: Duration,
) -> Result<(DeletedTopic, u64)> {
    let (name, topic_id) = key(topic);
    let message = v1::DeleteTopicRequest {
        name,
        topic_id,
        at_once: Some(at_once),
    };
    let response = unary(channel, message, timeout).await?;
    accepted(response.error)?;
    let deleted = DeletedTopic {
        topic_id: TopicId::from_slice(&response.topic_id),
        restorable_until_ms: response.restorable_until_ms,
    };
    Ok((deleted, response.metadata_index))
}

/// Restores a deleted topic as `new_name`, or under its old name if `new_name` is empty. Returns
/// the topic's name and id, and the index of this change in the metadata log.
pub(crate) async fn restore_topic(
    channel: Channel,
    topic: TopicKey,
    new_name: String,
    timeout: Duration,
) -> Result<(String, TopicId, u64)> {
    let (name, topic_id) = key(topic);
    let message = v1::RestoreTopicRequest {
        name,
        topic_id,
        new_name,
    };
    let response = unary(channel, message, timeout).await?;
    accepted(response.error)?;
    let id = TopicId::from_slice(&response.topic_id).ok_or_else(|| malformed("topic id"))?;
    Ok((response.name, id, response.metadata_index))
}

/// Adds partitions to a topic, or only validates the request. Returns the index of this change in
/// the metadata log.
pub(crate) async fn add_partitions(
    channel: Channel,
    name: String,
    new: NewPartitions,
    timeout: Duration,
) -> Result<u64> {
    let message = v1::AddPartitionsRequest {
        name,
        total: new.total,
        validate_only: new.validate_only,
        force: new.force,
    };
    let response = unary(channel, message, timeout).await?;
    accepted(response.error)?;
    Ok(response.metadata_index)
}

fn key(topic: TopicKey) -> (String, Bytes) {
    match topic {
        TopicKey::Name(name) => (name, Bytes::new()),
        TopicKey::Id(id) => (String::new(), id_bytes(id)),
    }
}

pub(crate) async fn describe_topic(
    channel: Channel,
    name: String,
    timeout: Duration,
) -> Result<(TopicDescription, BTreeMap<u32, PartitionTiers>)> {
    let mut message = v1::DescribeTopicRequest { name, page: None };
    let mut whole: Option<TopicDescription> = None;
    let mut tiers = BTreeMap::new();
    loop {
        let response = unary(channel.clone(), message.clone(), timeout).await?;
        accepted(response.error)?;
        let topic_id = TopicId::from_slice(&response.topic_id).ok_or_else(|| malformed("topic id"))?;
        // The topic was recreated between two pages, so drop the old topic's pages.
        let kept = whole.take().filter(|kept| kept.topic_id == topic_id);
        let is_torn = kept.is_none() && message.page.is_some();
        message.page = next_page(response.next_token);
        if is_torn {
            tiers.clear();
            message.page = None;
            continue;
        }
        let tiered = response.partitions.iter();
        tiers.extend(tiered.filter_map(|one| Some((one.partition, one.tiers?.into()))));
        let mut description = kept.unwrap_or_else(|| TopicDescription {
            name: response.name,
            topic_id,
            internal: response.internal,
            configs: response.configs.into_iter().collect(),
            effective_configs: response.effective_configs.into_iter().map(config).collect(),
            answered_by: response.answered_by,
            partitions: Vec::new(),
        });
        description
            .partitions
            .extend(response.partitions.into_iter().map(partition));
        if message.page.is_none() {
            return Ok((description, tiers));
        }
        whole = Some(description);
    }
}

fn config(proto: v1::TopicConfig) -> TopicConfig {
    let source = match proto.source() {
        v1::ConfigSource::Topic => ConfigSource::Topic,
        v1::ConfigSource::Default | v1::ConfigSource::Unspecified => ConfigSource::Default,
    };
    TopicConfig {
        name: proto.name,
        value: proto.value,
        source,
    }
}

fn partition(proto: v1::PartitionDescription) -> PartitionDescription {
    PartitionDescription {
        partition: proto.partition,
        leader: broker(proto.leader),
        last_known_leader: broker(proto.last_known_leader),
        leader_epoch: proto.leader_epoch,
        partition_epoch: proto.partition_epoch,
        replicas: proto.replicas,
        isr: proto.isr,
        elr: proto.elr,
        high_watermark: proto.high_watermark,
        log_start: proto.log_start_offset,
        size_bytes: proto.size_bytes,
    }
}

/// Converts a broker id from a response, where 0 means none.
fn broker(id: u32) -> Option<u32> {
    (id != 0).then_some(id)
}

/// Returns one page of topics and the next page's token, which is empty after the last page.
pub(crate) async fn list_topics(
    channel: Channel,
    include_internal: bool,
    token: String,
    timeout: Duration,
) -> Result<(TopicListings, String)> {
    let page = Some(v1::PageRequest { size: 0, token });
    let message = v1::ListTopicsRequest {
        page,
        include_internal,
        deleted: false,
    };
    let response = unary(channel, message, timeout).await?;
    let listing = |proto: v1::TopicSummary| {
        Ok(TopicListing {
            name: proto.name,
            topic_id: TopicId::from_slice(&proto.topic_id).ok_or_else(|| malformed("topic id"))?,
            partitions: proto.partitions,
            replication_factor: proto.replication_factor,
            internal: proto.internal,
        })
    };
    let topics = response.topics.into_iter().map(listing).collect::<Result<_>>()?;
    let answered_by = response.answered_by;
    Ok((TopicListings { topics, answered_by }, response.next_token))
}

/// Returns one page of restorable deleted topics and the next page's token, which is empty after
/// the last page.
pub(crate) async fn list_deleted_topics(
    channel: Channel,
    token: String,
    timeout: Duration,
) -> Result<(Vec<DeletedListing>, String)> {
    let message = v1::ListTopicsRequest {
        page: Some(v1::PageRequest { size: 0, token }),
        include_internal: false,
        deleted: true,
    };
    let response = unary(channel, message, timeout).await?;
    let listing = |proto: v1::TopicSummary| {
        let (Some(deleted_ms), Some(restorable_until_ms)) = (proto.deleted_ms, proto.restorable_until_ms)
        else {
            return Err(malformed("restore deadline"));
        };
        Ok(DeletedListing {
            name: proto.name,
            topic_id: TopicId::from_slice(&proto.topic_id).ok_or_else(|| malformed("topic id"))?,
            partitions: proto.partitions,
            deleted_ms,
            restorable_until_ms,
        })
    };
    let topics = response.topics.into_iter().map(listing).collect::<Result<_>>()?;
    Ok((topics, response.next_token))
}
