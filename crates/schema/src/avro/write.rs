//! Encodes the JSON form of a record. A missing field takes its default, and an unknown one is an
//! error.

use std::borrow::Cow;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use tidelog_types::plural;

use super::model::{Branch, Field, Kind, Look, Model, Type, TypeId};
use crate::error::{Mismatch, short};
use crate::steps::Steps;
use crate::value::{Json, Number};

/// Steps that a record may take besides those for its size. Defaults fill a short record.
const STEPS_FOR_DEFAULTS: u64 = 500_000;
/// Steps for each value of a record.
const STEPS_PER_VALUE: u64 = 64;
/// Maximum size of an encoded record, in bytes.
const MAX_BYTES: usize = 32 * 1024 * 1024;

pub(crate) fn encode(model: &Model, json: &Json<'_>) -> Result<Vec<u8>, Mismatch> {
    let mut writer = Writer {
        model,
        steps: Steps::new(STEPS_FOR_DEFAULTS + STEPS_PER_VALUE * json.weight() as u64),
        is_default: false,
        bytes: Vec::new(),
    };
    writer.value(model.root, json, 0)?;
    Ok(writer.bytes)
}

struct Writer<'a> {
    model: &'a Model,
    steps: Steps,
    /// True within a default. The specification writes those without logical types, and bytes as
    /// characters up to U+00FF.
    is_default: bool,
    bytes: Vec<u8>,
}

