//! What each request looks like on the wire, after Kafka's own schemas
//! (`clients/src/main/resources/common/message/*.json`).
//!
//! The decoder takes the counts in a request at their word: for twenty bytes it would reserve the
//! memory of two thousand million topics. So a request is walked first, and only one that can be
//! what it says is decoded.

pub(crate) mod cluster;
pub(crate) mod groups;
pub(crate) mod records;
pub(crate) mod tools;
mod walk;

#[cfg(test)]
pub(crate) use self::walk::HELD_BESIDES;
pub(crate) use self::walk::Walk;
pub use self::walk::{HELD_PER_BYTE, Malformed};

/// For a request that has no compact version.
const NEVER: i16 = i16::MAX;

/// A request in all of its versions.
#[derive(Debug)]
pub(crate) struct Shape {
    /// From this version on lengths are varints, and tagged fields end each part (KIP-482).
    compact_from: i16,
    pub fields: &'static [Field],
}

/// A field, and the versions that have it.
#[derive(Debug)]
pub(crate) struct Field {
    pub name: &'static str,
    pub kind: Kind,
    /// Its number, if it is one of the tagged fields.
    pub tag: Option<u32>,
    from: i16,
    until: i16,
}

#[derive(Debug, Clone, Copy)]
pub(crate) enum Kind {
    /// A number, a flag or a UUID, by its length in bytes.
    Fixed(usize),
    /// A string; it may be null.
    Text,
    /// Bytes or records; they may be null.
    Bytes,
    /// Any number of integers, by the length of each in bytes.
    Numbers(usize),
    Texts,
    /// Any number of parts that have these fields.
    List(&'static [Field]),
    /// One part that has these fields.
    Part(&'static [Field]),
    /// The same, or null.
    Maybe(&'static [Field]),
}

impl Shape {
    pub(crate) const fn is_compact(&self, version: i16) -> bool {
        version >= self.compact_from
    }
}

impl Field {
    /// The first version that has it.
    const fn from(mut self, version: i16) -> Self {
        self.from = version;
        self
    }

    /// The last version that has it.
    const fn until(mut self, version: i16) -> Self {
        self.until = version;
        self
    }

    const fn tagged(mut self, tag: u32) -> Self {
        self.tag = Some(tag);
        self
    }

    pub(crate) const fn is_in(&self, version: i16) -> bool {
        self.from <= version && version <= self.until
    }
}

const fn field(name: &'static str, kind: Kind) -> Field {
    Field {
        name,
        kind,
        tag: None,
        from: 0,
        until: i16::MAX,
    }
}

const fn flag(name: &'static str) -> Field {
    field(name, Kind::Fixed(1))
}

const fn int8(name: &'static str) -> Field {
    field(name, Kind::Fixed(1))
}

const fn int16(name: &'static str) -> Field {
    field(name, Kind::Fixed(2))
}

const fn int32(name: &'static str) -> Field {
    field(name, Kind::Fixed(4))
}

const fn int64(name: &'static str) -> Field {
    field(name, Kind::Fixed(8))
}

const fn uuid(name: &'static str) -> Field {
    field(name, Kind::Fixed(16))
}

const fn text(name: &'static str) -> Field {
    field(name, Kind::Text)
}

const fn bytes(name: &'static str) -> Field {
    field(name, Kind::Bytes)
}

const fn int32s(name: &'static str) -> Field {
    field(name, Kind::Numbers(4))
}

const fn int64s(name: &'static str) -> Field {
    field(name, Kind::Numbers(8))
}

const fn texts(name: &'static str) -> Field {
    field(name, Kind::Texts)
}

const fn list(name: &'static str, fields: &'static [Field]) -> Field {
    field(name, Kind::List(fields))
}

const fn maybe(name: &'static str, fields: &'static [Field]) -> Field {
    field(name, Kind::Maybe(fields))
}

const fn part(name: &'static str, fields: &'static [Field]) -> Field {
    field(name, Kind::Part(fields))
}
