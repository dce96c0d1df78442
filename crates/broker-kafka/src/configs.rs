//! The configs of topics and share groups, and the configs of brokers, which are read-only
//! except for the throttle.

use std::collections::{BTreeMap, HashSet};

use tidelog_broker::service::access::Operation;
use tidelog_broker::service::cluster::BrokerConfigs;
use tidelog_broker::service::topics::ConfigChanges;
use tidelog_broker::service::{MAX_CHANGE_WAIT, TopicRef};
use tidelog_cluster::configs::bucket::add_bucket_defaults;
use tidelog_cluster::configs::{
    EffectiveConfig, MAX_MESSAGE_BYTES, SETTINGS, TopicConfigs, is_known, is_list, new_topic_retention_ms,
};
use tidelog_cluster::image::TopicImage;
use tidelog_kafka::messages::alter_configs_request::AlterableConfig as NewConfig;
use tidelog_kafka::messages::alter_configs_response::AlterConfigsResourceResponse;
use tidelog_kafka::messages::describe_configs_request::DescribeConfigsResource;
use tidelog_kafka::messages::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsResult, DescribeConfigsSynonym,
};
use tidelog_kafka::messages::incremental_alter_configs_request::AlterableConfig;
use tidelog_kafka::messages::incremental_alter_configs_response::AlterConfigsResourceResponse as AlteredResource;
use tidelog_kafka::messages::{
    AlterConfigsRequest, AlterConfigsResponse, DescribeConfigsRequest, IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsResponse,
};
use tidelog_kafka::{Request, StrBytes, configs_response};
use tidelog_types::{ErrorCode, GroupId, PartitionRegistration, Refusal};
use tracing::{Level, enabled};

use crate::call::Call;
use crate::convert::text;
use crate::draft::Draft;
use crate::moves::Throttle;
use crate::response::Response;

/// Kafka's config resource types.
pub(crate) const TOPIC: i8 = 2;
pub(crate) const BROKER: i8 = 4;
const LOGGERS: i8 = 8;
const GROUP: i8 = 32;
/// Kafka's codes for the operations that set and delete a config.
const SET: i8 = 0;
const DELETE: i8 = 1;
/// Kafka's config source code for a logger's level. Kafka's tools list a logger only if it has this
/// source.
const FROM_LOGGER: i8 = 6;
/// Kafka's config source code for a group's own config.
const FROM_GROUP: i8 = 8;
const ROOT_LOGGER: &str = "root";

/// Returns Kafka's config source code: 1 for a topic override, 5 for a default.
pub(crate) fn source(config: &EffectiveConfig) -> i8 {
    match config.name {
        ROOT_LOGGER => FROM_LOGGER,
        _ if config.is_default => 5,
        _ => 1,
    }
}

fn new_retention() -> String {
    new_topic_retention_ms().to_string()
}

pub(crate) fn describe(call: &Call, request: Request) -> Response {
    let request = match call.read::<DescribeConfigsRequest>(request) {
        Ok(request) => request,
        Err(ended) => return ended,
    };
    // Skip duplicate resources, because a resource's configs in the response are many times larger
    // than its name in the request.
    let mut seen = HashSet::new();
    let mut resources = request.resources;
    resources.retain(|resource| seen.insert((resource.resource_type, resource.resource_name.clone())));
    let mut results = resources.into_iter().map(|resource| {
        let described = describe_one(call, &resource);
        let (code, message, configs) = match described {
            Ok(configs) => (0, None, configs),
            Err(refused) => {
                let (code, message) = call.code_and_message(&refused);
                (code, message, Vec::new())
            }
        };
        let is_wanted = |config: &EffectiveConfig| {
            let keys = resource.configuration_keys.as_ref();
            keys.is_none_or(|keys| keys.is_empty() || keys.iter().any(|key| key.as_str() == config.name))
        };
        let configs = configs.into_iter().filter(is_wanted);
        let configs = configs.map(|config| {
            let mut described = described_config(&config, request.include_synonyms);
            if resource.resource_type == GROUP && !config.is_default {
                described.config_source = FROM_GROUP;
                described
                    .synonyms
                    .iter_mut()
                    .for_each(|synonym| synonym.source = FROM_GROUP);
            }
            described
        });
        DescribeConfigsResult::default()
            .with_error_code(code)
            .with_error_message(message)
            .with_resource_type(resource.resource_type)
            .with_configs(configs.collect())
            .with_resource_name(resource.resource_name.clone())
    });
    match configs_response::encode(&call.info, &mut results) {
        Ok(frame) => Response::frame(frame),
        Err(refused) => call.api.close_for(&refused, &call.caller),
    }
}

