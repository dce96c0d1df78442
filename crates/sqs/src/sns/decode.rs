//! Turns parameters into requests, and checks them against AWS's limits.

use super::attributes::{self, FIFO_TOPIC, SubscriptionChanges, TopicAttributes};
use super::request::{Publication, Request, SubscriptionAction, SubscriptionName, TopicAction};
use crate::action::{Action, Service};
use crate::decode::{batch_entries, check_tag, checked_tags, next_token, token, typed_attributes};
use crate::error::{Error, ErrorKind};
use crate::limits::QUOTED;
use crate::message::{MessageAttributes, check_attribute_name};
use crate::params::{Node, Params};
use crate::request::{NewMessage, Tags};
use crate::{json, names};

const MAX_ARN_BYTES: usize = 512;
const MAX_TOPIC_BYTES: usize = 256;
/// Maximum number of a message's attributes.
const MAX_ATTRIBUTES: usize = 100;

pub(crate) fn decode(action: Action, mut all: Params) -> Result<Request, Error> {
    let params = &mut all;
    let request = match action {
        Action::ListTopics => Request::ListTopics(next_token(params)?),
        Action::ListSubscriptions | Action::ListSubscriptionsByTopic => Request::ListSubscriptions {
            topic: (action != Action::ListSubscriptions)
                .then(|| topic(params, "TopicArn"))
                .transpose()?,
            after: next_token(params)?,
        },
        Action::CreateTopic => create_topic(params)?,
        Action::GetSubscriptionAttributes => {
            Request::OnSubscription(subscription(params)?, SubscriptionAction::GetAttributes)
        }
        Action::SetSubscriptionAttributes => {
            let (name, mut changes) = (subscription(params)?, SubscriptionChanges::default());
            let (attribute, text) = one_attribute(params)?;
            changes.set(&attribute, text)?;
            Request::OnSubscription(name, SubscriptionAction::SetAttributes(changes))
        }
        Action::Unsubscribe => {
            Request::OnSubscription(subscription(params)?, SubscriptionAction::Unsubscribe)
        }
        Action::ListTagsForResource => Request::OnTopic(topic(params, "ResourceArn")?, TopicAction::ListTags),
        Action::TagResource => {
            Request::OnTopic(topic(params, "ResourceArn")?, TopicAction::Tag(tags(params)?))
        }
        Action::UntagResource => {
            let keys = params.within("TagKeys", |list| list.texts("TagKeys", "member"))?;
            keys.iter().try_for_each(|key| check_tag(key, ""))?;
            Request::OnTopic(topic(params, "ResourceArn")?, TopicAction::Untag(keys))
        }
        Action::Publish => {
            let (name, arn) = target(params)?;
            Request::OnTopic(name, TopicAction::Publish(publication(params, &arn)?.into()))
        }
        _ => {
            let (name, arn) = topic_with_arn(params, "TopicArn")?;
            Request::OnTopic(name, topic_action(action, params, &arn)?)
        }
    };
    all.finish()?;
    Ok(request)
}

fn topic_action(action: Action, params: &mut Params, arn: &str) -> Result<TopicAction, Error> {
    Ok(match action {
        Action::DeleteTopic => TopicAction::Delete,
        Action::GetTopicAttributes => TopicAction::GetAttributes,
        Action::SetTopicAttributes => {
            let (name, text) = one_attribute(params)?;
            if name == FIFO_TOPIC {
                return Err(Error::invalid(
                    "attribute FifoTopic cannot be changed; create another topic",
                ));
            }
            let value = attributes::of_topic(&name, &text)?;
            TopicAction::SetAttributes([(name, value)].into())
        }
        Action::Subscribe => subscribe(params)?,
        Action::PublishBatch => {
            let items = params.within("PublishBatchRequestEntries", |list| {
                list.list("entries", "member")
            })?;
            let entry = |(id, mut entry): (String, Params)| match publication(&mut entry, arn)
                .and_then(|content| entry.finish().map(|()| content))
            {
                Ok(content) => Ok((id, content)),
                Err(error) => Err(Error::new(error.kind, format!("entry {id}: {}", error.message))),
            };
            TopicAction::PublishBatch(
                batch_entries(params, items)?
                    .into_iter()
                    .map(entry)
                    .collect::<Result<_, _>>()?,
            )
        }
        _ => return Err(unserved(action.name())),
    })
}

pub(crate) fn unserved(action: &str) -> Error {
    let advice = match action {
        "AddPermission" | "RemovePermission" => "grant rights with `tidelog acl add`",
        "ConfirmSubscription" => "a queue's subscription is active at once",
        _ => "only topics, tags and the subscriptions of queues are",
    };
    Error::new(
        ErrorKind::InvalidAction,
        format!("SNS's action \"{action:.QUOTED$}\" is not served; {advice}"),
    )
}

fn is_topic_name(name: &str) -> bool {
    name.len() <= MAX_TOPIC_BYTES && names::is_word(name.strip_suffix(names::FIFO_SUFFIX).unwrap_or(name))
}

fn create_topic(params: &mut Params) -> Result<Request, Error> {
    let (name, mut given) = (params.required("Name")?, TopicAttributes::new());
    for (attribute, text) in attribute_map(params)? {
        let value = attributes::of_topic(&attribute, &text)?;
        given.insert(attribute, value);
    }
    // Spring finds a FIFO topic's ARN by its name alone, so only a contradiction is refused here.
    let claims_fifo = given.get(FIFO_TOPIC).map(Option::is_some);
    if !is_topic_name(&name) || claims_fifo.is_some_and(|claim| claim != names::is_fifo(&name)) {
        let allowed = "1 to 256 letters, digits, hyphens and underscores, with .fifo at the end exactly if \
                       FifoTopic is true";
        return Err(Error::bad_value("the topic's Name", &name, allowed));
    }
    Ok(Request::OnTopic(name, TopicAction::Create(given, tags(params)?)))
}

