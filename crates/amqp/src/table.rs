//! Field tables, with RabbitMQ's letters for their types.
//!
//! A table is checked once and stays encoded. So it takes no more memory than its frame, and each
//! value returns with exactly the type that it came with.

use bytes::BufMut;

use crate::limits::MAX_DEPTH;
use crate::wire::{Argument, Sink, Source, put_long, put_short, shortened, take, take_long, take_short};

#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Value<'a> {
    Bool(bool),
    /// An integer of any width. It is written with 64 bits.
    Integer(i64),
    Float(f32),
    Double(f64),
    /// The number of decimal places, and the digits.
    Decimal(u8, i32),
    /// A long string, which need not be UTF-8.
    Text(&'a [u8]),
    Binary(&'a [u8]),
    /// Seconds since 1970.
    Timestamp(u64),
    Array(ArrayRef<'a>),
    Table(TableRef<'a>),
    Void,
}

impl<'a> From<&'a str> for Value<'a> {
    fn from(text: &'a str) -> Self {
        Self::Text(text.as_bytes())
    }
}

impl<'a> Value<'a> {
    pub fn as_str(self) -> Option<&'a str> {
        match self {
            Self::Text(bytes) => str::from_utf8(bytes).ok(),
            _ => None,
        }
    }

    /// Does not look into a table or an array.
    fn read(rest: &mut &'a [u8]) -> Option<Self> {
        let [letter] = take(rest)?;
        Some(match letter {
            b't' => Self::Bool(u8::from_be_bytes(take(rest)?) != 0),
            b'b' => Self::Integer(i8::from_be_bytes(take(rest)?).into()),
            b'B' => Self::Integer(u8::from_be_bytes(take(rest)?).into()),
            b's' => Self::Integer(i16::from_be_bytes(take(rest)?).into()),
            b'u' => Self::Integer(u16::from_be_bytes(take(rest)?).into()),
            b'I' => Self::Integer(i32::from_be_bytes(take(rest)?).into()),
            b'i' => Self::Integer(u32::from_be_bytes(take(rest)?).into()),
            // py-amqp writes large integers with the specification's letter.
            b'l' | b'L' => Self::Integer(i64::from_be_bytes(take(rest)?)),
            b'f' => Self::Float(f32::from_be_bytes(take(rest)?)),
            b'd' => Self::Double(f64::from_be_bytes(take(rest)?)),
            b'D' => Self::Decimal(u8::from_be_bytes(take(rest)?), i32::from_be_bytes(take(rest)?)),
            b'S' => Self::Text(take_long(rest)?),
            b'x' => Self::Binary(take_long(rest)?),
            b'T' => Self::Timestamp(u64::from_be_bytes(take(rest)?)),
            b'A' => Self::Array(ArrayRef(take_long(rest)?)),
            b'F' => Self::Table(TableRef(take_long(rest)?)),
            b'V' => Self::Void,
            _ => return None,
        })
    }

    fn write(self, out: &mut Vec<u8>) {
        let mut put = |letter: u8, first: &[u8], second: &[u8]| {
            out.push(letter);
            out.put_slice(first);
            out.put_slice(second);
        };
        let length = |bytes: &[u8]| (bytes.len() as u32).to_be_bytes();
        match self {
            Self::Bool(value) => put(b't', &[u8::from(value)], &[]),
            Self::Integer(value) => put(b'l', &value.to_be_bytes(), &[]),
            Self::Float(value) => put(b'f', &value.to_be_bytes(), &[]),
            Self::Double(value) => put(b'd', &value.to_be_bytes(), &[]),
            Self::Decimal(places, digits) => put(b'D', &[places], &digits.to_be_bytes()),
            Self::Text(bytes) => put(b'S', &length(bytes), bytes),
            Self::Binary(bytes) => put(b'x', &length(bytes), bytes),
            Self::Timestamp(value) => put(b'T', &value.to_be_bytes(), &[]),
            Self::Array(ArrayRef(bytes)) => put(b'A', &length(bytes), bytes),
            Self::Table(TableRef(bytes)) => put(b'F', &length(bytes), bytes),
            Self::Void => put(b'V', &[], &[]),
        }
    }

    /// Checks all that the value contains, which may nest `depth` times.
    fn check(self, depth: usize) -> Option<()> {
        let (Self::Array(ArrayRef(mut rest)) | Self::Table(TableRef(mut rest))) = self else {
            return Some(());
        };
        let depth = depth.checked_sub(1)?;
        while !rest.is_empty() {
            if matches!(self, Self::Table(_)) {
                take_short(&mut rest)?;
            }
            Self::read(&mut rest)?.check(depth)?;
        }
        Some(())
    }
}

/// A borrowed table. A name may occur more than once.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct TableRef<'a>(&'a [u8]);

impl<'a> TableRef<'a> {
    /// Checks a table's fields, which come without their total length.
    pub fn parse(fields: &'a [u8]) -> Option<Self> {
        Value::Table(Self(fields)).check(MAX_DEPTH)?;
        Some(Self(fields))
    }

    pub const fn as_bytes(self) -> &'a [u8] {
        self.0
    }

    pub fn fields(self) -> impl Iterator<Item = (&'a [u8], Value<'a>)> + Clone {
        self.encoded_fields().map(|(name, value, _)| (name, value))
    }

    /// Returns the first value of this name.
    pub fn get(self, name: &str) -> Option<Value<'a>> {
        let found = self.fields().find(|(own, _)| *own == name.as_bytes());
        found.map(|(_, value)| value)
    }

    /// Returns the array of this name. It is empty if the field is missing or has another type.
    pub fn array(self, name: &str) -> ArrayRef<'a> {
        match self.get(name) {
            Some(Value::Array(array)) => array,
            _ => ArrayRef::default(),
        }
    }

    /// Returns a copy that lacks the fields with these names.
    pub fn without(self, names: &[&str]) -> Table {
        self.filtered(|own, _| !names.iter().any(|name| name.as_bytes() == own))
    }

    /// Returns a copy with the fields that pass a test, in their encodings.
    pub fn filtered(self, mut keeps: impl FnMut(&'a [u8], Value<'a>) -> bool) -> Table {
        let mut kept = Vec::with_capacity(self.0.len());
        for (own, value, bytes) in self.encoded_fields() {
            if keeps(own, value) {
                kept.put_slice(bytes);
            }
        }
        Table(kept)
    }

    /// Returns a copy that lacks the largest fields as far as needed, and the number of those.
    pub(crate) fn within(self, max_bytes: usize) -> (Table, usize) {
        let mut fields: Vec<_> = self
            .encoded_fields()
            .map(|(_, _, bytes)| bytes)
            .enumerate()
            .collect();
        fields.sort_by_key(|(_, bytes)| bytes.len());
        let (count, mut total_bytes) = (fields.len(), 0);
        fields.retain(|(_, bytes)| {
            total_bytes += bytes.len();
            total_bytes <= max_bytes
        });
        fields.sort_unstable_by_key(|(at, _)| *at);
        let kept = fields.iter().flat_map(|(_, bytes)| bytes.iter().copied());
        (Table(kept.collect()), count - fields.len())
    }

    fn encoded_fields(self) -> impl Iterator<Item = (&'a [u8], Value<'a>, &'a [u8])> + Clone {
        let mut rest = self.0;
        std::iter::from_fn(move || {
            let start = rest;
            let (name, value) = (take_short(&mut rest)?, Value::read(&mut rest)?);
            Some((name, value, &start[..start.len() - rest.len()]))
        })
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Table(Vec<u8>);

impl Table {
    pub fn view(&self) -> TableRef<'_> {
        TableRef(&self.0)
    }

    /// Appends a field. Its name is cut to 255 bytes.
    pub fn push(&mut self, name: &str, value: Value<'_>) {
        put_short(&mut self.0, shortened(name));
        value.write(&mut self.0);
    }
}

