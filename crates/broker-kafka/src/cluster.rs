//! Cluster discovery: brokers, topics, partition leaders and coordinators.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::join_all;
use tidelog_broker::service::TopicRef;
use tidelog_broker::service::access::Operation;
use tidelog_broker::service::topics::NewTopic;
use tidelog_cluster::BrokerImage;
use tidelog_cluster::image::{ClusterImage, TopicImage};
use tidelog_kafka::StrBytes;
use tidelog_kafka::messages::describe_cluster_response::DescribeClusterBroker;
use tidelog_kafka::messages::find_coordinator_response::Coordinator;
use tidelog_kafka::messages::metadata_request::MetadataRequestTopic;
use tidelog_kafka::messages::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use tidelog_kafka::messages::{
    BrokerId as NodeId, DescribeClusterRequest, DescribeClusterResponse, FindCoordinatorRequest,
    FindCoordinatorResponse, MetadataRequest, MetadataResponse, TopicName as KafkaName,
};
use tidelog_types::{BrokerId, ErrorCode, HostPort, PartitionRegistration, Refusal, TopicId, TopicName};
use uuid::Uuid;

use crate::authorized;
use crate::call::Call;
use crate::convert::text;
use crate::draft::Draft;
use crate::groups::group_id;

/// Time to wait for the leaders of an auto-created topic. Some clients give up if the first
/// response has no leader.
const AUTO_CREATE_WAIT: Duration = Duration::from_secs(1);
/// Maximum number of topics that one request can auto-create.
const MAX_AUTO_CREATED: usize = 100;
/// Endpoint types of DescribeCluster, and the error codes for unsupported types. Clients treat
/// these errors as fatal.
const BROKERS: i8 = 1;
const CONTROLLERS: i8 = 2;
const MISMATCHED_ENDPOINT_TYPE: i16 = 114;
const UNSUPPORTED_ENDPOINT_TYPE: i16 = 115;
/// Key types of FindCoordinator.
const GROUP: i8 = 0;
const TRANSACTION: i8 = 1;

/// A broker's address for the clients of this listener.
#[derive(Debug, Clone)]
pub(crate) struct Node {
    pub(crate) id: NodeId,
    pub(crate) host: StrBytes,
    pub(crate) port: i32,
    pub(crate) rack: Option<StrBytes>,
}

/// Returns the brokers that serve clients, with their addresses for the caller's listener.
pub(crate) fn nodes(call: &Call, image: &ClusterImage) -> BTreeMap<BrokerId, Node> {
    let serving = serving(&image.brokers, call.api.cluster.local());
    serving
        .filter_map(|id| Some((id, node(call, image, id)?)))
        .collect()
}

fn node(call: &Call, image: &ClusterImage, id: BrokerId) -> Option<Node> {
    let address: HostPort = call.caller.listener.address(image, id).parse().ok()?;
    Some(Node {
        id: node_id(id),
        host: text(address.host()),
        port: address.port().into(),
        rack: image.broker(id)?.rack.as_deref().map(text),
    })
}

/// Returns the brokers to list for clients, normally the unfenced ones. If this broker is itself
/// fenced, its metadata may be stale, so all brokers are returned. Otherwise librdkafka, which
/// forgets every broker that is not listed, could be left with no broker to query.
fn serving(
    brokers: &BTreeMap<BrokerId, Arc<BrokerImage>>,
    local: BrokerId,
) -> impl Iterator<Item = BrokerId> {
    let is_fenced = brokers.get(&local).is_none_or(|local| local.fenced);
    let serving = brokers.values().filter(move |broker| is_fenced || !broker.fenced);
    serving.map(|broker| broker.id)
}

pub(crate) fn node_id(id: BrokerId) -> NodeId {
    NodeId(id.get().cast_signed())
}

/// Returns the controller id to report, which is the broker that admin clients send their requests
/// to. Every broker can forward admin requests, so this broker reports its own id.
fn controller(call: &Call, nodes: &BTreeMap<BrokerId, Node>) -> NodeId {
    let local = nodes.get(&call.api.cluster.local());
    let node = local.or_else(|| nodes.values().next());
    node.map_or(NodeId(-1), |node| node.id)
}

