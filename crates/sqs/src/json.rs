//! Reads and writes JSON.

use std::cell::Cell;
use std::fmt;

use serde::de::{self, DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};

use crate::error::{Error, ErrorKind};
use crate::limits::{MAX_DEPTH, MAX_VALUES};
use crate::output::Part;
use crate::params::{Fields, Node};

/// Parses an object. An empty body is an empty object.
pub(crate) fn parse(body: &[u8]) -> Result<Fields, Error> {
    if body.is_empty() {
        return Ok(Fields::new());
    }
    let (mut parser, left) = (serde_json::Deserializer::from_slice(body), Cell::new(MAX_VALUES));
    let parsed = Budget {
        left: &left,
        depth: 0,
    }
    .deserialize(&mut parser);
    let problem = match parsed.and_then(|node| parser.end().map(|()| node)) {
        Ok(Node::Object(fields)) => return Ok(fields),
        Ok(_) => "it must be an object".to_owned(),
        Err(error) => error.to_string(),
    };
    let text = format!("the request's JSON is malformed: {problem}");
    Err(Error::new(ErrorKind::MalformedInput, text))
}

/// Builds a tree of limited size. A value takes many times its bytes in memory.
#[derive(Clone, Copy)]
struct Budget<'a> {
    left: &'a Cell<usize>,
    depth: usize,
}

impl<'de> DeserializeSeed<'de> for Budget<'_> {
    type Value = Node;

    fn deserialize<D: Deserializer<'de>>(mut self, parser: D) -> Result<Node, D::Error> {
        if self.left.get() == 0 || self.depth >= MAX_DEPTH {
            return Err(de::Error::custom(
                "it has more values or levels than any action needs",
            ));
        }
        self.left.set(self.left.get() - 1);
        self.depth += 1;
        parser.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Budget<'_> {
    type Value = Node;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_unit<E>(self) -> Result<Node, E> {
        Ok(Node::Null)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Node, E> {
        Ok(Node::Literal(value.to_string()))
    }

    fn visit_i64<E>(self, value: i64) -> Result<Node, E> {
        Ok(Node::Literal(value.to_string()))
    }

    fn visit_u64<E>(self, value: u64) -> Result<Node, E> {
        Ok(Node::Literal(value.to_string()))
    }

    fn visit_f64<E>(self, value: f64) -> Result<Node, E> {
        Ok(Node::Literal(value.to_string()))
    }

    fn visit_str<E>(self, value: &str) -> Result<Node, E> {
        Ok(Node::Text(value.to_owned()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut access: A) -> Result<Node, A::Error> {
        let mut items = Vec::new();
        while let Some(item) = access.next_element_seed(self)? {
            items.push(item);
        }
        Ok(Node::List(items))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut access: A) -> Result<Node, A::Error> {
        let mut fields = Fields::new();
        while let Some(name) = access.next_key()? {
            if fields.insert(name, access.next_value_seed(self)?).is_some() {
                return Err(de::Error::custom("an object has the same name twice"));
            }
        }
        Ok(Node::Object(fields))
    }
}

pub(crate) fn write(out: &mut Vec<u8>, part: &Part<'_>) {
    match part {
        Part::Absent => out.extend(b"null"),
        Part::Text(text) => write_text(out, text),
        Part::Number(number) => out.extend(number.to_string().bytes()),
        Part::Flag(flag) => out.extend(flag.to_string().bytes()),
        Part::Struct(members) => write_object(out, members),
        Part::Map(_, entries) => write_object(out, entries),
        Part::List(_, items) => {
            out.push(b'[');
            for (index, item) in items.iter().enumerate() {
                out.extend((index > 0).then_some(b','));
                write(out, item);
            }
            out.push(b']');
        }
    }
}

fn write_object(out: &mut Vec<u8>, members: &[(&str, Part<'_>)]) {
    out.push(b'{');
    let present = members.iter().filter(|(_, part)| !matches!(part, Part::Absent));
    for (index, (name, part)) in present.enumerate() {
        out.extend((index > 0).then_some(b','));
        write_text(out, name);
        out.push(b':');
        write(out, part);
    }
    out.push(b'}');
}

fn write_text(out: &mut Vec<u8>, text: &str) {
    serde_json::to_writer(out, text).expect("writing a string to memory cannot fail");
}
