//! Schema files as people save them, and the lines that errors point to.

use std::collections::BTreeMap;

use serde_json::value::RawValue;

use crate::error::SchemaError;
use crate::value::Json;

/// An error at one value of a schema's JSON.
pub(crate) struct Flaw<'j> {
    pub(crate) at: &'j Json<'j>,
    pub(crate) cause: String,
}

pub(crate) fn flaw<'j, T>(at: &'j Json<'j>, cause: impl Into<String>) -> Result<T, Flaw<'j>> {
    Err(Flaw {
        at,
        cause: cause.into(),
    })
}

/// One schema that is written in JSON.
pub(crate) struct Document<'a> {
    /// The reference's name. Empty for the schema itself.
    pub(crate) name: &'a str,
    text: &'a str,
    pub(crate) json: Json<'a>,
}

impl<'a> Document<'a> {
    pub(crate) fn parse(name: &'a str, text: &'a str) -> Result<Self, SchemaError> {
        let json = Json::of_schema(text).map_err(|error| {
            let message = error.to_string();
            let cause = message
                .rsplit_once(" at line ")
                .map_or(&*message, |(cause, _)| cause);
            let error = SchemaError {
                line: Some(error.line().max(1)),
                ..SchemaError::new(format!(
                    "the text is not JSON: {cause} at column {}",
                    error.column()
                ))
            };
            error.within(name)
        })?;
        Ok(Self { name, text, json })
    }

    /// Returns the error for a flaw in one of the documents.
    pub(crate) fn explain(documents: &[Self], flaw: &Flaw<'_>) -> SchemaError {
        let error = SchemaError::new(flaw.cause.clone());
        let mut found = documents.iter().filter_map(|document| {
            let start = offset_of(document.text.trim_start(), &document.json, flaw.at)?;
            let before = &document.text[..start - document.text.as_ptr().addr()];
            Some((document.name, before.matches('\n').count() + 1))
        });
        match found.next() {
            Some((name, line)) => SchemaError {
                line: Some(line),
                ..error.within(name)
            },
            None => error,
        }
    }
}

/// Returns the address at which the text of `wanted` begins. `text` is the text of `json`.
fn offset_of(text: &str, json: &Json<'_>, wanted: &Json<'_>) -> Option<usize> {
    if std::ptr::addr_eq(json, wanted) {
        return Some(text.as_ptr().addr());
    }
    if let Some(items) = json.as_array() {
        let index = items.iter().position(|item| contains(item, wanted))?;
        let texts: Vec<&RawValue> = serde_json::from_str(text).ok()?;
        return offset_of(texts.get(index)?.get(), &items[index], wanted);
    }
    let (key, value) = json.members().iter().find(|(_, value)| contains(value, wanted))?;
    let texts: BTreeMap<String, &RawValue> = serde_json::from_str(text).ok()?;
    offset_of(texts.get(&**key)?.get(), value, wanted)
}

fn contains(json: &Json<'_>, wanted: &Json<'_>) -> bool {
    let items = json.as_array().unwrap_or_default().iter();
    let mut inner = items.chain(json.members().iter().map(|(_, value)| value));
    std::ptr::addr_eq(json, wanted) || inner.any(|value| contains(value, wanted))
}

pub(crate) fn without_mark(text: &str) -> &str {
    text.strip_prefix('\u{feff}').unwrap_or(text)
}

/// Removes a byte order mark and `//` and `/* */` comments, which most parsers of JSON refuse.
/// Every other character stays on its line.
pub(crate) fn without_comments(text: &str) -> String {
    let mut rest = without_mark(text);
    let mut clean = String::with_capacity(rest.len());
    while let Some(start) = rest.find(['"', '\'', '/']) {
        clean.push_str(&rest[..start]);
        rest = &rest[start..];
        let end = if rest.starts_with("//") {
            rest.find(['\r', '\n']).unwrap_or(rest.len())
        } else if let Some(inner) = rest.strip_prefix("/*") {
            let Some(end) = inner.find("*/") else { break };
            clean.push(' ');
            clean.extend(inner[..end].matches('\n'));
            end + 4
        } else {
            let end = if rest.starts_with('/') {
                1
            } else {
                string_length(rest)
            };
            clean.push_str(&rest[..end]);
            end
        };
        rest = &rest[end..];
    }
    clean + rest
}

/// Removes the white space between the tokens of valid JSON.
pub(crate) fn on_one_line(mut json: &str) -> String {
    let mut line = String::with_capacity(json.len());
    while !json.is_empty() {
        let (tokens, rest) = json.split_at(json.find('"').unwrap_or(json.len()));
        line.extend(tokens.split_ascii_whitespace());
        let (string, rest) = rest.split_at(string_length(rest));
        line.push_str(string);
        json = rest;
    }
    line
}

/// Returns the length of the string that begins with the first character, with its quotes.
pub(crate) fn string_length(text: &str) -> usize {
    let mut bytes = text.bytes().enumerate();
    let quote = bytes.next().map(|(_, quote)| quote);
    while let Some((index, byte)) = bytes.next() {
        if byte == b'\\' {
            bytes.next();
        } else if Some(byte) == quote {
            return index + 1;
        }
    }
    text.len()
}
