//! A store's reports on the state of its files.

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
