//! A response as a tree, with the names that each protocol needs.

use std::borrow::Cow;

pub(crate) type Members<'a> = Vec<(&'static str, Part<'a>)>;

pub(crate) enum Part<'a> {
    /// A member that is left out.
    Absent,
    Text(Cow<'a, str>),
    Number(u64),
    Flag(bool),
    Struct(Members<'a>),
    /// XML repeats an element with this name.
    List(&'static str, Vec<Part<'a>>),
    /// XML repeats an element with the first name, whose key has the second.
    Map([&'static str; 2], Vec<(&'a str, Part<'a>)>),
}

impl<'a> Part<'a> {
    pub(crate) fn text(text: impl Into<Cow<'a, str>>) -> Self {
        Self::Text(text.into())
    }

    pub(crate) fn optional(text: Option<impl Into<Cow<'a, str>>>) -> Self {
        text.map_or(Self::Absent, Self::text)
    }

    /// Leaves out an empty list or map, as AWS does.
    pub(crate) fn unless_empty(self) -> Self {
        match &self {
            Self::List(_, items) if items.is_empty() => Self::Absent,
            Self::Map(_, entries) if entries.is_empty() => Self::Absent,
            _ => self,
        }
    }
}
