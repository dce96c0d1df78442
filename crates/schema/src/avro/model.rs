//! A parsed Avro schema. Types refer to each other by index, so they may be recursive.

use super::logical::Logical;

pub(super) type TypeId = usize;

#[derive(Debug, Default)]
pub(crate) struct Model {
    pub(super) types: Vec<Type>,
    pub(super) root: TypeId,
    pub(crate) size_bytes: usize,
}

#[derive(Debug)]
pub(super) struct Type {
    pub(super) kind: Kind,
    pub(super) logical: Option<Logical>,
    /// Set for a record, an enum and a fixed.
    pub(super) name: Option<Box<Name>>,
    /// The members that do not affect the encoding, as canonical JSON with a comma before each.
    pub(super) extras: String,
}

#[derive(Debug)]
pub(super) struct Name {
    pub(super) full: String,
    /// Full names, sorted.
    pub(super) aliases: Vec<String>,
}

#[derive(Debug)]
pub(super) enum Kind {
    Null,
    Boolean,
    Int,
    Long,
    Float,
    Double,
    Bytes,
    String,
    Array(TypeId),
    Map(TypeId),
    Union(Vec<Branch>),
    Record(Vec<Field>),
    Enum { symbols: Vec<String>, has_default: bool },
    Fixed(usize),
}

#[derive(Debug)]
pub(super) struct Branch {
    pub(super) id: TypeId,
    /// True if the JSON form names this branch, because another one has values of the same look.
    pub(super) is_wrapped: bool,
}

#[derive(Debug)]
pub(super) struct Field {
    pub(super) name: String,
    pub(super) id: TypeId,
    pub(super) aliases: Vec<String>,
    /// As JSON text.
    pub(super) default: Option<String>,
    /// See [`Type::extras`].
    pub(super) extras: String,
}

/// The kind of JSON value that shows an Avro value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Look {
    Null,
    Boolean,
    Number,
    String,
    Array,
    Object,
}

impl Kind {
    pub(super) fn primitive(name: &str) -> Option<Self> {
        Some(match name {
            "null" => Self::Null,
            "boolean" => Self::Boolean,
            "int" => Self::Int,
            "long" => Self::Long,
            "float" => Self::Float,
            "double" => Self::Double,
            "bytes" => Self::Bytes,
            "string" => Self::String,
            _ => return None,
        })
    }

    pub(super) const fn fixed_size(&self) -> Option<usize> {
        if let Self::Fixed(size) = self {
            Some(*size)
        } else {
            None
        }
    }

    pub(super) const fn word(&self) -> &'static str {
        match self {
            Self::Null => "null",
            Self::Boolean => "boolean",
            Self::Int => "int",
            Self::Long => "long",
            Self::Float => "float",
            Self::Double => "double",
            Self::Bytes => "bytes",
            Self::String => "string",
            Self::Array(_) => "array",
            Self::Map(_) => "map",
            Self::Union(_) => "union",
            Self::Record(_) => "record",
            Self::Enum { .. } => "enum",
            Self::Fixed(_) => "fixed",
        }
    }
}

impl Type {
    /// Returns the name that identifies this type within a union.
    pub(super) fn full_name(&self) -> &str {
        self.name.as_ref().map_or(self.kind.word(), |name| &name.full)
    }

    pub(super) fn short_name(&self) -> &str {
        let full = self.full_name();
        full.rsplit_once('.').map_or(full, |(_, short)| short)
    }

    pub(super) const fn look(&self) -> Look {
        match self.kind {
            _ if self.logical.is_some() => Look::String,
            Kind::Null => Look::Null,
            Kind::Boolean => Look::Boolean,
            Kind::Int | Kind::Long | Kind::Float | Kind::Double => Look::Number,
            Kind::Bytes | Kind::String | Kind::Enum { .. } | Kind::Fixed(_) => Look::String,
            Kind::Array(_) => Look::Array,
            Kind::Map(_) | Kind::Record(_) | Kind::Union(_) => Look::Object,
        }
    }
}
