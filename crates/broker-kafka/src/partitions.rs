//! DescribeTopicPartitions and ElectLeaders.

use std::collections::BTreeSet;
use std::sync::Arc;

use tidelog_broker::service::TopicRef;
use tidelog_broker::service::access::Operation;
use tidelog_cluster::image::{ClusterImage, TopicImage};
use tidelog_kafka::messages::describe_topic_partitions_response::{
    Cursor, DescribeTopicPartitionsResponsePartition, DescribeTopicPartitionsResponseTopic,
};
use tidelog_kafka::messages::elect_leaders_request::TopicPartitions;
use tidelog_kafka::messages::elect_leaders_response::{PartitionResult, ReplicaElectionResult};
use tidelog_kafka::messages::{
    DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse, ElectLeadersRequest,
    ElectLeadersResponse, TopicName as KafkaName,
};
use tidelog_types::{BrokerId, ErrorCode, PartitionRegistration, Refusal, TopicIdPartition, TopicName};

use crate::call::Call;
use crate::cluster::{node_id, nodes};
use crate::convert::{change_timeout, partition_index, text};
use crate::draft::Draft;
use crate::{authorized, cluster};

/// Maximum number of partitions per response, like Kafka's `max.request.partition.size.limit`.
const MAX_DESCRIBED: usize = 2000;

/// Kafka's election type for the preferred (first) replica. The other type is an unclean election.
const PREFERRED: i8 = 0;
/// Kafka error codes that only this module uses.
const PREFERRED_LEADER_NOT_AVAILABLE: i16 = 80;
const ELIGIBLE_LEADERS_NOT_AVAILABLE: i16 = 83;
const ELECTION_NOT_NEEDED: i16 = 84;

/// Describes topics up to the client's partition limit, and returns a cursor for the next page.
pub(crate) async fn describe(
    call: Call,
    request: DescribeTopicPartitionsRequest,
) -> DescribeTopicPartitionsResponse {
    let image = call.api.topics.image();
    let mut names: BTreeSet<String> = request
        .topics
        .iter()
        .map(|topic| topic.name.to_string())
        .collect();
    if names.is_empty() {
        let all = call.caller.topics(&image, None);
        names = all.map(|topic| topic.name.to_string()).collect();
    }
    let (mut from, mut first) = (String::new(), 0);
    if let Some(cursor) = request.cursor {
        (from, first) = (
            cursor.topic_name.to_string(),
            cursor.partition_index.max(0) as usize,
        );
    }
    let limit = usize::try_from(request.response_partition_limit).unwrap_or_default();
    let mut room = limit.clamp(1, MAX_DESCRIBED);
    let mut answer = DescribeTopicPartitionsResponse::default();
    for name in names.range(from.clone()..) {
        let skipped = if *name == from {
            std::mem::take(&mut first)
        } else {
            0
        };
        let topic = DescribeTopicPartitionsResponseTopic::default().with_name(Some(KafkaName(text(name))));
        answer.topics.push(match find(&call, &image, name) {
            Ok(found) => {
                let partitions = described(&call, &image, &found, skipped, room);
                room -= partitions.len();
                let next = skipped + partitions.len();
                if next < found.partitions.len() {
                    let cursor = Cursor::default()
                        .with_topic_name(KafkaName(text(name)))
                        .with_partition_index(next as i32);
                    answer.next_cursor = Some(cursor);
                }
                topic
                    .with_topic_id(found.id.0)
                    .with_partitions(partitions)
                    .with_topic_authorized_operations(authorized::topic(true, &call.caller, &found.name))
            }
            Err(refused) => topic.with_error_code(call.code(refused.code)),
        });
        if answer.next_cursor.is_some() {
            break;
        }
    }
    answer
}

fn find(call: &Call, image: &ClusterImage, name: &str) -> Result<Arc<TopicImage>, Refusal> {
    valid(name)?.describe(image, &call.caller)
}

fn valid(name: &str) -> Result<TopicRef, Refusal> {
    match name.parse::<TopicName>() {
        Ok(_) => Ok(TopicRef::named(name)),
        Err(invalid) => Err(Refusal::new(
            ErrorCode::InvalidTopicException,
            invalid.to_string(),
        )),
    }
}

fn described(
    call: &Call,
    image: &ClusterImage,
    topic: &TopicImage,
    skipped: usize,
    room: usize,
) -> Vec<DescribeTopicPartitionsResponsePartition> {
    let nodes = nodes(call, image);
    let ids = |brokers: &[BrokerId]| brokers.iter().copied().map(node_id).collect::<Vec<_>>();
    let partitions = topic.partitions.iter().zip(0..).skip(skipped).take(room);
    let partitions = partitions.map(|(registration, index)| {
        let known = cluster::partition(call, &nodes, registration, index);
        DescribeTopicPartitionsResponsePartition::default()
            .with_error_code(known.error_code)
            .with_partition_index(index)
            .with_leader_id(known.leader_id)
            .with_leader_epoch(known.leader_epoch)
            .with_replica_nodes(known.replica_nodes)
            .with_isr_nodes(known.isr_nodes)
            .with_offline_replicas(known.offline_replicas)
            .with_eligible_leader_replicas(Some(ids(&registration.elr)))
            .with_last_known_elr(Some(ids(registration.last_known_leader.as_slice())))
    });
    partitions.collect()
}

