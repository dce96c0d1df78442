//! Turns parameters into requests, and checks them against AWS's limits.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use crate::action::Action;
use crate::attributes::{Attribute, Attributes};
use crate::error::{Error, ErrorKind};
use crate::limits::{
    MAX_BATCH_ENTRIES, MAX_DELAY_SECONDS, MAX_LISTED_MOVES, MAX_LISTED_QUEUES, MAX_MESSAGE_ATTRIBUTES,
    MAX_MESSAGE_BYTES, MAX_MOVE_RATE, MAX_TAGS, MAX_VISIBILITY_SECONDS, MAX_WAIT_SECONDS, QUOTED,
};
use crate::message::{self, MessageAttribute, MessageAttributes, TRACE_HEADER, is_text};
use crate::names;
use crate::params::{Fields, Node, Params};
use crate::request::{Entry, NewMessage, Page, QueueAction, Receive, Request, Selection, Tags, Visibility};

/// Maximum length of a group's or a deduplication id, and of a tag's key, in characters.
const MAX_ID_LENGTH: usize = 128;
const MAX_TAG_VALUE_LENGTH: usize = 256;
/// Maximum number of the names by which a receive selects attributes. Each header is compared with
/// all of them.
const MAX_SELECTED: usize = 100;

/// Decodes a request. `path` names the queue if QueueUrl is missing, as in older clients' requests.
pub(crate) fn request(action: Action, mut all: Params, path: &str) -> Result<Request, Error> {
    let params = &mut all;
    let request = match action {
        Action::CreateQueue => Request::CreateQueue {
            // An empty name is invalid rather than missing.
            queue: params
                .text("QueueName")?
                .ok_or_else(|| Error::missing("QueueName"))?,
            attributes: attributes(params)?,
            tags: tags(params, "tags")?,
        },
        Action::GetQueueUrl => {
            let account = params.text("QueueOwnerAWSAccountId")?;
            let account = account.as_deref().and_then(names::foreign_account);
            Request::GetQueueUrl(params.required("QueueName")?, account)
        }
        Action::ListQueues => Request::ListQueues {
            prefix: params.text("QueueNamePrefix")?.unwrap_or_default(),
            page: page(params)?,
        },
        Action::StartMessageMoveTask => Request::StartMessageMoveTask {
            source: source(params)?,
            destination: arn(params, "DestinationArn")?,
            max_per_second: params.number("MaxNumberOfMessagesPerSecond", 1..=MAX_MOVE_RATE)?,
        },
        Action::ListMessageMoveTasks => Request::ListMessageMoveTasks {
            source: source(params)?,
            max_results: params.number("MaxResults", 1..=MAX_LISTED_MOVES)?.unwrap_or(1),
        },
        Action::CancelMessageMoveTask => Request::CancelMessageMoveTask {
            handle: params.required("TaskHandle")?,
        },
        _ => {
            let action = queue_action(action, params)?;
            let url = params.text("QueueUrl")?;
            let queue = match &url {
                Some(url) => names::in_url(url)?,
                None => names::in_url(path).map_err(|_| Error::missing("QueueUrl"))?,
            };
            Request::OnQueue(
                queue,
                names::account_in_url(url.as_deref().unwrap_or(path)),
                action,
            )
        }
    };
    all.finish()?;
    Ok(request)
}

