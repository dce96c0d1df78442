//! One broker's view of tiered storage, for health and metrics.

use std::ops::Range;

use tidelog_types::{Offset, TopicIdPartition};

/// Maximum length of each list.
const MAX_LISTED: usize = 100;

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Status {
    /// Size of the tails of the partitions that this broker leads and uploads.
    pub backlog_bytes: u64,
    /// Offsets that neither the archive nor the leader has.
    pub holes: Vec<(TopicIdPartition, Range<Offset>)>,
    /// An offset of each missing or damaged segment that stops a job.
    pub missing: Vec<(TopicIdPartition, Offset)>,
    /// The stable offsets at which transactions have long held up a segment.
    pub held_by_transaction: Vec<(TopicIdPartition, Offset)>,
    /// The replicas that neither follow nor lead until they can read the bucket.
    pub awaiting_bucket: Vec<TopicIdPartition>,
    /// The error of a job that has not succeeded since.
    pub last_error: Option<(TopicIdPartition, String)>,
}

impl Status {
    pub(super) fn shortened(mut self) -> Self {
        self.missing.sort_unstable();
        self.missing.dedup_by_key(|(partition, _)| *partition);
        self.missing.truncate(MAX_LISTED);
        self.holes.truncate(MAX_LISTED);
        self.held_by_transaction.truncate(MAX_LISTED);
        self.awaiting_bucket.sort_unstable();
        self.awaiting_bucket.dedup();
        self.awaiting_bucket.truncate(MAX_LISTED);
        self
    }
}
