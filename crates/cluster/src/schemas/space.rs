//! The registry's limits, which its users divide.

use super::{MAX_REGISTRY_BYTES, MAX_SCHEMAS, MAX_VERSIONS};

/// A schema counts for the user that first registered it. A subject and its versions count for the
/// user that created the subject.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Space {
    Bytes,
    Schemas,
    Subjects,
    Versions,
}

impl Space {
    pub const fn capacity(self) -> usize {
        match self {
            Self::Bytes => MAX_REGISTRY_BYTES,
            Self::Schemas => MAX_SCHEMAS,
            Self::Subjects | Self::Versions => MAX_VERSIONS,
        }
    }

    /// Returns the words after a number in messages.
    pub const fn unit(self) -> &'static str {
        match self {
            Self::Bytes => "bytes of schemas",
            Self::Schemas => "schemas",
            Self::Subjects => "subjects",
            Self::Versions => "versions",
        }
    }
}
