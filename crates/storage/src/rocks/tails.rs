//! In-memory state of every partition: its identity and its readable offset range.

use std::sync::Arc;

use parking_lot::{Mutex, RwLock};
use rustc_hash::FxHashMap;
use tidelog_log::{StoreError, StoredPartition};
use tidelog_types::{LocalPartition, LogTail, Offset, TopicIdPartition};

/// The partitions of a directory.
#[derive(Default)]
pub(crate) struct Tails {
    by_local: RwLock<FxHashMap<LocalPartition, Arc<Tail>>>,
    locals: Mutex<FxHashMap<TopicIdPartition, LocalPartition>>,
}

/// The state of a partition that is known without reading its log.
pub(crate) struct Tail {
    pub(crate) partition: TopicIdPartition,
    bounds: Mutex<Bounds>,
    index: Mutex<IndexEnd>,
}

/// A summary of a partition's timestamp index, kept in memory: the log's size and its newest
/// batches.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct IndexEnd {
    /// See [`tidelog_log::LogStore::size_bytes`].
    pub(crate) size_bytes: u64,
    /// Timestamp index entries below this offset belong to trimmed batches, and do not count
    /// towards the size.
    pub(crate) counted_from: Offset,
    /// Summary of the batches after the last entry of the timestamp index.
    pub(crate) tail: LogTail,
}

/// The written, and therefore readable, range of a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Bounds {
    pub(crate) start: Offset,
    pub(crate) end: Offset,
    /// Incremented on every truncation. If it changes during a read, the read may have mixed
    /// batches from before and after the truncation.
    pub(crate) generation: u64,
}

impl Bounds {
    /// Returns the readable part of `from..until` as (start, end). The range is empty if start is
    /// not below end.
    pub(crate) fn clamp(&self, from: Offset, until: Offset) -> (Offset, Offset) {
        (from.max(self.start), until.min(self.end))
    }
}

impl Tail {
    pub(crate) fn new(partition: TopicIdPartition, start: Offset, end: Offset, index: IndexEnd) -> Self {
        Self {
            partition,
            bounds: Mutex::new(Bounds {
                start,
                end,
                generation: 0,
            }),
            index: Mutex::new(index),
        }
    }

    pub(crate) fn bounds(&self) -> Bounds {
        *self.bounds.lock()
    }

    /// Returns the log's size and the append time of its newest batch.
    pub(crate) fn index(&self) -> IndexEnd {
        *self.index.lock()
    }

    pub(crate) fn set_index(&self, index: IndexEnd) {
        *self.index.lock() = index;
    }

    /// Makes the log readable up to `end`.
    pub(crate) fn extend(&self, end: Offset) {
        self.bounds.lock().end = end;
    }

    /// Makes the offsets below `start` unreadable.
    pub(crate) fn raise_start(&self, start: Offset) {
        let mut bounds = self.bounds.lock();
        bounds.start = bounds.start.max(start);
    }

    /// Makes the whole log unreadable before its batches are removed. The log then starts and ends
    /// at `start`.
    pub(crate) fn reset(&self, start: Offset) {
        let mut bounds = self.bounds.lock();
        (bounds.start, bounds.end) = (start, start);
        bounds.generation += 1;
    }

    /// Makes the offsets from `end` on unreadable, before they are removed.
    pub(crate) fn cut(&self, end: Offset) {
        let mut bounds = self.bounds.lock();
        bounds.end = end;
        bounds.generation += 1;
    }
}

impl Tails {
    pub(crate) fn get(&self, local: LocalPartition) -> Result<Arc<Tail>, StoreError> {
        self.by_local
            .read()
            .get(&local)
            .cloned()
            .ok_or(StoreError::UnknownPartition(local))
    }

    pub(crate) fn insert(&self, local: LocalPartition, tail: Tail) {
        self.locals.lock().insert(tail.partition, local);
        let previous = self.by_local.write().insert(local, Arc::new(tail));
        assert!(previous.is_none(), "{local} must not be reused");
    }

    pub(crate) fn remove(&self, local: LocalPartition) {
        let removed = self.by_local.write().remove(&local);
        if let Some(tail) = removed {
            self.locals.lock().remove(&tail.partition);
        }
    }

    /// Returns the partition's local number, if it has one.
    pub(crate) fn find(&self, partition: TopicIdPartition) -> Option<LocalPartition> {
        self.locals.lock().get(&partition).copied()
    }

    /// Returns all partitions, sorted by local number.
    pub(crate) fn list(&self) -> Vec<StoredPartition> {
        let mut all: Vec<_> = self
            .by_local
            .read()
            .iter()
            .map(|(&local, tail)| StoredPartition {
                local,
                partition: tail.partition,
            })
            .collect();
        all.sort_by_key(|stored| stored.local);
        all
    }
}