impl Writer<'_> {
    fn value(&mut self, id: TypeId, json: &Json<'_>, depth: usize) -> Result<(), Mismatch> {
        self.steps.enter(depth)?;
        if self.bytes.len() > MAX_BYTES {
            return Err(Mismatch::too_large());
        }
        let own = &self.model.types[id];
        match (&own.kind, json) {
            (Kind::Union(branches), _) => self.union(branches, json, depth),
            (Kind::Record(fields), Json::Object(_)) => self.record(own, fields, json, depth),
            (Kind::Array(inner), Json::Array(items)) => {
                self.block_start(items.len());
                for (index, item) in items.iter().enumerate() {
                    self.value(*inner, item, depth + 1)
                        .map_err(|error| error.in_item(index))?;
                }
                self.long(0);
                Ok(())
            }
            (Kind::Map(inner), Json::Object(members)) => {
                self.block_start(members.len());
                for (key, value) in members {
                    self.sized(key.as_bytes())?;
                    self.value(*inner, value, depth + 1)
                        .map_err(|error| error.in_field(key))?;
                }
                self.long(0);
                Ok(())
            }
            _ => self.scalar(own, json),
        }
    }

    fn scalar(&mut self, own: &Type, json: &Json<'_>) -> Result<(), Mismatch> {
        let wrong = || Mismatch::new(format!("must be {}, but it is {}", wanted(own), described(json)));
        self.steps.spend_on_bytes(json.as_str().map_or(0, str::len))?;
        match (&own.kind, json) {
            (Kind::Null, Json::Null) => {}
            (Kind::Boolean, Json::Bool(value)) => self.bytes.push((*value).into()),
            (Kind::Int | Kind::Long, _) => {
                let number = json
                    .as_integer()
                    .or_else(|| own.logical?.parse_number(json.as_str()?));
                let fits = |number: &i64| matches!(own.kind, Kind::Long) || i32::try_from(*number).is_ok();
                self.long(number.filter(fits).ok_or_else(wrong)?);
            }
            (Kind::Float, _) => {
                let number = float(json).filter(|number| (*number as f32).is_finite() == number.is_finite());
                self.bytes
                    .extend((number.ok_or_else(wrong)? as f32).to_le_bytes());
            }
            (Kind::Double, _) => self.bytes.extend(float(json).ok_or_else(wrong)?.to_le_bytes()),
            (Kind::String, Json::String(text)) => self.sized(text.as_bytes())?,
            (Kind::Bytes | Kind::Fixed(_), Json::Number(Number::Float(float)))
                if own.logical.is_some_and(|logical| logical.is_finer_than(*float)) =>
            {
                return Err(Mismatch::new(
                    "may lose digits as a JSON number; write it as a string",
                ));
            }
            (Kind::Bytes, _) => {
                let bytes = self.bytes_of(own, json, None).ok_or_else(wrong)?;
                self.sized(&bytes)?;
            }
            (Kind::Fixed(size), _) => {
                let bytes = self.bytes_of(own, json, Some(*size));
                self.bytes
                    .extend(bytes.filter(|bytes| bytes.len() == *size).ok_or_else(wrong)?);
            }
            (Kind::Enum { symbols, .. }, Json::String(text)) => {
                self.steps.spend(symbols.len() / 16)?;
                self.long(
                    symbols
                        .iter()
                        .position(|symbol| symbol == text)
                        .ok_or_else(wrong)? as i64,
                );
            }
            _ => return Err(wrong()),
        }
        Ok(())
    }

    fn bytes_of(&self, own: &Type, json: &Json<'_>, size: Option<usize>) -> Option<Vec<u8>> {
        if self.is_default {
            return json.as_str()?.chars().map(|c| u8::try_from(c).ok()).collect();
        }
        let Some(logical) = own.logical else {
            return BASE64_STANDARD.decode(json.as_str()?).ok();
        };
        let text = match json {
            Json::Number(Number::Float(float)) => Cow::Owned(float.to_string()),
            Json::Number(number) => Cow::Owned(number.to_string()),
            _ => Cow::Borrowed(json.as_str()?),
        };
        logical.parse_bytes(&text, size)
    }

    fn record(
        &mut self,
        own: &Type,
        fields: &[Field],
        json: &Json<'_>,
        depth: usize,
    ) -> Result<(), Mismatch> {
        self.steps.spend(fields.len())?;
        let given = fields
            .iter()
            .filter(|field| json.get(&field.name).is_some())
            .count();
        if given < json.members().len() && !self.is_default {
            let names: std::collections::HashSet<_> = fields.iter().map(|field| &*field.name).collect();
            if let Some((key, _)) = json.members().iter().find(|(key, _)| !names.contains(&**key)) {
                return Err(
                    Mismatch::new(format!("is not a field of {}", short(own.short_name()))).in_field(key),
                );
            }
        }
        for field in fields {
            let written = match (json.get(&field.name), &field.default) {
                (Some(value), _) => self.value(field.id, value, depth + 1),
                (None, Some(default)) => self.default(field.id, default, depth + 1),
                (None, None) => Err(Mismatch::new("is missing, and has no default")),
            };
            written.map_err(|error| error.in_field(&field.name))?;
        }
        Ok(())
    }

    fn default(&mut self, id: TypeId, text: &str, depth: usize) -> Result<(), Mismatch> {
        let json = Json::of_record(text.as_bytes(), &mut self.steps)?;
        let was_default = std::mem::replace(&mut self.is_default, true);
        let written = self.value(id, &json, depth);
        self.is_default = was_default;
        written.map_err(|error| {
            if error.is_over_limit() {
                return error;
            }
            Mismatch::new("is missing, and its default does not suit its type")
        })
    }

    fn union(&mut self, branches: &[Branch], json: &Json<'_>, depth: usize) -> Result<(), Mismatch> {
        let (types, start) = (&self.model.types, self.bytes.len());
        self.steps.spend(branches.len() / 4)?;
        let named = match json.members() {
            [(name, inner)] if !self.is_default => {
                let by = |name_of: fn(&Type) -> &str| {
                    branches
                        .iter()
                        .position(|branch| name_of(&types[branch.id]) == name)
                };
                by(Type::full_name)
                    .or_else(|| by(Type::short_name))
                    .map(|index| (index, inner))
            }
            _ => None,
        };
        if let Some((index, inner)) = named.filter(|(index, _)| branches[*index].is_wrapped) {
            return self.branch(branches, index, inner, depth);
        }
        let mut found: Option<(usize, Vec<u8>)> = None;
        let mut errors = Vec::new();
        let is_exact = |branch: &Branch| holds_exactly(&types[branch.id], json);
        let has_exact = branches.iter().any(is_exact);
        for (index, branch) in branches.iter().enumerate() {
            if (types[branch.id].look() != look(json) || (has_exact && !is_exact(branch))) && !self.is_default
            {
                continue;
            }
            match self.branch(branches, index, json, depth) {
                // Numbers take the first type that holds them, and defaults the first that fits.
                Ok(()) if !branch.is_wrapped || self.is_default || look(json) == Look::Number => {
                    return Ok(());
                }
                Ok(()) => {
                    if let Some((first, _)) = found.replace((index, self.bytes.split_off(start))) {
                        let [one, other] =
                            [branches[first].id, branch.id].map(|id| short(types[id].full_name()));
                        return Err(Mismatch::new(format!(
                            "fits both {one} and {other}; write {{\"{one}\":…}} to choose"
                        )));
                    }
                }
                Err(error) if error.is_over_limit() => return Err(error),
                Err(error) => errors.push(error),
            }
            self.bytes.truncate(start);
        }
        if let Some((_, bytes)) = found {
            self.steps.spend(bytes.len() / 1024)?;
            self.bytes.extend(bytes);
            return Ok(());
        }
        if let Some((index, inner)) = named {
            return self.branch(branches, index, inner, depth);
        }
        self.by_another_look(branches, json, depth, errors)
    }

    /// Takes a number for a time or a decimal, and "NaN" for a float. If that fails too, returns
    /// the most exact of `errors`.
    fn by_another_look(
        &mut self,
        branches: &[Branch],
        json: &Json<'_>,
        depth: usize,
        mut errors: Vec<Mismatch>,
    ) -> Result<(), Mismatch> {
        let start = self.bytes.len();
        if errors.is_empty() && matches!(json, Json::Number(_) | Json::String(_)) {
            for index in 0..branches.len() {
                match self.branch(branches, index, json, depth) {
                    Err(error) if !error.is_over_limit() => {
                        self.bytes.truncate(start);
                        let is_null = matches!(self.model.types[branches[index].id].kind, Kind::Null);
                        errors.extend((!is_null).then_some(error));
                    }
                    result => return result,
                }
            }
        }
        if errors.len() == 1 {
            return Err(errors.remove(0));
        }
        let names = branches
            .iter()
            .take(10)
            .map(|branch| self.model.types[branch.id].short_name());
        let names = short(&names.collect::<Vec<_>>().join(", "));
        Err(Mismatch::new(format!(
            "is {}, which fits none of {names}",
            described(json)
        )))
    }

    fn branch(
        &mut self,
        branches: &[Branch],
        index: usize,
        json: &Json<'_>,
        depth: usize,
    ) -> Result<(), Mismatch> {
        self.long(index as i64);
        self.value(branches[index].id, json, depth)
    }

    fn block_start(&mut self, count: usize) {
        if count > 0 {
            self.long(count as i64);
        }
    }

    fn sized(&mut self, bytes: &[u8]) -> Result<(), Mismatch> {
        self.steps.spend_on_bytes(bytes.len())?;
        self.long(bytes.len() as i64);
        self.bytes.extend(bytes);
        Ok(())
    }

    fn long(&mut self, number: i64) {
        prost::encoding::encode_varint(((number << 1) ^ (number >> 63)) as u64, &mut self.bytes);
    }
}

