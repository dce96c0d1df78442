//! Turns lines of the input into records.

use bytes::Bytes;
use clap::builder::NonEmptyStringValueParser;
use clap::{Args, ValueEnum};
use tidelog_client::admin::RecordPart;
use tidelog_client::{Header, Record};

use tidelog_toolkit::moment::coming_moment;
use tidelog_toolkit::record_input::JsonRecord;
use tidelog_toolkit::schemas::Encoder;

use super::line::InvalidRecord;
use super::lines::Framing;
use crate::args::{is_in_seconds, moment};
use crate::escape::unescape;

/// Flags that control how the input is parsed.
#[derive(Debug, Args)]
pub(super) struct InputFlags {
    /// Format of the input lines
    #[arg(short, long, value_enum, value_name = "FORMAT", default_value_t)]
    input: InputFormat,
    /// Send each file, or all of standard input, as the value of one record
    #[arg(long, conflicts_with_all = ["input", "key_delimiter", "header_delimiter"])]
    pub(super) whole_file: bool,
    /// Key for records that have no key
    #[arg(short, long, value_name = "KEY", conflicts_with = "key_delimiter")]
    key: Option<String>,
    /// Delimiter between key and value, e.g. '\t' or ':'; a line without it has no key
    #[arg(short = 'K', long, value_name = "TEXT", value_parser = delimiter, conflicts_with = "input")]
    pub(super) key_delimiter: Option<Bytes>,
    /// Delimiter between the headers and the rest of a line, e.g. '\t'; headers are
    /// KEY=VALUE,KEY=VALUE and may be empty
    #[arg(long, value_name = "TEXT", value_parser = delimiter, conflicts_with = "input")]
    header_delimiter: Option<Bytes>,
    /// Header to add to every record; repeatable
    #[arg(short = 'H', long, value_name = "KEY=VALUE", value_parser = header)]
    header: Vec<Header>,
    /// Send empty values as null (tombstones), which deletes the key in a compacted topic
    #[arg(short = 'Z', long)]
    tombstone: bool,
    /// Send keys and values that equal this text as null
    #[arg(long, value_name = "TEXT", value_parser = delimiter, conflicts_with = "input")]
    null_marker: Option<Bytes>,
    /// Partition to produce to; overrides the partition from a JSON line or from the key
    #[arg(short, long, value_name = "N")]
    pub(super) partition: Option<u32>,
    /// Timestamp for all records, overriding the input and the current time: milliseconds since
    /// 1970, @2026-11-30T14:00Z, @2026-11-30, or -1h for one hour ago
    #[arg(long, value_name = "TIME", allow_hyphen_values = true, value_parser = timestamp)]
    timestamp: Option<i64>,
    /// Time before which queues do not deliver the records: +10m from the command's start, or
    /// @2026-11-30T14:00Z
    #[arg(long, visible_alias = "delay", value_name = "TIME", allow_hyphen_values = true, value_parser = coming_moment)]
    deliver_at: Option<i64>,
    /// Time at which queues make the records dead letters if they still wait, written like
    /// --deliver-at
    #[arg(long, value_name = "TIME", allow_hyphen_values = true, value_parser = coming_moment)]
    expires_at: Option<i64>,
    /// Priority from 0 to 255; queues with a --max-priority deliver higher ones first
    #[arg(long, value_name = "N")]
    priority: Option<u8>,
    /// Message id of a single record, which is checked as with --id-header
    #[arg(long, conflicts_with = "id_header", value_parser = NonEmptyStringValueParser::new())]
    pub(super) id: Option<String>,
    /// Header that holds each record's message id. A record is left out if its id was stored within
    /// the topic's message.id.window.ms
    #[arg(long, value_name = "NAME")]
    id_header: Option<String>,
}

/// The format of the input lines.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
pub(super) enum InputFormat {
    /// Each line is a record's value, or its headers, key and value if delimiters are given
    #[default]
    Text,
    /// Objects as printed by `consume -o json`: {partition, timestamp, key, value, headers}, with
    /// `key_base64` and `value_base64` for binary data, and `key_json` and `value_json` for data
    /// that the topic's schemas encode. All fields are optional. Objects may span lines, or be in
    /// one array
    Json,
}

