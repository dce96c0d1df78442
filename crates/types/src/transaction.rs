//! The parts of a transaction that logs, groups and transaction coordinators share.

use std::fmt;

use crate::{Offset, ProducerEpoch, ProducerId, TransactionNumber};

/// A producer's id and epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ProducerIdentity {
    /// The producer's id.
    pub id: ProducerId,
    /// The producer's epoch.
    pub epoch: ProducerEpoch,
}

impl ProducerIdentity {
    /// Converts from Kafka's signed fields. Returns `None` if one is negative.
    pub fn from_wire(id: i64, epoch: i16) -> Option<Self> {
        Some(Self {
            id: ProducerId(u64::try_from(id).ok()?),
            epoch: ProducerEpoch(u16::try_from(epoch).ok()?),
        })
    }

    /// Converts from protobuf's fields. Returns `None` if one does not fit in a batch's header.
    pub fn from_numbers(id: u64, epoch: u32) -> Option<Self> {
        Self::from_wire(i64::try_from(id).ok()?, i16::try_from(epoch).ok()?)
    }
}

/// The way in which a transaction ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum TransactionOutcome {
    /// Its records and offsets never count.
    Abort,
    /// All its records and offsets count.
    Commit,
}

impl TransactionOutcome {
    /// Returns a commit if `commits` is true, else an abort.
    pub const fn of(commits: bool) -> Self {
        if commits { Self::Commit } else { Self::Abort }
    }

    /// True for a commit.
    pub const fn is_commit(self) -> bool {
        matches!(self, Self::Commit)
    }
}

impl fmt::Display for TransactionOutcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.is_commit() { "commit" } else { "abort" })
    }
}

/// Ends a transaction in one partition. It takes one offset, and applications never see it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Marker {
    /// The transaction's producer. The epoch is one higher than its batches' if the end raised it.
    pub producer: ProducerIdentity,
    /// The transaction that ends.
    pub number: TransactionNumber,
    /// Commit or abort.
    pub outcome: TransactionOutcome,
}

/// The records that a reader gets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Isolation {
    /// All records up to the high watermark, also those of open and aborted transactions.
    Uncommitted,
    /// The records up to the stable offset, except those of aborted transactions.
    Committed,
}

impl Isolation {
    /// Returns `Committed` if `is_committed` is true.
    pub const fn of(is_committed: bool) -> Self {
        if is_committed {
            Self::Committed
        } else {
            Self::Uncommitted
        }
    }
}

/// The state that a log keeps of one producer's transactions (R20, R21).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct TransactionTrace {
    /// Number of the producer's last marker in this log, or 0.
    pub ended: TransactionNumber,
    /// First offset of its newest transaction. `None` if the last marker ended no batches.
    pub from: Option<Offset>,
    /// Offset of its last marker.
    pub marker: Option<Offset>,
}

impl TransactionTrace {
    /// Returns the first offset of the transaction that is open in this log.
    pub fn open_from(&self) -> Option<Offset> {
        self.from
            .filter(|from| self.marker.is_none_or(|marker| marker < *from))
    }
}

/// The note that a log keeps with each abort marker that ended batches (R23).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Abort {
    /// The transaction's producer.
    pub producer: ProducerId,
    /// The transaction's first offset.
    pub from: Offset,
    /// The marker's offset.
    pub marker: Offset,
    /// No later note covers an offset below this one.
    pub later_from: Offset,
}

/// Picks the notes that may cover offsets below `until`. `notes` are in the order of their markers,
/// and are consumed only as far as needed.
pub fn aborts_below(notes: impl IntoIterator<Item = Abort>, until: Offset) -> Vec<Abort> {
    let mut found = Vec::new();
    for note in notes {
        if note.from < until {
            found.push(note);
        }
        if note.later_from >= until {
            break;
        }
    }
    found
}