/// Returns a topic's configs as Kafka lists them.
pub(crate) fn listed(call: &Call, configs: &TopicConfigs, replication_factor: u32) -> Vec<EffectiveConfig> {
    let mut listed = configs.effective_for_kafka(replication_factor);
    if call.api.topics.image().bucket.is_active() {
        add_bucket_defaults(&mut listed);
    }
    listed
}

fn describe_one(call: &Call, resource: &DescribeConfigsResource) -> Result<Vec<EffectiveConfig>, Refusal> {
    let (name, operation) = (&resource.resource_name, Operation::DescribeConfigs);
    match resource.resource_type {
        TOPIC => {
            let topic = TopicRef::named(name.as_str());
            let topic = call.api.topics.with_configs(&call.caller, &topic, operation)?;
            Ok(listed(call, &topic.configs, replication_factor(&topic)))
        }
        GROUP => name.parse().map_or(Ok(Vec::new()), |group| {
            call.api.queues.configs(&call.caller, &group)
        }),
        kind => {
            let broker = call.api.cluster.with_configs(&call.caller, operation)?;
            match kind {
                // An empty name requests the dynamic cluster-wide defaults. There are none.
                BROKER if name.is_empty() => Ok(Vec::new()),
                BROKER => check_broker(&broker, name).map(|()| broker_configs(call, &broker)),
                LOGGERS => check_broker(&broker, name).map(|()| vec![root_logger()]),
                _ => Err(no_configs(kind)),
            }
        }
    }
}

/// A name that is not a valid group id has no configs either, and needs no right.
fn with_group_configs(call: &Call, name: &str, operation: Operation) -> Result<(), Refusal> {
    let groups = &call.api.groups;
    name.parse().map_or(Ok(()), |group| {
        groups.with_configs(&call.caller, &group, operation)
    })
}

fn check_broker(configs: &BrokerConfigs, name: &str) -> Result<(), Refusal> {
    let id = configs.broker.to_string();
    if name != id {
        let text = format!("broker {id} can describe only its own configs");
        return Err(Refusal::new(ErrorCode::InvalidRequest, text)
            .with_advice("send the request to the broker whose configs you want"));
    }
    Ok(())
}

/// Returns the log level for all targets that `log.filter` does not name.
fn root_logger() -> EffectiveConfig {
    let levels = [
        ("TRACE", enabled!(target: "root", Level::TRACE)),
        ("DEBUG", enabled!(target: "root", Level::DEBUG)),
        ("INFO", enabled!(target: "root", Level::INFO)),
        ("WARN", enabled!(target: "root", Level::WARN)),
        ("ERROR", enabled!(target: "root", Level::ERROR)),
    ];
    let level = levels
        .into_iter()
        .find_map(|(level, is_on)| is_on.then_some(level));
    EffectiveConfig {
        name: ROOT_LOGGER,
        value: level.unwrap_or("OFF").to_owned(),
        is_default: true,
    }
}

fn replication_factor(topic: &TopicImage) -> u32 {
    let first = topic.partitions.first();
    first.map_or(1, PartitionRegistration::factor)
}

/// Returns this broker's configs: its identity and the defaults for new topics.
fn broker_configs(call: &Call, broker: &BrokerConfigs) -> Vec<EffectiveConfig> {
    let defaults = broker.topic_defaults;
    let config = |name, value: String| EffectiveConfig {
        name,
        value,
        is_default: true,
    };
    let max_session = call.api.settings.max_session.unwrap_or_default();
    vec![
        config("broker.id", broker.broker.to_string()),
        config("node.id", broker.broker.to_string()),
        config("log.dirs", broker.data_dir.to_string()),
        config("log.cleanup.policy", "delete".to_owned()),
        config("log.retention.ms", new_retention()),
        config(
            "message.max.bytes",
            SETTINGS.default_of(MAX_MESSAGE_BYTES).to_owned(),
        ),
        config("delete.topic.enable", true.to_string()),
        config(
            "auto.create.topics.enable",
            call.api.settings.auto_create_topics.to_string(),
        ),
        config(
            "default.replication.factor",
            defaults.replication_factor.to_string(),
        ),
        config("num.partitions", defaults.partitions.to_string()),
        config("connections.max.reauth.ms", max_session.as_millis().to_string()),
    ]
}

fn described_config(config: &EffectiveConfig, with_synonyms: bool) -> DescribeConfigsResourceResult {
    let (name, value) = (text(config.name), text(&config.value));
    let synonym = DescribeConfigsSynonym::default()
        .with_name(name.clone())
        .with_value(Some(value.clone()))
        .with_source(source(config));
    DescribeConfigsResourceResult::default()
        .with_name(name)
        .with_config_source(source(config))
        .with_config_type(config_type(config))
        .with_value(Some(value))
        .with_synonyms(if with_synonyms { vec![synonym] } else { Vec::new() })
}