impl InputFlags {
    pub(super) fn is_json(&self) -> bool {
        self.input == InputFormat::Json
    }

    /// True if brokers check the records' message ids.
    pub(super) fn has_ids(&self) -> bool {
        self.id.is_some() || self.id_header.is_some()
    }

    /// Returns how the input is split into records.
    pub(super) fn framing(&self) -> Framing {
        match self.input {
            _ if self.whole_file => Framing::Whole,
            InputFormat::Text => Framing::Lines,
            InputFormat::Json => Framing::Values,
        }
    }

    /// Parses a line into a record. Returns `None` for a blank line where JSON is expected.
    pub(super) fn record(
        &self,
        topic: &str,
        line: Bytes,
        encoder: &Encoder,
    ) -> Result<Option<Record>, InvalidRecord> {
        let is_blank = line.iter().all(u8::is_ascii_whitespace);
        let mut record = match self.input {
            InputFormat::Json if is_blank => return Ok(None),
            InputFormat::Json => of_json(topic, &line, encoder)?,
            InputFormat::Text => self.of_text(topic, line)?,
        };
        record.headers.extend(self.header.iter().cloned());
        let is_key_text = record.key.is_none() || !self.is_json();
        record.key = record.key.or_else(|| self.key.clone().map(Bytes::from));
        if self.tombstone && record.value.as_ref().is_some_and(Bytes::is_empty) {
            record.value = None;
        }
        if let Some(text) = record.key.take_if(|_| is_key_text) {
            record.key = Some(encoder.encode_text(RecordPart::Key, text)?);
        }
        if let Some(text) = record.value.take_if(|_| !self.is_json()) {
            record.value = match encoder.encode_text(RecordPart::Value, text) {
                Err(_) if is_blank && !self.whole_file => return Ok(None),
                value => Some(value?),
            };
        }
        record.partition = self.partition.or(record.partition);
        record.timestamp_ms = self.timestamp.or(record.timestamp_ms);
        if let Some(name) = &self.id_header {
            record = with_id(record, name)?;
        }
        if let Some(id) = &self.id {
            record = record.message_id(id.clone());
        }
        let record = self.priority.into_iter().fold(record, Record::priority);
        let record = self.deliver_at.into_iter().fold(record, Record::deliver_at_ms);
        Ok(Some(
            self.expires_at.into_iter().fold(record, Record::expires_at_ms),
        ))
    }

    fn of_text(&self, topic: &str, line: Bytes) -> Result<Record, String> {
        let mut record = Record::to(topic);
        let mut rest = line;
        if let Some(delimiter) = &self.header_delimiter {
            let (headers, after) = split(rest, delimiter);
            let headers = headers
                .ok_or("the header delimiter is missing; every line needs it, even a line without headers")?;
            record.headers = list_of_headers(&headers)?;
            rest = after;
        }
        if let Some(delimiter) = &self.key_delimiter {
            (record.key, rest) = split(rest, delimiter);
        }
        record.value = Some(rest);
        if let Some(marker) = &self.null_marker {
            record.key = record.key.filter(|key| key != marker);
            record.value = record.value.filter(|value| value != marker);
        }
        Ok(record)
    }
}

/// Makes the value of the header `name` the record's message id.
fn with_id(record: Record, name: &str) -> Result<Record, String> {
    let header = record.headers.iter().rfind(|header| header.key == name);
    let id = header
        .and_then(|header| header.value.clone())
        .filter(|id| !id.is_empty());
    let id = id.ok_or_else(|| format!("its header {name} is missing or empty, but --id-header needs it; in JSON it is \"headers\":{{\"{name}\":\"…\"}}"))?;
    Ok(if record.id() == Some(&id) {
        record
    } else {
        record.message_id(id)
    })
}

