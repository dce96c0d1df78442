//! The actions that create, list, change and delete topics.

use std::collections::BTreeMap;

use tidelog_broker::service::access::Operation;
use tidelog_broker::service::exchanges::sns::SnsTopic;
use tidelog_cluster::routing::sns::TAG_PREFIX;
use tidelog_cluster::routing::{Arguments, MAX_NAME_BYTES, Value};
use tidelog_sqs::limits::MAX_TAGS;
use tidelog_sqs::request::Tags;
use tidelog_sqs::sns::attributes::{
    CONTENT_BASED_DEDUPLICATION, DEFAULT_MESSAGE_BYTES, DISPLAY_NAME, FIFO_THROUGHPUT_SCOPE, FIFO_TOPIC,
    MAXIMUM_MESSAGE_SIZE, POLICY, TopicAttributes, default_policy,
};
use tidelog_sqs::sns::{PAGE_SIZE, Response};
use tidelog_sqs::{Error, ErrorKind, names};

use crate::call::Call;
use crate::errors::refused;

/// The argument with a topic's name, if that is too long for an exchange.
const LONG_NAME: &str = "Name";

pub(super) fn find(call: &Call<'_>, operation: Operation, name: &str) -> Result<SnsTopic, Error> {
    call.services
        .exchanges
        .sns_topic(&call.caller, operation, name)
        .map_err(refused)
}

/// Returns a stored attribute.
pub(super) fn stored<'a>(topic: &'a SnsTopic, attribute: &str) -> Option<&'a str> {
    topic.arguments().get(attribute)?.as_str()
}

pub(super) fn max_message_bytes(topic: &SnsTopic) -> usize {
    let own = stored(topic, MAXIMUM_MESSAGE_SIZE).and_then(|text| text.parse().ok());
    own.unwrap_or(DEFAULT_MESSAGE_BYTES)
}

pub(super) fn arn(call: &Call<'_>, topic: &SnsTopic) -> String {
    names::topic_arn(
        call.region,
        stored(topic, LONG_NAME).unwrap_or(topic.name.as_str()),
    )
}

/// Creates a topic. Succeeds too if it exists with the attributes and tags that are given.
pub(super) async fn create(
    call: &Call<'_>,
    name: &str,
    given: TopicAttributes,
    tags: Tags,
) -> Result<Response, Error> {
    check_kind(name, &given)?;
    check_tag_count(name, tags.len())?;
    if names::is_fifo(name)
        && !given.contains_key(FIFO_TOPIC)
        && find(call, Operation::Describe, name).is_err()
    {
        return Err(Error::invalid(format!(
            "topic \"{name}\" cannot be created: a FIFO topic needs both a name that ends with .fifo and the \
             attribute FifoTopic=true"
        )));
    }
    let mut wanted = given;
    wanted.insert(
        LONG_NAME.to_owned(),
        (name.len() > MAX_NAME_BYTES).then(|| name.to_owned()),
    );
    let mut arguments = as_arguments(wanted.clone(), tags.clone());
    arguments.retain(|_, value| *value != Value::Void);
    let created = call
        .services
        .exchanges
        .create_sns_topic(&call.caller, name, arguments);
    created.await.map_err(|error| match error.shortage {
        Some(_) => Error::new(ErrorKind::TopicLimitExceeded, error.message),
        None => refused(error),
    })?;
    // A caller that may only create topics learns nothing about an existing one.
    if let Ok(topic) = find(call, Operation::Describe, name) {
        let other = wanted
            .iter()
            .find(|(attribute, value)| stored(&topic, attribute) != value.as_deref());
        let (other, own) = (other.map(|(name, _)| ("attributes", name)), tags_of(&topic));
        let other_tag = tags.iter().find(|(key, value)| own.get(*key) != Some(value));
        // Frameworks look for AWS's words, and then change the topic.
        if let Some((kind, key)) = other.or_else(|| other_tag.map(|(key, _)| ("tags", key))) {
            return Err(Error::invalid(format!(
                "Topic already exists with different {kind}: \"{name}\" differs in {key}; choose another name, or \
                 change the topic"
            )));
        }
    }
    Ok(Response::TopicArn(names::topic_arn(call.region, name)))
}

pub(super) async fn delete(call: &Call<'_>, name: &str) -> Result<Response, Error> {
    let deleted = call.services.exchanges.delete_sns_topic(&call.caller, name);
    deleted.await.map(|()| Response::Empty).map_err(refused)
}

pub(super) fn list(call: &Call<'_>, after: Option<&str>) -> Result<Response, Error> {
    let all = call
        .services
        .exchanges
        .sns_topics(&call.caller, after.unwrap_or_default());
    let mut page = all.map_err(refused)?;
    page.retain(|topic| Some(topic.name.as_str()) != after);
    let last = (page.len() > PAGE_SIZE).then(|| page[PAGE_SIZE - 1].name.to_string());
    Ok(Response::Topics(
        page.iter()
            .take(PAGE_SIZE)
            .map(|topic| arn(call, topic))
            .collect(),
        last,
    ))
}

