//! A leader's response to a follower's fetch. The same type is used from the leader's read to the
//! follower's append.

use tidelog_types::{LeaderEpoch, Offset};

/// A leader's response to a fetch. `B` is the representation of the batches, which changes along
/// the way: first a range of the leader's log ([`LogRange`]), then bytes, then batch headers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FetchResult<B> {
    /// The follower's log is a prefix of the leader's. The list of batches may be empty.
    Batches {
        /// The batches from the fetch offset on, in offset order.
        batches: B,
        /// The leader's current offsets.
        progress: LeaderProgress,
    },
    /// An update of the leader's offsets that is not a response to any fetch. The follower applies
    /// it only after a fetch has shown that its log is a prefix of the leader's.
    Progress(LeaderProgress),
    /// The follower's log is not a prefix of the leader's (R5), so the follower must truncate.
    Diverging(DivergingEpoch),
    /// The follower's log ends before the leader's log start, or has nothing in common with the
    /// leader's log. The follower must empty its log and restart it at `log_start`.
    BeforeLogStart {
        /// The leader's log start.
        log_start: Offset,
        /// True if records below it are still readable from the bucket.
        is_evicted: bool,
    },
}

/// The offsets that a leader sends to its followers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct LeaderProgress {
    /// The leader's high watermark.
    pub high_watermark: Offset,
    /// The leader's log start.
    pub log_start: Offset,
    /// Offset below which no replica needs the tombstones of a [compacted](crate::compaction) log,
    /// so that they can be removed.
    pub delete_horizon: Offset,
}

/// The point at which a follower's log diverges from the leader's: the end, in the leader's log, of
/// the follower's last leader epoch (R5).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DivergingEpoch {
    /// The largest epoch in the leader's log that is at most the epoch of the follower's last
    /// batch.
    pub epoch: LeaderEpoch,
    /// End offset of `epoch` in the leader's log.
    pub end_offset: Offset,
}

/// A range of the leader's log that may be sent to a follower.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogRange {
    /// The fetch offset.
    pub from: Offset,
    /// The leader's written end (R10). The range is empty if this is not past `from`.
    pub until: Offset,
}

impl LogRange {
    /// True if there is nothing to send yet.
    pub fn is_empty(self) -> bool {
        self.until <= self.from
    }
}

impl<B> FetchResult<B> {
    /// Returns the batches, if this response has any.
    pub fn batches(&self) -> Option<&B> {
        self.as_ref().into_batches()
    }

    /// Consumes the response and returns its batches, if any.
    pub fn into_batches(self) -> Option<B> {
        match self {
            Self::Batches { batches, .. } => Some(batches),
            Self::Progress(_) | Self::Diverging(_) | Self::BeforeLogStart { .. } => None,
        }
    }

    /// Returns the response with its batches borrowed.
    pub fn as_ref(&self) -> FetchResult<&B> {
        match self {
            Self::Batches { batches, progress } => FetchResult::Batches {
                batches,
                progress: *progress,
            },
            Self::Progress(progress) => FetchResult::Progress(*progress),
            Self::Diverging(diverging) => FetchResult::Diverging(*diverging),
            Self::BeforeLogStart {
                log_start,
                is_evicted,
            } => FetchResult::BeforeLogStart {
                is_evicted: *is_evicted,
                log_start: *log_start,
            },
        }
    }

    /// Converts the batches with `change`.
    pub fn map<C>(self, change: impl FnOnce(B) -> C) -> FetchResult<C> {
        let changed = self.try_map(|batches| Ok::<_, std::convert::Infallible>(change(batches)));
        match changed {
            Ok(changed) => changed,
            Err(never) => match never {},
        }
    }

    /// Converts the batches with `change`, which may fail.
    pub fn try_map<C, E>(self, change: impl FnOnce(B) -> Result<C, E>) -> Result<FetchResult<C>, E> {
        Ok(match self {
            Self::Batches { batches, progress } => FetchResult::Batches {
                batches: change(batches)?,
                progress,
            },
            Self::Progress(progress) => FetchResult::Progress(progress),
            Self::Diverging(diverging) => FetchResult::Diverging(diverging),
            Self::BeforeLogStart {
                log_start,
                is_evicted,
            } => FetchResult::BeforeLogStart {
                log_start,
                is_evicted,
            },
        })
    }
}
