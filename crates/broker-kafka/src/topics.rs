//! CreateTopics, DeleteTopics and CreatePartitions.

use std::collections::{BTreeMap, HashSet};
use std::time::Duration;

use tidelog_broker::service::TopicRef;
use tidelog_broker::service::access::Operation;
use tidelog_broker::service::topics::{NewPartitions, NewTopic};
use tidelog_cluster::configs::TopicConfigs;
use tidelog_kafka::messages::create_partitions_request::CreatePartitionsTopic;
use tidelog_kafka::messages::create_partitions_response::CreatePartitionsTopicResult;
use tidelog_kafka::messages::create_topics_request::CreatableTopic;
use tidelog_kafka::messages::create_topics_response::{CreatableTopicConfigs, CreatableTopicResult};
use tidelog_kafka::messages::delete_topics_request::DeleteTopicState;
use tidelog_kafka::messages::delete_topics_response::DeletableTopicResult;
use tidelog_kafka::messages::{
    CreatePartitionsRequest, CreatePartitionsResponse, CreateTopicsRequest, CreateTopicsResponse,
    DeleteTopicsRequest, DeleteTopicsResponse, TopicName,
};
use tidelog_types::{BrokerId, ErrorCode, Refusal};

use crate::call::Call;
use crate::configs::{source, trimmed};
use crate::convert::{brokers, change_timeout, text, topic_ref};
use crate::draft::Draft;
use crate::retry::retry_until_ready;

/// Error code meaning that too few brokers are alive to host the replicas. A change that fails with
/// it is retried, because a restarting broker is soon back.
const BROKERS_ARE_MISSING: ErrorCode = ErrorCode::LeaderNotAvailable;
/// Value with which a client requests the broker's default.
const DEFAULT: i32 = -1;

/// Settings of a topic that was created or validated.
struct CreatedTopicInfo {
    id: uuid::Uuid,
    partitions: u32,
    replication_factor: u32,
    configs: TopicConfigs,
}

pub(crate) async fn create(call: Call, request: CreateTopicsRequest) -> CreateTopicsResponse {
    let within = change_timeout(request.timeout_ms);
    let (mut seen, mut twice) = (HashSet::new(), HashSet::new());
    for topic in &request.topics {
        if !seen.insert(topic.name.clone()) {
            twice.insert(topic.name.clone());
        }
    }
    let (call, twice, validate_only) = (&call, &twice, request.validate_only);
    let made = request.topics.into_iter().map(|topic| async move {
        let name = topic.name.clone();
        let made = if twice.contains(&name) {
            Err(Refusal::new(
                ErrorCode::InvalidRequest,
                format!("the request lists topic {} more than once", name.as_str()),
            ))
        } else {
            create_one(call, topic, validate_only, within).await
        };
        created(call, name, made)
    });
    let made = Draft::of(call).gather(made).await;
    CreateTopicsResponse::default().with_topics(made)
}

/// Returns the replicas that a request places by hand, by partition.
fn placed(topic: &CreatableTopic) -> Result<Vec<Vec<BrokerId>>, Refusal> {
    let mut assignments: Vec<_> = topic.assignments.iter().collect();
    assignments.sort_by_key(|one| one.partition_index);
    let lists = assignments.into_iter().zip(0..).map(|(one, index)| {
        if one.partition_index != index {
            let text = "the replica assignment has a gap or a duplicate";
            return Err(Refusal::new(ErrorCode::InvalidReplicaAssignment, text)
                .with_advice("number its partitions from 0"));
        }
        brokers(&one.broker_ids)
    });
    lists.collect()
}

async fn create_one(
    call: &Call,
    topic: CreatableTopic,
    validate_only: bool,
    within: Duration,
) -> Result<CreatedTopicInfo, Refusal> {
    let configs = topic.configs.iter().filter_map(|config| {
        let value = trimmed(&config.name, config.value.as_ref()?);
        Some((config.name.to_string(), value))
    });
    let configs: BTreeMap<_, _> = configs.collect();
    let replicas = i32::from(topic.replication_factor);
    let new = NewTopic {
        replicas: placed(&topic)?,
        name: topic.name.to_string(),
        partitions: or_default(topic.num_partitions, ErrorCode::InvalidPartitions)?,
        replication_factor: or_default(replicas, ErrorCode::InvalidReplicationFactor)?,
        configs: configs.clone(),
        wait: Some(within),
    };
    let topics = &call.api.topics;
    if validate_only {
        let would_be = topics.validate(&call.caller, new).await?;
        let configs = TopicConfigs::validated(configs, false, topics.image().feature_level)?;
        return Ok(CreatedTopicInfo {
            id: uuid::Uuid::nil(),
            partitions: would_be.partitions,
            replication_factor: would_be.replication_factor,
            configs: configs.with_default_retention(),
        });
    }
    let create = |left| topics.create(&call.caller, new.clone(), left);
    let (created, _) = retry_until_ready(within, BROKERS_ARE_MISSING, create).await?;
    let image = topics.image();
    let found = image.topic(created.topic_id);
    Ok(CreatedTopicInfo {
        id: created.topic_id.0,
        partitions: created.partitions,
        replication_factor: created.replication_factor,
        configs: found.map_or_default(|topic| topic.configs.clone()),
    })
}

