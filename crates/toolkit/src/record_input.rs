//! Parses a record from JSON, either as printed by `tidelog consume -o json` or written by hand.

use std::fmt;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde::de::{Error, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;
use tidelog_client::admin::{RecordPart, SchemaFrame};
use tidelog_client::{Header, Record};

use crate::amqp::PROPERTIES_HEADER;
use crate::moment::{is_in_seconds, moment};
use crate::schemas::Encoder;
use crate::units::duration;

/// Maximum number of a record's headers. Each takes a hundred bytes of memory, but few in JSON.
const MAX_HEADERS: usize = 100_000;
/// The year 5138 in milliseconds since 1970. A larger number is meant in a smaller unit.
const MAX_TIMESTAMP_MS: i64 = 100_000_000_000_000;

/// Error for input that is not a valid record.
#[derive(Debug)]
pub struct InvalidRecord {
    pub why: String,
    /// Number of lines between the record's first line and the line with the error.
    pub after: u64,
}

impl<T: Into<String>> From<T> for InvalidRecord {
    fn from(why: T) -> Self {
        Self {
            why: why.into(),
            after: 0,
        }
    }
}

/// A record parsed from JSON. The fields `topic` and `offset` are accepted but not used for
/// producing.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct JsonRecord {
    pub partition: Option<u32>,
    pub timestamp_ms: Option<i64>,
    pub key: Option<Bytes>,
    pub value: Option<Bytes>,
    /// JSON for [`Self::encode`]. It is `None` if the bytes are given too, so that copies stay
    /// exact.
    pub key_json: Option<String>,
    pub value_json: Option<String>,
    pub headers: Vec<Header>,
    /// True if a header's name was not UTF-8. Its invalid bytes became U+FFFD, as in Kafka's Java
    /// client, because a producer takes only text.
    pub has_altered_header: bool,
}

/// The fields of a JSON input record. Unknown fields are an error, because otherwise a misspelt
/// "value" would turn every record into a tombstone.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Line {
    #[serde(default)]
    partition: Option<u32>,
    #[serde(default)]
    timestamp: Option<Timestamp>,
    #[serde(default)]
    key: Option<Text>,
    #[serde(default)]
    key_base64: Option<String>,
    #[serde(default)]
    value: Option<Text>,
    #[serde(default)]
    value_base64: Option<String>,
    #[serde(default)]
    key_json: Option<Box<RawValue>>,
    #[serde(default)]
    value_json: Option<Box<RawValue>>,
    #[serde(default, rename = "key_schema_id")]
    _key_schema_id: IgnoredAny,
    #[serde(default, rename = "value_schema_id")]
    _value_schema_id: IgnoredAny,
    #[serde(default)]
    headers: Option<Headers>,
    /// It only explains the header with the encoded properties.
    #[serde(default)]
    amqp: Option<IgnoredAny>,
    #[serde(default)]
    delay: Option<String>,
    #[serde(default, rename = "topic")]
    _topic: IgnoredAny,
    #[serde(default)]
    offset: Option<IgnoredAny>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct LineHeader {
    #[serde(default)]
    key: Option<String>,
    #[serde(default)]
    key_base64: Option<String>,
    #[serde(default)]
    value: Option<Text>,
    #[serde(default)]
    value_base64: Option<String>,
}

/// The contents of a string, or any other JSON exactly as it is written.
struct Text(String);

impl<'de> Deserialize<'de> for Text {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let json = <&RawValue>::deserialize(deserializer)?.get();
        if !json.starts_with('"') {
            return Ok(Self(json.to_owned()));
        }
        let text = serde_json::from_str(json).map_err(|error| D::Error::custom(misread(&error).why))?;
        Ok(Self(text))
    }
}

/// A timestamp given as a number or as a string.
struct Timestamp {
    ms: i64,
    is_number: bool,
}

impl<'de> Deserialize<'de> for Timestamp {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Any;