pub(crate) async fn metadata(call: Call, request: MetadataRequest) -> MetadataResponse {
    if call.api.cluster.describe(&call.caller).is_err() {
        // The response has no field for the error.
        return MetadataResponse::default();
    }
    // In version 0, an empty list means all topics.
    let named = request
        .topics
        .filter(|topics| call.version() > 0 || !topics.is_empty());
    let creates =
        call.api.settings.auto_create_topics && (call.version() < 4 || request.allow_auto_topic_creation);
    let uncreatable = match &named {
        Some(named) if creates => create_missing(&call, named).await,
        _ => HashSet::new(),
    };
    // Take the broker list before waiting for failovers, so that a broker fenced during the wait is
    // still listed in this response. If one response both names a partition's new leader and omits
    // the old leader from the broker list, librdkafka forgets the new leader for up to a second.
    let mut listed = nodes(&call, &call.api.topics.image());
    let image = call.api.cluster.image_after_failovers().await;
    let nodes = nodes(&call, &image);
    listed.extend(nodes.clone());
    let include_operations = request.include_topic_authorized_operations;
    let topics = match named {
        None => call
            .caller
            .topics(&image, None)
            .map(|found| topic(&call, &nodes, include_operations, found))
            .collect(),
        Some(named) => {
            // Skip duplicate topics, because a topic's entry in the response can be many times
            // larger than its name in the request.
            let mut seen = HashSet::new();
            let (mut draft, mut topics) = (Draft::of(&call), Vec::new());
            for requested in named {
                let requested = RequestedTopic::of(&call, requested);
                if !seen.insert(requested.clone()) {
                    continue;
                }
                let result = match requested {
                    RequestedTopic::Name(name) if uncreatable.contains(name.as_str()) => {
                        MetadataResponseTopic::default()
                            .with_error_code(call.code(ErrorCode::TopicAuthorizationFailed))
                            .with_name(Some(name))
                    }
                    requested => named_topic(&call, &image, &nodes, include_operations, requested),
                };
                if result.error_code == 0 {
                    // After a failover all clients ask at once. With a pause, all their responses
                    // would be in memory together.
                    draft.count(&result);
                    topics.push(result);
                } else {
                    draft.push(&mut topics, result).await;
                }
            }
            topics
        }
    };
    let brokers = listed.into_values().map(|node| {
        MetadataResponseBroker::default()
            .with_node_id(node.id)
            .with_host(node.host)
            .with_port(node.port)
            .with_rack(node.rack)
    });
    MetadataResponse::default()
        .with_brokers(brokers.collect())
        .with_cluster_id(image.cluster_id.map(|id| text(&id.to_string())))
        .with_controller_id(controller(&call, &nodes))
        .with_topics(topics)
        .with_cluster_authorized_operations(authorized::cluster(
            request.include_cluster_authorized_operations,
            &call.caller,
        ))
}

/// Creates the requested topics that do not exist. Returns the names that the caller may
/// describe but not create. If a creation fails for another reason, the subsequent lookup reports
/// the topic as missing.
async fn create_missing(call: &Call, named: &[MetadataRequestTopic]) -> HashSet<String> {
    let image = call.api.topics.image();
    let names = named.iter().filter_map(|topic| topic.name.as_ref());
    let names: HashSet<TopicName> = names
        .filter_map(|name| name.as_str().parse().ok())
        .filter(|name| !image.is_internal(name) && image.topic_by_name(name).is_none())
        .filter(|name| call.caller.may(Operation::Describe, name))
        .take(MAX_AUTO_CREATED)
        .collect();
    let made = names.into_iter().map(async |name| {
        let new = NewTopic {
            replicas: Vec::new(),
            name: name.to_string(),
            wait: Some(AUTO_CREATE_WAIT),
            ..NewTopic::default()
        };
        let within = tidelog_broker::service::MAX_CHANGE_WAIT;
        let refused = call.api.topics.create(&call.caller, new, within).await.err()?;
        tracing::debug!(
            %name,
            refused = refused.to_string(),
            caller = %call.caller,
            "cannot create topic {name} automatically"
        );
        (refused.code == ErrorCode::TopicAuthorizationFailed).then(|| name.to_string())
    });
    join_all(made).await.into_iter().flatten().collect()
}

fn named_topic(
    call: &Call,
    image: &ClusterImage,
    nodes: &BTreeMap<BrokerId, Node>,
    include_operations: bool,
    requested: RequestedTopic,
) -> MetadataResponseTopic {
    let find = |topic: TopicRef| topic.describe(image, &call.caller);
    let refused =
        |refused: Refusal| MetadataResponseTopic::default().with_error_code(call.code(refused.code));
    match requested {
        RequestedTopic::Name(name) => {
            let found = match name.as_str().parse::<TopicName>() {
                Ok(_) => find(TopicRef::named(name.as_str())),
                Err(invalid) => Err(Refusal::new(
                    ErrorCode::InvalidTopicException,
                    invalid.to_string(),
                )),
            };
            found.map_or_else(
                |error| refused(error).with_name(Some(name)),
                |found| topic(call, nodes, include_operations, &found),
            )
        }
        RequestedTopic::Id(id) => find(TopicRef::Id(TopicId(id))).map_or_else(
            // Without a name, Java's consumer fails on the response, and finds no topic again.
            |error| {
                refused(error)
                    .with_name(Some(KafkaName::default()))
                    .with_topic_id(id)
            },
            |found| topic(call, nodes, include_operations, &found),
        ),
    }
}

