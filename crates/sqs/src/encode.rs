//! Turns results into trees.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use crate::action::Action;
use crate::error::ErrorKind;
use crate::message::{MessageAttribute, md5_of_attributes, md5_of_body};
use crate::output::{Members, Part};
use crate::request::Entry;
use crate::response::{Message, MoveTask, Response, SendResult};

/// Returns the members of a result, or `None` if the action returns nothing.
pub(crate) fn members(action: Action, response: &Response) -> Option<Members<'_>> {
    Some(match response {
        Response::Empty => return None,
        Response::QueueUrl(url) => vec![("QueueUrl", Part::text(url))],
        Response::QueueUrls { urls, last } => {
            let urls = Part::List("QueueUrl", urls.iter().map(Part::text).collect());
            let urls = match action {
                Action::ListQueues => ("QueueUrls", urls.unless_empty()),
                _ => ("queueUrls", urls),
            };
            let token = last.as_ref().map(|name| STANDARD.encode(name));
            vec![urls, ("NextToken", Part::optional(token))]
        }
        Response::Attributes(attributes) => vec![("Attributes", texts(attributes))],
        Response::Tags(tags) => {
            let tags = tags.iter().map(|(key, value)| (key.as_str(), Part::text(value)));
            vec![("Tags", Part::Map(["Tag", "Key"], tags.collect()).unless_empty())]
        }
        Response::Send(result) => send(result),
        Response::SendBatch(entries) => batch("SendMessageBatchResultEntry", entries, send),
        Response::Batch(entries) if action == Action::DeleteMessageBatch => {
            batch("DeleteMessageBatchResultEntry", entries, |()| Vec::new())
        }
        Response::Batch(entries) => batch("ChangeMessageVisibilityBatchResultEntry", entries, |()| {
            Vec::new()
        }),
        Response::Messages(messages) => {
            let messages = Part::List("Message", messages.iter().map(message).collect());
            vec![("Messages", messages.unless_empty())]
        }
        Response::TaskHandle(handle) => vec![("TaskHandle", Part::text(handle))],
        Response::MoveTasks(tasks) => {
            let tasks = tasks.iter().map(move_task).collect();
            vec![("Results", Part::List("ListMessageMoveTasksResultEntry", tasks))]
        }
        Response::MovedCount(count) => vec![("ApproximateNumberOfMessagesMoved", Part::Number(*count))],
    })
}

fn texts<'a>(attributes: &'a BTreeMap<&'static str, String>) -> Part<'a> {
    let entries = attributes.iter().map(|(name, value)| (*name, Part::text(value)));
    Part::Map(["Attribute", "Name"], entries.collect()).unless_empty()
}

fn send(result: &SendResult) -> Members<'_> {
    let (checksums, number) = (&result.checksums, result.sequence_number);
    vec![
        ("MessageId", Part::text(&result.message_id)),
        ("MD5OfMessageBody", Part::text(&checksums.body)),
        (
            "MD5OfMessageAttributes",
            Part::optional(checksums.attributes.as_ref()),
        ),
        (
            "MD5OfMessageSystemAttributes",
            Part::optional(checksums.system_attributes.as_ref()),
        ),
        (
            "SequenceNumber",
            Part::optional(number.map(|number| number.to_string())),
        ),
    ]
}

fn batch<'a, T>(
    name: &'static str,
    entries: &'a [Entry<T>],
    members: fn(&'a T) -> Members<'a>,
) -> Members<'a> {
    let (mut successful, mut failed) = (Vec::new(), Vec::new());
    for entry in entries {
        let mut all = vec![("Id", Part::text(&entry.id))];
        match &entry.content {
            Ok(result) => {
                all.extend(members(result));
                successful.push(Part::Struct(all));
            }
            Err(error) => {
                all.extend(failure(error.kind, &error.message));
                failed.push(Part::Struct(all));
            }
        }
    }
    vec![
        ("Successful", Part::List(name, successful)),
        ("Failed", Part::List("BatchResultErrorEntry", failed)),
    ]
}

/// Returns the members of a batch's failed entry, apart from its id.
pub(crate) fn failure(kind: ErrorKind, message: &str) -> Members<'_> {
    vec![
        ("SenderFault", Part::Flag(kind.is_sender_fault())),
        ("Code", Part::text(kind.code())),
        ("Message", Part::text(message)),
    ]
}

fn message(message: &Message) -> Part<'_> {
    let attributes = message.attributes.iter();
    let attributes = attributes.map(|(name, one)| (name.as_str(), attribute(one)));
    let attributes = Part::Map(["MessageAttribute", "Name"], attributes.collect());
    Part::Struct(vec![
        ("MessageId", Part::text(&message.message_id)),
        ("ReceiptHandle", Part::text(&message.receipt_handle)),
        ("MD5OfBody", Part::text(md5_of_body(&message.body))),
        ("Body", Part::text(&message.body)),
        ("Attributes", texts(&message.system_attributes)),
        (
            "MD5OfMessageAttributes",
            Part::optional(md5_of_attributes(&message.attributes)),
        ),
        ("MessageAttributes", attributes.unless_empty()),
    ])
}

fn attribute(attribute: &MessageAttribute) -> Part<'_> {
    let value = if attribute.is_binary() {
        ("BinaryValue", Part::text(STANDARD.encode(&attribute.value)))
    } else {
        (
            "StringValue",
            Part::text(String::from_utf8_lossy(&attribute.value)),
        )
    };
    Part::Struct(vec![value, ("DataType", Part::text(&attribute.data_type))])
}

fn move_task(task: &MoveTask) -> Part<'_> {
    let rate = task
        .max_per_second
        .map_or(Part::Absent, |rate| Part::Number(rate.into()));
    Part::Struct(vec![
        ("TaskHandle", Part::optional(task.handle.as_ref())),
        ("Status", Part::text(task.status)),
        ("SourceArn", Part::text(&task.source_arn)),
        ("DestinationArn", Part::optional(task.destination_arn.as_ref())),
        ("MaxNumberOfMessagesPerSecond", rate),
        ("ApproximateNumberOfMessagesMoved", Part::Number(task.moved)),
        ("ApproximateNumberOfMessagesToMove", Part::Number(task.to_move)),
        ("FailureReason", Part::optional(task.failure.as_ref())),
        ("StartedTimestamp", Part::Number(task.started_ms)),
    ])
}