        impl Visitor<'_> for Any {
            type Value = Timestamp;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("milliseconds since 1970, or a time such as \"2026-11-30T14:00Z\"")
            }

            fn visit_i64<E>(self, ms: i64) -> Result<Timestamp, E> {
                Ok(Timestamp { ms, is_number: true })
            }

            fn visit_u64<E: Error>(self, ms: u64) -> Result<Timestamp, E> {
                self.visit_i64(i64::try_from(ms).map_err(E::custom)?)
            }

            fn visit_str<E: Error>(self, text: &str) -> Result<Timestamp, E> {
                let ms = moment(text).map_err(E::custom)?;
                Ok(Timestamp { ms, is_number: false })
            }
        }

        deserializer.deserialize_any(Any)
    }
}

/// Headers as a list of objects, or as one object.
#[derive(Default)]
struct Headers(Vec<LineHeader>);

impl Headers {
    fn push<E: Error>(&mut self, header: LineHeader) -> Result<(), E> {
        if self.0.len() == MAX_HEADERS {
            return Err(E::custom(format!(
                "the record has more than {MAX_HEADERS} headers"
            )));
        }
        self.0.push(header);
        Ok(())
    }
}

impl<'de> Deserialize<'de> for Headers {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Any;

        impl<'de> Visitor<'de> for Any {
            type Value = Headers;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("headers, as [{\"key\":\"a\",\"value\":\"1\"}] or as {\"a\":\"1\"}")
            }

            fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Headers, A::Error> {
                let mut headers = Headers::default();
                while let Some(header) = list.next_element()? {
                    headers.push(header)?;
                }
                Ok(headers)
            }

            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Headers, A::Error> {
                let mut headers = Headers::default();
                while let Some((key, value)) = map.next_entry()? {
                    headers.push(LineHeader {
                        key: Some(key),
                        key_base64: None,
                        value,
                        value_base64: None,
                    })?;
                }
                Ok(headers)
            }
        }

        deserializer.deserialize_any(Any)
    }
}

/// Converts a JSON parse error into an `InvalidRecord`, with the line number relative to the start
/// of the record.
fn misread(error: &serde_json::Error) -> InvalidRecord {
    let text = error.to_string();
    let place = format!(" at line {} column {}", error.line(), error.column());
    InvalidRecord {
        why: text.strip_suffix(&place).unwrap_or(&text).to_owned(),
        // Report an unterminated value at its first line.
        after: if error.is_eof() {
            0
        } else {
            error.line().saturating_sub(1) as u64
        },
    }
}

impl Line {
    /// Returns the timestamp in milliseconds since 1970. A number that looks like seconds is
    /// rejected, because many programs write seconds, and as milliseconds it would be a date in
    /// January 1970. So is one in microseconds, which retention would never reach. The exception is
    /// a record with an `offset` field, which shows that it was copied from a log.
    fn timestamp_ms(&self) -> Result<Option<i64>, String> {
        let Some(Timestamp { ms, is_number }) = self.timestamp else {
            return Ok(None);
        };
        if is_number && is_in_seconds(ms) && self.offset.is_none() {
            return Err(format!(
                "timestamp {ms} seems to be in seconds; use milliseconds since 1970, such as {ms}000"
            ));
        }
        if is_number && ms >= MAX_TIMESTAMP_MS && self.offset.is_none() {
            return Err(format!(
                "timestamp {ms} seems to be in microseconds or nanoseconds; use milliseconds since 1970"
            ));
        }
        Ok(Some(ms))
    }
}

impl JsonRecord {
    /// Turns the parts that are given as JSON into bytes.
    pub fn encode(&mut self, encoder: &Encoder) -> Result<(), String> {
        if let Some(json) = self.key_json.take() {
            self.key = Some(encoder.encode_json(RecordPart::Key, &json)?);
        }
        if let Some(json) = self.value_json.take() {
            self.value = Some(encoder.encode_json(RecordPart::Value, &json)?);
        }
        Ok(())
    }

    pub const fn needs_encoding(&self) -> bool {
        self.key_json.is_some() || self.value_json.is_some()
    }

    /// Returns the record for a topic.
    pub fn to(self, topic: &str) -> Record {
        Record {
            partition: self.partition,
            key: self.key,
            value: self.value,
            headers: self.headers,
            timestamp_ms: self.timestamp_ms,
            ..Record::to(topic)
        }
    }