fn queue_action(action: Action, params: &mut Params) -> Result<QueueAction, Error> {
    let receipt_handle = |params: &mut Params| params.required("ReceiptHandle");
    Ok(match action {
        Action::SendMessage => QueueAction::SendMessage(new_message(params)?),
        Action::SendMessageBatch => QueueAction::SendMessageBatch(new_messages(params)?),
        Action::ReceiveMessage => QueueAction::ReceiveMessage(receive(params)?),
        Action::DeleteMessage => QueueAction::DeleteMessage(receipt_handle(params)?),
        Action::DeleteMessageBatch => QueueAction::DeleteMessageBatch(batch(action, params, receipt_handle)?),
        Action::ChangeMessageVisibility => QueueAction::ChangeMessageVisibility(visibility(params)?),
        Action::ChangeMessageVisibilityBatch => {
            QueueAction::ChangeMessageVisibilityBatch(batch(action, params, visibility)?)
        }
        Action::GetQueueAttributes => QueueAction::GetQueueAttributes(attribute_names(params)?),
        Action::SetQueueAttributes => match attributes(params)? {
            none if none.is_empty() => return Err(Error::missing("Attributes")),
            attributes => QueueAction::SetQueueAttributes(attributes),
        },
        Action::ListQueueTags => QueueAction::ListQueueTags,
        Action::TagQueue => match tags(params, "Tags")? {
            none if none.is_empty() => return Err(Error::missing("Tags")),
            tags => QueueAction::TagQueue(tags),
        },
        Action::UntagQueue => match params.texts("TagKeys", "TagKey")? {
            none if none.is_empty() => return Err(Error::missing("TagKeys")),
            keys => {
                keys.iter().try_for_each(|key| check_tag(key, ""))?;
                QueueAction::UntagQueue(keys)
            }
        },
        Action::ListDeadLetterSourceQueues => QueueAction::ListDeadLetterSourceQueues(page(params)?),
        Action::PurgeQueue => QueueAction::PurgeQueue,
        Action::DeleteQueue => QueueAction::DeleteQueue,
        _ => {
            let text = format!(
                "{} is not supported, because this server does not evaluate IAM policies; grant rights by \
                 ACL rules",
                action.name()
            );
            return Err(Error::new(ErrorKind::UnsupportedOperation, text));
        }
    })
}

fn batch<T>(
    action: Action,
    params: &mut Params,
    decode: fn(&mut Params) -> Result<T, Error>,
) -> Result<Vec<Entry<T>>, Error> {
    let items = params.list("Entries", &format!("{}RequestEntry", action.name()))?;
    let entries = batch_entries(params, items)?.into_iter();
    let entries = entries.map(|(id, mut params)| Entry {
        id,
        content: decode(&mut params).and_then(|content| params.finish().map(|()| content)),
    });
    Ok(entries.collect())
}

pub(crate) fn batch_entries(params: &Params, items: Vec<Node>) -> Result<Vec<(String, Params)>, Error> {
    if items.is_empty() {
        let text = "the batch has no entries; send at least one";
        return Err(Error::new(ErrorKind::EmptyBatchRequest, text));
    }
    if items.len() > MAX_BATCH_ENTRIES as usize {
        let text = format!(
            "the batch has {} entries, but at most 10 are allowed; split it",
            items.len()
        );
        return Err(Error::new(ErrorKind::TooManyEntriesInBatchRequest, text));
    }
    let mut entries: Vec<(String, Params)> = Vec::new();
    for item in items {
        let mut entry = params.nested("Entries", item)?;
        let id = entry.text("Id")?.unwrap_or_default();
        if !names::is_identifier(&id) {
            let text = format!(
                "an entry's Id cannot be \"{id:.QUOTED$}\"; use 1 to 80 letters, digits, hyphens and \
                 underscores"
            );
            return Err(Error::new(ErrorKind::InvalidBatchEntryId, text));
        }
        if entries.iter().any(|(known, _)| *known == id) {
            let text = format!("two entries have the Id {id}; give each its own");
            return Err(Error::new(ErrorKind::BatchEntryIdsNotDistinct, text));
        }
        entries.push((id, entry));
    }
    Ok(entries)
}

fn new_messages(params: &mut Params) -> Result<Vec<Entry<NewMessage>>, Error> {
    let entries = batch(Action::SendMessageBatch, params, new_message)?;
    let messages = entries.iter().flat_map(|entry| &entry.content);
    let size_bytes: usize = messages.map(NewMessage::size_bytes).sum();
    if size_bytes > MAX_MESSAGE_BYTES as usize {
        let text = format!(
            "the batch's messages have {size_bytes} bytes, but at most {MAX_MESSAGE_BYTES} are allowed; \
             split it"
        );
        return Err(Error::new(ErrorKind::BatchRequestTooLong, text));
    }
    Ok(entries)
}

