//! The records of a body: JSON objects after each other, or in one array.

use std::ops::Range;

use axum::http::StatusCode;
use bytes::Bytes;
use serde::de::IgnoredAny;
use std::collections::BTreeMap;
use std::sync::OnceLock;
use tidelog_client::Record;
use tidelog_toolkit::record_input::JsonRecord;
use tidelog_toolkit::schemas::Encoder;

use crate::error::ApiError;

/// Maximum number of records in a body.
pub(super) const MAX_RECORDS: usize = 10_000;

/// The size by which encoding may exceed the body, in bytes. A schema's defaults add to a record.
const MAX_GROWTH_BYTES: usize = 256 * 1024;

/// A checked body. It keeps the records as text, because parsed headers take twenty times as much.
pub(super) struct Lines {
    body: Vec<u8>,
    records: Vec<Range<usize>>,
    pub(super) is_array: bool,
    pub(super) highest_partition: u32,
    /// True if a record has a message id.
    pub(super) has_ids: bool,
    /// True if a key or value is given as JSON, so that [`Self::encode`] must be called.
    pub(super) has_json: bool,
    /// The keys and values of such records, by the start of their text.
    encoded: OnceLock<BTreeMap<usize, [Option<Bytes>; 2]>>,
}

impl Lines {
    /// Checks all records before any is sent, so that a mistake publishes nothing.
    pub(super) fn check(mut body: Vec<u8>) -> Result<Self, ApiError> {
        body.shrink_to_fit();
        let text = body
            .strip_prefix(b"\xef\xbb\xbf")
            .unwrap_or(&body)
            .trim_ascii_start();
        let is_array = text.starts_with(b"[");
        let mut rest = text[usize::from(is_array)..].trim_ascii_start();
        let (mut records, mut highest_partition, mut has_ids) = (Vec::new(), 0, false);
        let mut has_json = false;
        let end: &[u8] = if is_array { b"]" } else { b"" };
        while rest.trim_ascii_end() != end {
            let number = records.len() + 1;
            let invalid =
                |why: &str| ApiError::invalid(format!("record {number}: {why}; nothing was published"));
            if number > MAX_RECORDS {
                let text = format!("a request may contain at most {MAX_RECORDS} records");
                return Err(invalid(&text).with_status(StatusCode::PAYLOAD_TOO_LARGE));
            }
            if is_array && number > 1 {
                let after = rest.strip_prefix(b",");
                rest = after
                    .ok_or_else(|| invalid("expected a comma or the end of the array"))?
                    .trim_ascii_start();
            }
            let (length, record) = first_record(rest).map_err(|why| invalid(&why))?;
            highest_partition = highest_partition.max(record.partition.unwrap_or(0));
            has_json |= record.needs_encoding();
            has_ids |= record.to("").id().is_some();
            let start = body.len() - rest.len();
            records.push(start..start + length);
            rest = rest[length..].trim_ascii_start();
        }
        if records.is_empty() {
            return Err(ApiError::invalid(
                r#"the request body contains no records; send an object such as {"value":"…"}"#,
            ));
        }
        Ok(Self {
            body,
            records,
            is_array,
            highest_partition,
            has_ids,
            has_json,
            encoded: OnceLock::new(),
        })
    }

    /// Encodes all records before any is sent. The result may take little more room than the body.
    pub(super) fn encode(&self, encoder: &Encoder) -> Result<(), ApiError> {
        let (mut all, mut room) = (BTreeMap::new(), self.body.len() + MAX_GROWTH_BYTES);
        for (index, text) in self.records.iter().enumerate() {
            let invalid =
                |why: &str| ApiError::invalid(format!("record {}: {why}; nothing was published", index + 1));
            let mut record = self.parse(text);
            if record.needs_encoding() {
                record.encode(encoder).map_err(|why| invalid(&why))?;
                let parts = [record.key, record.value];
                room = room
                    .checked_sub(parts.iter().flatten().map(Bytes::len).sum())
                    .ok_or_else(|| {
                        invalid("the encoded records are far larger than the body, so send fewer at a time")
                    })?;
                all.insert(text.start, parts);
            }
        }
        self.encoded.get_or_init(|| all);
        Ok(())
    }

    fn parse(&self, text: &Range<usize>) -> JsonRecord {
        let mut record =
            JsonRecord::parse(&self.body[text.clone()]).expect("the record was already validated");
        if let Some(parts) = self.encoded.get().and_then(|all| all.get(&text.start)) {
            [record.key, record.value] = parts.clone();
        }
        record
    }

    pub(super) const fn count(&self) -> usize {
        self.records.len()
    }

    pub(super) const fn size_bytes(&self) -> usize {
        self.body.len()
    }

    /// Returns the records from an index on: at least one, and about `max_bytes` of text.
    pub(super) fn records(&self, from: usize, max_bytes: usize, topic: &str) -> Vec<Record> {
        let end = self.records[from].start + max_bytes;
        let texts = self.records[from..].iter().take_while(|text| text.start < end);
        texts.map(|text| self.parse(text).to(topic)).collect()
    }
}

/// Returns the record at the start of `text`, and its length.
fn first_record(text: &[u8]) -> Result<(usize, JsonRecord), String> {
    if !text.starts_with(b"{") {
        return Err(r#"expected an object such as {"key":"ada","value":"paid"}"#.to_owned());
    }
    let mut values = serde_json::Deserializer::from_slice(text).into_iter::<IgnoredAny>();
    values.next().transpose().map_err(|error| error.to_string())?;
    let record = JsonRecord::parse(&text[..values.byte_offset()]).map_err(|error| error.why)?;
    if record.has_altered_header {
        return Err("a header name is not valid UTF-8".to_owned());
    }
    Ok((values.byte_offset(), record))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn values(body: &str) -> Option<Vec<Option<Bytes>>> {
        let lines = Lines::check(body.into()).ok()?;
        Some(
            lines
                .records(0, body.len(), "t")
                .into_iter()
                .map(|record| record.value)
                .collect(),
        )
    }

    #[test]
    fn body_is_a_series_or_an_array_of_objects() {
        for good in [
            "\u{feff}{\"value\":\"a\"}\r\n{\n\"value\": null\n}\n",
            " [ {\"value\":\"a\"} ,\n{} ]\n",
        ] {
            assert_eq!(values(good), Some(vec![Some("a".into()), None]), "{good}");
        }
        let nested = format!("{{\"value\":{}", "[".repeat(100_000));
        for bad in [
            "",
            "[]",
            "[",
            "[1]",
            "[{}",
            "[{},]",
            "[{}{}]",
            "[{}][{}]",
            "{},{}",
            "{} x",
            "{\"valeu\":\"a\"}",
            &nested,
        ] {
            assert_eq!(values(bad), None, "{bad:.20}");
        }
    }
}
