//! APIs that Kafka's own tools use besides topics and groups: log directories and the metadata
//! quorum.

use std::collections::{BTreeMap, HashSet};

use tidelog_kafka::messages::describe_log_dirs_response::{
    DescribeLogDirsPartition, DescribeLogDirsResult, DescribeLogDirsTopic,
};
use tidelog_kafka::messages::describe_quorum_response::{
    Listener, Node, PartitionData, ReplicaState, TopicData,
};
use tidelog_kafka::messages::list_config_resources_response::ConfigResource;
use tidelog_kafka::messages::{
    BrokerId as NodeId, DescribeLogDirsRequest, DescribeLogDirsResponse, DescribeQuorumRequest,
    DescribeQuorumResponse, ListConfigResourcesRequest, ListConfigResourcesResponse, TopicName,
};
use tidelog_types::{BrokerId, ErrorCode, TopicPartition};

use crate::call::Call;
use crate::cluster::{node_id, nodes};
use crate::configs::{BROKER, TOPIC};
use crate::convert::text;

/// Kafka's topic name for the metadata log.
const METADATA: &str = "__cluster_metadata";

/// DescribeLogDirs: reports the size of each partition on this broker.
pub(crate) async fn describe_disk(call: Call, request: DescribeLogDirsRequest) -> DescribeLogDirsResponse {
    let about = match call.api.cluster.describe_broker(&call.caller) {
        Ok(about) => about,
        // Before version 3 there is no error field, and clients take an empty list for a refusal.
        Err(_) if call.version() < 3 => return DescribeLogDirsResponse::default(),
        Err(refused) => return DescribeLogDirsResponse::default().with_error_code(call.code(refused.code)),
    };
    let mut named: BTreeMap<&str, HashSet<i32>> = BTreeMap::new();
    for topic in request.topics.iter().flatten() {
        named
            .entry(topic.topic.as_str())
            .or_default()
            .extend(&topic.partitions);
    }
    let is_wanted = |partition: &TopicPartition| {
        let (numbers, number) = (
            named.get(partition.topic.as_str()),
            partition.partition.0.cast_signed(),
        );
        request.topics.is_none() || numbers.is_some_and(|numbers| numbers.contains(&number))
    };
    let mut topics: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (partition, size_bytes) in call.api.log.sizes_here(&call.caller) {
        if is_wanted(&partition) {
            let entry = DescribeLogDirsPartition::default()
                .with_partition_index(partition.partition.0.cast_signed())
                .with_partition_size(size_bytes.cast_signed());
            topics.entry(partition.topic).or_default().push(entry);
        }
    }
    let topics = topics.into_iter().map(|(name, partitions)| {
        DescribeLogDirsTopic::default()
            .with_name(TopicName(text(name.as_str())))
            .with_partitions(partitions)
    });
    let space = (about.disk)();
    let directory = DescribeLogDirsResult::default()
        .with_log_dir(text(&about.data_dir))
        .with_topics(topics.collect())
        .with_total_bytes(space.total_bytes.cast_signed())
        .with_usable_bytes(space.free_bytes.cast_signed());
    DescribeLogDirsResponse::default().with_results(vec![directory])
}

/// Lists the resources that have configs: topics and brokers.
pub(crate) async fn list_with_configs(
    call: Call,
    request: ListConfigResourcesRequest,
) -> ListConfigResourcesResponse {
    let (topics, brokers) = match call.api.cluster.list_with_configs(&call.caller) {
        Ok(listed) => listed,
        Err(refused) => {
            return ListConfigResourcesResponse::default().with_error_code(call.code(refused.code));
        }
    };
    // Version 0 lists only client metrics subscriptions, and there are none.
    let is_wanted = |kind| {
        let kinds = &request.resource_types;
        call.version() >= 1 && (kinds.is_empty() || kinds.contains(&kind))
    };
    let resource = |kind, name: &str| {
        ConfigResource::default()
            .with_resource_type(kind)
            .with_resource_name(text(name))
    };
    let mut found = Vec::new();
    if is_wanted(TOPIC) {
        found.extend(topics.iter().map(|topic| resource(TOPIC, topic.as_str())));
    }
    if is_wanted(BROKER) {
        found.extend(brokers.iter().map(|broker| resource(BROKER, &broker.to_string())));
    }
    ListConfigResourcesResponse::default().with_config_resources(found)
}

/// Describes the metadata quorum. Only the metadata leader knows each voter's real log end offset,
/// so the offsets are approximated. An unfenced broker is reported as caught up, because a lagging
/// broker would have lost its session.
pub(crate) async fn describe_quorum(call: Call, _: DescribeQuorumRequest) -> DescribeQuorumResponse {
    let cluster = match call.api.cluster.describe_quorum(&call.caller) {
        Ok(cluster) => cluster,
        Err(refused) => {
            let (code, message) = call.code_and_message(&refused);
            let answer = DescribeQuorumResponse::default().with_error_code(code);
            return if call.version() < 2 {
                answer
            } else {
                answer.with_error_message(message)
            };
        }
    };
    let image = &cluster.image;
    let applied = image.index.0.cast_signed();
    let state = |broker: BrokerId| {
        let serves = image.broker(broker).is_some_and(|known| !known.fenced);
        ReplicaState::default()
            .with_replica_id(node_id(broker))
            .with_log_end_offset(if serves { applied } else { -1 })
            .with_last_fetch_timestamp(-1)
            .with_last_caught_up_timestamp(-1)
    };
    let (voters, observers): (Vec<_>, Vec<_>) = image
        .brokers
        .keys()
        .copied()
        .chain(cluster.missing_voters())
        .partition(|broker| cluster.voters.contains(broker));
    let leader = cluster.metadata_leader;
    let partition = PartitionData::default()
        .with_error_code(match leader {
            Some(_) => 0,
            None => call.code(ErrorCode::LeaderNotAvailable),
        })
        .with_leader_id(leader.map_or(NodeId(-1), |leader| node_id(leader.broker)))
        .with_leader_epoch(leader.map_or(-1, |leader| leader.term as i32))
        .with_high_watermark(applied)
        .with_current_voters(voters.into_iter().map(state).collect())
        .with_observers(observers.into_iter().map(state).collect());
    let topic = TopicData::default()
        .with_topic_name(TopicName(text(METADATA)))
        .with_partitions(vec![partition]);
    let nodes = nodes(&call, image).into_values().map(|node| {
        // The Java client accepts only upper-case listener names.
        let listener = Listener::default()
            .with_name(text("PLAINTEXT"))
            .with_host(node.host)
            .with_port(node.port as u16);
        Node::default()
            .with_node_id(node.id)
            .with_listeners(vec![listener])
    });
    let mut answer = DescribeQuorumResponse::default().with_topics(vec![topic]);
    if call.version() < 2 {
        return answer;
    }
    answer.topics[0].partitions[0].error_message = None;
    answer.with_error_message(None).with_nodes(nodes.collect())
}
