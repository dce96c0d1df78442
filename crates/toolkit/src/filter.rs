//! Selects records by regular expressions, which run in linear time.

use regex::bytes::Regex;
use tidelog_client::ConsumedRecord;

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

    /// True if the record meets all conditions. A null key or value matches nothing.
    pub fn matches(&self, record: &ConsumedRecord) -> bool {
        let all = |filters: &[Regex], bytes: Option<&[u8]>| {
            filters
                .iter()
                .all(|filter| bytes.is_some_and(|bytes| filter.is_match(bytes)))
        };
        let header = |name: &str, filter: &Regex| {
            record.headers.iter().any(|header| {
                header.key == name.as_bytes() && header.value.is_some_and(|value| filter.is_match(value))
            })
        };
        all(&self.value, record.value.as_deref())
            && all(&self.key, record.key.as_deref())
            && self.header.iter().all(|(name, filter)| header(name, filter))
    }
}
