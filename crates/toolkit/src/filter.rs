//! Selects records by regular expressions, which run in linear time.

use regex::bytes::Regex;
use tidelog_client::ConsumedRecord;

use self::unescape::unescaped;

mod unescape;

/// The conditions that a record must all meet.
#[derive(Debug, Default)]
pub struct Filter {
    pub value: Vec<Regex>,
    pub key: Vec<Regex>,
    /// A header's name, and the expression for its value.
    pub header: Vec<(String, Regex)>,
}

/// Splits `NAME=REGEX`.
pub fn split_header(text: &str) -> Result<(&str, &str), String> {
    let parts = text.split_once('=').filter(|(name, _)| !name.is_empty());
    parts.ok_or_else(|| format!("{text:?} is not NAME=REGEX"))
}

impl Filter {
    /// True if every record matches.
    pub fn is_empty(&self) -> bool {
        self.value.is_empty() && self.key.is_empty() && self.header.is_empty()
    }

    /// True if the record meets all conditions. A null key or value matches nothing. JSON
    /// matches as it is written, and also with its escapes resolved.
    pub fn matches(&self, record: &ConsumedRecord) -> bool {
        let finds = |filter: &Regex, bytes: &[u8]| {
            filter.is_match(bytes) || unescaped(bytes).is_some_and(|plain| filter.is_match(&plain))
        };
        let all = |filters: &[Regex], bytes: Option<&[u8]>| {
            filters
                .iter()
                .all(|filter| bytes.is_some_and(|bytes| finds(filter, bytes)))
        };
        let header = |name: &str, filter: &Regex| {
            record.headers.iter().any(|header| {
                header.key == name.as_bytes() && header.value.is_some_and(|value| finds(filter, value))
            })
        };
        all(&self.value, record.value.as_deref())
            && all(&self.key, record.key.as_deref())
            && self.header.iter().all(|(name, filter)| header(name, filter))
    }
}

#[cfg(test)]
mod tests {
    use tidelog_client::{Headers, TopicId};

    use super::*;

    fn finds(pattern: &str, value: &str) -> bool {
        let filter = Filter {
            value: vec![pattern.parse().unwrap()],
            ..Filter::default()
        };
        filter.matches(&ConsumedRecord {
            topic: "t".parse().unwrap(),
            topic_id: TopicId::from_slice(&[1; 16]).unwrap(),
            partition: 0,
            offset: 0,
            leader_epoch: 0,
            timestamp_ms: 0,
            key: None,
            value: Some(value.to_owned().into()),
            headers: Headers::default(),
        })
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
