//! Ends the locks of deleted users, who can no longer give their records back.

use std::time::Duration;

use tidelog_types::TopicIdPartition;

use super::decision::Builder;
use crate::command::Outcome;
use crate::limits::STEP_ENTRIES;

impl Builder<'_> {
    pub(super) fn revoke(&mut self, id: TopicIdPartition) {
        let queue = self.context.queue;
        let (Some(settings), Some(partition)) = (self.settings(), queue.partitions.get(&id)) else {
            return;
        };
        let release = Outcome::Release {
            delay: Some(Duration::ZERO),
            reason: Some("the worker's user was deleted".into()),
        };
        let locks = &partition.list.index().user_locks;
        let orphaned = locks.orphaned(self.context.security, self.context.at.metadata_index);
        for last in orphaned.take(STEP_ENTRIES) {
            let (span, state) = partition.list.get(last);
            self.apply_outcome(settings, id, span, state.clone(), &release);
        }
    }
}
