//! The syntax for a place in a partition.

use std::str::FromStr;

use crate::moment::{MOMENT_SYNTAX, looks_like_moment, moment};

/// A place in a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Position {
    Beginning,
    End,
    Offset(u64),
    /// The first record at or after this time, in milliseconds since 1970.
    Time(i64),
}

impl FromStr for Position {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text {
            "beginning" | "earliest" => Ok(Self::Beginning),
            "latest" | "end" => Ok(Self::End),
            _ if looks_like_moment(text) => moment(text).map(Self::Time),
            _ => text.parse().map(Self::Offset).map_err(|_| {
                format!(
                    "{text:?} is not an offset or a time; use beginning, latest, an offset such as 42, \
                     {MOMENT_SYNTAX}"
                )
            }),
        }
    }
}