/// Returns Kafka's config type: boolean, string, long, double or list.
fn config_type(config: &EffectiveConfig) -> i8 {
    match config.value.as_str() {
        _ if is_list(config.name) => 7,
        "true" | "false" => 1,
        value if value.parse::<i64>().is_ok() => 5,
        value if value.parse::<f64>().is_ok() => 6,
        _ => 2,
    }
}

fn no_configs(kind: i8) -> Refusal {
    let what = match kind {
        16 => "client metrics subscriptions",
        GROUP => "consumer groups",
        _ => "this resource type",
    };
    let text = format!("configs are not supported for {what}");
    Refusal::new(ErrorCode::InvalidRequest, text)
        .with_advice("only topics, share groups and brokers have configs")
}

/// AlterConfigs: replaces all of a topic's config overrides.
pub(crate) async fn replace(call: Call, request: AlterConfigsRequest) -> AlterConfigsResponse {
    let (call, validate_only) = (&call, request.validate_only);
    let altered = request.resources.into_iter().map(|resource| async move {
        let named = (resource.resource_type, &resource.resource_name);
        let changes = |topic: &TopicImage| Ok(replaced(topic, &resource.configs));
        let given = resource.configs.iter().map(|one| (&one.name, one.value.as_ref()));
        let altered = match queue_changes(call, named, given) {
            Some((group, mut changes)) => {
                let (image, set) = (call.api.queues.image(), &changes.set);
                let old = image
                    .queue_by_name(&group)
                    .into_iter()
                    .flat_map(|queue| queue.configs.keys());
                changes.remove = old.filter(|name| !set.contains_key(*name)).cloned().collect();
                call.api
                    .queues
                    .configure(&call.caller, &group, changes, validate_only)
                    .await
            }
            None => alter_one(call, named, validate_only, changes).await,
        };
        let (code, message) = altered.map_or_else(|refused| call.code_and_message(&refused), |()| (0, None));
        AlterConfigsResourceResponse::default()
            .with_error_code(code)
            .with_error_message(message)
            .with_resource_type(resource.resource_type)
            .with_resource_name(resource.resource_name.clone())
    });
    let altered = Draft::of(call).gather(altered).await;
    AlterConfigsResponse::default().with_responses(altered)
}

/// Trims a value as Kafka's broker does: around the whole value, and around each item of a list.
pub(crate) fn trimmed(name: &str, value: &str) -> String {
    if !is_list(name) {
        return value.trim().to_owned();
    }
    let words: Vec<_> = value.split(',').map(str::trim).collect();
    words.join(",")
}

fn replaced(topic: &TopicImage, configs: &[NewConfig]) -> ConfigChanges {
    let given = |config: &NewConfig| {
        let value = trimmed(&config.name, config.value.as_ref()?);
        Some((config.name.to_string(), value))
    };
    let set: BTreeMap<_, _> = configs.iter().filter_map(given).collect();
    let overrides = topic.configs.overrides().keys();
    ConfigChanges {
        remove: overrides
            .filter(|name| !set.contains_key(*name))
            .cloned()
            .collect(),
        set,
    }
}

/// IncrementalAlterConfigs: sets or deletes topic configs, and appends to or subtracts from lists.
pub(crate) async fn alter(
    call: Call,
    request: IncrementalAlterConfigsRequest,
) -> IncrementalAlterConfigsResponse {
    let (call, validate_only) = (&call, request.validate_only);
    let altered = request.resources.into_iter().map(|resource| async move {
        let named = (resource.resource_type, &resource.resource_name);
        let changes = |topic: &TopicImage| altered(topic, &resource.configs);
        let settings = || resource.configs.iter().map(set_or_deleted);
        let is_plain = |one: &AlterableConfig| matches!(one.config_operation, SET | DELETE);
        let throttle = (resource.resource_type == BROKER && resource.configs.iter().all(is_plain))
            .then(|| Throttle::of(settings()))
            .flatten();
        let altered = if let Some(throttle) = throttle {
            throttle.apply(call, validate_only).await
        } else if let Some((group, changes)) = queue_changes(call, named, settings()) {
            match resource.configs.iter().find(|one| !is_plain(one)) {
                Some(one) => Err(Refusal::new(
                    ErrorCode::InvalidConfig,
                    format!("config {} is not a list", one.name),
                )
                .with_advice("use SET or DELETE")),
                None => {
                    call.api
                        .queues
                        .configure(&call.caller, &group, changes, validate_only)
                        .await
                }
            }
        } else {
            alter_one(call, named, validate_only, changes).await
        };
        let (code, message) = altered.map_or_else(|refused| call.code_and_message(&refused), |()| (0, None));
        AlteredResource::default()
            .with_error_code(code)
            .with_error_message(message)
            .with_resource_type(resource.resource_type)
            .with_resource_name(resource.resource_name.clone())
    });
    let altered = Draft::of(call).gather(altered).await;
    IncrementalAlterConfigsResponse::default().with_responses(altered)
}

