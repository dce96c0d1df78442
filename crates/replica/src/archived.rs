//! A replica's knowledge of its partition's archive.
//!
//! ```text
//! log start       local start       archive's end       log end
//!     ├────────────────┼── in the bucket ─┤                │
//!                      ├───────────── on the disk ─────────┤
//! ```
//!
//! Replication, compaction and the store know only the local start. Readers see the log start.

use std::ops::Range;

use tidelog_types::archive::Archive;
use tidelog_types::mutant::{self, Mutant};
use tidelog_types::{LeaderEpoch, Offset, ProducerState};

use crate::epochs::EpochCache;

/// True if a log with the offsets `local` continues records that end at `end` (R35). `last_epoch`
/// is the epoch of the last of those, unless that record is deleted.
pub fn continues(
    epochs: &EpochCache,
    local: Range<Offset>,
    end: Offset,
    last_epoch: Option<LeaderEpoch>,
) -> bool {
    let has_epoch = |epoch| end <= local.start || epochs.at(Offset(end.0 - 1)) == Some(epoch);
    (local.end >= end && last_epoch.is_none_or(has_epoch)) || mutant::is_on(Mutant::SkipContinuityCheck)
}

/// The state at a segment's end, from which a log can begin (R34).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TailStart {
    pub generation: u64,
    pub end: Offset,
    /// `None` if the bucket has lost them.
    pub producers: Option<Vec<ProducerState>>,
}

/// A replica's use for a [`TailStart`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TailNeed {
    /// The replica neither fetches nor leads without one.
    Required,
    /// The follower is copying archived records. `is_new` if it began with an empty log.
    Optional { is_new: bool },
}

/// The result of a log's compaction passes since the broker started.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct CompactionMark {
    /// The log has no superseded record below this offset.
    pub until: Offset,
    /// Offset after the last tombstone or marker that waits for the delete horizon.
    pub deletions_end: Offset,
    /// Rises with each pass that erased records.
    pub erasures: u64,
}

/// The state of a log at a restore point's cut, which stays readable until it is packed.
#[derive(Debug, Clone, Copy)]
pub(crate) struct CutHold {
    pub(crate) cleanable_end: Offset,
    pub(crate) delete_horizon: Offset,
    pub(crate) kept_from: Offset,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct TierState {
    /// The archive in this broker's applied metadata.
    pub(crate) archive: Archive,
    pub(crate) is_compacted: bool,
    /// On a leader, a log start that may not be committed yet (R32).
    pub(crate) raised_start: Offset,
    /// The value of [`CompactionMark::erasures`] that the archive reflects.
    pub(crate) archived_erasures: u64,
}

impl TierState {
    /// True if every replica must have the whole log.
    pub(crate) const fn keeps_all(&self) -> bool {
        self.is_compacted || self.archive.was_compacted
    }

    /// Returns the highest local start that R31 allows.
    pub(crate) fn trim_limit(&self) -> Offset {
        if mutant::is_on(Mutant::EvictBeforeCommit) {
            Offset::MAX
        } else if self.archive.is_evictable {
            self.archive.end
        } else {
            self.archive.start
        }
    }

    /// Returns the offset below which the bucket needs no tombstones (R36).
    pub(crate) fn clean_end(&self) -> Offset {
        if mutant::is_on(Mutant::HorizonWithoutBucket) {
            Offset::MAX
        } else if self.archive.next_generation.is_some() {
            // That generation may have a key's old value, and not yet its tombstone.
            Offset::ZERO
        } else {
            self.archive.clean_end
        }
    }
}
