//! The bytes by which a key or value names its schema, as Confluent's serializers write them.
//!
//! ```text
//! in the value:   0, id (4 bytes, big-endian), [message indexes], payload
//! in a header:    1, GUID (16 bytes), [message indexes]           the value is the payload
//! ```
//!
//! The header wins. Only Protobuf has message indexes: a count and a path through the schema's
//! nested messages, as zigzag varints. A single 0 stands for the first message.

use std::fmt;

use tidelog_types::{RecordPart, SchemaGuid, SchemaId};

use crate::varint::{put_i64, take_i32};

/// Maximum number of message indexes.
const MAX_INDEXES: i32 = 100;

/// The way in which a record names its schema.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum SchemaKey {
    Id(SchemaId),
    Guid(SchemaGuid),
}

impl fmt::Display for SchemaKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Id(id) => id.fmt(f),
            Self::Guid(guid) => guid.fmt(f),
        }
    }
}

/// A key or value that names a schema.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SchemaFrame<'a> {
    pub schema: SchemaKey,
    /// The bytes after the schema's name, if that is in a header.
    in_header: Option<&'a [u8]>,
    body: &'a [u8],
}

impl<'a> SchemaFrame<'a> {
    /// Reads the frame of a record's key or value. Returns `None` if it names no schema.
    pub fn read(
        part: RecordPart,
        bytes: &'a [u8],
        headers: impl IntoIterator<Item = (&'a [u8], Option<&'a [u8]>)>,
    ) -> Option<Self> {
        let name = Self::header_name(part).as_bytes();
        let header = headers.into_iter().filter(|(key, _)| *key == name).last();
        let header = header.and_then(|(_, value)| value);
        let (schema, rest) = match header.unwrap_or(bytes).split_first()? {
            (0, rest) => {
                let (id, rest) = rest.split_first_chunk()?;
                (SchemaKey::Id(SchemaId(u32::from_be_bytes(*id))), rest)
            }
            (1, rest) if header.is_some() => {
                let (guid, rest) = rest.split_at_checked(16)?;
                (SchemaKey::Guid(SchemaGuid::from_slice(guid)?), rest)
            }
            _ => return None,
        };
        Some(Self {
            schema,
            in_header: header.map(|_| rest),
            body: if header.is_some() { bytes } else { rest },
        })
    }

    /// Returns the name of the header that can hold the schema of a key or value.
    pub const fn header_name(part: RecordPart) -> &'static str {
        match part {
            RecordPart::Key => "__key_schema_id",
            RecordPart::Value => "__value_schema_id",
        }
    }

    /// Returns the payload, for a format without message indexes.
    pub const fn payload(&self) -> &'a [u8] {
        self.body
    }

    /// Returns Protobuf's message indexes and the payload, or `None` if the indexes are malformed.
    pub fn message(&self) -> Option<(MessageIndexes<'a>, &'a [u8])> {
        let mut rest = self.in_header.unwrap_or(self.body);
        let count = take_i32(&mut rest).filter(|count| (0..=MAX_INDEXES).contains(count))?;
        let all = rest;
        for _ in 0..count {
            take_i32(&mut rest).filter(|index| *index >= 0)?;
        }
        let indexes = match count {
            0 => MessageIndexes::FIRST,
            _ => MessageIndexes(&all[..all.len() - rest.len()]),
        };
        Some((indexes, self.in_header.map_or(rest, |_| self.body)))
    }

    /// Returns the bytes that go before a payload. `indexes` are empty, except for Protobuf.
    pub fn prefix(id: SchemaId, indexes: &[u32]) -> Vec<u8> {
        let mut prefix = vec![0];
        prefix.extend(id.0.to_be_bytes());
        match indexes {
            [] => {}
            [0] => prefix.push(0),
            _ => {
                put_i64(&mut prefix, indexes.len() as i64);
                for index in indexes {
                    put_i64(&mut prefix, i64::from(*index));
                }
            }
        }
        prefix
    }
}

/// The position of a Protobuf message in its schema, and then within each enclosing message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MessageIndexes<'a>(&'a [u8]);

impl MessageIndexes<'_> {
    /// The schema's first message.
    pub const FIRST: Self = Self(&[0]);
}

impl Iterator for MessageIndexes<'_> {
    type Item = u32;

    fn next(&mut self) -> Option<u32> {
        take_i32(&mut self.0).map(|index| index as u32)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn value(bytes: &[u8]) -> Option<SchemaFrame<'_>> {
        SchemaFrame::read(RecordPart::Value, bytes, [])
    }

    #[test]
    fn prefix_is_read_back_with_its_indexes() {
        for (indexes, encoded) in [(&[0][..], &[0][..]), (&[1], &[2, 2]), (&[0, 70], &[4, 0, 140, 1])] {
            let mut bytes = SchemaFrame::prefix(SchemaId(258), indexes);
            assert_eq!(bytes, [&[0, 0, 0, 1, 2], encoded].concat());
            bytes.extend(b"payload");
            let frame = value(&bytes).unwrap();
            assert_eq!(frame.schema, SchemaKey::Id(SchemaId(258)));
            let (read, payload) = frame.message().unwrap();
            assert_eq!(
                (&read.collect::<Vec<_>>()[..], payload),
                (indexes, &b"payload"[..])
            );
        }
    }

    #[test]
    fn header_of_the_same_part_wins_over_prefix() {
        let header = [&[1][..], &[7; 16], &[2, 4]].concat();
        let headers = [(&b"__value_schema_id"[..], Some(&header[..]))];
        let bytes = [0, 0, 0, 0, 9];
        let frame = SchemaFrame::read(RecordPart::Value, &bytes, headers).unwrap();
        assert_eq!(
            frame.schema,
            SchemaKey::Guid(SchemaGuid::from_slice(&[7; 16]).unwrap())
        );
        let (indexes, payload) = frame.message().unwrap();
        assert_eq!((indexes.collect(), payload), (vec![2], &bytes[..]));
        let key = SchemaFrame::read(RecordPart::Key, &bytes, headers).unwrap();
        assert_eq!(key.schema, SchemaKey::Id(SchemaId(9)));
    }

    #[test]
    fn short_or_foreign_bytes_name_no_schema() {
        for bytes in [&b""[..], b"\0\0\0\0", b"{\"a\":1}", &[1; 20]] {
            assert_eq!(value(bytes), None, "{bytes:?}");
        }
        for indexes in [&[][..], &[1], &[4, 0], &[2, 1], &[0xca, 1]] {
            let bytes = [&[0, 0, 0, 0, 1], indexes].concat();
            assert_eq!(value(&bytes).unwrap().message(), None, "{indexes:?}");
        }
    }
}
