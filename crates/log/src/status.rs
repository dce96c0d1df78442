//! A store's reports on the state of its files.

use std::ops::Range;
use std::time::Duration;

use tidelog_types::{Offset, TopicIdPartition};

/// A batch that is damaged or unreadable.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Damage {
    pub partition: TopicIdPartition,
    pub offset: Offset,
    /// Description of the damage.
    pub what: String,
}

/// The result of checking a part of a log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Verification {
    /// Where the check goes on, which is after the hole if there is one.
    pub next: Offset,
    /// Size of the whole batches that were read.
    pub bytes: usize,
    /// The offsets of a batch that is damaged, unreadable or missing.
    pub hole: Option<Range<Offset>>,
}

impl Verification {
    /// The result if nothing was read.
    pub const fn at(next: Offset) -> Self {
        Self {
            next,
            bytes: 0,
            hole: None,
        }
    }
}

/// The erasure that a store has still to do.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct PendingErasure {
    /// Number of partitions whose removed records may still be in a file.
    pub partitions: u64,
    /// Estimated size of the live data that the current step must still rewrite, in bytes.
    pub bytes: u64,
    /// Age of the oldest request. It counts from the opening of the store at the earliest.
    pub age: Duration,
}
