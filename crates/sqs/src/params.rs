//! A request's parameters as a tree, whichever protocol brought them.
//!
//! JSON's `"Entries": [{"Id": "a"}]` is `SendMessageBatchRequestEntry.1.Id=a` in a form. A form
//! also writes a map as a list of names and values. So a list or a map has a name in each protocol.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use crate::error::{Error, ErrorKind};
use crate::limits::QUOTED;

pub(crate) type Fields = BTreeMap<String, Node>;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Node {
    /// JSON's `null`, which counts as absent.
    Null,
    Text(String),
    /// A number or a boolean of JSON, as it is written.
    Literal(String),
    List(Vec<Node>),
    Object(Fields),
}

/// The parameters that have not been taken yet.
pub(crate) struct Params {
    fields: Fields,
    is_form: bool,
}

fn mistyped(name: &str, expected: &str) -> Error {
    let text = format!("parameter {name:.QUOTED$} must be {expected}");
    Error::new(ErrorKind::MalformedInput, text)
}

impl Node {
    pub(crate) fn into_text(self, name: &str) -> Result<String, Error> {
        match self {
            Self::Text(text) => Ok(text),
            _ => Err(mistyped(name, "a string")),
        }
    }
}

impl Params {
    pub(crate) const fn new(fields: Fields, is_form: bool) -> Self {
        Self { fields, is_form }
    }

    /// Returns the parameters inside a value of these.
    pub(crate) fn nested(&self, name: &str, node: Node) -> Result<Self, Error> {
        match node {
            Node::Object(fields) => Ok(Self::new(fields, self.is_form)),
            _ => Err(mistyped(name, "an object")),
        }
    }

    pub(crate) fn take(&mut self, name: &str) -> Option<Node> {
        self.fields.remove(name).filter(|node| *node != Node::Null)
    }

    pub(crate) fn has(&self, name: &str) -> bool {
        self.fields.contains_key(name)
    }

    pub(crate) fn text(&mut self, name: &str) -> Result<Option<String>, Error> {
        self.take(name).map(|node| node.into_text(name)).transpose()
    }

    /// Returns a text that must be present, and not empty.
    pub(crate) fn required(&mut self, name: &str) -> Result<String, Error> {
        let text = self.text(name)?.filter(|text| !text.is_empty());
        text.ok_or_else(|| Error::missing(name))
    }

    pub(crate) fn number(&mut self, name: &str, range: RangeInclusive<u32>) -> Result<Option<u32>, Error> {
        let text = match self.take(name) {
            None => return Ok(None),
            Some(Node::Text(text) | Node::Literal(text)) => text,
            Some(_) => return Err(mistyped(name, "a number")),
        };
        let found = text.parse().ok().filter(|number| range.contains(number));
        let allowed = || format!("a number from {} to {}", range.start(), range.end());
        found
            .map(Some)
            .ok_or_else(|| Error::bad_value(name, &text, &allowed()))
    }

    pub(crate) fn list(&mut self, json_name: &str, form_name: &str) -> Result<Vec<Node>, Error> {
        if !self.is_form {
            return match self.take(json_name) {
                None => Ok(Vec::new()),
                Some(Node::List(items)) => Ok(items),
                Some(_) => Err(mistyped(json_name, "a list")),
            };
        }
        let is_index = |name: &String| name.parse::<u32>().is_ok();
        Ok(match self.take(form_name) {
            None => Vec::new(),
            Some(Node::Text(text)) if text.is_empty() => Vec::new(),
            Some(Node::Object(fields)) if fields.keys().all(is_index) => {
                // A stable sort by length puts 9 before 10.
                let mut items: Vec<_> = fields.into_iter().collect();
                items.sort_by_key(|(index, _)| index.len());
                items.into_iter().map(|(_, item)| item).collect()
            }
            // AWS takes a single item without an index.
            Some(item) => vec![item],
        })
    }

    pub(crate) fn texts(&mut self, json_name: &str, form_name: &str) -> Result<Vec<String>, Error> {
        let items = self.list(json_name, form_name)?.into_iter();
        items.map(|item| item.into_text(json_name)).collect()
    }

    /// Reads a list or a map of SNS, whose items stand one level below its name.
    pub(crate) fn within<T>(
        &mut self,
        name: &str,
        read: impl FnOnce(&mut Self) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let node = self.take(name).filter(|node| *node != Node::Text(String::new()));
        let mut inner = self.nested(name, node.unwrap_or(Node::Object(Fields::new())))?;
        let items = read(&mut inner)?;
        inner.finish().map(|()| items)
    }

    /// Returns a map. In a form, each entry has the parts `key_name` and `Value`, or `key` and
    /// `value`.
    pub(crate) fn map(&mut self, json_name: &str, [form_name, key_name]: [&str; 2]) -> Result<Fields, Error> {
        if !self.is_form {
            let Some(node) = self.take(json_name) else {
                return Ok(Fields::new());
            };
            return Ok(self.nested(json_name, node)?.fields);
        }
        let mut map = Fields::new();
        for item in self.list(json_name, form_name)? {
            let mut entry = self.nested(form_name, item)?;
            let key = entry.required(key_name)?;
            let value = entry
                .take(if key_name == "key" { "value" } else { "Value" })
                .unwrap_or(Node::Text(String::new()));
            entry.finish()?;
            if map.contains_key(&key) {
                let text = format!("the request names {json_name} \"{key:.QUOTED$}\" twice; remove one");
                return Err(Error::invalid(text));
            }
            map.insert(key, value);
        }
        Ok(map)
    }

    /// Refuses a parameter that was not taken, because it would have no effect. SDKs write an empty
    /// list as an empty parameter.
    pub(crate) fn finish(self) -> Result<(), Error> {
        let is_empty = |node: &Node| match node {
            Node::Null => true,
            Node::Text(text) => text.is_empty(),
            Node::List(items) => items.is_empty(),
            Node::Literal(_) | Node::Object(_) => false,
        };
        match self.fields.iter().find(|(_, node)| !is_empty(node)) {
            None => Ok(()),
            Some((name, _)) => Err(Error::invalid(format!(
                "parameter {name:.QUOTED$} is not supported here; check its spelling, or leave it out"
            ))),
        }
    }
}