fn new_message(params: &mut Params) -> Result<NewMessage, Error> {
    let new = NewMessage {
        body: params.required("MessageBody")?,
        delay_seconds: params.number("DelaySeconds", 0..=MAX_DELAY_SECONDS)?,
        attributes: message_attributes(params, "MessageAttributes", "MessageAttribute")?,
        system_attributes: message_attributes(params, "MessageSystemAttributes", "MessageSystemAttribute")?,
        request_trace: None,
        group_id: token(params, "MessageGroupId")?,
        deduplication_id: token(params, "MessageDeduplicationId")?,
    };
    message::check_body(&new.body)?;
    new.attributes
        .keys()
        .try_for_each(|name| message::check_attribute_name(name))?;
    for (name, attribute) in &new.system_attributes {
        if name != TRACE_HEADER || attribute.data_type != "String" {
            let allowed = "AWSTraceHeader, with the DataType String";
            return Err(Error::bad_value("a message's system attribute", name, allowed));
        }
    }
    Ok(new)
}

pub(crate) fn token(params: &mut Params, name: &str) -> Result<Option<String>, Error> {
    match params.text(name)? {
        Some(id)
            if id.is_empty()
                || id.len() > MAX_ID_LENGTH
                || !id.bytes().all(|byte| byte.is_ascii_graphic()) =>
        {
            Err(Error::bad_value(
                name,
                &id,
                "1 to 128 letters, digits and punctuation marks",
            ))
        }
        id => Ok(id),
    }
}

fn message_attributes(
    params: &mut Params,
    json_name: &str,
    form_name: &str,
) -> Result<MessageAttributes, Error> {
    let given = params.map(json_name, [form_name, "Name"])?;
    typed_attributes(params, given, MAX_MESSAGE_ATTRIBUTES)
}

pub(crate) fn typed_attributes(
    params: &Params,
    given: Fields,
    most: usize,
) -> Result<MessageAttributes, Error> {
    if given.len() > most {
        return Err(Error::invalid(format!(
            "the message has {} attributes, but at most {most} are allowed; move some into its body",
            given.len()
        )));
    }
    let mut attributes = MessageAttributes::new();
    for (name, node) in given {
        let mut parts = params.nested(&name, node)?;
        let mut attribute = MessageAttribute {
            data_type: parts.text("DataType")?.unwrap_or_default(),
            value: Vec::new(),
        };
        attribute.value = if attribute.is_binary() {
            let text = parts.text("BinaryValue")?.unwrap_or_default();
            let decoded = STANDARD.decode(&text);
            decoded.map_err(|_| Error::bad_value("BinaryValue", &text, "Base64"))?
        } else {
            parts.text("StringValue")?.unwrap_or_default().into_bytes()
        };
        attribute.check(&name)?;
        parts.finish()?;
        attributes.insert(name, attribute);
    }
    Ok(attributes)
}

fn receive(params: &mut Params) -> Result<Receive, Error> {
    // Some frameworks always send it. Without it, a lost response's messages wait for their lock.
    params.text("ReceiveRequestAttemptId")?;
    let mut system = params.texts("AttributeNames", "AttributeName")?;
    system.extend(params.texts("MessageSystemAttributeNames", "MessageSystemAttributeName")?);
    let own = params.texts("MessageAttributeNames", "MessageAttributeName")?;
    if system.len().max(own.len()) > MAX_SELECTED {
        let text = format!("the request names more than {MAX_SELECTED} attributes; ask for All instead");
        return Err(Error::invalid(text));
    }
    Ok(Receive {
        max_messages: params
            .number("MaxNumberOfMessages", 1..=MAX_BATCH_ENTRIES)?
            .unwrap_or(1),
        visibility_seconds: params.number("VisibilityTimeout", 0..=MAX_VISIBILITY_SECONDS)?,
        wait_seconds: params.number("WaitTimeSeconds", 0..=MAX_WAIT_SECONDS)?,
        system_attributes: Selection(system),
        message_attributes: Selection(own),
    })
}