    /// Parses one JSON value.
    pub fn parse(line: &[u8]) -> Result<Self, InvalidRecord> {
        let line: Line = serde_json::from_slice(line).map_err(|error| misread(&error))?;
        let timestamp_ms = line.timestamp_ms()?;
        let mut has_altered_header = false;
        let header = |header: LineHeader| {
            let name = bytes("a header's key", header.key.map(Text), header.key_base64)?;
            let name = name.ok_or("a header has no key")?;
            has_altered_header |= std::str::from_utf8(&name).is_err();
            Ok(Header {
                value: bytes("a header's value", header.value, header.value_base64)?,
                key: String::from_utf8_lossy(&name).into_owned(),
            })
        };
        let key = bytes("key", line.key, line.key_base64)?;
        let value = bytes("value", line.value, line.value_base64)?;
        let text = |json: Box<RawValue>| json.get().to_owned();
        let mut record = Self {
            partition: line.partition,
            timestamp_ms,
            key_json: line.key_json.filter(|_| key.is_none()).map(text),
            value_json: line.value_json.filter(|_| value.is_none()).map(text),
            key,
            value,
            headers: line
                .headers
                .unwrap_or_default()
                .0
                .into_iter()
                .map(header)
                .collect::<Result<_, String>>()?,
            has_altered_header,
        };
        if line.amqp.is_some() && record.headers.iter().all(|one| one.key != PROPERTIES_HEADER) {
            return Err("the field amqp cannot set properties; publish the message to an exchange".into());
        }
        if let Some(delay) = &line.delay {
            let delay = duration(delay).map_err(|why| format!("delay: {why}"))?;
            let delay_ms = i64::try_from(delay.as_millis()).unwrap_or(i64::MAX);
            let at_ms = jiff::Timestamp::now().as_millisecond().saturating_add(delay_ms);
            let added = Record::to("").deliver_at_ms(at_ms).headers;
            record
                .headers
                .retain(|header| added.iter().all(|new| new.key != header.key));
            record.headers.extend(added);
        }
        // Such a header would win over the id that encoding puts before the bytes.
        for (part, json) in [
            (RecordPart::Key, &record.key_json),
            (RecordPart::Value, &record.value_json),
        ] {
            record
                .headers
                .retain(|header| json.is_none() || header.key != SchemaFrame::header_name(part));
        }
        Ok(record)
    }
}

