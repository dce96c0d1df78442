//! The call by which the metadata leader learns replicas' sizes and brokers' room (R26).

use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use tidelog_cluster::replacement::{DiskUsage, Survey};
use tidelog_metadata::Metadata;
use tidelog_metadata::peer::Lane;
use tidelog_proto::internal::v1 as proto;
use tidelog_types::BrokerId;

use super::link::client;
use super::wire;
use crate::partition::ReplicaManager;

const TIMEOUT: Duration = Duration::from_secs(5);

/// Asks all active brokers, this one included. Those that do not respond are left out.
pub(crate) async fn survey(metadata: &Metadata) -> Survey {
    let (image, mut calls, mut survey) = (metadata.image(), FuturesUnordered::new(), Survey::new());
    for broker in image.brokers.values().filter(|broker| broker.is_active()) {
        calls.push(ask(metadata, broker.id));
    }
    while let Some(response) = calls.next().await {
        survey.extend(response);
    }
    survey
}

async fn ask(metadata: &Metadata, broker: BrokerId) -> Option<(BrokerId, DiskUsage)> {
    let mut client = client(metadata.peers().channel(broker, Lane::Bulk).ok()?);
    let call = client.describe_usage(proto::DescribeUsageRequest {});
    let response = tokio::time::timeout(TIMEOUT, call).await.ok()?.ok()?.into_inner();
    let sizes = response
        .replicas
        .iter()
        .filter_map(|one| Some((wire::partition(&one.topic_id, one.partition)?, one.size_bytes)));
    let usage = DiskUsage {
        room_bytes: response.room_bytes,
        replica_bytes: sizes.collect(),
    };
    Some((broker, usage))
}

/// Returns this broker's response. This visits all its replicas.
pub(super) fn describe(manager: &ReplicaManager, room_bytes: u64) -> proto::DescribeUsageResponse {
    let sizes = manager
        .partitions()
        .into_iter()
        .map(|partition| proto::ReplicaSize {
            topic_id: wire::topic_bytes(partition.id()),
            partition: partition.id().partition.0,
            size_bytes: partition.copy_bytes(),
        });
    proto::DescribeUsageResponse {
        room_bytes,
        replicas: sizes.filter(|one| one.size_bytes > 0).collect(),
    }
}
