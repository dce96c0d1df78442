//! The changes that tiered storage has yet to see, and its latest status.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use tidelog_archive::tier::{Change, Status};
use tidelog_types::TopicIdPartition;

#[derive(Default)]
pub(crate) struct TierState {
    pub(super) changes: Mutex<BTreeMap<TopicIdPartition, Change>>,
    pub(super) status: Mutex<Status>,
    pub(super) keep_free_bytes: Mutex<Option<u64>>,
}

impl TierState {
    pub(super) fn note(&self, id: TopicIdPartition, change: Change) {
        let mut changes = self.changes.lock();
        let known = changes.entry(id).or_insert(change);
        *known = change.max(*known);
    }
}