/// Decodes a field that is given as text, as base64, or as null.
fn bytes(what: &str, text: Option<Text>, base64: Option<String>) -> Result<Option<Bytes>, String> {
    match (text, base64) {
        (Some(_), Some(_)) => Err(format!(
            "{what} is given both as text and as base64; use only one form"
        )),
        (Some(Text(text)), None) => Ok(Some(text.into())),
        (None, Some(base64)) => {
            let bytes = STANDARD.decode(base64).map_err(|_| {
                format!(
                    "{what} is not valid base64; use only A-Z, a-z, 0-9, + and /, padded with = to a \
                     multiple of 4 characters"
                )
            })?;
            Ok(Some(bytes.into()))
        }
        (None, None) => Ok(None),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::record_output::{ShownHeader, ShownRecord};

    type OptionalBytes = Option<Vec<u8>>;

    fn given() -> impl Strategy<Value = OptionalBytes> {
        proptest::option::of(proptest::collection::vec(any::<u8>(), 0..20))
    }

    #[test]
    fn delay_becomes_the_time_of_delivery() {
        let earliest_ms = jiff::Timestamp::now().as_millisecond() + 60_000;
        let read = JsonRecord::parse(br#"{"delay":"1m","headers":{"tidelog.deliver-at":"1"}}"#).unwrap();
        assert_eq!(read.headers.len(), 1);
        let at_ms: i64 = serde_json::from_slice(read.headers[0].value.as_deref().unwrap()).unwrap();
        assert!(at_ms >= earliest_ms);
        assert!(JsonRecord::parse(br#"{"delay":"soon"}"#).is_err());
    }

    proptest! {
        #[test]
        fn printed_record_round_trips(
            key in given(),
            value in given(),
            headers in proptest::collection::vec((".{0,8}", given()), 0..3),
            timestamp_ms in any::<i64>(),
            partition in any::<u32>(),
        ) {
            let shown = ShownRecord { json: crate::schemas::JsonParts::NONE,
                topic: "flights",
                partition,
                offset: 41,
                leader_epoch: 2,
                timestamp_ms,
                key: key.as_deref(),
                value: value.as_deref(),
                headers: headers
                    .iter()
                    .map(|(key, value)| ShownHeader { key: key.as_bytes(), value: value.as_deref() })
                    .collect(),
            };
            let line = serde_json::to_vec(&shown).unwrap();
            let read = JsonRecord::parse(&line).unwrap();
            let expected = JsonRecord { key_json: None, value_json: None,
                partition: Some(partition),
                timestamp_ms: Some(timestamp_ms),
                key: key.map(Bytes::from),
                value: value.map(Bytes::from),
                headers: headers
                    .into_iter()
                    .map(|(key, value)| Header { key, value: value.map(Bytes::from) })
                    .collect(),
                has_altered_header: false,
            };
            prop_assert_eq!(read, expected);
        }
    }

    #[test]
    fn everything_may_be_left_out() {
        assert_eq!(JsonRecord::parse(b"{}").unwrap(), JsonRecord::default());
        let read = JsonRecord::parse(br#"{"value":"v"}"#).unwrap();
        assert_eq!((read.value, read.partition), (Some("v".into()), None));
    }

    #[test]
    fn headers_accept_object_and_timestamp_accepts_string() {
        let read = |line: &str| JsonRecord::parse(line.as_bytes()).unwrap();
        let list = r#"{"headers":[{"key":"b","value":"2"},{"key":"a"}]}"#;
        assert_eq!(read(r#"{"headers":{"b":"2","a":null}}"#), read(list));
        let stamped = read(r#"{"timestamp":"2026-11-30T15:00:00+01:00"}"#);
        assert_eq!(stamped.timestamp_ms, Some(1_796_047_200_000));
        // The output of `consume` is accepted unchanged.
        let copied = read(r#"{"offset":4,"timestamp":1796047200}"#);
        assert_eq!(copied.timestamp_ms, Some(1_796_047_200));
    }

    #[test]
    fn json_other_than_a_string_is_kept_as_written() {
        let line = br#"{"key":7,"value":{"b": 19.90,"a":9007199254740993},"headers":null}"#;
        let read = JsonRecord::parse(line).unwrap();
        assert_eq!(read.key.unwrap(), "7");
        assert_eq!(read.value.unwrap(), r#"{"b": 19.90,"a":9007199254740993}"#);
    }

    #[test]
    fn header_name_that_is_no_text_is_marked() {
        let read = JsonRecord::parse(br#"{"headers":[{"key_base64":"Yf8=","value":1}]}"#).unwrap();
        assert_eq!(
            (read.headers[0].key.as_str(), read.has_altered_header),
            ("a\u{fffd}", true)
        );
    }

    #[test]
    fn parse_error_reports_its_line() {
        let error = JsonRecord::parse(b"{\n\"value\":\n?}").unwrap_err();
        assert_eq!(error.after, 2);
    }

    #[test]
    fn invalid_record_is_refused_with_reason() {
        for (line, why) in [
            (r#"{"valeu":"v"}"#, "valeu"),
            (r#"{"value":"v","value_base64":"dg=="}"#, "text and as base64"),
            (r#"{"key_base64":"?"}"#, "not valid base64"),
            (r#"{"value":"\ud83d"}"#, "escape"),
            (r#"{"timestamp":1796047200000000}"#, "microseconds"),
            (r#"{"timestamp":1796047200}"#, "1796047200000"),
            (r#"{"timestamp":1796047200.5}"#, "milliseconds"),
            (r#"{"timestamp":"yesterday"}"#, "not a valid time"),
            (r#"{"headers":"a=1"}"#, r#"{"a":"1"}"#),
            (r#"{"headers":[{"value":"v"}]}"#, "key"),
            ("plain", "expected"),
            ("", "EOF"),
        ] {
            let error = JsonRecord::parse(line.as_bytes()).unwrap_err();
            assert!(error.why.contains(why), "{line}: {error:?}");
            assert!(!error.why.contains("line 1"), "{error:?}");
        }
    }
}
