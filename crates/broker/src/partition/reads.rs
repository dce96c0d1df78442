//! Reads a log's batches, with or without those of aborted transactions (R23).

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use tidelog_fair::Party;
use tidelog_log::{ReadBatches, StoreError};
use tidelog_record::{Batch, BatchHeader};
use tidelog_replica::AbortedBatches;
use tidelog_types::Offset;

use super::partition::Partition;

impl Partition {
    /// Reads batches directly from the cache, or from disk on another thread. It leaves out evicted
    /// batches, so it must not serve clients.
    pub(crate) async fn read_batches(
        &self,
        party: &Party,
        from: Offset,
        until: Offset,
        max_bytes: usize,
    ) -> Result<ReadBatches, StoreError> {
        let store = &self.context.store;
        if let Some(found) = store.read_cached(self.local, from, until, max_bytes) {
            return Ok(found);
        }
        let (store, local) = (Arc::clone(store), self.local);
        self.context
            .readers
            .run(party, move || store.read(local, from, until, max_bytes))
            .await
    }

    /// Returns the size of the batch at `offset` before it is read, in a log with large batches.
    pub(super) async fn batch_bytes(&self, party: &Party, offset: Offset) -> Option<usize> {
        if !self.has_large_batches.load(Ordering::Relaxed) {
            return None;
        }
        let (store, local) = (Arc::clone(&self.context.store), self.local);
        let found = self
            .context
            .readers
            .run(party, move || Ok(store.batch_bytes(local, offset)));
        found.await.ok()?
    }

    /// Returns the aborts among the batches that were read from `from` on, below the stable offset.
    pub(super) async fn aborts_in(
        &self,
        party: &Party,
        from: Offset,
        read: &ReadBatches,
    ) -> Result<AbortedBatches, StoreError> {
        let is_transactional = |bytes: &Bytes| {
            let header = BatchHeader::read(bytes);
            header.is_ok_and(|header| header.attributes.is_transactional() && !header.attributes.is_control())
        };
        if !read.batches.iter().any(is_transactional) {
            return Ok(AbortedBatches::default());
        }
        let (store, local, until) = (Arc::clone(&self.context.store), self.local, read.next);
        let notes = self
            .context
            .readers
            .run(party, move || store.aborts(local, from, until));
        Ok(AbortedBatches::new(notes.await?))
    }

    /// Like [`Self::read_batches`], but an aborted batch comes as a bare header.
    pub(super) async fn read_committed(
        &self,
        party: &Party,
        from: Offset,
        until: Offset,
        max_bytes: usize,
    ) -> Result<ReadBatches, StoreError> {
        loop {
            let horizon = self.state.lock().replica().cleanable_range().delete_horizon;
            let mut read = self.read_batches(party, from, until, max_bytes).await?;
            let aborted = self.aborts_in(party, from, &read).await?;
            // Otherwise compaction may have removed a note after its batches were read.
            if self.state.lock().replica().cleanable_range().delete_horizon == horizon {
                empty_aborted(&mut read.batches, |batch| aborted.covers(&batch.info()));
                return Ok(read);
            }
        }
    }
}

/// Reduces aborted batches to their headers. The others are then copied: they may share one buffer
/// with the aborted ones, which a response would keep without counting it.
pub(super) fn empty_aborted(batches: &mut [Bytes], is_aborted: impl Fn(&Batch) -> bool) {
    let aborted = |bytes: &Bytes| Batch::framed(bytes.clone()).ok().filter(&is_aborted);
    if batches.iter().any(|bytes| aborted(bytes).is_some()) {
        for bytes in batches {
            let emptied = aborted(bytes).map(|batch| batch.emptied().into_bytes());
            *bytes = emptied.unwrap_or_else(|| Bytes::copy_from_slice(bytes));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::partition::testing::batch;

    #[test]
    fn batches_beside_aborted_ones_release_the_shared_buffer() {
        let [kept, large] = [100, 100_000].map(|bytes| batch(bytes).into_bytes());
        let buffer = Bytes::from([&kept[..], &large].concat());
        let mut batches = [buffer.slice(..kept.len()), buffer.slice(kept.len()..)];
        empty_aborted(&mut batches, |_| false);
        assert_eq!(batches[0].as_ptr(), buffer.as_ptr());
        empty_aborted(&mut batches, |batch| batch.bytes().len() == large.len());
        assert!(buffer.is_unique());
        assert_eq!(batches[0], kept);
        assert_eq!(BatchHeader::read(&batches[1]).unwrap().record_count, 0);
    }
}
