//! Parsed JSON that borrows its strings, is bounded in depth and size, and has a total order.

use std::borrow::Cow;
use std::cell::Cell;
use std::cmp::Ordering;
use std::fmt::{self, Write};

use serde::de::{self, DeserializeSeed, MapAccess, SeqAccess, Visitor};

use crate::error::MAX_DEPTH;
use crate::error::{Mismatch, short};
use crate::steps::Steps;

/// Maximum number of values and keys in one text. Each takes up to 64 bytes of memory.
const MAX_VALUES: usize = 1_000_000;
/// Bytes that are parsed in one step.
const BYTES_PER_STEP: usize = 8;

pub(crate) type Member<'a> = (Cow<'a, str>, Json<'a>);

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Json<'a> {
    Null,
    Bool(bool),
    Number(Number),
    String(Cow<'a, str>),
    Array(Vec<Json<'a>>),
    /// The members are sorted by key, and no key occurs twice.
    Object(Vec<Member<'a>>),
}

/// A finite number. `1.0` is the integer 1.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Number {
    Integer(i128),
    Float(f64),
}

impl Number {
    pub(crate) const fn as_f64(self) -> f64 {
        match self {
            Self::Integer(integer) => integer as f64,
            Self::Float(float) => float,
        }
    }

    pub(crate) fn is_integer(self) -> bool {
        self.as_f64().fract() == 0.0
    }
}

impl Ord for Number {
    fn cmp(&self, other: &Self) -> Ordering {
        match (self, other) {
            (Self::Integer(own), Self::Integer(other)) => own.cmp(other),
            // Adding zero turns -0.0 into 0.0.
            _ => (self.as_f64() + 0.0).total_cmp(&(other.as_f64() + 0.0)),
        }
    }
}

impl PartialOrd for Number {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Number {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Number {}

impl fmt::Display for Number {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Integer(integer) => integer.fmt(f),
            Self::Float(float) => write!(f, "{float:?}"),
        }
    }
}

impl<'a> Json<'a> {
    /// Parses a schema. Of two members with one key the last counts, as in other registries.
    pub(crate) fn of_schema(text: &'a str) -> serde_json::Result<Self> {
        Self::parse(text, true)
    }

    /// Parses a record. A repeated key is refused, because consumers differ in which one they take.
    pub(crate) fn of_record(bytes: &'a [u8], steps: &mut Steps) -> Result<Self, Mismatch> {
        steps.spend(bytes.len() / BYTES_PER_STEP)?;
        let text = str::from_utf8(bytes).map_err(|_| Mismatch::new("is not JSON: it is not UTF-8"))?;
        Self::parse(text, false).map_err(|error| Mismatch::new(format!("is not JSON: {error}")))
    }

    fn parse(text: &'a str, allows_repeats: bool) -> serde_json::Result<Self> {
        let mut parser = serde_json::Deserializer::from_str(text);
        let seed = Seed {
            depth: 0,
            values: &Cell::new(0),
            allows_repeats,
        };
        let json = seed.deserialize(&mut parser)?;
        parser.end().map(|()| json)
    }

    pub(crate) fn get(&self, key: &str) -> Option<&Self> {
        let members = self.members();
        let index = members.binary_search_by(|(other, _)| (**other).cmp(key)).ok()?;
        Some(&members[index].1)
    }

    /// Returns an object's members. Other values have none.
    pub(crate) fn members(&self) -> &[Member<'a>] {
        match self {
            Self::Object(members) => members,
            _ => &[],
        }
    }

    pub(crate) fn as_str(&self) -> Option<&str> {
        match self {
            Self::String(text) => Some(text),
            _ => None,
        }
    }

    pub(crate) fn as_array(&self) -> Option<&[Self]> {
        match self {
            Self::Array(items) => Some(items),
            _ => None,
        }
    }

    pub(crate) fn as_integer<T: TryFrom<i128>>(&self) -> Option<T> {
        match self {
            Self::Number(Number::Integer(integer)) => T::try_from(*integer).ok(),
            _ => None,
        }
    }

    /// Returns the value's kind with its article, for a message.
    pub(crate) const fn kind(&self) -> &'static str {
        match self {
            Self::Null => "null",
            Self::Bool(_) => "a boolean",
            Self::Number(_) => "a number",
            Self::String(_) => "a string",
            Self::Array(_) => "an array",
            Self::Object(_) => "an object",
        }
    }

    /// Returns the steps that a comparison with this value can take.
    pub(crate) fn weight(&self) -> usize {
        1 + match self {
            Self::String(text) => text.len() / 64,
            Self::Array(items) => items.iter().map(Self::weight).sum(),
            Self::Object(members) => members
                .iter()
                .map(|(key, value)| key.len() / 64 + value.weight())
                .sum(),
            _ => 0,
        }
    }

    pub(crate) fn to_owned(&self) -> Json<'static> {
        let own = |text: &str| Cow::Owned(text.to_owned());
        match self {
            Self::Null => Json::Null,
            Self::Bool(value) => Json::Bool(*value),
            Self::Number(number) => Json::Number(*number),
            Self::String(text) => Json::String(own(text)),
            Self::Array(items) => Json::Array(items.iter().map(Self::to_owned).collect()),
            Self::Object(members) => {
                let members = members.iter().map(|(key, value)| (own(key), value.to_owned()));
                Json::Object(members.collect())
            }
        }
    }
}

