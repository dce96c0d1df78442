//! Turns messages into records, and records into messages.
//!
//! The body is the value, and the routing key is the key. The last header has the properties as
//! they came, so a delivery encodes no table. Simple headers are stored once more as text, for the
//! readers of other protocols. If such a reader changes them in a copy, its values are delivered.
//!
//! A record of another protocol comes from the default exchange, with all its headers. Its routing
//! key is its key, else its subject, else the name of its queue.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::frame::Content;
use crate::limits::{MAX_NAME_BYTES, MAX_PLAIN_HEADERS};
use crate::message::{Message, ttl_ms};
use crate::properties::Properties;
use crate::table::{Table, Value};

pub const PROPERTIES_HEADER: &str = "amqp.properties";
/// Has the properties instead if a client of another protocol has written them with a `user-id`.
pub const UNVERIFIED_HEADER: &str = "amqp.unverified";
/// It is left out for the default exchange.
pub const EXCHANGE_HEADER: &str = "amqp.exchange";
/// Carries a record's key that is too long for a routing key, or is not UTF-8.
pub const KEY_HEADER: &str = "tidelog.key";
pub const SUBJECT_HEADER: &str = "tidelog.subject";
pub const PRIORITY_HEADER: &str = "tidelog.priority";
pub const EXPIRES_AT_HEADER: &str = "tidelog.expires-at";
pub const TRAIL_HEADER: &str = "__dlq.errors.trail";
/// Only brokers give a record such headers.
const RESERVED_PREFIXES: [&str; 2] = ["amqp.", "__dlq."];
/// Brokers set or rename these, so a difference from the properties is no reader's change.
const BROKERS_HEADERS: [&str; 4] = [
    SUBJECT_HEADER,
    PRIORITY_HEADER,
    EXPIRES_AT_HEADER,
    "tidelog.deliver-at",
];
const PERSISTENT: u8 = 2;

pub type Header = (String, Option<Bytes>);

/// The parts of a record that carry a message.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Record {
    pub key: Option<Bytes>,
    pub value: Option<Bytes>,
    pub headers: Vec<Header>,
}

impl Record {
    /// The message's expiration counts from `now_ms`, in milliseconds since 1970.
    pub fn of(message: Message, now_ms: i64) -> Self {
        let Message {
            exchange,
            routing_key,
            content,
            trail,
        } = message;
        let (key, properties) = (Bytes::from(routing_key), content.properties());
        let fields = properties.headers.unwrap_or_default().fields();
        let plain = fields.filter_map(|(name, value)| plain_header(&content.properties, name, value));
        let mut headers: Vec<Header> = plain
            .take(MAX_PLAIN_HEADERS)
            .map(|(name, value)| (name.to_owned(), value))
            .collect();
        let mut set = |name: &str, value: Bytes| {
            headers.retain(|(own, _)| own != name);
            headers.push((name.to_owned(), Some(value)));
        };
        if let Some(priority) = properties.priority.filter(|priority| *priority > 0) {
            set(PRIORITY_HEADER, priority.to_string().into());
        }
        if let Some(ms) = ttl_ms(&properties) {
            set(EXPIRES_AT_HEADER, now_ms.saturating_add(ms).to_string().into());
        }
        // By the default exchange the key is a queue's name, and that queue may filter by subject.
        let has_subject = || {
            properties
                .headers
                .is_some_and(|all| all.get(SUBJECT_HEADER).is_some())
        };
        if !exchange.is_empty() || !has_subject() {
            set(SUBJECT_HEADER, key.clone());
        }
        if !exchange.is_empty() {
            set(EXCHANGE_HEADER, exchange.into());
        }
        if !trail.is_empty() {
            set(TRAIL_HEADER, trail.into_string().into());
        }
        set(PROPERTIES_HEADER, content.properties);
        Self {
            key: Some(key),
            value: Some(content.body),
            headers,
        }
    }

