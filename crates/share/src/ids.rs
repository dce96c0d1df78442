//! Ids and ranges.

use std::ops::RangeInclusive;

use tidelog_types::{Offset, QueueId, TopicIdPartition};

use crate::limits::MAX_RESUME_ATTEMPTS;

/// Names one hand-out of records. The dispatcher draws it at random (W2).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Grant(pub u64);

/// The owner of locks: one poll, or one stream of a worker (W3). The dispatcher draws it at random.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SessionId(pub u64);

impl SessionId {
    /// Returns the session of an attempt to resume this one. Attempts count from 1.
    ///
    /// A worker may miss the answer to an attempt, whose session then has its records. So the
    /// sessions of attempts follow each other, and each takes over from all before it.
    pub fn successor(self, attempt: u32) -> Option<Self> {
        let next = self.0.checked_add(attempt.into()).map(Self);
        next.filter(|_| (1..=MAX_RESUME_ATTEMPTS).contains(&attempt))
    }

    /// Returns the sessions that end when `new` resumes this one.
    pub(crate) fn ended_by(self, new: Option<Self>) -> RangeInclusive<Self> {
        let attempt = new.and_then(|new| u32::try_from(new.0.checked_sub(self.0)?).ok());
        let successor = attempt.and_then(|attempt| self.successor(attempt));
        self..=successor.map_or(self, |new| Self(new.0 - 1))
    }
}

/// Matches a reply to its request. The driver must not use a number twice.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RequestId(pub u64);

/// One partition as one queue sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Place {
    pub queue: QueueId,
    pub partition: TopicIdPartition,
}

/// The offsets from `first` to `last`, both included.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Span {
    pub first: Offset,
    pub last: Offset,
}

impl Span {
    /// The span that contains every offset of a log.
    pub const ALL: Self = Self::new(Offset::ZERO, Offset::MAX);

    pub const fn new(first: Offset, last: Offset) -> Self {
        Self { first, last }
    }

    /// Returns the span of a single offset.
    pub const fn of(offset: Offset) -> Self {
        Self::new(offset, offset)
    }

    /// Returns the number of offsets.
    pub const fn count(self) -> u64 {
        self.last.0 - self.first.0 + 1
    }

    pub fn contains(self, offset: Offset) -> bool {
        (self.first..=self.last).contains(&offset)
    }

    /// Returns the offsets that both spans have.
    pub fn overlap(self, other: Self) -> Option<Self> {
        let both = Self::new(self.first.max(other.first), self.last.min(other.last));
        (both.first <= both.last).then_some(both)
    }

    /// Returns the first `count` offsets, or all if there are fewer. `count` must be at least 1.
    #[must_use]
    pub fn take(self, count: u64) -> Self {
        Self::new(self.first, self.first + (count.min(self.count()) - 1))
    }

    pub fn offsets(self) -> impl Iterator<Item = Offset> {
        (self.first.0..=self.last.0).map(Offset)
    }
}
