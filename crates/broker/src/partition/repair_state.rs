//! The state of scrubbing and repairs on this broker.

use std::collections::{HashMap, VecDeque};
use std::ops::Range;
use std::sync::atomic::AtomicU64;

use parking_lot::Mutex;
use tidelog_types::{Offset, TopicIdPartition};

#[derive(Default)]
pub(crate) struct Repairs {
    pub(super) scrubbed_bytes: AtomicU64,
    pub(super) scrub_passes: AtomicU64,
    pub(super) repaired_batches: AtomicU64,
    /// The holes that no replica has filled when it was asked.
    pub(super) failed: Mutex<HashMap<TopicIdPartition, VecDeque<Range<Offset>>>>,
}