const fn look(json: &Json<'_>) -> Look {
    match json {
        Json::Null => Look::Null,
        Json::Bool(_) => Look::Boolean,
        Json::Number(_) => Look::Number,
        Json::String(_) => Look::String,
        Json::Array(_) => Look::Array,
        Json::Object(_) => Look::Object,
    }
}

/// True if `json` is a number that this type shows again with the same digits.
fn holds_exactly(own: &Type, json: &Json<'_>) -> bool {
    let Json::Number(number) = json else { return false };
    let is_shown_as = |text: String| match number {
        Number::Integer(integer) => text == integer.to_string(),
        Number::Float(float) => text == float.to_string(),
    };
    own.logical.is_none()
        && match own.kind {
            Kind::Int => json.as_integer::<i32>().is_some(),
            Kind::Long => json.as_integer::<i64>().is_some(),
            Kind::Float => is_shown_as((number.as_f64() as f32).to_string()),
            Kind::Double => is_shown_as(number.as_f64().to_string()),
            _ => false,
        }
}

fn float(json: &Json<'_>) -> Option<f64> {
    match (json, json.as_str()) {
        (Json::Number(number), _) => Some(number.as_f64()),
        (_, Some("NaN")) => Some(f64::NAN),
        (_, Some("Infinity")) => Some(f64::INFINITY),
        (_, Some("-Infinity")) => Some(f64::NEG_INFINITY),
        _ => None,
    }
}

fn described(json: &Json<'_>) -> String {
    match json {
        Json::Array(_) | Json::Object(_) => json.kind().to_owned(),
        Json::String(text) => format!("\"{}\"", short(text)),
        _ => json.to_string(),
    }
}

fn wanted(own: &Type) -> String {
    match (&own.kind, own.logical) {
        (_, Some(logical)) => logical.example(),
        (Kind::Null, _) => "null".to_owned(),
        (Kind::Boolean, _) => "true or false".to_owned(),
        (Kind::Int, _) => "a whole number of 32 bits".to_owned(),
        (Kind::Long, _) => "a whole number of 64 bits".to_owned(),
        (Kind::Float | Kind::Double, _) => format!("a {}", own.kind.word()),
        (Kind::String, _) => "a string".to_owned(),
        (Kind::Bytes, _) => "bytes in base64".to_owned(),
        (Kind::Fixed(size), _) => format!("{} in base64", plural(size, "byte")),
        (Kind::Enum { symbols, .. }, _) => {
            format!("one of {}", short(&symbols[..symbols.len().min(30)].join(", ")))
        }
        (Kind::Array(_), _) => "an array".to_owned(),
        _ => "an object".to_owned(),
    }
}
