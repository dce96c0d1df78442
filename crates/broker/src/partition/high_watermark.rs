//! Waiting for the high watermark to move.

use std::iter;
use std::sync::Arc;

use tidelog_types::{Isolation, LeaderEpoch, Offset, Refusal};
use tokio::sync::Notify;

use super::partition::Partition;
use super::state::Reader;

impl Partition {
    /// Wakes `reader` whenever the readable range or the role changes, until it is removed.
    pub(crate) fn add_reader(&self, reader: &Arc<impl Reader>) {
        self.state.lock().wake_consumer(reader);
    }

    pub(crate) fn remove_reader(&self, reader: &Arc<impl Reader>) {
        self.state.lock().forget_consumer(reader);
    }

    /// Returns the offset up to which a reader reads: the high watermark, or the stable offset.
    /// Fails unless this broker serves as the leader in `epoch`.
    pub fn readable_end(&self, epoch: LeaderEpoch, isolation: Isolation) -> Result<Offset, Refusal> {
        let state = self.state.lock();
        self.check(&state)?;
        let start = state.replica().earliest_offset(Some(epoch))?.0;
        Ok(state
            .replica()
            .consumer_read(Some(epoch), start, isolation)?
            .until)
    }

    /// Waits until [`Self::readable_end`] is above `seen`, and returns it. Fails as soon as this
    /// broker no longer serves as the leader in `epoch`. Cancel-safe.
    pub async fn readable_end_above(
        &self,
        epoch: LeaderEpoch,
        isolation: Isolation,
        seen: Offset,
    ) -> Result<Offset, Refusal> {
        let waiter = ChangeWaiter::at(iter::once(self));
        loop {
            // The waiter is registered before this check, so a change between the check and the
            // wait is not missed.
            let end = self.readable_end(epoch, isolation)?;
            if end > seen {
                return Ok(end);
            }
            waiter.woken().await;
        }
    }

    /// See [`tidelog_replica::Replica::eager_end`].
    pub(crate) fn eager_end(&self, epoch: LeaderEpoch) -> Result<Option<Offset>, Refusal> {
        self.state.lock().replica().eager_end(epoch)
    }

    /// Like [`Self::readable_end_above`] for a queue, but [`Self::eager_end`] counts too.
    pub(crate) async fn eager_end_above(&self, epoch: LeaderEpoch, seen: Offset) -> Result<Offset, Refusal> {
        let waiter = ChangeWaiter::at(iter::once(self));
        self.state.lock().wake_at_writes(&waiter.notify);
        loop {
            let committed = self.readable_end(epoch, Isolation::Committed)?;
            let end = self.eager_end(epoch)?.unwrap_or_default().max(committed);
            if end > seen {
                return Ok(end);
            }
            waiter.woken().await;
        }
    }
}

/// A registration to be woken when a partition's high watermark or role changes. Deregisters on
/// drop.
pub(super) struct ChangeWaiter<'a, P: Iterator<Item = &'a Partition> + Clone> {
    partitions: P,
    notify: Arc<Notify>,
}

impl<'a, P: Iterator<Item = &'a Partition> + Clone> ChangeWaiter<'a, P> {
    pub(super) fn at(partitions: P) -> Self {
        let notify = Arc::new(Notify::new());
        for partition in partitions.clone() {
            partition.add_reader(&notify);
        }
        Self { partitions, notify }
    }

    /// Returns once one of the partitions changed since the last call, or since [`Self::at`].
    pub(super) async fn woken(&self) {
        self.notify.notified().await;
    }
}

impl<'a, P: Iterator<Item = &'a Partition> + Clone> Drop for ChangeWaiter<'a, P> {
    fn drop(&mut self) {
        for partition in self.partitions.clone() {
            partition.remove_reader(&self.notify);
        }
    }
}
