//! The JSON form of a record. Bytes are shown as text if they are valid UTF-8, and as base64
//! otherwise. A key or value that decodes by a schema is also shown as JSON, and so are the
//! properties of an AMQP message.

use base64::display::Base64Display;
use base64::engine::general_purpose::STANDARD;
use serde::Serialize;
use serde::ser::{SerializeMap, Serializer};
use tidelog_client::ConsumedRecord;
use tidelog_client::consumer::Headers;
use tidelog_client::queue::QueueRecord;

use crate::amqp::AmqpMessage;
use crate::schemas::JsonParts;

/// A record to show, borrowed from wherever it was read.
#[derive(Debug, Clone)]
pub struct ShownRecord<'a> {
    /// The topic's name, or its id if the name is unknown.
    pub topic: &'a str,
    pub partition: u32,
    pub offset: u64,
    /// Epoch of the leader that appended the record.
    pub leader_epoch: u32,
    /// Milliseconds since 1970.
    pub timestamp_ms: i64,
    pub key: Option<&'a [u8]>,
    pub value: Option<&'a [u8]>,
    /// The headers, in order.
    pub headers: Vec<ShownHeader<'a>>,
    pub json: &'a JsonParts,
}

/// A header to show.
#[derive(Debug, Clone)]
pub struct ShownHeader<'a> {
    /// The key. A faulty producer may have written arbitrary bytes here.
    pub key: &'a [u8],
    pub value: Option<&'a [u8]>,
}

/// Serializes like [`ShownRecord`], but takes no memory, however many headers the record has.
#[derive(Debug, Clone, Copy)]
pub struct WholeRecord<'a>(pub &'a ConsumedRecord, pub &'a JsonParts);

struct HeaderList<'a>(&'a Headers);

impl<'a> From<&'a ConsumedRecord> for ShownRecord<'a> {
    fn from(record: &'a ConsumedRecord) -> Self {
        Self {
            headers: shown_headers(&record.headers).collect(),
            ..Self::without_headers(record)
        }
    }
}

impl<'a> From<&'a QueueRecord> for ShownRecord<'a> {
    /// Queues do not report leader epochs, so the epoch is 0.
    fn from(record: &'a QueueRecord) -> Self {
        Self {
            topic: record.topic.as_str(),
            partition: record.partition,
            offset: record.offset,
            leader_epoch: 0,
            timestamp_ms: record.timestamp_ms,
            key: record.key.as_deref(),
            value: record.value.as_deref(),
            headers: shown_headers(&record.headers).collect(),
            json: JsonParts::NONE,
        }
    }
}

impl<'a> ShownRecord<'a> {
    /// Returns all of a record but its headers.
    pub fn without_headers(record: &'a ConsumedRecord) -> Self {
        Self {
            topic: record.topic.as_str(),
            partition: record.partition,
            offset: record.offset,
            leader_epoch: record.leader_epoch,
            timestamp_ms: record.timestamp_ms,
            key: record.key.as_deref(),
            value: record.value.as_deref(),
            headers: Vec::new(),
            json: JsonParts::NONE,
        }
    }

    #[must_use]
    pub fn with(self, json: &'a JsonParts) -> Self {
        Self { json, ..self }
    }

    /// Returns the key as people read it: as JSON if it decodes, or else its bytes.
    pub fn readable_key(&self) -> Option<&'a [u8]> {
        self.json.key_text().or(self.key)
    }

    /// Like [`Self::readable_key`], for the value.
    pub fn readable_value(&self) -> Option<&'a [u8]> {
        self.json.value_text().or(self.value)
    }

    pub fn amqp(&self) -> Option<AmqpMessage<'a>> {
        AmqpMessage::of(self.key, self.headers.iter().map(|one| (one.key, one.value)))
    }

    fn serialize_with<S: Serializer>(
        &self,
        (headers, amqp): (&impl Serialize, Option<AmqpMessage<'_>>),
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        map.serialize_entry("topic", self.topic)?;
        map.serialize_entry("partition", &self.partition)?;
        map.serialize_entry("offset", &self.offset)?;
        map.serialize_entry("timestamp", &self.timestamp_ms)?;
        entry(&mut map, KEY, self.key)?;
        entry(&mut map, VALUE, self.value)?;
        let key = (&self.json.key, "key_json", "key_schema_id");
        for (part, json, id) in [key, (&self.json.value, "value_json", "value_schema_id")] {
            if let Some(part) = part {
                map.serialize_entry(json, &part.json)?;
                map.serialize_entry(id, &part.schema_id)?;
            }
        }
        map.serialize_entry("headers", headers)?;
        if let Some(message) = amqp {
            map.serialize_entry("amqp", &message)?;
        }
        map.end()
    }
}

