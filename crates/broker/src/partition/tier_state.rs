//! The changes that tiered storage has yet to see, and its latest status.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use tidelog_archive::tier::{Change, Status};
use tidelog_types::TopicIdPartition;

#[derive(Default)]
pub(crate) struct TierState {
    changes: Mutex<BTreeMap<TopicIdPartition, Change>>,
    /// Number of times that the changes were taken.
    takes: AtomicU64,
    pub(super) status: Mutex<Status>,
    pub(super) keep_free_bytes: Mutex<Option<u64>>,
}

impl TierState {
    pub(super) fn note(&self, id: TopicIdPartition, change: Change) {
        let mut changes = self.changes.lock();
        let known = changes.entry(id).or_insert(change);
        *known = change.max(*known);
    }

    /// Notes a growth, unless `noted` shows that an earlier one is not taken yet. Busy partitions
    /// then do not contend for the lock. Call it under the partition's own lock.
    pub(super) fn note_growth(&self, id: TopicIdPartition, noted: &AtomicU64) {
        let next_take = self.takes.load(Ordering::SeqCst) + 1;
        if noted.swap(next_take, Ordering::Relaxed) != next_take {
            self.note(id, Change::Growth);
        }
    }

    pub(super) fn take_changes(&self) -> BTreeMap<TopicIdPartition, Change> {
        let mut changes = self.changes.lock();
        self.takes.fetch_add(1, Ordering::SeqCst);
        std::mem::take(&mut changes)
    }
}

#[cfg(test)]
mod tests {
    use tidelog_types::{PartitionIndex, TopicId};

    use super::*;

    #[test]
    fn growth_after_a_take_is_noted_again() {
        let (state, noted) = (TierState::default(), AtomicU64::default());
        let id = TopicIdPartition {
            topic_id: TopicId(uuid::Uuid::max()),
            partition: PartitionIndex(0),
        };
        for _ in 0..2 {
            state.note_growth(id, &noted);
            state.note_growth(id, &noted);
            assert_eq!(state.take_changes(), [(id, Change::Growth)].into());
            assert_eq!(state.take_changes(), [].into());
        }
    }
}
