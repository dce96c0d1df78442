//! Reads the form of a Query request. The dots in its names make a tree.

use std::collections::btree_map::Entry;

use percent_encoding::percent_decode;

use crate::error::{Error, ErrorKind};
use crate::limits::{MAX_DEPTH, MAX_VALUES, QUOTED};
use crate::params::{Fields, Node};

pub(crate) fn parse(body: &[u8]) -> Result<Fields, Error> {
    let (mut root, mut values) = (Fields::new(), 0);
    for pair in body.split(|byte| *byte == b'&').filter(|pair| !pair.is_empty()) {
        let mut parts = pair.splitn(2, |byte| *byte == b'=');
        let name = unescape(parts.next().unwrap_or_default())?;
        let value = unescape(parts.next().unwrap_or_default())?;
        if name.split('.').count() > MAX_DEPTH || values >= MAX_VALUES {
            return Err(malformed(
                "it has more parameters or levels than any action needs",
            ));
        }
        values += insert(&mut root, &name, value)
            .ok_or_else(|| malformed(&format!("parameter {name:.QUOTED$} occurs twice")))?;
    }
    Ok(root)
}

/// Returns the number of new nodes.
fn insert(fields: &mut Fields, name: &str, value: String) -> Option<usize> {
    let Some((first, rest)) = name.split_once('.') else {
        let Entry::Vacant(entry) = fields.entry(name.to_owned()) else {
            return None;
        };
        entry.insert(Node::Text(value));
        return Some(1);
    };
    match fields
        .entry(first.to_owned())
        .or_insert(Node::Object(Fields::new()))
    {
        Node::Object(inner) => Some(usize::from(inner.is_empty()) + insert(inner, rest, value)?),
        _ => None,
    }
}

fn unescape(bytes: &[u8]) -> Result<String, Error> {
    let is_escape = |rest: &[u8]| {
        rest.get(..2)
            .is_some_and(|two| two.iter().all(u8::is_ascii_hexdigit))
    };
    if !bytes.split(|byte| *byte == b'%').skip(1).all(is_escape) {
        return Err(malformed(
            "a percent sign must be followed by two hexadecimal digits",
        ));
    }
    let mut text = Vec::with_capacity(bytes.len());
    for (index, part) in bytes.split(|byte| *byte == b'+').enumerate() {
        text.extend((index > 0).then_some(b' '));
        text.extend(percent_decode(part));
    }
    String::from_utf8(text).map_err(|_| malformed("its text must be UTF-8"))
}

fn malformed(problem: &str) -> Error {
    let text = format!("the request's form is malformed: {problem}");
    Error::new(ErrorKind::MalformedQueryString, text)
}
