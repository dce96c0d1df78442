//! The command that changes archives, and its result.

use tidelog_types::archive::SegmentRef;
use tidelog_types::{LeaderEpoch, Offset, TopicIdPartition};

use crate::ids::BrokerIncarnation;

/// One broker's changes. Each is decided by itself, in order, and may be repeated.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AlterArchives {
    pub broker: BrokerIncarnation,
    pub entries: Vec<ArchiveEntry>,
}

/// A change that holds only in this leader epoch and generation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ArchiveEntry {
    pub partition: TopicIdPartition,
    pub leader_epoch: LeaderEpoch,
    pub generation: u64,
    pub edit: ArchiveEdit,
}

/// Any replica may propose `AdoptStart` and `AllowEviction`. The others are for the leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ArchiveEdit {
    Extend(SegmentRun),
    /// Deletes the records below this offset (R32).
    Trim(Offset),
    /// Raises the start to that of a log which was trimmed before it had this archive.
    AdoptStart(Offset),
    /// Sets the start's position, which a trim does not know.
    StartPosition(u64),
    AllowEviction,
    /// Names the next generation, in place of any earlier attempt.
    BeginGeneration,
    AbandonGeneration,
    SwapGeneration(Generation),
    /// Replaces the segments from a lost one on, in place of the next generation with this number.
    Mend(u64, SegmentRun),
}

/// Adjacent segments that are in the bucket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SegmentRun {
    pub from: Offset,
    pub newest: SegmentRef,
    pub last_epoch: LeaderEpoch,
    pub end_position: u64,
}

/// A whole log that was uploaded again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Generation {
    pub number: u64,
    /// `None` for an empty log.
    pub segments: Option<SegmentRun>,
    /// Offset up to which the log was compacted when the upload began.
    pub clean_end: Offset,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ArchivesOutcome {
    /// One flag for each entry.
    pub accepted: Vec<bool>,
}

impl AlterArchives {
    pub(crate) fn mends(&self) -> bool {
        self.entries
            .iter()
            .any(|entry| matches!(entry.edit, ArchiveEdit::Mend(..)))
    }
}
