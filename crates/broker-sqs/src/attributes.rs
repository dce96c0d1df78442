//! A queue's attributes. Those that the broker acts on are configs of the queue or its topic. The
//! others are notes of the queue, which only this front end reads.

use std::collections::BTreeMap;

use tidelog_broker::service::queues::with_topic::QueueChanges;
use tidelog_cluster::configs::RETENTION_MS;
use tidelog_cluster::queue::QueueImage;
use tidelog_cluster::queue::configs::{DEAD_LETTER_TOPIC, DELAY_MS, DELIVERY_LIMIT, LOCK_MS};
use tidelog_sqs::attributes::{Attribute, Attributes, Value};
use tidelog_sqs::limits::MAX_MESSAGE_BYTES;
use tidelog_sqs::{Error, ErrorKind, names};

use crate::call::{Call, Queue};

/// Returns the name of the note that holds an attribute.
pub(crate) fn note_name(attribute: Attribute) -> String {
    format!("sqs.{}", attribute.name())
}

/// Returns an attribute's value, or `None` if the queue lacks it. Counts are not covered.
pub(crate) fn value(queue: &Queue, attribute: Attribute) -> Option<Value> {
    let settings = &queue.own.settings;
    let note = queue.own.extras.notes.get(&note_name(attribute));
    let noted = || attribute.parse(note?).ok();
    Some(match attribute {
        _ if attribute.is_for_fifo() && !queue.is_fifo() => return None,
        Attribute::VisibilityTimeout => Value::Number(settings.lock.as_secs()),
        Attribute::DelaySeconds => Value::Number(settings.delay.as_secs()),
        Attribute::MessageRetentionPeriod => {
            Value::Number(queue.topic()?.configs.retention_ms()? as u64 / 1000)
        }
        Attribute::RedrivePolicy => Value::Redrive {
            target: settings.dead_letter_topic.as_ref()?.to_string(),
            max_receive_count: settings.delivery_limit?,
        },
        Attribute::QueueArn => Value::Arn(queue.name().to_string()),
        Attribute::FifoQueue => queue.is_fifo().then_some(Value::Flag(true))?,
        Attribute::CreatedTimestamp | Attribute::LastModifiedTimestamp => Value::Number(note?.parse().ok()?),
        Attribute::MaximumMessageSize => noted().unwrap_or(Value::Number(MAX_MESSAGE_BYTES.into())),
        Attribute::ReceiveMessageWaitTimeSeconds => noted().unwrap_or(Value::Number(0)),
        Attribute::ContentBasedDeduplication | Attribute::SqsManagedSseEnabled => {
            noted().unwrap_or(Value::Flag(false))
        }
        Attribute::DeduplicationScope => noted().unwrap_or(Value::Word("queue")),
        Attribute::FifoThroughputLimit => noted().unwrap_or(Value::Word("perQueue")),
        _ => noted()?,
    })
}

/// True if a FIFO queue looks for duplicates only within each group.
pub(crate) fn deduplicates_by_group(queue: &QueueImage) -> bool {
    let scope = queue.extras.notes.get(&note_name(Attribute::DeduplicationScope));
    scope.is_some_and(|scope| scope == "messageGroup")
}

/// Returns the value of an attribute that every queue has as a number.
pub(crate) fn number(queue: &Queue, attribute: Attribute) -> u64 {
    match value(queue, attribute) {
        Some(Value::Number(number)) => number,
        _ => 0,
    }
}

/// Returns an attribute in which the queue differs from `given`.
pub(crate) fn difference(queue: &Queue, given: &Attributes) -> Option<Attribute> {
    let differs = |(attribute, wanted): &(&Attribute, &Value)| match value(queue, **attribute) {
        Some(current) => current != **wanted,
        None => !matches!(wanted, Value::Unset | Value::Flag(false) | Value::Sources(None)),
    };
    given.iter().find(differs).map(|(attribute, _)| *attribute)
}

