//! Turns messages into records, and records into messages.
//!
//! The body is the value, the group is the key, and each attribute is a header. So other protocols
//! read a message as it was sent. In the other direction, a record may have bytes that SQS cannot
//! carry: a value then comes in Base64, and a header as a binary attribute.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use tidelog_broker::service::queues::QueueRecord;
use tidelog_share::scan::DELIVER_AT_HEADER;
use tidelog_sqs::Error;
use tidelog_sqs::message::{MessageAttribute, MessageAttributes, TRACE_HEADER, is_text};
use tidelog_sqs::request::{NewMessage, Selection};
use tidelog_types::MESSAGE_ID_HEADER;

/// A JSON object with the types of the attributes that are no plain `String`.
const TYPES: &str = "sqs.types";
/// The header of the system attribute. No attribute of a sender may begin with `AWS.`.
pub(crate) const TRACE: &str = "AWS.TraceHeader";
/// The attribute that marks a body which is not the record's value itself.
const ENCODING: &str = "tidelog.encoding";
/// Begins the headers that a dead letter has gained.
const DEAD_LETTER_PREFIX: &str = "__dlq.";
/// The encoded properties of an AMQP message. Its text headers are plain headers too.
const AMQP_PROPERTIES: &str = "amqp.properties";
/// Maximum size of [`TYPES`] that is read, in bytes. The 100 attributes of SNS need less.
const MAX_TYPES_BYTES: usize = 80 * 1024;

/// Returns the message id by which a FIFO queue finds duplicates, within a group if that is given.
pub(crate) fn scoped_id(group: Option<&str>, deduplication_id: String) -> String {
    // Neither part can contain a space.
    match group {
        Some(group) => format!("{group} {deduplication_id}"),
        None => deduplication_id,
    }
}

/// Returns a message's record. `own` are headers that follow from the queue's attributes.
pub(crate) fn record_of(message: NewMessage, own: Vec<(&str, String)>) -> Result<QueueRecord, Error> {
    let mut record = as_sent(message, own)?;
    record.disown();
    Ok(record)
}

fn as_sent(mut message: NewMessage, own: Vec<(&str, String)>) -> Result<QueueRecord, Error> {
    let is_reserved = |name: &&String| {
        name.starts_with(DEAD_LETTER_PREFIX)
            || [TYPES, DELIVER_AT_HEADER].contains(&name.as_str())
            || own.iter().any(|(own, _)| own == name)
    };
    if let Some(name) = message.attributes.keys().find(is_reserved) {
        let text = format!("message attribute {name} can only be set by the broker; leave it out");
        return Err(Error::invalid(text));
    }
    let typed = message
        .attributes
        .iter()
        .filter(|(_, one)| one.data_type != "String");
    let types: BTreeMap<_, _> = typed.map(|(name, one)| (name, &one.data_type)).collect();
    let types = serde_json::to_vec(&types).ok().filter(|_| !types.is_empty());
    let trace = message.system_attributes.remove(TRACE_HEADER);
    let trace = trace.or(message.request_trace.map(MessageAttribute::text));
    let attributes = message
        .attributes
        .into_iter()
        .map(|(name, one)| (name, one.value));
    let headers = attributes
        .chain(types.map(|types| (TYPES.to_owned(), types)))
        .chain(trace.map(|trace| (TRACE.to_owned(), trace.value)))
        .chain(
            own.into_iter()
                .map(|(name, value)| (name.to_owned(), value.into_bytes())),
        );
    Ok(QueueRecord {
        key: message.group_id.map(Bytes::from),
        value: Some(message.body.into()),
        headers: headers.map(|(name, value)| (name, Some(value.into()))).collect(),
        ..QueueRecord::default()
    })
}

/// Returns these bytes if SQS can carry them as text.
pub(crate) fn as_text(bytes: &[u8]) -> Option<&str> {
    str::from_utf8(bytes).ok().filter(|text| is_text(text))
}

