//! Writes a model as one schema: references inlined, full names, keys in one order. Unlike the
//! specification's canonical form, it keeps docs, defaults and logical types.

use std::fmt::{self, Write};

use super::model::{Kind, Model, TypeId};
use crate::error::MAX_DEPTH;
use crate::error::SchemaError;
use crate::value::{StringLiteral, comma};

/// Maximum size of the text, in bytes. Full names can make it far longer than its source.
const MAX_BYTES: usize = 16 * 1024 * 1024;

pub(crate) fn canonical(model: &Model) -> Result<String, SchemaError> {
    let mut writer = Writer {
        model,
        is_defined: vec![false; model.types.len()],
        text: String::new(),
    };
    writer.write(model.root, "", 0).map_err(|fmt::Error| {
        SchemaError::new("the schema is too large or too deeply nested together with its references")
    })?;
    Ok(writer.text)
}

struct Writer<'a> {
    model: &'a Model,
    is_defined: Vec<bool>,
    text: String,
}

impl<'a> Writer<'a> {
    fn write(&mut self, id: TypeId, mut space: &'a str, depth: usize) -> fmt::Result {
        if depth > MAX_DEPTH || self.text.len() > MAX_BYTES {
            return Err(fmt::Error);
        }
        let own = &self.model.types[id];
        if let Kind::Union(branches) = &own.kind {
            self.text.push('[');
            for (index, branch) in branches.iter().enumerate() {
                self.text.push_str(comma(index));
                self.write(branch.id, space, depth + 1)?;
            }
            return self.text.write_char(']');
        }
        let is_bare = own.extras.is_empty() && Kind::primitive(own.kind.word()).is_some();
        if is_bare || self.is_defined[id] {
            return write!(self.text, "{}", StringLiteral(own.full_name()));
        }
        write!(self.text, r#"{{"type":"{}""#, own.kind.word())?;
        if let Some(name) = &own.name {
            self.is_defined[id] = true;
            write!(self.text, r#","name":{}"#, StringLiteral(&name.full))?;
            let own_space = name.full.rsplit_once('.').map_or("", |(space, _)| space);
            if own_space.is_empty() && !space.is_empty() {
                self.text.push_str(r#","namespace":"""#);
            }
            space = own_space;
            if !name.aliases.is_empty() {
                self.strings("aliases", &name.aliases)?;
            }
        }
        match &own.kind {
            Kind::Array(inner) | Kind::Map(inner) => {
                let key = if matches!(own.kind, Kind::Map(_)) {
                    "values"
                } else {
                    "items"
                };
                write!(self.text, r#","{key}":"#)?;
                self.write(*inner, space, depth + 1)?;
            }
            Kind::Record(fields) => {
                self.text.push_str(r#","fields":["#);
                for (index, field) in fields.iter().enumerate() {
                    write!(self.text, r#"{}{{"name":"{}","type":"#, comma(index), field.name)?;
                    self.write(field.id, space, depth + 1)?;
                    write!(self.text, "{}}}", field.extras)?;
                }
                self.text.push(']');
            }
            Kind::Enum { symbols, .. } => self.strings("symbols", symbols)?,
            Kind::Fixed(size) => write!(self.text, r#","size":{size}"#)?,
            _ => {}
        }
        write!(self.text, "{}}}", own.extras)
    }

    fn strings(&mut self, key: &str, strings: &[String]) -> fmt::Result {
        let list = serde_json::to_string(strings).map_err(|_| fmt::Error)?;
        write!(self.text, r#","{key}":{list}"#)
    }
}
