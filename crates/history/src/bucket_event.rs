//! The events of tiered storage and restore points. Only a simulation records them.

use std::ops::Range;
use std::sync::Arc;

use tidelog_types::archive::Archive;
use tidelog_types::{Abort, Offset, TopicId, TopicIdPartition};

use crate::entry::Entry;
use crate::transaction_event::Owner;
use crate::value::Value;

/// Identifies an object in the bucket.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ObjectId(pub u64);

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BucketEvent {
    /// A partition is created whose replicas may evict. Their trims then delete nothing.
    Tiered(TopicIdPartition),
    /// A leader deletes the records below this offset, for retention or for a client.
    StartRaised(TopicIdPartition, Offset),
    /// The store has a new object, with records of these topics.
    Stored(ObjectId, Vec<TopicId>),
    /// The store has deleted objects.
    Deleted {
        objects: Vec<ObjectId>,
    },
    /// The store has lost a pack.
    Lost(ObjectId),
    /// A change of an archive was committed.
    Archived {
        partition: TopicIdPartition,
        archive: Archive,
        /// True if a leader may replace the archive, because the log is or was compacted.
        is_replaceable: bool,
        segments: Vec<(ObjectId, Range<Offset>)>,
    },
    /// An archive lists a segment with these contents for the first time.
    Listed {
        log: LogCopy,
        aborts: Vec<Abort>,
    },
    /// An operator has given up a partition's archive.
    Dropped(TopicIdPartition),
    /// A topic that asks for erasure was purged.
    Purged(TopicId),
    /// The metadata reports that all purged topics have left the bucket.
    Erased,
    /// A cut of this round begins.
    Cut(u64),
    /// The cluster has a new newest point, which needs these objects.
    Point(Vec<ObjectId>),
    /// Another cluster has taken over the folder, and needs these objects. A claim leaves it none.
    Foreign(Vec<ObjectId>),
    Restored(Restore),
    /// A topic asks that compaction erase its records.
    Erases(TopicId),
    /// The kept point of this round lacks an object, or a piece of it. A pack has two names: that
    /// in the point, and that of its edition.
    KeptLacks(u64, Vec<ObjectId>),
    /// The history says that the kept point of this round has lost a topic's records.
    KeptWithout(u64, TopicId),
    /// The kept point of this round was restored again. These logs differ from the first time.
    KeptRestored(u64, Vec<TopicIdPartition>),
    /// The cluster has healed, and has had time to delete these dead objects.
    Settled(Vec<ObjectId>),
}

/// A part of a log, as read from the bucket.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogCopy {
    pub partition: TopicIdPartition,
    pub offsets: Range<Offset>,
    pub entries: Vec<Arc<Entry>>,
}

/// The cluster that a point restores.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Restore {
    pub round: u64,
    /// The logs of the cut.
    pub logs: Vec<LogCopy>,
    /// The logs of the rows that are behind.
    pub behind: Vec<LogCopy>,
    /// Offsets up to which a group or a queue counts on a log's records.
    pub positions: Vec<(TopicIdPartition, Offset)>,
    /// `None` if a log that transactions use is behind.
    pub transactions: Option<RestoredTransactions>,
}

/// The state after the coordinators have written their owed markers, and aborted the rest.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct RestoredTransactions {
    /// All that a committed reader gets.
    pub values: Vec<Value>,
    /// The committed offset of each input.
    pub positions: Vec<(Owner, u64)>,
    /// The logs with an open transaction that no coordinator knows.
    pub strays: Vec<TopicIdPartition>,
}