pub(super) fn attributes(call: &Call<'_>, name: &str) -> Result<Response, Error> {
    let topic = find(call, Operation::Describe, name)?;
    let (arn, count) = (arn(call, &topic), topic.image.routing.binding_count(&topic.name));
    let defaults = [
        (POLICY, default_policy(&arn)),
        (DISPLAY_NAME, String::new()),
        // No rule applies to queues, but tools read the attribute.
        ("EffectiveDeliveryPolicy", "{}".to_owned()),
        ("TopicArn", arn),
        ("Owner", names::ACCOUNT.to_owned()),
        ("SubscriptionsConfirmed", count.to_string()),
        ("SubscriptionsPending", "0".to_owned()),
        ("SubscriptionsDeleted", "0".to_owned()),
    ];
    let of_fifo = names::is_fifo(name).then(|| (CONTENT_BASED_DEDUPLICATION, "false".to_owned()));
    let own = texts(&topic).filter(|(name, _)| !name.starts_with(TAG_PREFIX) && *name != LONG_NAME);
    let all = defaults.into_iter().chain(of_fifo).chain(own);
    Ok(Response::Attributes(
        all.map(|(name, text)| (name.to_owned(), text)).collect(),
    ))
}

pub(super) async fn alter(call: &Call<'_>, name: &str, given: TopicAttributes) -> Result<Response, Error> {
    let topic = find(call, Operation::AlterConfigs, name)?;
    check_kind(name, &given)?;
    change(call, &topic, as_arguments(given, Tags::new())).await
}

pub(super) fn list_tags(call: &Call<'_>, name: &str) -> Result<Response, Error> {
    Ok(Response::Tags(tags_of(&find(
        call,
        Operation::DescribeConfigs,
        name,
    )?)))
}

pub(super) async fn change_tags(
    call: &Call<'_>,
    name: &str,
    new: Tags,
    removed: Vec<String>,
) -> Result<Response, Error> {
    let topic = find(call, Operation::AlterConfigs, name)?;
    let old = tags_of(&topic);
    if !new.is_empty() {
        check_tag_count(
            name,
            new.len() + old.keys().filter(|key| !new.contains_key(*key)).count(),
        )?;
    }
    let removed = removed.into_iter().filter(|key| old.contains_key(key));
    let removed = removed.map(|key| (format!("{TAG_PREFIX}{key}"), None));
    change(call, &topic, as_arguments(removed.collect(), new)).await
}

async fn change(call: &Call<'_>, topic: &SnsTopic, changes: Arguments) -> Result<Response, Error> {
    let altered = call
        .services
        .exchanges
        .alter_sns_topic(&call.caller, topic, changes);
    altered.await.map(|()| Response::Empty).map_err(refused)
}

fn as_arguments(attributes: BTreeMap<String, Option<String>>, tags: Tags) -> Arguments {
    let tags = tags
        .into_iter()
        .map(|(key, value)| (format!("{TAG_PREFIX}{key}"), Some(value)));
    let value = |text: Option<String>| text.map_or(Value::Void, |text| Value::Text(text.into()));
    attributes
        .into_iter()
        .chain(tags)
        .map(|(name, text)| (name, value(text)))
        .collect()
}

fn texts(topic: &SnsTopic) -> impl Iterator<Item = (&str, String)> {
    let all = topic.arguments().iter();
    all.filter_map(|(name, value)| Some((name.as_str(), value.as_str()?.to_owned())))
}

fn tags_of(topic: &SnsTopic) -> Tags {
    let tags =
        texts(topic).filter_map(|(name, text)| Some((name.strip_prefix(TAG_PREFIX)?.to_owned(), text)));
    tags.collect()
}

fn check_tag_count(name: &str, count: usize) -> Result<(), Error> {
    if count <= MAX_TAGS {
        return Ok(());
    }
    let text = format!("topic \"{name}\" cannot have more than {MAX_TAGS} tags; remove some first");
    Err(Error::new(ErrorKind::TagLimitExceeded, text))
}

fn check_kind(name: &str, given: &TopicAttributes) -> Result<(), Error> {
    let is_set = |attribute: &&str| given.get(*attribute).is_some_and(Option::is_some);
    match [CONTENT_BASED_DEDUPLICATION, FIFO_THROUGHPUT_SCOPE]
        .into_iter()
        .find(is_set)
    {
        Some(attribute) if !names::is_fifo(name) => Err(Error::invalid(format!(
            "attribute {attribute} is only for FIFO topics; leave it out"
        ))),
        _ => Ok(()),
    }
}