/// Returns a record's body, and the attributes that are asked for.
pub(crate) fn content_of(
    record: &QueueRecord,
    wanted: &Selection,
    is_fifo: bool,
) -> (String, MessageAttributes) {
    let types = record
        .header(TYPES)
        .filter(|types| types.len() <= MAX_TYPES_BYTES);
    let types: BTreeMap<String, String> = types
        .and_then(|types| serde_json::from_str(types).ok())
        .unwrap_or_default();
    let mut attributes = MessageAttributes::new();
    for (name, value) in &record.headers {
        // `All` returns what was sent as attributes. The broker's own headers must be named.
        let is_own = [TYPES, TRACE, DELIVER_AT_HEADER, AMQP_PROPERTIES].contains(&name.as_str())
            || name.starts_with(DEAD_LETTER_PREFIX)
            || (is_fifo && name == MESSAGE_ID_HEADER);
        let is_wanted = if is_own {
            wanted.names(name)
        } else {
            wanted.includes(name)
        };
        match value.as_ref().filter(|value| !value.is_empty()) {
            Some(value) if is_wanted && !name.is_empty() && is_text(name) => {
                attributes.insert(name.clone(), attribute(name, value, types.get(name)));
            }
            _ => drop(attributes.remove(name)),
        }
    }
    let (body, encoding) = match record.value.as_deref().map(|value| (value, as_text(value))) {
        Some((_, Some(text))) => return (text.to_owned(), attributes),
        Some((value, None)) => (STANDARD.encode(value), "base64"),
        None => (String::new(), "null"),
    };
    // It comes unasked, because the body would be misread without it.
    attributes.insert(ENCODING.to_owned(), MessageAttribute::text(encoding));
    (body, attributes)
}

/// Returns a header as an attribute. Any producer can claim a type, so the claim is checked.
fn attribute(name: &str, value: &[u8], claimed: Option<&String>) -> MessageAttribute {
    let mut attribute = MessageAttribute {
        data_type: claimed.cloned().unwrap_or_default(),
        value: value.to_vec(),
    };
    if claimed.is_none() || attribute.check(name).is_err() {
        let plain = as_text(value).map_or("Binary", |_| "String");
        plain.clone_into(&mut attribute.data_type);
    }
    attribute
}

#[cfg(test)]
mod tests {

    use super::*;

    fn content(record: &QueueRecord, wanted: &str) -> (String, Vec<(String, String)>) {
        let (body, attributes) = content_of(record, &Selection(vec![wanted.to_owned()]), false);
        (
            body,
            attributes
                .into_iter()
                .map(|(name, one)| (name, one.data_type))
                .collect(),
        )
    }

    #[test]
    fn attributes_keep_their_types_and_hide_the_brokers_headers() {
        let number = MessageAttribute {
            data_type: "Number.a,\"b".to_owned(),
            value: b"7".to_vec(),
        };
        let message = NewMessage {
            body: "body".to_owned(),
            attributes: [
                ("n".to_owned(), number),
                ("s".to_owned(), MessageAttribute::text("x")),
            ]
            .into(),
            ..NewMessage::default()
        };
        let record = record_of(message.clone(), vec![(DELIVER_AT_HEADER, "5".to_owned())]).unwrap();
        let all = content_of(&record, &Selection(vec!["All".to_owned()]), false);
        assert_eq!(all, (message.body, message.attributes));
        assert_eq!(
            content(&record, "tidelog.*").1,
            [(DELIVER_AT_HEADER.into(), "String".into())]
        );
    }

    #[test]
    fn amqp_properties_come_only_by_name_and_as_binary() {
        let record = QueueRecord {
            value: Some("body".into()),
            headers: vec![(
                AMQP_PROPERTIES.to_owned(),
                Some(Bytes::from_static(b"\x10\0\x02")),
            )],
            ..QueueRecord::default()
        };
        assert!(content(&record, "All").1.is_empty());
        assert_eq!(
            content(&record, AMQP_PROPERTIES).1,
            [(AMQP_PROPERTIES.into(), "Binary".into())]
        );
    }

    #[test]
    fn record_that_sqs_cannot_carry_is_encoded() {
        let headers = [
            (TYPES, Some(&br#"{"lie":"Number"}"#[..])),
            ("lie", Some(b"\xff")),
            ("null", None),
            ("\0", Some(b"x")),
        ];
        let mut record = QueueRecord {
            value: Some(Bytes::from_static(b"\0")),
            headers: headers
                .map(|(name, value)| (name.to_owned(), value.map(Bytes::from_static)))
                .into(),
            ..QueueRecord::default()
        };
        let encoding = (ENCODING.to_owned(), "String".to_owned());
        let lie = ("lie".to_owned(), "Binary".to_owned());
        assert_eq!(
            content(&record, "All"),
            ("AA==".to_owned(), vec![lie, encoding.clone()])
        );
        record.value = None;
        assert_eq!(content(&record, "other"), (String::new(), vec![encoding]));
    }
}