fn of_json(topic: &str, line: &[u8], encoder: &Encoder) -> Result<Record, InvalidRecord> {
    static NOTICE: std::sync::Once = std::sync::Once::new();
    let mut record = JsonRecord::parse(line)?;
    record.encode(encoder)?;
    if record.has_altered_header {
        NOTICE.call_once(|| {
            crate::report!(
                "tidelog: a header name is not valid UTF-8; its invalid bytes are replaced with U+FFFD"
            );
        });
    }
    Ok(record.to(topic))
}

/// Splits a line at the first delimiter. Without a delimiter, the whole line is the second part.
fn split(line: Bytes, delimiter: &[u8]) -> (Option<Bytes>, Bytes) {
    match line
        .windows(delimiter.len())
        .position(|window| window == delimiter)
    {
        Some(at) => (Some(line.slice(..at)), line.slice(at + delimiter.len()..)),
        None => (None, line),
    }
}

fn list_of_headers(text: &Bytes) -> Result<Vec<Header>, String> {
    let text = std::str::from_utf8(text).map_err(|_| "the headers are not valid UTF-8")?;
    text.split(',')
        .filter(|one| !one.is_empty())
        .map(header)
        .collect()
}

fn delimiter(text: &str) -> Result<Bytes, String> {
    let bytes = unescape(text)?;
    if bytes.is_empty() {
        return Err("the delimiter must not be empty".to_owned());
    }
    Ok(bytes.into())
}

/// Parses a timestamp. A plain number is milliseconds since 1970, and anything else uses the common
/// time syntax.
fn timestamp(text: &str) -> Result<i64, String> {
    match text.parse() {
        Ok(number) if is_in_seconds(number) => Err(format!(
            "timestamp {number} would be a time in 1970, because the unit is milliseconds; use @{number} \
             for seconds"
        )),
        Ok(number) => Ok(number),
        Err(_) => moment(text),
    }
}