    /// Returns the message that a consumer of `queue` gets. Any record has one.
    pub fn into_message(mut self, queue: &str) -> Message {
        self.drop_unverified_user();
        let name_in = |header: &str| self.find(header).and_then(|(_, value)| as_name(value));
        let key = self.key.as_deref().and_then(as_name);
        let odd_key = self.key.as_deref().filter(|_| key.is_none());
        let stored = self.find(PROPERTIES_HEADER);
        let stored = stored.and_then(|(at, bytes)| Some((at, bytes, Properties::parse(bytes)?)));
        let exchange = name_in(EXCHANGE_HEADER).filter(|_| stored.is_some());
        let properties = match stored {
            Some((at, bytes, properties))
                if odd_key.is_none() && self.is_unchanged(at, bytes, &properties) =>
            {
                bytes.clone()
            }
            Some((at, bytes, properties)) => {
                let (kept, others) = self.compare(at, bytes, &properties);
                extended(&properties, kept, others, odd_key)
            }
            None => {
                let properties = Properties {
                    delivery_mode: Some(PERSISTENT),
                    priority: name_in(PRIORITY_HEADER).and_then(|text| text.parse().ok()),
                    ..Properties::default()
                };
                extended(&properties, Table::default(), &self.headers, odd_key)
            }
        };
        let trail = self
            .find(TRAIL_HEADER)
            .and_then(|(_, value)| str::from_utf8(value).ok());
        Message {
            trail: trail.unwrap_or_default().into(),
            exchange: exchange.unwrap_or_default().to_owned(),
            routing_key: key
                .or_else(|| name_in(SUBJECT_HEADER))
                .unwrap_or(queue)
                .to_owned(),
            content: Content {
                properties,
                body: self.value.unwrap_or_default(),
            },
        }
    }

    fn drop_unverified_user(&mut self) {
        for (name, value) in self
            .headers
            .iter_mut()
            .filter(|(name, _)| name == UNVERIFIED_HEADER)
        {
            if let Some(properties) = value.as_deref().and_then(Properties::parse) {
                let user_id = None;
                *value = Some(
                    Properties {
                        user_id,
                        ..properties
                    }
                    .encode(),
                );
                PROPERTIES_HEADER.clone_into(name);
            }
        }
    }

    /// True if the headers are still those of the properties, which stand at `at`.
    fn is_unchanged(&self, at: usize, bytes: &Bytes, properties: &Properties<'_>) -> bool {
        let fields = properties.headers.unwrap_or_default().fields();
        let plain = fields.filter_map(|(name, value)| plain_header(bytes, name, value));
        let mut first = plain.take(MAX_PLAIN_HEADERS).filter(|(name, _)| is_readers(name));
        let mut present = self.headers.iter().filter(|(name, _)| is_readers(name));
        at + 1 == self.headers.len()
            && first.all(|(name, value)| present.next().is_some_and(|own| own.0 == name && own.1 == value))
            && present.next().is_none()
    }

    /// Returns the fields of the properties that still hold, and the new or changed headers.
    fn compare(&self, at: usize, bytes: &Bytes, properties: &Properties<'_>) -> (Table, Vec<&Header>) {
        let candidates = self
            .headers
            .iter()
            .enumerate()
            .filter(|(index, (name, _))| is_readers(name) || (*index > at && name != EXCHANGE_HEADER));
        // The last of two headers with one name counts.
        let mut others: BTreeMap<&[u8], _> = candidates
            .map(|(index, own)| (own.0.as_bytes(), (index, own)))
            .collect();
        let mut count = 0;
        let kept = properties.headers.unwrap_or_default().filtered(|name, value| {
            let first = plain_header(bytes, name, value).filter(|_| count < MAX_PLAIN_HEADERS);
            count += usize::from(first.is_some());
            match (others.get(name), first) {
                (Some((_, own)), Some((_, value))) if own.1 == value => others.remove(name).is_some(),
                (Some(_), _) => false,
                (None, first) => first.is_none_or(|(name, _)| !is_readers(name)),
            }
        });
        let mut others: Vec<_> = others.into_values().collect();
        others.sort_unstable_by_key(|(index, _)| *index);
        (kept, others.into_iter().map(|(_, own)| own).collect())
    }

    /// Returns the index and the value of the last header with this name.
    fn find(&self, name: &str) -> Option<(usize, &Bytes)> {
        let at = self.headers.iter().rposition(|(own, _)| own == name)?;
        Some((at, self.headers[at].1.as_ref()?))
    }
}

fn is_reserved(name: &str) -> bool {
    RESERVED_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
}

/// True if only a reader that copies a record changes this header.
fn is_readers(name: &str) -> bool {
    !is_reserved(name) && !BROKERS_HEADERS.contains(&name)
}

/// `value` must borrow from `properties`.
fn plain_header<'a>(
    properties: &Bytes,
    name: &'a [u8],
    value: Value<'_>,
) -> Option<(&'a str, Option<Bytes>)> {
    let name = str::from_utf8(name).ok().filter(|name| !is_reserved(name))?;
    let value = match value {
        Value::Text(bytes) | Value::Binary(bytes) => Some(properties.slice_ref(bytes)),
        Value::Bool(value) => Some(value.to_string().into()),
        Value::Integer(value) => Some(value.to_string().into()),
        Value::Timestamp(value) => Some(value.to_string().into()),
        Value::Float(value) => Some(format!("{value:?}").into()),
        Value::Double(value) => Some(format!("{value:?}").into()),
        Value::Decimal(places, digits) => Some(format!("{digits}e-{places}").into()),
        Value::Void => None,
        Value::Array(_) | Value::Table(_) => return None,
    };
    Some((name, value))
}