fn visibility(params: &mut Params) -> Result<Visibility, Error> {
    let seconds = params.number("VisibilityTimeout", 0..=MAX_VISIBILITY_SECONDS)?;
    Ok(Visibility {
        receipt_handle: params.required("ReceiptHandle")?,
        seconds: seconds.ok_or_else(|| Error::missing("VisibilityTimeout"))?,
    })
}

fn attributes(params: &mut Params) -> Result<Attributes, Error> {
    let mut attributes = Attributes::new();
    for (name, node) in params.map("Attributes", ["Attribute", "Name"])? {
        let attribute = Attribute::named(&name)?;
        attributes.insert(attribute, attribute.parse(&node.into_text(&name)?)?);
    }
    Ok(attributes)
}

fn attribute_names(params: &mut Params) -> Result<Vec<Attribute>, Error> {
    let names = params.texts("AttributeNames", "AttributeName")?;
    let named = names.iter().filter(|name| *name != "All");
    let named: Vec<_> = named
        .map(|name| Attribute::named(name))
        .collect::<Result<_, _>>()?;
    Ok(if named.len() < names.len() {
        Attribute::ALL.to_vec()
    } else {
        named
    })
}

fn tags(params: &mut Params, json_name: &str) -> Result<Tags, Error> {
    let tags = checked_tags(params.map(json_name, ["Tag", "Key"])?)?;
    if tags.len() > MAX_TAGS {
        return Err(Error::invalid("the request has more than 50 tags; remove some"));
    }
    Ok(tags)
}

pub(crate) fn checked_tags(given: Fields) -> Result<Tags, Error> {
    let mut tags = Tags::new();
    for (key, node) in given {
        let value = node.into_text(&key)?;
        check_tag(&key, &value)?;
        tags.insert(key, value);
    }
    Ok(tags)
}

pub(crate) fn check_tag(key: &str, value: &str) -> Result<(), Error> {
    if key.is_empty() || key.chars().count() > MAX_ID_LENGTH || !is_text(key) {
        return Err(Error::bad_value(
            "a tag's key",
            key,
            "1 to 128 printable characters",
        ));
    }
    if value.chars().count() > MAX_TAG_VALUE_LENGTH || !is_text(value) {
        return Err(Error::bad_value(
            "a tag's value",
            value,
            "up to 256 printable characters",
        ));
    }
    Ok(())
}

fn page(params: &mut Params) -> Result<Page, Error> {
    Ok(Page {
        after: next_token(params)?,
        max_results: params.number("MaxResults", 1..=MAX_LISTED_QUEUES)?,
    })
}

pub(crate) fn next_token(params: &mut Params) -> Result<Option<String>, Error> {
    let after = |token: String| {
        let name = STANDARD
            .decode(&token)
            .ok()
            .and_then(|name| String::from_utf8(name).ok());
        name.ok_or_else(|| Error::bad_value("NextToken", &token, "that of the previous response"))
    };
    let token = params.text("NextToken")?.filter(|token| !token.is_empty());
    token.map(after).transpose()
}

fn source(params: &mut Params) -> Result<String, Error> {
    arn(params, "SourceArn")?.ok_or_else(|| Error::missing("SourceArn"))
}

fn arn(params: &mut Params, name: &str) -> Result<Option<String>, Error> {
    let queue = |arn: String| {
        let queue = names::in_arn(&arn).map(str::to_owned);
        queue.ok_or_else(|| Error::bad_value(name, &arn, "a queue's ARN"))
    };
    params
        .text(name)?
        .filter(|arn| !arn.is_empty())
        .map(queue)
        .transpose()
}