fn or_default(number: i32, code: ErrorCode) -> Result<Option<u32>, Refusal> {
    match u32::try_from(number) {
        Ok(number) => Ok(Some(number)),
        Err(_) if number == DEFAULT => Ok(None),
        Err(_) => Err(Refusal::new(
            code,
            format!("invalid partition count or replication factor {number}"),
        )
        .with_advice("use 1 or more, or -1 for the default")),
    }
}

fn created(call: &Call, name: TopicName, made: Result<CreatedTopicInfo, Refusal>) -> CreatableTopicResult {
    let parsed = name.as_str().parse();
    let shows_configs = parsed.is_ok_and(|name| call.caller.may(Operation::DescribeConfigs, &name));
    let answer = CreatableTopicResult::default()
        .with_name(name)
        .with_error_message(None);
    match made {
        Ok(made) if !shows_configs => {
            let code = call.code(ErrorCode::TopicAuthorizationFailed);
            answer
                .with_topic_id(made.id)
                .with_num_partitions(-1)
                .with_replication_factor(-1)
                .with_topic_config_error_code(if call.version() >= 5 { code } else { 0 })
                .with_configs((call.version() >= 5).then(Vec::new))
        }
        Ok(made) => {
            let configs = crate::configs::listed(call, &made.configs, made.replication_factor);
            let configs = configs.into_iter().map(|config| {
                CreatableTopicConfigs::default()
                    .with_name(text(config.name))
                    .with_config_source(source(&config))
                    .with_value(Some(text(&config.value)))
            });
            answer
                .with_topic_id(made.id)
                .with_num_partitions(made.partitions.cast_signed())
                .with_replication_factor(made.replication_factor as i16)
                .with_configs((call.version() >= 5).then(|| configs.collect()))
        }
        Err(refused) => {
            let (code, message) = call.code_and_message(&refused);
            answer
                .with_error_code(code)
                .with_error_message(message)
                .with_num_partitions(-1)
                .with_replication_factor(-1)
                .with_configs((call.version() >= 5).then(Vec::new))
        }
    }
}

pub(crate) async fn delete(call: Call, request: DeleteTopicsRequest) -> DeleteTopicsResponse {
    let within = change_timeout(request.timeout_ms);
    let named = request.topic_names.into_iter();
    let named = named.map(|name| DeleteTopicState::default().with_name(Some(name)));
    let call = &call;
    let deleted = named.chain(request.topics).map(|topic| async move {
        let name = topic.name.unwrap_or_default();
        let found = topic_ref(&name, topic.topic_id);
        let image = call.api.topics.image();
        let known = found.find_visible(&image, &call.caller.by_cluster_right(Operation::Delete));
        let deleted = call.api.topics.delete(&call.caller, &found, None, within).await;
        let mut answer = DeletableTopicResult::default().with_topic_id(topic.topic_id);
        if let Err(refused) = deleted {
            (answer.error_code, answer.error_message) = call.code_and_message(&refused);
        } else if let Some(known) = &known {
            answer.topic_id = known.id.0;
        }
        let known = known.map(|known| TopicName(text(known.name.as_str())));
        answer.with_name(known.or_else(|| topic.topic_id.is_nil().then_some(name)))
    });
    let deleted = Draft::of(call).gather(deleted).await;
    DeleteTopicsResponse::default().with_responses(deleted)
}

pub(crate) async fn add_partitions(call: Call, request: CreatePartitionsRequest) -> CreatePartitionsResponse {
    let within = change_timeout(request.timeout_ms);
    let (call, validate_only) = (&call, request.validate_only);
    let added = request.topics.into_iter().map(|topic| async move {
        let name = topic.name.clone();
        let added = add_to_one(call, topic, validate_only, within).await;
        let (code, message) = added
            .err()
            .map_or((0, None), |refused| call.code_and_message(&refused));
        CreatePartitionsTopicResult::default()
            .with_name(name)
            .with_error_code(code)
            .with_error_message(message)
    });
    let added = Draft::of(call).gather(added).await;
    CreatePartitionsResponse::default().with_results(added)
}

async fn add_to_one(
    call: &Call,
    topic: CreatePartitionsTopic,
    validate_only: bool,
    within: Duration,
) -> Result<(), Refusal> {
    let replicas = topic
        .assignments
        .iter()
        .flatten()
        .map(|one| brokers(&one.broker_ids));
    let replicas = replicas.collect::<Result<_, _>>()?;
    let total = u32::try_from(topic.count).map_err(|_| {
        let text = format!("invalid partition count {}", topic.count);
        Refusal::new(ErrorCode::InvalidPartitions, text)
            .with_advice("use a number above the topic's current partition count")
    })?;
    // Force the change. Adding partitions moves keys to other partitions, which Tidelog normally
    // requires the caller to confirm. Kafka clients have no way to confirm it, and Kafka's broker
    // does not require it.
    let new = NewPartitions {
        total,
        force: true,
        replicas,
    };
    let topic = TopicRef::named(topic.name.as_str());
    let topics = &call.api.topics;
    if validate_only {
        topics.validate_partitions(&call.caller, &topic, new)?;
    } else {
        let add = |left| topics.add_partitions(&call.caller, &topic, new.clone(), left);
        retry_until_ready(within, BROKERS_ARE_MISSING, add).await?;
    }
    Ok(())
}