/// Handles ElectLeaders by moving leadership back to the preferred replicas where possible. No
/// other election type can be triggered manually: a leaderless partition elects a replica that has
/// every acknowledged record as soon as one is alive.
pub(crate) async fn elect_leaders(call: Call, request: ElectLeadersRequest) -> ElectLeadersResponse {
    let before = call.api.topics.image();
    let is_preferred = request.election_type == PREFERRED;
    let elected = if is_preferred {
        let named = request.topic_partitions.as_deref();
        let named = named.map(|named| existing(&call, &before, named));
        let (cluster, within) = (&call.api.cluster, change_timeout(request.timeout_ms));
        cluster.elect_preferred_leaders(&call.caller, named, within).await
    } else {
        call.api.cluster.elect_unclean_leaders(&call.caller)
    };
    let mut answer = ElectLeadersResponse::default();
    if let Err(refused) = &elected
        && refused.code == ErrorCode::ClusterAuthorizationFailed
        && call.version() >= 1
    {
        answer.error_code = call.code(refused.code);
    }
    let is_of_all = request.topic_partitions.is_none();
    let wanted = match request.topic_partitions {
        Some(named) => named
            .into_iter()
            .map(|topic| (topic.topic.to_string(), topic.partitions))
            .collect(),
        None => every_partition(&call, &before),
    };
    let outcome = |name: &str, index: i32| -> Result<i16, Refusal> {
        let after = elected.as_ref().map_err(Refusal::clone)?;
        let number = partition_index(index)?;
        let of = |image| {
            let topic = valid(name)?.find_for_operator(image, &call.caller)?;
            Ok::<_, Refusal>(topic.partition(number).cloned())
        };
        let missing = || {
            let text = format!("topic {name} has no partition {index}");
            Refusal::new(ErrorCode::UnknownTopicOrPartition, text)
        };
        let after = of(after)?.ok_or_else(missing)?;
        Ok(code(is_preferred, of(&before)?.as_ref(), &after))
    };
    let mut draft = Draft::of(&call);
    for (name, partitions) in wanted {
        let mut topic = ReplicaElectionResult::default().with_topic(KafkaName(text(&name)));
        for index in partitions {
            let (code, message) = match outcome(&name, index) {
                // For all partitions, report only the elections that happened or failed.
                Ok(ELECTION_NOT_NEEDED) if is_of_all => continue,
                Ok(code) => (code, error_message(code).map(text)),
                Err(refused) => call.code_and_message(&refused),
            };
            let result = PartitionResult::default()
                .with_partition_id(index)
                .with_error_code(code)
                .with_error_message(message);
            draft.push(&mut topic.partition_result, result).await;
        }
        if !topic.partition_result.is_empty() {
            answer.replica_election_results.push(topic);
        }
    }
    answer
}

/// Returns those of the named partitions that exist.
fn existing(call: &Call, image: &ClusterImage, named: &[TopicPartitions]) -> BTreeSet<TopicIdPartition> {
    let mut found = BTreeSet::new();
    for one in named {
        if let Ok(topic) = TopicRef::named(one.topic.as_str()).find_for_operator(image, &call.caller) {
            let indexes = one
                .partitions
                .iter()
                .filter_map(|index| partition_index(*index).ok());
            let indexes = indexes.filter(|index| topic.partition(*index).is_some());
            found.extend(indexes.map(|partition| TopicIdPartition {
                topic_id: topic.id,
                partition,
            }));
        }
    }
    found
}

fn every_partition(call: &Call, image: &ClusterImage) -> Vec<(String, Vec<i32>)> {
    let caller = call.caller.by_cluster_right(Operation::Alter);
    let topics = caller.topics(image, None);
    let numbered = topics.map(|topic| {
        let numbers = (0..).take(topic.partitions.len());
        (topic.name.to_string(), numbers.collect())
    });
    numbered.collect()
}

fn code(is_preferred: bool, before: Option<&PartitionRegistration>, after: &PartitionRegistration) -> i16 {
    match after.leader {
        None => ELIGIBLE_LEADERS_NOT_AVAILABLE,
        Some(_) if !is_preferred => ELECTION_NOT_NEEDED,
        leader if leader != after.replicas.first().copied() => PREFERRED_LEADER_NOT_AVAILABLE,
        leader if before.is_some_and(|before| before.leader == leader) => ELECTION_NOT_NEEDED,
        _ => 0,
    }
}

fn error_message(code: i16) -> Option<&'static str> {
    match code {
        ELIGIBLE_LEADERS_NOT_AVAILABLE => Some(
            "cannot elect a leader for this partition: all up-to-date replicas are offline. Start one of \
             their brokers. If all are lost, run `tidelog bucket refill`. Only without a bucket, set \
             unclean.leader.election.enable=true on the topic, which loses the records that only they had",
        ),
        PREFERRED_LEADER_NOT_AVAILABLE => Some(
            "cannot elect the preferred replica: it is out of sync, or its broker is down or slow. \
             Leadership moves back automatically when the replica recovers",
        ),
        ELECTION_NOT_NEEDED => Some("the partition already has the requested leader"),
        _ => None,
    }
}