fn topic(params: &mut Params, name: &str) -> Result<String, Error> {
    topic_with_arn(params, name).map(|(topic, _)| topic)
}

fn topic_with_arn(params: &mut Params, name: &str) -> Result<(String, String), Error> {
    let arn = params.required(name)?;
    let topic = names::resource(&arn, Service::Sns)
        .filter(|topic| is_topic_name(topic) && arn.len() <= MAX_ARN_BYTES);
    let wrong = || Error::bad_value(name, &arn, "a topic's ARN, as CreateTopic returns it");
    Ok((topic.ok_or_else(wrong)?.to_owned(), arn))
}

fn target(params: &mut Params) -> Result<(String, String), Error> {
    if params.take("PhoneNumber").is_some() {
        return Err(Error::invalid("this server sends no SMS; publish to a TopicArn"));
    }
    let name = if params.has("TargetArn") {
        "TargetArn"
    } else {
        "TopicArn"
    };
    topic_with_arn(params, name)
}

fn subscription(params: &mut Params) -> Result<SubscriptionName, Error> {
    let arn = params.required("SubscriptionArn")?;
    match names::resource(&arn, Service::Sns).and_then(|both| both.split_once(':')) {
        Some((topic, id)) if is_topic_name(topic) && names::is_identifier(id) => Ok(SubscriptionName {
            topic: topic.to_owned(),
            id: id.to_owned(),
        }),
        _ => Err(Error::bad_value(
            "SubscriptionArn",
            &arn,
            "the ARN that Subscribe returns",
        )),
    }
}

fn subscribe(params: &mut Params) -> Result<TopicAction, Error> {
    let protocol = params.required("Protocol")?;
    if protocol != "sqs" {
        let allowed = "sqs, because brokers call no other systems; `tidelog queue work --exec` runs a \
                       command for each message of a queue";
        return Err(Error::bad_value("Protocol", &protocol, allowed));
    }
    let endpoint = params.required("Endpoint")?;
    // No subscription is pending, so its ARN is always returned.
    params.text("ReturnSubscriptionArn")?;
    let mut changes = SubscriptionChanges::default();
    for (name, text) in attribute_map(params)? {
        changes.set(&name, text)?;
    }
    Ok(TopicAction::Subscribe(endpoint, changes))
}

fn one_attribute(params: &mut Params) -> Result<(String, String), Error> {
    Ok((
        params.required("AttributeName")?,
        params.text("AttributeValue")?.unwrap_or_default(),
    ))
}

fn attribute_map(params: &mut Params) -> Result<Vec<(String, String)>, Error> {
    let given = params.within("Attributes", |map| map.map("the attribute", ["entry", "key"]))?;
    let text = |(name, node): (String, Node)| node.into_text(&name).map(|text| (name, text));
    given.into_iter().map(text).collect()
}

fn tags(params: &mut Params) -> Result<Tags, Error> {
    checked_tags(params.within("Tags", |map| map.map("the tag", ["member", "Key"]))?)
}

fn publication(params: &mut Params, arn: &str) -> Result<Publication, Error> {
    let (whole, subject) = (params.required("Message")?, params.text("Subject")?);
    if let Some(subject) = subject.as_ref().filter(|subject| !attributes::is_line(subject)) {
        return Err(Error::bad_value(
            "Subject",
            subject,
            "one line of 1 to 100 characters",
        ));
    }
    let (body, structure) = match params.text("MessageStructure")? {
        Some(kind) if kind == "json" => (body_for_queues(&whole)?, Some(whole)),
        // Examples from AWS itself set it to "string".
        Some(kind) if !["", "string", "raw"].contains(&kind.to_ascii_lowercase().as_str()) => {
            return Err(Error::bad_value(
                "MessageStructure",
                &kind,
                "json, or leave it out",
            ));
        }
        _ => (whole, None),
    };
    let message = NewMessage {
        body,
        attributes: message_attributes(params)
            .map_err(|error| Error::new(ErrorKind::ParameterValueInvalid, error.message))?,
        group_id: token(params, "MessageGroupId")?,
        deduplication_id: token(params, "MessageDeduplicationId")?,
        ..NewMessage::default()
    };
    Ok(Publication {
        topic_arn: arn.to_owned(),
        message,
        subject,
        structure,
    })
}

fn message_attributes(params: &mut Params) -> Result<MessageAttributes, Error> {
    let given = params.within("MessageAttributes", |map| {
        map.map("the attribute", ["entry", "Name"])
    })?;
    given.keys().try_for_each(|name| check_attribute_name(name))?;
    typed_attributes(params, given, MAX_ATTRIBUTES)
}

/// Chooses among the messages for each protocol. As at AWS, a value that is not a string is absent.
fn body_for_queues(structure: &str) -> Result<String, Error> {
    let mut by_protocol = json::parse(structure.as_bytes()).unwrap_or_default();
    let [default, own] = ["default", "sqs"].map(|name| match by_protocol.remove(name) {
        Some(Node::Text(text)) => Some(text).filter(|text| !text.is_empty()),
        _ => None,
    });
    default.map(|default| own.unwrap_or(default)).ok_or_else(|| {
        Error::invalid(
            "with MessageStructure=json, the Message must be a JSON object with a string as default",
        )
    })
}
