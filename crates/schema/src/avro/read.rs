//! Walks a record in Avro's binary encoding, to check it or to show it as JSON.

use std::fmt::{self, Write};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use tidelog_types::plural;

use super::model::{Branch, Kind, Look, Model, Type, TypeId};
use crate::error::Mismatch;
use crate::steps::Steps;
use crate::value::{StringLiteral, comma};

pub(crate) fn check(model: &Model, payload: &[u8], steps: &mut Steps) -> Result<(), Mismatch> {
    Walk::<false>::run(model, payload, steps, 0).map(drop)
}

pub(crate) fn to_json(
    model: &Model,
    payload: &[u8],
    steps: &mut Steps,
    max_bytes: usize,
) -> Result<String, Mismatch> {
    Walk::<true>::run(model, payload, steps, max_bytes)
}

/// The state of a walk. With `SHOWS` it also writes JSON.
struct Walk<'a, const SHOWS: bool> {
    model: &'a Model,
    rest: &'a [u8],
    steps: &'a mut Steps,
    json: String,
    max_bytes: usize,
}

impl<'a, const SHOWS: bool> Walk<'a, SHOWS> {
    fn run(
        model: &'a Model,
        rest: &'a [u8],
        steps: &'a mut Steps,
        max_bytes: usize,
    ) -> Result<String, Mismatch> {
        let mut walk = Self {
            model,
            rest,
            steps,
            json: String::new(),
            max_bytes,
        };
        walk.value(model.root, 0)?;
        match walk.rest.len() {
            0 => Ok(walk.json),
            extra => Err(Mismatch::new(format!(
                "has {} after its end",
                plural(extra, "byte")
            ))),
        }
    }

    fn value(&mut self, id: TypeId, depth: usize) -> Result<(), Mismatch> {
        self.steps.enter(depth)?;
        if SHOWS && self.json.len() > self.max_bytes {
            return Err(Mismatch::too_large());
        }
        let own = &self.model.types[id];
        match &own.kind {
            Kind::Record(fields) => {
                self.show('{');
                for (index, field) in fields.iter().enumerate() {
                    self.show(format_args!("{}\"{}\":", comma(index), field.name));
                    self.value(field.id, depth + 1)
                        .map_err(|error| error.in_field(&field.name))?;
                }
                self.show('}');
                Ok(())
            }
            Kind::Union(branches) => self.union(branches, depth),
            Kind::Array(inner) => self.blocks(*inner, false, depth),
            Kind::Map(inner) => self.blocks(*inner, true, depth),
            _ => self.scalar(own),
        }
    }

    #[inline]
    fn scalar(&mut self, own: &Type) -> Result<(), Mismatch> {
        match &own.kind {
            Kind::Boolean => match self.take(1)?[0] {
                byte @ (0 | 1) => self.show(byte == 1),
                _ => return Err(Mismatch::new("is neither true nor false")),
            },
            Kind::Int | Kind::Long => {
                let number = self.long()?;
                if matches!(own.kind, Kind::Int) && i32::try_from(number).is_err() {
                    return Err(Mismatch::new("is too large for an int"));
                }
                match own
                    .logical
                    .filter(|_| SHOWS)
                    .and_then(|logical| logical.show_number(number))
                {
                    Some(text) => self.show(StringLiteral(&text)),
                    None => self.show(number),
                }
            }
            Kind::Float => {
                let number = f32::from_le_bytes(self.array()?);
                self.show_float(number.into(), number);
            }
            Kind::Double => {
                let number = f64::from_le_bytes(self.array()?);
                self.show_float(number, number);
            }
            Kind::String => {
                let text = self.string()?;
                self.show(StringLiteral(text));
            }
            Kind::Bytes => {
                let bytes = self.bytes()?;
                self.show_bytes(own, bytes)?;
            }
            Kind::Fixed(size) => {
                let bytes = self.take(*size)?;
                self.show_bytes(own, bytes)?;
            }
            Kind::Enum { symbols, .. } => {
                let symbol = self.choice(symbols, "symbol")?;
                self.show(StringLiteral(symbol));
            }
            _ => self.show("null"),
        }
        Ok(())
    }

