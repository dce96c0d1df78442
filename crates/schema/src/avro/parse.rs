//! Parses Avro schemas. Like Java's parser, it takes any default, and ignores a logical type that
//! does not suit its type.

use std::collections::{HashMap, HashSet};
use std::fmt::Write;

use super::logical::Logical;
use super::model::{Branch, Field, Kind, Look, Model, Name, Type, TypeId};
use crate::error::{SchemaError, short};
use crate::source::MAX_MODEL_BYTES;
use crate::text::{Document, Flaw, flaw};
use crate::value::{Json, StringLiteral};

/// Maximum length of a full name, in bytes. Every type in a namespace repeats it.
const MAX_NAME_BYTES: usize = 500;

/// Parses the last document. The others define the named types that it uses.
pub(crate) fn parse(documents: &[Document<'_>]) -> Result<Model, SchemaError> {
    let mut parser = Parser::default();
    for document in documents {
        let root = parser.parse(&document.json, "");
        parser.model.root = root.map_err(|flaw| Document::explain(documents, &flaw))?;
    }
    Ok(parser.model)
}

/// Returns the full names of the types that a schema uses without defining them.
pub(crate) fn undefined_names(json: &Json<'_>) -> Vec<String> {
    let mut parser = Parser {
        undefined: Some(Vec::new()),
        ..Parser::default()
    };
    drop(parser.parse(json, ""));
    parser.undefined.unwrap_or_default()
}

#[derive(Default)]
struct Parser {
    model: Model,
    /// Named types, and primitive types without further members.
    by_name: HashMap<String, TypeId>,
    /// If set, unknown names are collected here instead of being refused.
    undefined: Option<Vec<String>>,
}

impl Parser {
    fn parse<'j>(&mut self, json: &'j Json<'j>, space: &str) -> Result<TypeId, Flaw<'j>> {
        if self.model.size_bytes > MAX_MODEL_BYTES {
            return flaw(json, "the schema has too many types and names; split it");
        }
        match json {
            Json::String(name) => self.resolve(json, name, space),
            Json::Array(branches) => self.union(branches, space),
            Json::Object(_) => self.object(json, space),
            _ => flaw(
                json,
                format!(
                    "a type is a name, an object or an array, but this is {}",
                    json.kind()
                ),
            ),
        }
    }

    fn resolve<'j>(&mut self, at: &'j Json<'j>, name: &str, space: &str) -> Result<TypeId, Flaw<'j>> {
        if let Some(kind) = Kind::primitive(name) {
            if let Some(id) = self.by_name.get(name) {
                return Ok(*id);
            }
            let id = self.add(kind, None, String::new());
            self.by_name.insert(name.to_owned(), id);
            return Ok(id);
        }
        let full = qualified(name, space);
        if let Some(id) = self.by_name.get(&full).or_else(|| self.by_name.get(name)) {
            return Ok(*id);
        }
        if let Some(undefined) = &mut self.undefined {
            undefined.push(full.clone());
            let aliases = Vec::new();
            return Ok(self.add(Kind::Fixed(0), Some(Name { full, aliases }), String::new()));
        }
        let cause = match name {
            "array" | "map" | "record" | "enum" | "fixed" => {
                format!(
                    "the type {name} needs an object of its own; write \"type\": {{\"type\": \"{name}\", …}}"
                )
            }
            _ => format!(
                "the type {} is unknown; correct its name, define it before its use, or add a reference",
                short(name)
            ),
        };
        flaw(at, cause)
    }

    fn object<'j>(&mut self, json: &'j Json<'j>, space: &str) -> Result<TypeId, Flaw<'j>> {
        let word = text(json, "type", "a type")?;
        let (kind, own_key) = match word {
            "record" | "error" | "enum" | "fixed" => return self.named(json, word, space),
            "array" => (
                Kind::Array(self.parse(member(json, "items", "an array")?, space)?),
                "items",
            ),
            "map" => (
                Kind::Map(self.parse(member(json, "values", "a map")?, space)?),
                "values",
            ),
            _ => match Kind::primitive(word) {
                Some(kind) => (kind, ""),
                None => return self.resolve(member(json, "type", "a type")?, word, space),
            },
        };
        let id = self.add(kind, None, extras(json, &["type", own_key]));
        let own = &mut self.model.types[id];
        own.logical = Logical::of(json, own.kind.word(), own.kind.fixed_size());
        Ok(id)
    }

    fn named<'j>(&mut self, json: &'j Json<'j>, word: &str, space: &str) -> Result<TypeId, Flaw<'j>> {
        let own_space = json.get("namespace").and_then(Json::as_str).unwrap_or(space);
        let full = qualified(text(json, "name", &format!("this {word}"))?, own_space);
        let (space, last) = full.rsplit_once('.').unwrap_or(("", &full));
        let at = json.get("name").unwrap_or(json);
        check_name(at, last)?;
        if full.len() > MAX_NAME_BYTES {
            return flaw(
                at,
                format!("the name {} is longer than {MAX_NAME_BYTES} bytes", short(&full)),
            );
        }
        if self.by_name.contains_key(&full) || Kind::primitive(&full).is_some() {
            return flaw(
                at,
                format!(
                    "the type {} is defined already; refer to it by its name",
                    short(&full)
                ),
            );
        }
        let aliases = texts(json, "aliases")?;
        self.model.size_bytes += aliases.len() * (space.len() + size_of::<String>());
        if self.model.size_bytes > MAX_MODEL_BYTES {
            return flaw(at, "the schema has too many aliases");
        }
        let mut aliases: Vec<_> = aliases.iter().map(|alias| qualified(alias, space)).collect();
        aliases.sort_unstable();
        let (kind, own_key) = match word {
            "enum" => (symbols(json)?, "symbols"),
            "fixed" => match member(json, "size", "a fixed")?.as_integer::<u32>() {
                Some(size) => (Kind::Fixed(size as usize), "size"),
                None => return flaw(json, "the size of a fixed must be a whole number from 0"),
            },
            _ => (Kind::Record(Vec::new()), "fields"),
        };
        let extras = extras(json, &["type", "name", "namespace", "aliases", own_key]);
        let name = Name {
            full: full.clone(),
            aliases,
        };
        let id = self.add(kind, Some(name), extras);
        let own = &mut self.model.types[id];
        own.logical = Logical::of(json, own.kind.word(), own.kind.fixed_size());
        self.by_name.insert(full.clone(), id);
        if own_key == "fields" {
            self.model.types[id].kind = Kind::Record(self.fields(json, space)?);
        }
        Ok(id)
    }

    fn fields<'j>(&mut self, record: &'j Json<'j>, space: &str) -> Result<Vec<Field>, Flaw<'j>> {
        let list = member(record, "fields", "a record")?;
        let Some(list) = list.as_array() else {
            return flaw(list, "the fields of a record must be an array");
        };
        let mut names = HashSet::new();
        let mut fields = Vec::new();
        for json in list {
            let name = text(json, "name", "a field")?;
            check_name(json, name)?;
            if !names.insert(name) {
                return flaw(
                    json,
                    format!("the field {} occurs twice; rename one", short(name)),
                );
            }
            let mut aliases = texts(json, "aliases")?;
            aliases.sort_unstable();
            aliases.dedup();
            let field = Field {
                name: name.to_owned(),
                id: self.parse(
                    member(json, "type", &format!("the field {}", short(name)))?,
                    space,
                )?,
                aliases,
                default: json.get("default").map(Json::to_string),
                extras: extras(json, &["name", "type"]),
            };
            self.model.size_bytes += size_of::<Field>() + name.len() + 2 * field.extras.len();
            self.model.size_bytes += field.aliases.len() * size_of::<String>();
            fields.push(field);
        }
        Ok(fields)
    }

    fn union<'j>(&mut self, list: &'j [Json<'j>], space: &str) -> Result<TypeId, Flaw<'j>> {
        let mut names = HashSet::new();
        let mut ids = Vec::new();
        let mut looks = [0_usize; Look::Object as usize + 1];
        for json in list {
            let id = self.parse(json, space)?;
            let branch = &self.model.types[id];
            if matches!(branch.kind, Kind::Union(_)) {
                return flaw(json, "a union cannot hold another union; merge them");
            }
            if !names.insert(branch.full_name().to_owned()) {
                return flaw(
                    json,
                    format!("the union has the type {} twice", short(branch.full_name())),
                );
            }
            looks[branch.look() as usize] += 1;
            ids.push(id);
        }
        // A bare object could be taken for the wrapper of another branch.
        let wraps_objects = looks.iter().any(|count| *count > 1);
        let branches = ids.into_iter().map(|id| {
            let look = self.model.types[id].look();
            let is_wrapped = looks[look as usize] > 1 || (look == Look::Object && wraps_objects);
            Branch { id, is_wrapped }
        });
        Ok(self.add(Kind::Union(branches.collect()), None, String::new()))
    }

    fn add(&mut self, kind: Kind, name: Option<Name>, extras: String) -> TypeId {
        let inner_bytes = match &kind {
            Kind::Enum { symbols, .. } => symbols
                .iter()
                .map(|symbol| size_of::<String>() + symbol.len())
                .sum(),
            Kind::Union(branches) => size_of_val(&**branches),
            _ => 0,
        };
        let name_bytes = name
            .as_ref()
            .map_or(0, |name| 2 * name.full.len() + size_of::<Name>());
        self.model.size_bytes += size_of::<Type>() + extras.len() + name_bytes + inner_bytes;
        self.model.types.push(Type {
            kind,
            logical: None,
            name: name.map(Box::new),
            extras,
        });
        self.model.types.len() - 1
    }
}

fn symbols<'j>(json: &'j Json<'j>) -> Result<Kind, Flaw<'j>> {
    let at = member(json, "symbols", "an enum")?;
    let symbols = texts(json, "symbols")?;
    let mut seen = HashSet::new();
    for symbol in &symbols {
        check_name(at, symbol)?;
        if !seen.insert(symbol.as_str()) {
            return flaw(at, format!("the symbol {} occurs twice", short(symbol)));
        }
    }
    let default = json.get("default");
    let has_default = match default.and_then(Json::as_str) {
        Some(symbol) if !seen.contains(symbol) => {
            let cause = format!("the default {} is not a symbol of its enum", short(symbol));
            return flaw(default.unwrap_or(json), cause);
        }
        symbol => symbol.is_some(),
    };
    Ok(Kind::Enum { symbols, has_default })
}

fn qualified(name: &str, space: &str) -> String {
    if name.contains('.') || space.is_empty() {
        name.strip_prefix('.').unwrap_or(name).to_owned()
    } else {
        format!("{space}.{name}")
    }
}

fn check_name<'j>(at: &'j Json<'j>, name: &str) -> Result<(), Flaw<'j>> {
    let is_valid = name.starts_with(|c: char| c.is_alphabetic() || c == '_')
        && name.chars().all(|c| c.is_alphanumeric() || c == '_');
    if is_valid && name.len() <= MAX_NAME_BYTES {
        return Ok(());
    }
    let cause = format!(
        "the name \"{}\" is invalid; use up to {MAX_NAME_BYTES} letters, digits and _, and do not begin with a digit",
        short(name)
    );
    flaw(at, cause)
}

fn member<'j>(json: &'j Json<'j>, key: &str, owner: &str) -> Result<&'j Json<'j>, Flaw<'j>> {
    json.get(key)
        .map_or_else(|| flaw(json, format!("{owner} needs \"{key}\"")), Ok)
}

fn text<'j>(json: &'j Json<'j>, key: &str, owner: &str) -> Result<&'j str, Flaw<'j>> {
    let value = member(json, key, owner)?;
    let wrong = || {
        flaw(
            value,
            format!("\"{key}\" must be a string here, but it is {}", value.kind()),
        )
    };
    value.as_str().map_or_else(wrong, Ok)
}

fn texts<'j>(json: &'j Json<'j>, key: &str) -> Result<Vec<String>, Flaw<'j>> {
    let Some(list) = json.get(key) else {
        return Ok(Vec::new());
    };
    let own = |item: &Json<'_>| item.as_str().map(str::to_owned);
    let texts = list.as_array().and_then(|items| items.iter().map(own).collect());
    texts.map_or_else(
        || flaw(list, format!("\"{key}\" must be an array of strings")),
        Ok,
    )
}

fn extras(json: &Json<'_>, known: &[&str]) -> String {
    let mut extras = String::new();
    for (key, value) in json.members().iter().filter(|(key, _)| !known.contains(&&**key)) {
        _ = write!(extras, ",{}:{value}", StringLiteral(key));
    }
    extras
}
