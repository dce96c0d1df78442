//! Produce requests that wait for their acknowledgement, and the permits of unwritten batches.

use std::collections::VecDeque;

use tidelog_fair::Lease;
use tidelog_types::{ErrorCode, Offset, Refusal};

use super::waiters::{Acknowledgement, Waiters};

/// The point at which a produce request is acknowledged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Acks {
    /// Once the batch is durable on all in-sync replicas, of which there must be at least
    /// `min.insync.replicas`.
    All,
    /// Once the batch is durable on the leader.
    Leader,
    /// Once the leader has accepted the batch.
    None,
}

#[derive(Default)]
pub(crate) struct Produces {
    /// Requests with `acks=all`, which wait for the high watermark.
    uncommitted: Waiters,
    /// Requests with `acks=1`, which wait for the leader's own sync.
    unsynced: Waiters,
    /// Buffer permits of unwritten batches, with each batch's end offset.
    unwritten: VecDeque<(Offset, Lease)>,
}

impl Produces {
    pub(crate) fn enqueued(&mut self, end: Offset, room: Lease) {
        self.unwritten.push_back((end, room));
    }

    /// Returns the pending acknowledgement of a batch that ends at `end`.
    pub(crate) fn wait(&mut self, acks: Acks, end: Offset) -> Acknowledgement {
        let waiters = match acks {
            Acks::All => &mut self.uncommitted,
            Acks::Leader | Acks::None => &mut self.unsynced,
        };
        waiters.wait(end)
    }

    pub(crate) fn written(&mut self, end: Offset) {
        while self
            .unwritten
            .pop_front_if(|(unwritten, _)| *unwritten <= end)
            .is_some()
        {}
    }

    pub(crate) fn durable(&mut self, end: Offset) {
        self.unsynced.reached(end);
    }

    pub(crate) fn committed(&mut self, end: Offset) {
        self.uncommitted.reached(end);
    }

    /// Releases the permits of truncated batches.
    pub(crate) fn truncated(&mut self, end: Offset) {
        self.unwritten.retain(|(unwritten, _)| *unwritten <= end);
    }

    pub(crate) fn free_room(&mut self) {
        self.unwritten.clear();
    }

    /// Fails all pending requests.
    pub(crate) fn refuse(&mut self, error: &Refusal) {
        self.uncommitted.refuse(error);
        self.unsynced.refuse(error);
    }

    /// Fails the requests that wait for other replicas.
    pub(crate) fn refuse_uncommitted(&mut self, error: &Refusal) {
        self.uncommitted.refuse(error);
    }
}

/// Builds the error for a batch that was appended but may or may not remain in the log.
pub(crate) fn indeterminate(what: &str) -> Refusal {
    Refusal::new(ErrorCode::NotEnoughReplicasAfterAppend, what)
        .with_advice("the records may or may not have been written")
        .with_unknown_outcome()
}

#[cfg(test)]
mod tests {
    use tidelog_fair::{Limit, Party, Resources};
    use tokio::sync::oneshot::error::TryRecvError;

    use super::*;

    #[test]
    fn each_produce_waits_for_its_own_end() {
        let mut produces = Produces::default();
        let mut last = produces.wait(Acks::All, Offset(9));
        // A duplicate batch waits for the end offset of the original batch, which is lower.
        let mut duplicate = produces.wait(Acks::All, Offset(4));
        let mut stored = produces.wait(Acks::Leader, Offset(9));
        produces.committed(Offset(4));
        assert!(duplicate.try_recv().unwrap().is_ok());
        assert_eq!(last.try_recv(), Err(TryRecvError::Empty));
        produces.durable(Offset(9));
        assert!(stored.try_recv().unwrap().is_ok());
        assert_eq!(last.try_recv(), Err(TryRecvError::Empty));
        produces.committed(Offset(10));
        assert!(last.try_recv().unwrap().is_ok());
    }

    #[test]
    fn too_few_replicas_fails_only_acks_all() {
        let mut produces = Produces::default();
        let mut all = produces.wait(Acks::All, Offset(1));
        let mut leader = produces.wait(Acks::Leader, Offset(1));
        let error = indeterminate("too few");
        produces.refuse_uncommitted(&error);
        assert_eq!(all.try_recv(), Ok(Err(error.clone())));
        assert_eq!(leader.try_recv(), Err(TryRecvError::Empty));
        produces.refuse(&error);
        assert_eq!(leader.try_recv(), Ok(Err(error)));
    }

    #[test]
    fn permits_are_released_on_write_or_truncation() {
        let budget = Resources::default().pool(Limit {
            name: "bytes",
            unit: "bytes",
            capacity: 100,
        });
        let mut produces = Produces::default();
        for end in 1..=4 {
            let room = budget.try_take(&Party::Brokers, 2).unwrap();
            produces.enqueued(Offset(end), room);
        }
        assert_eq!(budget.used(), 8);
        produces.written(Offset(1));
        assert_eq!(budget.used(), 6);
        produces.truncated(Offset(3));
        assert_eq!(budget.used(), 4);
        produces.free_room();
        assert_eq!(budget.used(), 0);
    }
}
