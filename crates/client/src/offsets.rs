//! Offsets by position or timestamp.

/// Selects the offset of a partition to look up.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OffsetAt {
    /// The log start offset.
    Earliest,
    /// The high watermark.
    Latest,
    /// The first offset whose timestamp is at least this many milliseconds since 1970, or the high
    /// watermark if there is none.
    Timestamp(i64),
}

/// An offset that was looked up.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PartitionOffset {
    /// The offset that was found.
    pub offset: u64,
    /// The timestamp of the record at this offset in milliseconds since 1970, if the lookup was by
    /// timestamp.
    pub timestamp_ms: Option<i64>,
    /// The epoch of the leader that responded.
    pub leader_epoch: u32,
}
