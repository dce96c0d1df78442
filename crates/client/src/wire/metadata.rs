//! Admin.Metadata.

use std::sync::Arc;
use std::time::Duration;

use tidelog_api::v1;
use tidelog_types::limits::MAX_TOPICS_PER_REQUEST;
use tidelog_types::{BrokerId, ClusterId, LeaderEpoch, TopicId, TopicName};
use tonic::Status;

use super::{exchange, is_of_other_cluster, malformed, other_cluster, status_error};
use crate::connection::Connections;
use crate::error::{Error, ErrorKind, Result};
use crate::metadata::{MetadataResponse, MetadataSource, PartitionLeader, TopicEntry, TopicUpdate};

/// Timeout for a metadata request to one broker.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Fetches metadata from brokers over gRPC.
#[derive(Debug, Clone)]
pub(crate) struct GrpcMetadataSource(pub(crate) Arc<Connections>);

impl MetadataSource for GrpcMetadataSource {
    async fn fetch(&self, address: &str, topics: Vec<TopicName>, min_index: u64) -> Result<MetadataResponse> {
        let mut names = topics.into_iter().map(String::from);
        let mut next_names = || names.by_ref().take(MAX_TOPICS_PER_REQUEST).collect();
        let mut message = v1::MetadataRequest {
            topics: next_names(),
            all_topics: false,
            min_metadata_index: min_index,
            page: None,
        };
        let channel = self.0.to(address)?;
        let mut earlier = Vec::new();
        loop {
            let result = exchange(channel.clone(), message.clone(), TIMEOUT).await?;
            let mut response = result.map_err(|status| request_error(&status))?.into_inner();
            super::accepted(response.error.take())?;
            // Each page may come from newer metadata than the previous page, so record each topic
            // with its own page's index.
            let index = response.metadata_index;
            for item in std::mem::take(&mut response.topics) {
                earlier.push(topic(item, index)?);
            }
            message.min_metadata_index = min_index.max(index);
            message.page = super::next_page(std::mem::take(&mut response.next_token));
            if message.page.is_none() {
                message.topics = next_names();
            }
            if message.page.is_none() && message.topics.is_empty() {
                let answer = answer(response, earlier);
                self.0.advertised(&answer.brokers);
                return Ok(answer);
            }
        }
    }
}

fn request_error(status: &Status) -> Error {
    if is_of_other_cluster(status) {
        return Error::explained(ErrorKind::ForeignCluster, other_cluster(status));
    }
    status_error(status)
}

fn answer(response: v1::MetadataResponse, topics: Vec<TopicUpdate>) -> MetadataResponse {
    let sick = response.brokers.iter().filter(|node| node.alive && node.sick);
    let sick = sick.map(|node| node.address.clone()).collect();
    let brokers = response
        .brokers
        .into_iter()
        .filter(|node| node.alive && !node.address.is_empty());
    MetadataResponse {
        cluster_id: ClusterId::from_slice(&response.cluster_id),
        index: response.metadata_index,
        brokers: brokers
            .filter_map(|node| Some((BrokerId::new(node.broker_id)?, node.address)))
            .collect(),
        sick,
        topics,
    }
}

fn topic(topic: v1::TopicMetadata, index: u64) -> Result<TopicUpdate> {
    let name = topic.name.parse().map_err(|_| malformed("topic name"))?;
    let item = |entry| TopicUpdate { name, index, entry };
    if let Err(error) = super::accepted(topic.error) {
        return Ok(item(Err(error)));
    }
    let topic_id = TopicId::from_slice(&topic.topic_id).ok_or_else(|| malformed("topic id"))?;
    let mut partitions = vec![PartitionLeader::default(); topic.partitions.len()];
    for item in topic.partitions {
        let slot = partitions
            .get_mut(item.partition as usize)
            .ok_or_else(|| malformed("partition number"))?;
        *slot = PartitionLeader {
            leader: BrokerId::new(item.leader),
            epoch: LeaderEpoch(item.leader_epoch),
        };
    }
    Ok(item(Ok(TopicEntry {
        topic_id,
        partitions,
        id_window: Duration::from_millis(topic.message_id_window_ms.into()),
    })))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fake::FakeCluster;

    #[tokio::test]
    async fn more_topics_than_one_request_takes_are_all_looked_up() {
        let cluster = FakeCluster::start(1, 1).await;
        let source = GrpcMetadataSource(Arc::clone(&cluster.client().await.inner.connections));
        let names = (0..=MAX_TOPICS_PER_REQUEST).map(|index| format!("t{index}").parse().unwrap());
        let response = source
            .fetch(&cluster.address(1), names.collect(), 0)
            .await
            .unwrap();
        assert_eq!(response.topics.len(), MAX_TOPICS_PER_REQUEST + 1);
    }
}