fn as_name(bytes: &[u8]) -> Option<&str> {
    str::from_utf8(bytes)
        .ok()
        .filter(|text| text.len() <= MAX_NAME_BYTES)
}

/// Encodes properties with a table, a record's headers, and a key that needs a header.
fn extended<'a>(
    properties: &Properties<'_>,
    mut table: Table,
    headers: impl IntoIterator<Item = &'a Header>,
    key: Option<&'a [u8]>,
) -> Bytes {
    let headers = headers
        .into_iter()
        .map(|(name, value)| (name.as_str(), value.as_deref()));
    for (name, value) in headers.chain(key.map(|key| (KEY_HEADER, Some(key)))) {
        let value = match value {
            Some(bytes) if str::from_utf8(bytes).is_ok() => Value::Text(bytes),
            Some(bytes) => Value::Binary(bytes),
            None => Value::Void,
        };
        table.push(name, value);
    }
    let headers = Some(table.view());
    Properties {
        headers,
        ..*properties
    }
    .encode()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::table::Table;

    fn header(name: &str, value: &'static [u8]) -> Header {
        (name.to_owned(), Some(Bytes::from_static(value)))
    }

    fn message() -> Message {
        let headers = Table::from_iter([
            ("tries", Value::Integer(3)),
            (EXCHANGE_HEADER, "forged".into()),
            ("__dlq.errors.ids", "forged".into()),
        ]);
        let properties = Properties {
            headers: Some(headers.view()),
            priority: Some(4),
            expiration: Some(b"50"),
            ..Properties::default()
        };
        Message {
            exchange: "shop".to_owned(),
            routing_key: "order.eu".to_owned(),
            trail: "a,b".into(),
            content: Content {
                properties: properties.encode(),
                body: "body".into(),
            },
        }
    }

    #[test]
    fn message_returns_exactly_and_forges_no_header() {
        let record = Record::of(message(), 1000);
        let expected = [
            header("tries", b"3"),
            header(PRIORITY_HEADER, b"4"),
            header(EXPIRES_AT_HEADER, b"1050"),
            header(SUBJECT_HEADER, b"order.eu"),
            header(EXCHANGE_HEADER, b"shop"),
            header(TRAIL_HEADER, b"a,b"),
            (PROPERTIES_HEADER.to_owned(), Some(message().content.properties)),
        ];
        assert_eq!(record.headers, expected);
        assert_eq!(record.into_message("jobs"), message());
    }

    #[test]
    fn headers_that_a_copy_has_gained_are_delivered() {
        let mut record = Record::of(message(), 0);
        record.headers.push(header("later", b"yes"));
        let content = record.into_message("jobs").content;
        let headers = content.properties().headers.unwrap();
        assert_eq!(headers.get("tries"), Some(Value::Integer(3)));
        assert_eq!(headers.get("later"), Some(Value::from("yes")));
    }

    #[test]
    fn headers_that_a_copy_has_changed_or_lost_are_delivered_so() {
        let delivered = |change: fn(&mut Vec<Header>)| {
            let mut record = Record::of(message(), 0);
            change(&mut record.headers);
            let content = record.into_message("jobs").content;
            content
                .properties()
                .headers
                .unwrap()
                .without(&[EXCHANGE_HEADER, "__dlq.errors.ids"])
        };
        let changed = Table::from_iter([("tries", Value::from("4"))]);
        assert_eq!(delivered(|all| all[0] = header("tries", b"4")), changed);
        assert_eq!(delivered(|all| all.push(header("tries", b"4"))), changed);
        assert_eq!(delivered(|all| drop(all.remove(0))), Table::default());
        let extended = Table::from_iter([("tries", Value::Integer(3)), ("first", "yes".into())]);
        assert_eq!(delivered(|all| all.insert(0, header("first", b"yes"))), extended);
    }

    #[test]
    fn foreign_record_keeps_its_key_and_headers() {
        let mut record = Record {
            key: Some("ada".into()),
            value: None,
            headers: vec![
                header("a", b"x"),
                ("a".to_owned(), None),
                header(PROPERTIES_HEADER, b"\xff"),
            ],
        };
        assert_eq!(record.clone().into_message("jobs").routing_key, "ada");
        record.key = Some(Bytes::from_static(b"\xfe"));
        let message = record.into_message("jobs");
        let expected = Table::from_iter([
            ("a", Value::from("x")),
            ("a", Value::Void),
            (PROPERTIES_HEADER, Value::Binary(b"\xff")),
            (KEY_HEADER, Value::Binary(b"\xfe")),
        ]);
        assert_eq!(message.content.properties().headers, Some(expected.view()));
        assert_eq!(message.routing_key, "jobs");
    }
}
