//! The input for one record, and the error for invalid input.

use bytes::Bytes;

/// The raw input for one record.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Line {
    /// The line on which the record starts, counted from 1.
    pub(super) number: u64,
    /// The bytes, without the line ending.
    pub(super) bytes: Bytes,
}

/// Error for input that is not a valid record.
#[derive(Debug)]
pub(super) struct InvalidRecord {
    pub(super) why: String,
    /// Number of lines between the record's first line and the line with the error.
    pub(super) after: u64,
}

impl<T: Into<String>> From<T> for InvalidRecord {
    fn from(why: T) -> Self {
        Self {
            why: why.into(),
            after: 0,
        }
    }
}