impl<'a> FromIterator<(&'a str, Value<'a>)> for Table {
    fn from_iter<I: IntoIterator<Item = (&'a str, Value<'a>)>>(fields: I) -> Self {
        let mut table = Self::default();
        for (name, value) in fields {
            table.push(name, value);
        }
        table
    }
}

impl Argument for Table {
    fn read(source: &mut Source<'_>) -> Option<Self> {
        Some(Self(TableRef::parse(take_long(&mut source.rest)?)?.0.to_vec()))
    }

    fn write(&self, sink: &mut Sink<'_>) {
        put_long(sink.out, &self.0);
    }
}

/// A borrowed array.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ArrayRef<'a>(&'a [u8]);

impl<'a> ArrayRef<'a> {
    pub fn values(self) -> impl Iterator<Item = Value<'a>> {
        let mut rest = self.0;
        std::iter::from_fn(move || Value::read(&mut rest))
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Array(Vec<u8>);

impl Array {
    pub fn view(&self) -> ArrayRef<'_> {
        ArrayRef(&self.0)
    }

    pub fn push(&mut self, value: Value<'_>) {
        value.write(&mut self.0);
    }
}

impl<'a> FromIterator<Value<'a>> for Array {
    fn from_iter<I: IntoIterator<Item = Value<'a>>>(values: I) -> Self {
        let mut array = Self::default();
        for value in values {
            array.push(value);
        }
        array
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn integers_of_all_widths_are_alike_and_keep_their_type() {
        let table = TableRef::parse(b"\x01ab\xff\x01bu\xff\xff\x01cI\xff\xff\xff\xff").unwrap();
        let values: Vec<_> = table.fields().map(|(_, value)| value).collect();
        assert_eq!(values, [-1, 65_535, -1].map(Value::Integer));
        assert_eq!(table.without(&["a", "c"]).view().as_bytes(), b"\x01bu\xff\xff");
    }

    #[test]
    fn every_type_is_read_as_it_was_written() {
        let values = [
            Value::Bool(true),
            Value::Integer(i64::MIN),
            Value::Float(1.5),
            Value::Double(-2.5),
            Value::Decimal(2, -314),
            Value::Text(b"text"),
            Value::Binary(b"\xff"),
            Value::Timestamp(7),
            Value::Array(ArrayRef(b"V")),
            Value::Table(TableRef(b"\0V")),
            Value::Void,
        ];
        let array = Array::from_iter(values);
        assert_eq!(array.view().values().collect::<Vec<_>>(), values);
    }

    #[test]
    fn table_that_nests_too_deep_is_refused() {
        let mut table = Table::default();
        for _ in 0..MAX_DEPTH {
            assert!(TableRef::parse(&table.0).is_some());
            table = Table::from_iter([("", Value::Table(table.view()))]);
        }
        assert_eq!(TableRef::parse(&table.0), None);
    }

    #[test]
    fn damage_within_an_array_is_refused() {
        assert_eq!(TableRef::parse(b"\0A\0\0\0\x01?"), None);
        assert_eq!(TableRef::parse(b"\0A\xff\xff\xff\xffV"), None);
    }
}
