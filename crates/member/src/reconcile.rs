//! Computes which partitions a member revokes, which it starts to read, and whether the coordinator
//! expects a Revoked message. A partition `P` includes its topic's id.

use std::collections::BTreeSet;

/// The steps from the owned partitions to the target assignment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Steps<P> {
    /// Partitions to revoke. Each moves on as soon as it is free.
    pub revoke: BTreeSet<P>,
    /// Partitions to start reading.
    pub begin: BTreeSet<P>,
}

/// Compares the owned partitions with the target assignment.
pub fn steps<P: Ord + Clone>(owned: &BTreeSet<P>, target: &BTreeSet<P>) -> Steps<P> {
    Steps {
        revoke: owned.difference(target).cloned().collect(),
        begin: target.difference(owned).cloned().collect(),
    }
}

/// Tracks whether the coordinator expects a Revoked message on a stream.
///
/// The coordinator expects Revoked after every assignment that takes a partition away. That is any
/// partition which the coordinator assigned earlier on this stream, or which the member listed in
/// its Join. This holds even if the member never started to read the partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RevocationTracker<P> {
    last_assignment: BTreeSet<P>,
    version: Option<u64>,
}

impl<P: Ord + Clone> RevocationTracker<P> {
    /// Creates the tracker for a new stream whose Join listed `owned`.
    pub const fn at_join(owned: BTreeSet<P>) -> Self {
        Self {
            last_assignment: owned,
            version: None,
        }
    }

    /// Records a received assignment.
    pub fn assigned(&mut self, version: u64, target: &BTreeSet<P>) {
        if !self.last_assignment.is_subset(target) {
            self.version = Some(version);
        }
        self.last_assignment.clone_from(target);
    }

    /// Records that the member has given up some of the partitions that the assignment `version`
    /// took away, or with `is_whole` all. Returns true if Revoked must be sent now, which is not so
    /// if the coordinator expects none, or expects it only after a newer assignment.
    pub fn reconciled(&mut self, version: u64, is_whole: bool) -> bool {
        let is_due = self.version.is_some_and(|owed| version >= owed);
        if is_due && is_whole {
            self.version = None;
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(indexes: impl IntoIterator<Item = u32>) -> BTreeSet<(u128, u32)> {
        of_topic(1, indexes)
    }

    fn of_topic(id: u128, indexes: impl IntoIterator<Item = u32>) -> BTreeSet<(u128, u32)> {
        indexes.into_iter().map(|index| (id, index)).collect()
    }

    #[test]
    fn retained_partitions_are_untouched() {
        let steps = steps(&set([0, 1, 2]), &set([1, 2, 3]));
        assert_eq!(
            steps,
            Steps {
                revoke: set([0]),
                begin: set([3]),
            }
        );
    }

    #[test]
    fn recreated_topic_is_revoked_and_restarted() {
        let steps = steps(&of_topic(1, [0]), &of_topic(2, [0]));
        assert_eq!((steps.revoke, steps.begin), (of_topic(1, [0]), of_topic(2, [0])));
    }

    #[test]
    fn revoked_is_due_from_newest_revoking_assignment() {
        let mut owed = RevocationTracker::at_join(set([0, 1]));
        owed.assigned(1, &set([0, 1, 2]));
        assert!(!owed.reconciled(1, true), "nothing was taken away");
        owed.assigned(2, &set([0, 2]));
        owed.assigned(3, &set([0]));
        assert!(!owed.reconciled(2, true), "the coordinator waits for 3");
        owed.assigned(4, &set([0, 5]));
        assert!(owed.reconciled(4, false));
        assert!(owed.reconciled(4, true));
        assert!(!owed.reconciled(4, true), "it heard so already");
    }

    #[test]
    fn revoked_is_due_for_never_started_partition() {
        let mut owed = RevocationTracker::at_join(set([]));
        owed.assigned(1, &set([7]));
        owed.assigned(2, &set([]));
        assert!(owed.reconciled(2, true));
    }

    #[test]
    fn revoked_is_due_for_partition_listed_in_join() {
        let mut owed = RevocationTracker::at_join(set([0, 1]));
        owed.assigned(1, &set([1]));
        assert!(owed.reconciled(1, true));
    }
}
