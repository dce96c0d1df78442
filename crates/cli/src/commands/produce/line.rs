//! The input for one record.

use bytes::Bytes;
pub(super) use tidelog_toolkit::record_input::InvalidRecord;

/// The raw input for one record.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Line {
    /// The line on which the record starts, counted from 1.
    pub(super) number: u64,
    /// The bytes, without the line ending.
    pub(super) bytes: Bytes,
}