/// Displays the canonical text: sorted keys, and no white space.
impl fmt::Display for Json<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Null => f.write_str("null"),
            Self::Bool(value) => value.fmt(f),
            Self::Number(number) => number.fmt(f),
            Self::String(text) => StringLiteral(text).fmt(f),
            Self::Array(items) => {
                f.write_char('[')?;
                for (index, item) in items.iter().enumerate() {
                    write!(f, "{}{item}", comma(index))?;
                }
                f.write_char(']')
            }
            Self::Object(members) => {
                f.write_char('{')?;
                for (index, (key, value)) in members.iter().enumerate() {
                    write!(f, "{}{}:{value}", comma(index), StringLiteral(key))?;
                }
                f.write_char('}')
            }
        }
    }
}

/// Returns the separator before the item with this index.
pub(crate) const fn comma(index: usize) -> &'static str {
    if index == 0 { "" } else { "," }
}

/// Displays a text as a JSON string.
pub(crate) struct StringLiteral<'a>(pub(crate) &'a str);

impl fmt::Display for StringLiteral<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&serde_json::to_string(self.0).map_err(|_| fmt::Error)?)
    }
}

#[derive(Clone, Copy)]
struct Seed<'c> {
    depth: usize,
    values: &'c Cell<usize>,
    allows_repeats: bool,
}

impl Seed<'_> {
    const fn deeper(self) -> Self {
        Self {
            depth: self.depth + 1,
            ..self
        }
    }
}

impl<'de> DeserializeSeed<'de> for Seed<'_> {
    type Value = Json<'de>;

    fn deserialize<D: de::Deserializer<'de>>(self, parser: D) -> Result<Json<'de>, D::Error> {
        if self.depth > MAX_DEPTH {
            return Err(de::Error::custom(format!(
                "more than {MAX_DEPTH} levels of nesting"
            )));
        }
        if self.values.replace(self.values.get() + 1) >= MAX_VALUES {
            return Err(de::Error::custom(format!("more than {MAX_VALUES} values")));
        }
        parser.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Seed<'_> {
    type Value = Json<'de>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a value")
    }

    fn visit_unit<E>(self) -> Result<Json<'de>, E> {
        Ok(Json::Null)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Json<'de>, E> {
        Ok(Json::Bool(value))
    }

    fn visit_i64<E>(self, value: i64) -> Result<Json<'de>, E> {
        Ok(Json::Number(Number::Integer(value.into())))
    }

    fn visit_u64<E>(self, value: u64) -> Result<Json<'de>, E> {
        Ok(Json::Number(Number::Integer(value.into())))
    }

    fn visit_f64<E>(self, value: f64) -> Result<Json<'de>, E> {
        // Beyond 2^53 a float has lost digits, so it must not pass for an exact integer.
        let is_exact = value.fract() == 0.0 && value.abs() < 9e15 && value.to_bits() != (-0.0_f64).to_bits();
        Ok(Json::Number(if is_exact {
            Number::Integer(value as i128)
        } else {
            Number::Float(value)
        }))
    }

    fn visit_borrowed_str<E>(self, text: &'de str) -> Result<Json<'de>, E> {
        Ok(Json::String(Cow::Borrowed(text)))
    }

    fn visit_str<E>(self, text: &str) -> Result<Json<'de>, E> {
        Ok(Json::String(Cow::Owned(text.to_owned())))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut access: A) -> Result<Json<'de>, A::Error> {
        let mut items = Vec::new();
        while let Some(item) = access.next_element_seed(self.deeper())? {
            items.push(item);
        }
        items.shrink_to(items.len() * 2);
        Ok(Json::Array(items))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut access: A) -> Result<Json<'de>, A::Error> {
        let mut members: Vec<Member<'de>> = Vec::new();
        while let Some(Json::String(key)) = access.next_key_seed(self)? {
            members.push((key, access.next_value_seed(self.deeper())?));
        }
        members.reverse();
        members.sort_by(|(one, _), (other, _)| one.cmp(other));
        if self.allows_repeats {
            members.dedup_by(|(one, _), (other, _)| one == other);
        } else if let Some(pair) = members.windows(2).find(|pair| pair[0].0 == pair[1].0) {
            return Err(de::Error::custom(format!(
                "the key {} occurs twice",
                short(&pair[0].0)
            )));
        }
        members.shrink_to(members.len() * 2);
        Ok(Json::Object(members))
    }
}