fn set_or_deleted(config: &AlterableConfig) -> (&StrBytes, Option<&StrBytes>) {
    (
        &config.name,
        config.value.as_ref().filter(|_| config.config_operation == SET),
    )
}

/// Returns the changes of a share group, if the resource is one or gets a config of one.
fn queue_changes<'a>(
    call: &Call,
    (kind, name): (i8, &StrBytes),
    configs: impl Iterator<Item = (&'a StrBytes, Option<&'a StrBytes>)>,
) -> Option<(GroupId, ConfigChanges)> {
    let group: GroupId = name.parse().ok().filter(|_| kind == GROUP)?;
    let mut changes = ConfigChanges::default();
    let mut is_queue = call.api.queues.image().queue_by_name(&group).is_some();
    for (name, value) in configs {
        is_queue |= tidelog_cluster::queue::configs::check_name(name).is_ok();
        match value {
            Some(value) => drop(changes.set.insert(name.to_string(), value.trim().to_owned())),
            None => changes.remove.push(name.to_string()),
        }
    }
    is_queue.then_some((group, changes))
}

fn altered(topic: &TopicImage, configs: &[AlterableConfig]) -> Result<ConfigChanges, Refusal> {
    const APPEND: i8 = 2;
    const SUBTRACT: i8 = 3;
    let mut changes = ConfigChanges::default();
    for config in configs {
        let name = config.name.to_string();
        let value = config.value.as_ref().map(|value| trimmed(&name, value));
        match (config.config_operation, value) {
            (SET, Some(value)) => {
                changes.set.insert(name, value);
            }
            // Ignore a request to delete an unknown config, because tools request the deletion of
            // every config that they know.
            (SET, None) | (DELETE, _)
                if !is_known(&name) && !topic.configs.overrides().contains_key(&name) => {}
            (SET, None) | (DELETE, _) => changes.remove.push(name),
            (operation @ (APPEND | SUBTRACT), value) if is_list(&name) => {
                let value = words(topic, &name, &value.unwrap_or_default(), operation == APPEND);
                changes.set.insert(name, value);
            }
            (operation, _) => {
                let what = match operation {
                    APPEND => "APPEND",
                    SUBTRACT => "SUBTRACT",
                    _ => "this operation",
                };
                let text = format!("{what} is not supported for config {name}");
                return Err(Refusal::new(ErrorCode::InvalidConfig, text).with_advice("use SET or DELETE"));
            }
        }
    }
    Ok(changes)
}

/// Returns the effective value of a list config with the items of `change` added or removed.
fn words(topic: &TopicImage, name: &str, change: &str, adds: bool) -> String {
    let configs = topic.configs.effective(replication_factor(topic));
    let now = configs.iter().find(|config| config.name == name);
    let words = now.into_iter().flat_map(|now| now.value.split(','));
    let change = change.split(',').map(str::trim);
    let mut left_out = HashSet::from([""]);
    if !adds {
        left_out.extend(change.clone());
    }
    // Each item appears once, and new items come last, as in Kafka.
    let words = words.chain(change).filter(|word| left_out.insert(word));
    words.collect::<Vec<_>>().join(",")
}

async fn alter_one(
    call: &Call,
    (kind, name): (i8, &StrBytes),
    validate_only: bool,
    changes: impl FnOnce(&TopicImage) -> Result<ConfigChanges, Refusal>,
) -> Result<(), Refusal> {
    if kind == GROUP {
        with_group_configs(call, name, Operation::AlterConfigs)?;
        return Err(no_configs(kind));
    }
    if kind != TOPIC {
        call.api
            .cluster
            .with_configs(&call.caller, Operation::AlterConfigs)?;
        let text = "broker configs cannot be changed at runtime";
        return Err(match kind {
            BROKER | LOGGERS => Refusal::new(ErrorCode::InvalidRequest, text)
                .with_advice("edit the broker's configuration and restart it"),
            _ => no_configs(kind),
        });
    }
    let topics = &call.api.topics;
    let topic = TopicRef::named(name.as_str());
    let found = topics.with_configs(&call.caller, &topic, Operation::AlterConfigs)?;
    let changes = changes(&found)?;
    if validate_only {
        topics.validate_configs(&call.caller, &topic, changes).await?;
    } else {
        topics
            .alter_configs(&call.caller, &topic, changes, MAX_CHANGE_WAIT)
            .await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use tidelog_cluster::configs::{CLEANUP_POLICY, RETENTION_MS};

    use super::*;

    #[test]
    fn values_are_trimmed_like_kafka() {
        assert_eq!(trimmed(CLEANUP_POLICY, " compact, delete"), "compact,delete");
        assert_eq!(trimmed(RETENTION_MS, " 1000 "), "1000");
    }
}
