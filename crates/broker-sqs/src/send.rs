//! SendMessage and SendMessageBatch.

use tidelog_broker::service::access::Operation;
use tidelog_broker::service::queues::QueueRecord;
use tidelog_broker::service::queues::send::IdCheck;
use tidelog_share::scan::DELIVER_AT_HEADER;
use tidelog_sqs::Error;
use tidelog_sqs::attributes::{Attribute, Value};
use tidelog_sqs::message::content_id;
use tidelog_sqs::request::NewMessage;
use tidelog_sqs::response::{Checksums, SendResult};
use tidelog_types::MESSAGE_ID_HEADER;

use crate::attributes;
use crate::call::{Call, Queue};
use crate::errors::refused;
use crate::identity::Identity;
use crate::records::{record_of, scoped_id};

/// Like [`send`]. As at AWS, a FIFO queue refuses the whole batch if an entry lacks one of its ids.
pub(crate) async fn send_batch(
    call: &Call<'_>,
    name: &str,
    messages: Vec<Result<NewMessage, Error>>,
) -> Result<Vec<Result<SendResult, Error>>, Error> {
    let queue = call.find(Operation::Describe, name)?;
    if queue.is_fifo() {
        for message in messages.iter().flatten() {
            // AWS reports a batch's missing group as an invalid value too.
            check_ids(&queue, message).map_err(|error| Error::invalid(error.message))?;
        }
    }
    send(call, name, messages).await
}

/// Sends the messages that are valid, and returns one result for each.
pub(crate) async fn send(
    call: &Call<'_>,
    name: &str,
    messages: Vec<Result<NewMessage, Error>>,
) -> Result<Vec<Result<SendResult, Error>>, Error> {
    let queue = call.find(Operation::Describe, name)?;
    let (is_fifo, now_ms) = (queue.is_fifo(), call.queues().now_ms());
    queue.check_order()?;
    let (mut records, mut checksums) = (Vec::new(), Vec::new());
    for message in messages {
        checksums.push(message.and_then(|message| {
            let checksums = Checksums::of(&message);
            records.push(record(&queue, message, now_ms)?);
            Ok(checksums)
        }));
    }
    let ids = if is_fifo {
        IdCheck::Always
    } else {
        IdCheck::IfPresent
    };
    let stored = call.queues().send(&call.caller, queue.name(), records, ids);
    let mut stored = stored.await.map_err(refused)?.into_iter();
    let results = checksums.into_iter().map(|checksums| {
        let checksums = checksums?;
        let (partition, offset) = stored
            .next()
            .expect("each record has one result")
            .map_err(refused)?;
        let identity = Identity::of(&queue.image.lineage, partition, offset);
        Ok(SendResult {
            message_id: identity.message_id(),
            checksums,
            sequence_number: is_fifo.then(|| identity.sequence_number()),
        })
    });
    Ok(results.collect())
}

fn record(queue: &Queue, message: NewMessage, now_ms: i64) -> Result<QueueRecord, Error> {
    let (size_bytes, max_bytes) = (
        message.size_bytes(),
        attributes::number(queue, Attribute::MaximumMessageSize),
    );
    if size_bytes as u64 > max_bytes {
        return Err(Error::invalid(format!(
            "the message has {size_bytes} bytes with its attributes, but the queue's MaximumMessageSize is \
             {max_bytes} bytes; send a smaller one"
        )));
    }
    let own = match message.delay_seconds {
        _ if queue.is_fifo() => Some((MESSAGE_ID_HEADER, deduplication_id(queue, &message)?)),
        _ if message.deduplication_id.is_some() => {
            return Err(Error::invalid(
                "MessageDeduplicationId is only for FIFO queues; leave it out",
            ));
        }
        // A time in the past replaces the queue's own delay.
        Some(0) => (!queue.own.settings.delay.is_zero()).then(|| (DELIVER_AT_HEADER, "0".to_owned())),
        Some(seconds) => Some((
            DELIVER_AT_HEADER,
            (now_ms + i64::from(seconds) * 1000).to_string(),
        )),
        None => None,
    };
    record_of(message, own.into_iter().collect())
}

/// Refuses a message for a FIFO queue that lacks its group or its deduplication id. Returns the
/// group.
fn check_ids<'a>(queue: &Queue, message: &'a NewMessage) -> Result<&'a str, Error> {
    let group = message.group_id.as_deref();
    let group = group.ok_or_else(|| Error::missing("MessageGroupId"))?;
    let by_content = || attributes::value(queue, Attribute::ContentBasedDeduplication);
    if message.deduplication_id.is_none() && by_content() != Some(Value::Flag(true)) {
        let text =
            "the message needs a MessageDeduplicationId, unless its queue has ContentBasedDeduplication";
        return Err(Error::invalid(text));
    }
    Ok(group)
}

/// Checks a message for a FIFO queue, and returns the id by which its leader finds duplicates.
fn deduplication_id(queue: &Queue, message: &NewMessage) -> Result<String, Error> {
    let group = check_ids(queue, message)?;
    if message.delay_seconds.is_some_and(|seconds| seconds > 0) {
        let text =
            "a FIFO queue takes no DelaySeconds for single messages; set the queue's attribute instead";
        return Err(Error::invalid(text));
    }
    let id = message.deduplication_id.clone();
    let id = id.unwrap_or_else(|| content_id(&message.body));
    Ok(scoped_id(
        attributes::deduplicates_by_group(&queue.own).then_some(group),
        id,
    ))
}