    fn union(&mut self, branches: &[Branch], depth: usize) -> Result<(), Mismatch> {
        let branch = self.choice(branches, "branch")?;
        let start = self.json.len();
        // A union adds no level, and cannot hold another.
        self.value(branch.id, depth)?;
        if SHOWS {
            let own = &self.model.types[branch.id];
            // NaN is a string, and a time outside the calendar is a number.
            let is_unusual = self.json[start..].starts_with('"') != (own.look() == Look::String);
            if branch.is_wrapped || is_unusual {
                self.steps.spend((self.json.len() - start) / 1024)?;
                self.json
                    .insert_str(start, &format!("{{{}:", StringLiteral(own.full_name())));
                self.json.push('}');
            }
        }
        Ok(())
    }

    fn blocks(&mut self, inner: TypeId, has_keys: bool, depth: usize) -> Result<(), Mismatch> {
        self.show(if has_keys { '{' } else { '[' });
        let mut index = 0;
        loop {
            let count = self.long()?;
            if count == 0 {
                break;
            }
            // Some readers skip a block by its size, so that must be true.
            let size = if count < 0 { Some(self.long()?) } else { None };
            let before = self.rest.len();
            for _ in 0..count.unsigned_abs() {
                self.show(comma(index));
                if has_keys {
                    let key = self.string().map_err(|error| error.in_item(index))?;
                    self.show(format_args!("{}:", StringLiteral(key)));
                    self.value(inner, depth + 1)
                        .map_err(|error| error.in_field(key))?;
                } else {
                    self.value(inner, depth + 1)
                        .map_err(|error| error.in_item(index))?;
                }
                index += 1;
            }
            if size.is_some_and(|size| size != (before - self.rest.len()) as i64) {
                return Err(Mismatch::new("has a block with a wrong size"));
            }
        }
        self.show(if has_keys { '}' } else { ']' });
        Ok(())
    }

    #[inline]
    fn choice<'c, T>(&mut self, choices: &'c [T], noun: &str) -> Result<&'c T, Mismatch> {
        let index = self.long()?;
        let chosen = usize::try_from(index).ok().and_then(|index| choices.get(index));
        chosen.ok_or_else(|| Mismatch::new(format!("has no {noun} with the number {index}")))
    }

    #[inline]
    fn long(&mut self) -> Result<i64, Mismatch> {
        let mut raw = 0_u64;
        for (index, byte) in self.rest.iter().enumerate() {
            if index == 9 && *byte > 1 {
                return Err(Mismatch::new("is too large for a long"));
            }
            raw |= u64::from(byte & 0x7f) << (7 * index);
            if *byte < 0x80 {
                self.rest = &self.rest[index + 1..];
                return Ok((raw >> 1) as i64 ^ -((raw & 1) as i64));
            }
        }
        Err(Mismatch::ends_early())
    }

    #[inline]
    fn take(&mut self, size: usize) -> Result<&'a [u8], Mismatch> {
        self.rest.split_off(..size).ok_or_else(Mismatch::ends_early)
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], Mismatch> {
        self.take(N)?.try_into().map_err(|_| Mismatch::ends_early())
    }

    #[inline]
    fn bytes(&mut self) -> Result<&'a [u8], Mismatch> {
        let size = usize::try_from(self.long()?).map_err(|_| Mismatch::new("has a negative length"))?;
        self.take(size)
    }

    #[inline]
    fn string(&mut self) -> Result<&'a str, Mismatch> {
        let bytes = self.bytes()?;
        self.steps.spend_on_bytes(bytes.len())?;
        str::from_utf8(bytes).map_err(|_| Mismatch::new("is not UTF-8"))
    }

    #[inline]
    fn show(&mut self, text: impl fmt::Display) {
        if SHOWS {
            _ = write!(self.json, "{text}");
        }
    }

    #[inline]
    fn show_float(&mut self, number: f64, shortest: impl fmt::Debug) {
        if number.is_finite() {
            self.show(format_args!("{shortest:?}"));
        } else if number.is_nan() {
            self.show("\"NaN\"");
        } else {
            self.show(if number > 0.0 {
                "\"Infinity\""
            } else {
                "\"-Infinity\""
            });
        }
    }

    #[inline]
    fn show_bytes(&mut self, own: &Type, bytes: &[u8]) -> Result<(), Mismatch> {
        if SHOWS {
            let text = match own.logical {
                Some(logical) => logical.show_bytes(bytes).ok_or_else(Mismatch::too_large)?,
                None => BASE64_STANDARD.encode(bytes),
            };
            self.show(format_args!("\"{text}\""));
        }
        Ok(())
    }
}