/// Returns the changes that give the queue of this name these attributes.
pub(crate) fn changes(call: &Call<'_>, queue: &str, given: &Attributes) -> Result<QueueChanges, Error> {
    let mut changes = QueueChanges::default();
    let now = (call.queues().now_ms() / 1000).to_string();
    changes
        .notes
        .set
        .insert(note_name(Attribute::LastModifiedTimestamp), now);
    for (attribute, value) in given {
        check_kind(queue, *attribute, value)?;
        let configs = &mut changes.configs;
        match (attribute, value) {
            (Attribute::VisibilityTimeout, Value::Number(seconds)) => {
                set(&mut configs.set, LOCK_MS, seconds * 1000);
            }
            (Attribute::DelaySeconds, Value::Number(seconds)) => {
                set(&mut configs.set, DELAY_MS, seconds * 1000);
            }
            (Attribute::MessageRetentionPeriod, Value::Number(seconds)) => {
                set(&mut changes.topic_configs, RETENTION_MS, seconds * 1000);
            }
            (
                _,
                Value::Redrive {
                    target,
                    max_receive_count,
                },
            ) => {
                check_dead_letter_queue(call, queue, target)?;
                set(&mut configs.set, DEAD_LETTER_TOPIC, target);
                set(&mut configs.set, DELIVERY_LIMIT, max_receive_count);
            }
            (Attribute::RedrivePolicy, _) => {
                configs.remove.push(DEAD_LETTER_TOPIC.to_owned());
                set(&mut configs.set, DELIVERY_LIMIT, -1);
            }
            (Attribute::SqsManagedSseEnabled, Value::Flag(true)) if !call.settings.disks_are_encrypted => {
                let text = "attribute SqsManagedSseEnabled cannot be true, because this server does not encrypt \
                            stored messages; encrypt its disks, and set sqs.disks_are_encrypted at every broker";
                return Err(Error::new(ErrorKind::InvalidAttributeValue, text));
            }
            (Attribute::FifoQueue, _) => {}
            (Attribute::SqsManagedSseEnabled, Value::Flag(false)) | (_, Value::Unset) => {
                changes.notes.remove.push(note_name(*attribute));
            }
            _ => set(&mut changes.notes.set, &note_name(*attribute), value.text("")),
        }
    }
    Ok(changes)
}

pub(crate) fn set(map: &mut BTreeMap<String, String>, name: &str, value: impl ToString) {
    map.insert(name.to_owned(), value.to_string());
}

/// Refuses an attribute that contradicts the queue's name, which decides if it is a FIFO queue.
fn check_kind(queue: &str, attribute: Attribute, value: &Value) -> Result<(), Error> {
    let is_fifo = names::is_fifo(queue);
    if attribute.is_for_fifo() && !is_fifo {
        let text = format!(
            "attribute {} is only for FIFO queues; leave it out",
            attribute.name()
        );
        return Err(Error::new(ErrorKind::InvalidAttributeName, text));
    }
    if attribute == Attribute::FifoQueue && *value != Value::Flag(is_fifo) {
        let text = format!(
            "attribute FifoQueue of queue \"{queue}\" must be {is_fifo}, because exactly the queues whose \
             names end with .fifo are FIFO queues"
        );
        return Err(Error::new(ErrorKind::InvalidAttributeValue, text));
    }
    Ok(())
}

fn check_dead_letter_queue(call: &Call<'_>, source: &str, target: &str) -> Result<(), Error> {
    let found = call.find_named(target, ErrorKind::InvalidParameterValue)?;
    let is_allowed = match value(&found, Attribute::RedriveAllowPolicy) {
        Some(Value::Sources(Some(queues))) => queues.iter().any(|queue| queue == source),
        _ => true,
    };
    let problem = if found.topic().is_none_or(|topic| topic.name.as_str() != target) {
        "it must read only the topic of its own name"
    } else if found.is_fifo() != names::is_fifo(source) {
        "both must be FIFO queues, or neither"
    } else if !is_allowed {
        "its RedriveAllowPolicy does not allow that"
    } else {
        return Ok(());
    };
    Err(Error::invalid(format!(
        "queue \"{target}\" cannot be the dead-letter queue of \"{source}\": {problem}"
    )))
}