/// A topic named in a Metadata request.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum RequestedTopic {
    Name(KafkaName),
    Id(Uuid),
}

impl RequestedTopic {
    /// Uses the topic id if the request version supports it and the client sent one.
    fn of(call: &Call, requested: MetadataRequestTopic) -> Self {
        if call.version() < 12 || requested.topic_id.is_nil() {
            Self::Name(requested.name.unwrap_or_default())
        } else {
            Self::Id(requested.topic_id)
        }
    }
}

fn topic(
    call: &Call,
    nodes: &BTreeMap<BrokerId, Node>,
    include_operations: bool,
    topic: &TopicImage,
) -> MetadataResponseTopic {
    let partitions = topic.partitions.iter().zip(0..);
    MetadataResponseTopic::default()
        .with_name(Some(KafkaName(text(topic.name.as_str()))))
        .with_topic_id(topic.id.0)
        .with_is_internal(topic.is_internal)
        .with_topic_authorized_operations(authorized::topic(include_operations, &call.caller, &topic.name))
        .with_partitions(
            partitions
                .map(|(registration, index)| partition(call, nodes, registration, index))
                .collect(),
        )
}

pub(crate) fn partition(
    call: &Call,
    nodes: &BTreeMap<BrokerId, Node>,
    registration: &PartitionRegistration,
    index: i32,
) -> MetadataResponsePartition {
    let (code, leader) = match registration.leader {
        Some(leader) if nodes.contains_key(&leader) => (0, node_id(leader)),
        Some(_) => (call.code(ErrorCode::ListenerNotFound), NodeId(-1)),
        None => (call.code(ErrorCode::LeaderNotAvailable), NodeId(-1)),
    };
    let replicas = registration.replicas.iter();
    let offline = replicas.clone().filter(|id| !nodes.contains_key(id));
    MetadataResponsePartition::default()
        .with_error_code(code)
        .with_partition_index(index)
        .with_leader_id(leader)
        .with_leader_epoch(registration.leader_epoch.0.cast_signed())
        .with_isr_nodes(registration.isr.iter().copied().map(node_id).collect())
        .with_offline_replicas(offline.copied().map(node_id).collect())
        .with_replica_nodes(replicas.copied().map(node_id).collect())
}

pub(crate) async fn describe(call: Call, request: DescribeClusterRequest) -> DescribeClusterResponse {
    let image = match call.api.cluster.describe(&call.caller) {
        Ok(cluster) => cluster.image,
        Err(refused) => {
            let (code, message) = call.code_and_message(&refused);
            return DescribeClusterResponse::default()
                .with_error_code(code)
                .with_error_message(message);
        }
    };
    if call.version() >= 1 && request.endpoint_type != BROKERS {
        let (code, message) = match request.endpoint_type {
            CONTROLLERS => (
                MISMATCHED_ENDPOINT_TYPE,
                "Tidelog has no controller endpoints; connect with bootstrap.servers",
            ),
            _ => (
                UNSUPPORTED_ENDPOINT_TYPE,
                "unsupported endpoint type; use 1 (brokers)",
            ),
        };
        return DescribeClusterResponse::default()
            .with_error_code(code)
            .with_error_message(Some(text(message)));
    }
    let nodes = nodes(&call, &image);
    let with_fenced = request.include_fenced_brokers;
    let brokers = image
        .brokers
        .values()
        .filter(|broker| with_fenced || nodes.contains_key(&broker.id))
        .filter_map(|broker| Some((node(&call, &image, broker.id)?, broker.fenced)));
    let brokers = brokers.map(|(node, is_fenced)| {
        DescribeClusterBroker::default()
            .with_is_fenced(with_fenced && is_fenced)
            .with_broker_id(node.id)
            .with_host(node.host)
            .with_port(node.port)
            .with_rack(node.rack)
    });
    DescribeClusterResponse::default()
        .with_cluster_id(image.cluster_id.map_or_default(|id| text(&id.to_string())))
        .with_controller_id(controller(&call, &nodes))
        .with_brokers(brokers.collect())
        .with_cluster_authorized_operations(authorized::cluster(
            request.include_cluster_authorized_operations,
            &call.caller,
        ))
}

