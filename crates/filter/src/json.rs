//! A tree of JSON that borrows its texts. It takes at most 32 times the bytes of its source, a
//! third of what `serde_json::Value` can take.

use std::borrow::Cow;
use std::fmt;

use serde::de::{DeserializeSeed, Deserializer, Error as _, MapAccess, SeqAccess, Visitor};

pub(crate) type Member<'a> = (Cow<'a, str>, Json<'a>);

#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Json<'a> {
    Null,
    Flag(bool),
    Number(f64),
    /// An integer that an `f64` would round, such as a long id. As at AWS, it is equal only to
    /// itself, and in no range.
    Long(Long),
    Text(Cow<'a, str>),
    List(Box<[Self]>),
    /// A name may occur twice.
    Object(Box<[Member<'a>]>),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Long {
    is_negative: bool,
    magnitude: u64,
}

/// The order of an object's members.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Order {
    AsWritten,
    ByName,
}

impl<'a> Json<'a> {
    fn integer(is_negative: bool, magnitude: u64) -> Self {
        let rounded = magnitude as f64;
        if magnitude > 1 << f64::MANTISSA_DIGITS && rounded.to_string() != magnitude.to_string() {
            return Self::Long(Long {
                is_negative,
                magnitude,
            });
        }
        Self::Number(if is_negative { -rounded } else { rounded })
    }

    pub(crate) fn parse(text: &'a str, order: Order) -> serde_json::Result<Self> {
        read(serde_json::Deserializer::from_str(text), order).or_else(|error| {
            let whole = without_half_pairs(text).map_or(Cow::Borrowed(text), Cow::Owned);
            let whole = Some(with_finite_numbers(&whole))
                .filter(|whole| whole != text)
                .ok_or(error)?;
            read(serde_json::Deserializer::from_reader(whole.as_bytes()), order)
        })
    }
}

fn read<'de, R: serde_json::de::Read<'de>>(
    mut parser: serde_json::Deserializer<R>,
    order: Order,
) -> serde_json::Result<Json<'de>> {
    let tree = order.deserialize(&mut parser)?;
    parser.end().map(|()| tree)
}

/// Replaces each number beyond the range of an `f64` by the nearest one within it.
fn with_finite_numbers(text: &str) -> String {
    let (mut whole, mut is_in_text, mut is_escaped) = (String::new(), false, false);
    for piece in text.split_inclusive(|c| !matches!(c, '0'..='9' | '+' | '-' | '.' | 'e' | 'E')) {
        let (number, end) = piece.split_at(piece.floor_char_boundary(piece.len() - 1));
        match number.parse::<f64>() {
            Ok(number) if number.is_infinite() && !is_in_text => {
                whole.extend([&format!("{:e}", f64::MAX.copysign(number)), end]);
            }
            _ => whole.push_str(piece),
        }
        is_escaped &= number.is_empty();
        is_in_text ^= end == "\"" && !is_escaped;
        is_escaped = end == "\\" && !is_escaped;
    }
    whole
}

/// Replaces the escapes of unpaired surrogates, which JavaScript writes for an emoji that was cut
/// in two. Returns `None` if there are none.
fn without_half_pairs(text: &str) -> Option<String> {
    let unit = |rest: &str| u16::from_str_radix(rest.strip_prefix("\\u")?.get(..4)?, 16).ok();
    let (mut whole, mut rest) = (String::new(), text);
    while let Some(at) = rest.find('\\') {
        whole.push_str(&rest[..at]);
        rest = &rest[at..];
        let (escape, length) = match (unit(rest), rest.get(6..).and_then(unit)) {
            (Some(0xd800..=0xdbff), Some(0xdc00..=0xdfff)) => (&rest[..12], 12),
            (Some(0xd800..=0xdfff), _) => ("\\ufffd", 6),
            _ => (rest.get(..2)?, 2),
        };
        whole.push_str(escape);
        rest = &rest[length..];
    }
    Some(whole + rest).filter(|whole| whole != text)
}

impl<'de> DeserializeSeed<'de> for Order {
    type Value = Json<'de>;

    fn deserialize<D: Deserializer<'de>>(self, parser: D) -> Result<Json<'de>, D::Error> {
        parser.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Order {
    type Value = Json<'de>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_unit<E>(self) -> Result<Json<'de>, E> {
        Ok(Json::Null)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Json<'de>, E> {
        Ok(Json::Flag(value))
    }

    fn visit_i64<E>(self, value: i64) -> Result<Json<'de>, E> {
        Ok(Json::integer(value < 0, value.unsigned_abs()))
    }

    fn visit_u64<E>(self, value: u64) -> Result<Json<'de>, E> {
        Ok(Json::integer(false, value))
    }

    fn visit_f64<E>(self, value: f64) -> Result<Json<'de>, E> {
        Ok(Json::Number(value))
    }

    fn visit_borrowed_str<E>(self, value: &'de str) -> Result<Json<'de>, E> {
        Ok(Json::Text(value.into()))
    }

    fn visit_str<E>(self, value: &str) -> Result<Json<'de>, E> {
        Ok(Json::Text(value.to_owned().into()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut access: A) -> Result<Json<'de>, A::Error> {
        let mut items = Vec::new();
        while let Some(item) = access.next_element_seed(self)? {
            items.push(item);
        }
        Ok(Json::List(items.into()))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut access: A) -> Result<Json<'de>, A::Error> {
        let mut members = Vec::new();
        while let Some(name) = access.next_key_seed(self)? {
            let Json::Text(name) = name else {
                return Err(A::Error::custom("a name must be a string"));
            };
            members.push((name, access.next_value_seed(self)?));
        }
        if self == Self::ByName {
            members.sort_by(|(one, _), (other, _)| one.cmp(other));
        }
        Ok(Json::Object(members.into()))
    }
}
