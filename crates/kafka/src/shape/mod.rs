//! The wire layout of each request, following Kafka's schemas
//! (`clients/src/main/resources/common/message/*.json`).
//!
//! The generated decoder trusts the counts in a request, so a 20-byte request could make it
//! allocate memory for two billion topics. Each request is therefore first checked against its
//! layout, and is decoded only if its counts and lengths are plausible.

pub(crate) mod cluster;
pub(crate) mod groups;
pub(crate) mod records;
pub(crate) mod share;
pub(crate) mod tools;
pub(crate) mod transactions;
mod walk;

#[cfg(test)]
pub(crate) use self::walk::HELD_EXTRA_BYTES;
pub(crate) use self::walk::Walk;
pub use self::walk::{HELD_PER_BYTE, ShapeError};

/// Value of `compact_from` for a request that has no compact version.
const NEVER: i16 = i16::MAX;

/// The layout of a request across all its versions.
#[derive(Debug)]
pub(crate) struct Shape {
    /// First version in which lengths are varints and each struct ends with tagged fields
    /// (KIP-482).
    compact_from: i16,
    pub fields: &'static [Field],
}

/// A field, and the versions that have it.
#[derive(Debug)]
pub(crate) struct Field {
    pub name: &'static str,
    pub kind: Kind,
    /// The tag number, if this is a tagged field.
    pub tag: Option<u32>,
    from: i16,
    until: i16,
}

#[derive(Debug, Clone, Copy)]
pub(crate) enum Kind {
    /// A number, flag or UUID of the given size in bytes.
    Fixed(usize),
    /// A nullable string.
    Text,
    /// Nullable bytes or records.
    Bytes,
    /// An array of integers, each of the given size in bytes.
    Numbers(usize),
    Texts,
    /// An array of structs with these fields.
    List(&'static [Field]),
    /// A single struct with these fields.
    Part(&'static [Field]),
    /// A nullable struct with these fields.
    Maybe(&'static [Field]),
}

impl Shape {
    pub(crate) const fn is_compact(&self, version: i16) -> bool {
        version >= self.compact_from
    }
}

impl Field {
    /// Sets the first version that has the field.
    const fn from(mut self, version: i16) -> Self {
        self.from = version;
        self
    }

    /// Sets the last version that has the field.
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