pub(crate) async fn find_coordinator(call: Call, request: FindCoordinatorRequest) -> FindCoordinatorResponse {
    let keys = match call.version() {
        4.. => request.coordinator_keys,
        _ => vec![request.key],
    };
    let mut brokers = Vec::with_capacity(keys.len());
    for key in &keys {
        brokers.push(coordinator_of(&call, request.key_type, key).await);
    }
    let nodes = nodes(&call, &call.api.groups.image());
    let found = keys.into_iter().zip(brokers).map(|(key, broker)| {
        let found = broker.and_then(|broker| coordinator(&nodes, &key, broker));
        let found = found.unwrap_or_else(|refused| {
            let (code, message) = call.code_and_message(&refused);
            Coordinator::default()
                .with_node_id(NodeId(-1))
                .with_port(-1)
                .with_error_code(code)
                .with_error_message(message)
        });
        found.with_key(key)
    });
    let mut found: Vec<_> = found.collect();
    if call.version() >= 4 {
        return FindCoordinatorResponse::default().with_coordinators(found);
    }
    let found = found.pop().unwrap_or_default();
    FindCoordinatorResponse::default()
        .with_error_code(found.error_code)
        .with_error_message(found.error_message)
        .with_node_id(found.node_id)
        .with_host(found.host)
        .with_port(found.port)
}

async fn coordinator_of(call: &Call, key_type: i8, key: &StrBytes) -> Result<BrokerId, Refusal> {
    let found = match key_type {
        GROUP => call.api.groups.coordinator(&call.caller, &group_id(key)?),
        TRANSACTION => match key.parse() {
            Ok(id) => call.api.transactions.coordinator(&call.caller, &id).await,
            // librdkafka would retry until its timeout, and stops at InitProducerId's refusal.
            Err(_) if call.version() < 4 => return Ok(call.api.cluster.local()),
            Err(invalid) => Err(Refusal::from(invalid)),
        },
        _ => {
            let text = "unsupported coordinator type";
            Err(Refusal::new(ErrorCode::InvalidRequest, text)
                .with_advice("only group and transaction coordinators are available"))
        }
    };
    match found {
        Ok((broker, _)) => Ok(broker),
        Err(refused) if refused.code != ErrorCode::UnsupportedVersion => Err(refused),
        // The feature level has no transactions. The response of InitProducerId has no field for
        // that message, and the Java client displays it here if the code is INVALID_REQUEST.
        Err(refused) if call.version() >= 4 => Err(Refusal::new(ErrorCode::InvalidRequest, refused.message)),
        Err(refused) if call.connection.shows_coordinator_error.load(Ordering::Relaxed) => {
            Err(as_final(refused))
        }
        // The remaining clients do not display an error from FindCoordinator. Return this broker as
        // the coordinator, so that they get the error from InitProducerId instead.
        Err(_) => Ok(call.api.cluster.local()),
    }
}

fn coordinator(
    nodes: &BTreeMap<BrokerId, Node>,
    key: &StrBytes,
    broker: BrokerId,
) -> Result<Coordinator, Refusal> {
    let node = nodes.get(&broker).cloned().ok_or_else(|| {
        let text = format!(
            "the coordinator of {key} is broker {broker}, which is down or has no address for this listener"
        );
        Refusal::new(ErrorCode::CoordinatorNotAvailable, text).with_advice("retry")
    })?;
    Ok(Coordinator::default()
        .with_error_message(None)
        .with_node_id(node.id)
        .with_host(node.host)
        .with_port(node.port))
}

/// Gives the refusal of transactions below their feature level a code that clients treat as fatal.
/// With any other code, some clients would retry until their transaction times out.
pub(crate) fn as_final(refused: Refusal) -> Refusal {
    match refused.code {
        ErrorCode::UnsupportedVersion => {
            Refusal::new(ErrorCode::TransactionalIdAuthorizationFailed, refused.message)
        }
        _ => refused,
    }
}

#[cfg(test)]
mod tests {
    use tidelog_cluster::DiskPace;
    use tidelog_types::{BrokerEpoch, DirectoryId};

    use super::*;

    fn id(number: u32) -> BrokerId {
        BrokerId::new(number).expect("above 0")
    }

    #[test]
    fn fenced_broker_lists_all_brokers() {
        let seen = |fenced: [bool; 3]| {
            let brokers = (1..).zip(fenced).map(|(number, fenced)| {
                let broker = BrokerImage {
                    id: id(number),
                    epoch: BrokerEpoch(1),
                    directory: DirectoryId(Uuid::nil()),
                    fenced,
                    draining: false,
                    disk: DiskPace::default(),
                    sickness: None,
                    peer_address: String::new(),
                    listeners: Vec::new(),
                    retiring: false,
                    emptied_in: None,
                    synced_writes: 0,
                    rack: None,
                };
                (broker.id, Arc::new(broker))
            });
            let brokers = brokers.collect();
            serving(&brokers, id(1)).map(BrokerId::get).collect::<Vec<_>>()
        };
        assert_eq!(seen([false, true, false]), [1, 3]);
        assert_eq!(seen([true, true, false]), [1, 2, 3]);
        assert_eq!(seen([true, true, true]), [1, 2, 3]);
    }
}
