//! Selects records by regular expressions, which run in linear time.

use tidelog_client::ConsumedRecord;

pub use self::pattern::Pattern;
use self::unescape::unescaped;
use crate::amqp::AmqpMessage;
use crate::schemas::JsonParts;

mod pattern;
mod unescape;

/// The conditions that a record must all meet.
#[derive(Debug, Default)]
pub struct Filter {
    pub value: Vec<Pattern>,
    pub key: Vec<Pattern>,
    /// A header's name, and the expression for its value. The properties of an AMQP message count
    /// as headers too, with names such as `amqp.message_id`.
    pub header: Vec<(String, Pattern)>,
}

/// Splits `NAME=REGEX`.
pub fn split_header(text: &str) -> Result<(&str, &str), String> {
    let parts = text.split_once('=').filter(|(name, _)| !name.is_empty());
    parts.ok_or_else(|| format!("{text:?} is not in the form NAME=REGEX"))
}

impl Filter {
    /// True if every record matches.
    pub fn is_empty(&self) -> bool {
        self.value.is_empty() && self.key.is_empty() && self.header.is_empty()
    }

    /// True if the record meets all conditions. A null key or value matches nothing. JSON
    /// matches as it is written, and also with its escapes resolved. A part that decodes matches as
    /// bytes and as JSON.
    pub fn matches(&self, record: &ConsumedRecord, json: &JsonParts) -> bool {
        self.matches_unless(record, json, &|| false) == Some(true)
    }

    /// Like [`Self::matches`], but returns `None` soon after `is_stopped` returns true.
    pub fn matches_unless(
        &self,
        record: &ConsumedRecord,
        json: &JsonParts,
        is_stopped: &dyn Fn() -> bool,
    ) -> Option<bool> {
        let find = |pattern: &Pattern, bytes: Option<&[u8]>| {
            let Some(bytes) = bytes else { return Some(false) };
            if pattern.find(bytes, is_stopped)? {
                return Some(true);
            }
            unescaped(bytes).map_or(Some(false), |plain| pattern.find(&plain, is_stopped))
        };
        let find_in = |pattern, [json, bytes]: [Option<&[u8]>; 2]| {
            let unquoted = json.and_then(|json| json.strip_prefix(b"\"")?.strip_suffix(b"\""));
            let forms = [json, unquoted, bytes];
            first_other(false, forms.into_iter().map(|form| find(pattern, form)))
        };
        let values = self
            .value
            .iter()
            .map(|pattern| find_in(pattern, [json.value_text(), record.value.as_deref()]));
        let keys = self
            .key
            .iter()
            .map(|pattern| find_in(pattern, [json.key_text(), record.key.as_deref()]));
        let headers = self.header.iter().map(|(name, pattern)| {
            let named = record
                .headers
                .iter()
                .filter(|header| header.key == name.as_bytes());
            let property = name.strip_prefix("amqp.").and_then(|wanted| {
                let mut all = AmqpMessage::in_record(record)?.properties();
                all.find(|(own, _)| *own == wanted)
                    .map(|(_, value)| value.to_string())
            });
            let values = named
                .map(|header| header.value)
                .chain([property.as_deref().map(str::as_bytes)]);
            first_other(false, values.map(|value| find(pattern, value)))
        });
        first_other(true, values.chain(keys).chain(headers))
    }
}

/// Returns the first verdict other than `usual`, or else that.
fn first_other(usual: bool, mut verdicts: impl Iterator<Item = Option<bool>>) -> Option<bool> {
    verdicts
        .find(|verdict| *verdict != Some(usual))
        .unwrap_or(Some(usual))
}

#[cfg(test)]
mod tests {
    use tidelog_client::Record;

    use super::*;

    fn finds(pattern: &str, value: &str) -> bool {
        let filter = Filter {
            value: vec![regex::bytes::Regex::new(pattern).unwrap().into()],
            ..Filter::default()
        };
        let record = ConsumedRecord::new(Record::to("t").value(value), 0).unwrap();
        filter.matches(&record, JsonParts::NONE)
    }

    #[test]
    fn text_is_found_in_json_that_escapes_it() {
        for (pattern, value) in [
            ("(?i)MÜLLER", r#"{"name":"M\u00fcller"}"#),
            ("R&D", r#" ["R\u0026D"]"#),
            ("https://a/b", r#""https:\/\/a\/b""#),
            ("😀", r#"["\ud83d\uDE00"]"#),
            (r#""name":"Müller""#, r#"{"inner":"{\"name\":\"M\\u00fcller\"}"}"#),
            ("u00fc", r#"{"name":"M\u00fcller"}"#),
            ("ü", r#"["\ud83d \u12 \x \u00fc\"#),
        ] {
            assert!(finds(pattern, value), "{pattern} in {value}");
        }
        assert!(!finds("Müller", r"M\u00fcller is no JSON"));
        assert!(!finds("Möller", r#"{"name":"M\u00fcller"}"#));
    }
}