/// Parses a header of the form KEY=VALUE. A key without `=` has a null value, as in the output of
/// `%h`.
fn header(text: &str) -> Result<Header, String> {
    let (key, value) = match text.split_once('=') {
        Some((key, value)) => (key, Some(Bytes::from(value.to_owned()))),
        None => (text, None),
    };
    if key.is_empty() {
        return Err(format!("{text:?} is not in the form KEY=VALUE"));
    }
    Ok(Header {
        key: key.to_owned(),
        value,
    })
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        flags: InputFlags,
    }

    fn record(words: &[&str], line: &'static str) -> Record {
        let parsed = Line::try_parse_from([&["tidelog"], words].concat()).unwrap();
        parsed
            .flags
            .record("t", line.into(), &Encoder::default())
            .unwrap()
            .unwrap()
    }

    fn refused(words: &[&str], line: &'static str) -> String {
        let parsed = Line::try_parse_from([&["tidelog"], words].concat()).unwrap();
        parsed
            .flags
            .record("t", line.into(), &Encoder::default())
            .unwrap_err()
            .why
    }

    fn key_and_value(words: &[&str], line: &'static str) -> (Option<Bytes>, Option<Bytes>) {
        let record = record(words, line);
        (record.key, record.value)
    }

    #[test]
    fn a_line_is_split_at_the_first_delimiter() {
        let split = |line, by| key_and_value(&["-K", by], line);
        assert_eq!(split("k:v:w", ":"), (Some("k".into()), Some("v:w".into())));
        assert_eq!(split(":v", ":"), (Some("".into()), Some("v".into())));
        assert_eq!(split("no key", "::"), (None, Some("no key".into())));
        assert_eq!(split("k::v", "::"), (Some("k".into()), Some("v".into())));
        assert_eq!(split("k\tv", r"\t"), (Some("k".into()), Some("v".into())));
    }

    #[test]
    fn a_delimiter_has_escapes_and_is_not_empty() {
        assert_eq!(delimiter(r"\t").unwrap(), "\t");
        assert!(delimiter("").is_err() && delimiter(r"\q").is_err());
    }

    #[test]
    fn header_has_key_and_optional_value() {
        let is = |text, key: &str, value: Option<&'static str>| {
            let header = header(text).unwrap();
            assert_eq!((header.key.as_str(), header.value), (key, value.map(Bytes::from)));
        };
        is("a=b=c", "a", Some("b=c"));
        is("a=", "a", Some(""));
        is("a", "a", None);
        assert!(header("=b").is_err());
    }

    #[test]
    fn line_headers_precede_key_and_value() {
        let words = ["--header-delimiter", r"\t", "-K", r"\t", "-H", "all=1"];
        let read = record(&words, "a=1,b\tk\tv");
        let keys: Vec<&str> = read.headers.iter().map(|header| header.key.as_str()).collect();
        assert_eq!(keys, ["a", "b", "all"]);
        assert_eq!((read.key, read.value), (Some("k".into()), Some("v".into())));
        assert_eq!(record(&words, "\tk\tv").headers.len(), 1);
        assert!(refused(&words, "no delimiter").contains("header delimiter"));
        assert!(refused(&words, "=1\tk\tv").contains("KEY=VALUE"));
    }

    #[test]
    fn null_needs_tombstone_flag_or_marker() {
        assert_eq!(key_and_value(&["-K", ":"], "k:").1, Some("".into()));
        assert_eq!(key_and_value(&["-K", ":", "-Z"], "k:"), (Some("k".into()), None));
        let marked = ["-K", ":", "--null-marker", "NULL"];
        assert_eq!(key_and_value(&marked, "k:NULL"), (Some("k".into()), None));
        assert_eq!(key_and_value(&marked, "NULL:v"), (None, Some("v".into())));
        assert_eq!(key_and_value(&marked, "k:NULLS").1, Some("NULLS".into()));
    }

    #[test]
    fn flags_override_line_except_its_key() {
        let line =
            r#"{"partition":1,"timestamp":5,"key":"k","value":"v","headers":[{"key":"a","value":"1"}]}"#;
        let read = record(&["-i", "json"], line);
        assert_eq!((read.partition, read.timestamp_ms), (Some(1), Some(5)));
        let words = [
            "-i",
            "json",
            "-p",
            "2",
            "--timestamp",
            "9",
            "-k",
            "other",
            "-H",
            "b=2",
        ];
        let read = record(&words, line);
        assert_eq!((read.partition, read.timestamp_ms), (Some(2), Some(9)));
        assert_eq!((read.key, read.headers.len()), (Some("k".into()), 2));
    }

    #[test]
    fn timestamp_accepts_milliseconds_or_moment() {
        let stamped = |text| record(&["--timestamp", text], "v").timestamp_ms;
        for written in ["1796047200000", "@1796047200000", "@2026-11-30T14:00Z"] {
            assert_eq!(stamped(written), Some(1_796_047_200_000), "{written}");
        }
        assert_eq!(stamped("@1796047200"), Some(1_796_047_200_000));
        assert!(timestamp("1796047200").unwrap_err().contains("@1796047200"));
        assert_eq!(stamped("-5"), Some(-5));
        assert!(stamped("-1h") < stamped("-1m"));
    }

    #[test]
    fn blank_json_line_skipped_and_malformed_one_fails() {
        let parsed = Line::try_parse_from(["tidelog", "-i", "json"]).unwrap();
        assert_eq!(
            parsed
                .flags
                .record("t", "  ".into(), &Encoder::default())
                .unwrap(),
            None
        );
        assert!(refused(&["-i", "json"], "{").contains("EOF"));
    }

    #[test]
    fn conflicting_flags_are_refused() {
        for words in [
            &["-i", "json", "-K", ":"][..],
            &["-i", "json", "--null-marker", "x"],
            &["--whole-file", "-K", ":"],
            &["-k", "a", "-K", ":"],
        ] {
            assert!(
                Line::try_parse_from([&["tidelog"], words].concat()).is_err(),
                "{words:?}"
            );
        }
    }
}