fn shown_headers(headers: &Headers) -> impl Iterator<Item = ShownHeader<'_>> {
    headers.iter().map(|header| ShownHeader {
        key: header.key,
        value: header.value,
    })
}

/// Writes a `name` entry with text or null, or a `name_base64` entry for bytes that are not UTF-8.
fn entry<M: SerializeMap>(
    map: &mut M,
    name: [&'static str; 2],
    bytes: Option<&[u8]>,
) -> Result<(), M::Error> {
    match bytes.map(|bytes| std::str::from_utf8(bytes).map_err(|_| bytes)) {
        None => map.serialize_entry(name[0], &None::<&str>),
        Some(Ok(text)) => map.serialize_entry(name[0], text),
        Some(Err(bytes)) => {
            map.serialize_entry(name[1], &format_args!("{}", Base64Display::new(bytes, &STANDARD)))
        }
    }
}

const KEY: [&str; 2] = ["key", "key_base64"];
const VALUE: [&str; 2] = ["value", "value_base64"];

impl Serialize for ShownRecord<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.serialize_with((&self.headers, self.amqp()), serializer)
    }
}

impl Serialize for WholeRecord<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        ShownRecord::without_headers(self.0).with(self.1).serialize_with(
            (&HeaderList(&self.0.headers), AmqpMessage::in_record(self.0)),
            serializer,
        )
    }
}

impl Serialize for HeaderList<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(shown_headers(self.0))
    }
}

impl Serialize for ShownHeader<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(Some(2))?;
        entry(&mut map, KEY, Some(self.key))?;
        entry(&mut map, VALUE, self.value)?;
        map.end()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds a record of topic `flights`, partition 3, offset 41.
    fn record<'a>(key: Option<&'a [u8]>, value: Option<&'a [u8]>) -> ShownRecord<'a> {
        ShownRecord {
            json: JsonParts::NONE,
            topic: "flights",
            partition: 3,
            offset: 41,
            leader_epoch: 2,
            timestamp_ms: 1_700_000_000_000,
            key,
            value,
            headers: Vec::new(),
        }
    }

    fn json(record: &ShownRecord<'_>) -> String {
        serde_json::to_string(record).unwrap()
    }

    #[test]
    fn text_is_text_and_null_is_null() {
        assert_eq!(
            json(&record(None, Some("né".as_bytes()))),
            r#"{"topic":"flights","partition":3,"offset":41,"timestamp":1700000000000,"key":null,"value":"né","headers":[]}"#
        );
        assert!(json(&record(Some(b""), None)).contains(r#""key":"","value":null"#));
    }

    #[test]
    fn non_utf8_bytes_use_base64_field() {
        let text = json(&record(Some(&[0xff, 0]), Some(&[0xc3])));
        assert!(
            text.contains(r#""key_base64":"/wA=","value_base64":"ww==""#),
            "{text}"
        );
        assert!(
            !text.contains(r#""key":"#) && !text.contains(r#""value":"#),
            "{text}"
        );
    }

    #[test]
    fn headers_keep_their_order_and_repeat() {
        let mut shown = record(None, None);
        shown.headers = vec![
            ShownHeader {
                key: b"b",
                value: Some(b"1"),
            },
            ShownHeader {
                key: b"a",
                value: None,
            },
            ShownHeader {
                key: b"b",
                value: Some(&[0xfe]),
            },
        ];
        let text = json(&shown);
        let expected = r#""headers":[{"key":"b","value":"1"},{"key":"a","value":null},{"key":"b","value_base64":"/g=="}]"#;
        assert!(text.contains(expected), "{text}");
    }
}
