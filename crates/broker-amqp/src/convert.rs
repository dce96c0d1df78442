//! Converts between the core's types and the protocol's.

use tidelog_amqp::record::Record;
use tidelog_amqp::table::TableRef;
use tidelog_amqp::{Error, Message, ReplyCode, Value};
use tidelog_broker::service::queues::QueueRecord;
use tidelog_cluster::routing::{self, Arguments, Fault, HASHED_PROPERTIES, PROPERTY_PREFIX};
use tidelog_types::Refusal;

pub(crate) fn error_of(refusal: Refusal) -> Error {
    let code = match Fault::of(&refusal) {
        Fault::AccessRefused => ReplyCode::AccessRefused,
        Fault::NotFound => ReplyCode::NotFound,
        Fault::Locked => ReplyCode::ResourceLocked,
        Fault::Precondition => ReplyCode::PreconditionFailed,
        Fault::Unsupported => ReplyCode::CommandInvalid,
        Fault::Exhausted => ReplyCode::ResourceError,
        // Clients connect again after this code, perhaps to another broker.
        Fault::Unavailable => ReplyCode::ConnectionForced,
    };
    code.because(refusal.message)
}

pub(crate) fn record_of(message: Message, now_ms: i64) -> QueueRecord {
    let Record { key, value, headers } = Record::of(message, now_ms);
    QueueRecord {
        timestamp_ms: Some(now_ms),
        key,
        value,
        headers,
        ..QueueRecord::default()
    }
}

pub(crate) fn message_of(record: QueueRecord, queue: &str) -> Message {
    let QueueRecord {
        key, value, headers, ..
    } = record;
    Record { key, value, headers }.into_message(queue)
}

/// Returns a count as the protocol carries it. Java's client reads it with a sign.
pub(crate) fn count_of(count: impl TryInto<i32>) -> u32 {
    count.try_into().unwrap_or(i32::MAX).unsigned_abs()
}

/// Returns a message's headers, and the properties that an exchange can hash.
pub(crate) fn headers_of(message: &Message) -> Arguments {
    let properties = message.content.properties();
    let mut headers = arguments_of(properties.headers.unwrap_or_default());
    let values = [
        properties.message_id.map(Value::Text),
        properties.correlation_id.map(Value::Text),
        properties.timestamp.map(Value::Timestamp),
    ];
    let named = HASHED_PROPERTIES.into_iter().zip(values);
    headers
        .extend(named.filter_map(|(name, value)| Some(([PROPERTY_PREFIX, name].concat(), value_of(value?)))));
    headers
}

/// The first field of a name counts.
pub(crate) fn arguments_of(table: TableRef<'_>) -> Arguments {
    let mut arguments = Arguments::new();
    for (name, value) in table.fields() {
        let name = String::from_utf8_lossy(name).into_owned();
        arguments.entry(name).or_insert_with(|| value_of(value));
    }
    arguments
}

fn value_of(value: Value<'_>) -> routing::Value {
    match value {
        Value::Bool(flag) => routing::Value::Bool(flag),
        Value::Integer(number) => routing::Value::Integer(number),
        Value::Float(number) => routing::Value::Float(f64::from(number).to_bits()),
        Value::Double(number) => routing::Value::Float(number.to_bits()),
        Value::Decimal(places, digits) => routing::Value::Decimal(places, digits as u32),
        Value::Text(bytes) => routing::Value::Text(bytes.to_vec()),
        Value::Binary(bytes) => routing::Value::Bytes(bytes.to_vec()),
        Value::Timestamp(seconds) => routing::Value::Timestamp(seconds),
        Value::Array(array) => routing::Value::List(array.values().map(value_of).collect()),
        Value::Table(table) => routing::Value::Table(arguments_of(table)),
        Value::Void => routing::Value::Void,
    }
}

#[cfg(test)]
mod tests {
    use tidelog_amqp::{message, record};

    use super::*;

    #[test]
    fn codec_and_core_use_the_same_names() {
        assert_eq!(
            record::SUBJECT_HEADER,
            tidelog_cluster::queue::filter::SUBJECT_HEADER
        );
        assert_eq!(record::PRIORITY_HEADER, tidelog_share::labels::PRIORITY_HEADER);
        assert_eq!(record::EXPIRES_AT_HEADER, tidelog_share::scan::EXPIRES_AT_HEADER);
        assert_eq!(
            record::UNVERIFIED_HEADER,
            tidelog_broker::service::publishing::UNVERIFIED_HEADER
        );
        assert_eq!(
            record::TRAIL_HEADER,
            tidelog_broker::service::publishing::TRAIL_HEADER
        );
        assert_eq!(message::REPLY_TO, routing::REPLY_TO);
    }

    #[test]
    fn missing_queue_gets_rabbitmqs_code_and_words() {
        let text = error_of(routing::Vhost::default().no_queue("x")).to_string();
        assert!(
            text.starts_with("NOT_FOUND - no queue 'x' in vhost '/'"),
            "{text}"
        );
    }
}
