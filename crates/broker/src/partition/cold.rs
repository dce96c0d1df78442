//! Reads for clients, from the disk or from the bucket (R33).
//!
//! A failure of the bucket is a retriable storage error. It is never OFFSET_OUT_OF_RANGE, which
//! would reset consumers, and never counts as damage of this replica.

use std::fmt::Display;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use tidelog_archive::objects::{BucketError, FailureKind};
use tidelog_archive::read::{self, EpochSearch, Source, Tiers};
use tidelog_bucket::{Bucket, ColdBatches, ColdRead, Download, Lookup};
use tidelog_fair::Party;
use tidelog_log::ReadBatches;
use tidelog_record::Batch;
use tidelog_replica::AbortedBatches;
use tidelog_types::{ErrorCode, LeaderEpoch, Offset, Refusal};
use tokio::time::{Instant, timeout, timeout_at};

use super::partition::Partition;
use super::reads::empty_aborted;

/// Time for which a read waits for a download, which then goes on. Clients' lookups, the console
/// and the calls of queues give up after 5 s, and should get the cause before that.
pub(super) const DOWNLOAD_WAIT: Duration = Duration::from_secs(3);

impl Partition {
    pub(super) fn tiers(&self) -> Tiers {
        Tiers::of(self.state.lock().replica().log())
    }

    /// Reads without waiting for the bucket. With `has_aborts`, an aborted batch comes as a bare
    /// header.
    pub(super) async fn try_read(
        &self,
        party: &Party,
        offsets: Range<Offset>,
        max_bytes: usize,
        has_aborts: bool,
    ) -> Result<Lookup<ReadBatches>, Refusal> {
        let Range {
            start: from,
            end: until,
        } = offsets;
        loop {
            match self.read_cold(party, from..until, max_bytes.max(1))? {
                Some(Lookup::Hit(found)) => return Ok(Lookup::Hit(filtered(found, has_aborts))),
                Some(Lookup::Miss(download)) => return Ok(Lookup::Miss(download)),
                None => {}
            }
            let read = if has_aborts {
                // Boxed, so that the future of every other fetch stays small.
                Box::pin(self.read_committed(party, from, until, max_bytes)).await
            } else {
                self.read_batches(party, from, until, max_bytes).await
            };
            if self.tiers().confirms_local_read(from) {
                return read.map(Lookup::Hit).map_err(|error| self.unreadable(&error));
            }
        }
    }

    /// Like [`Self::read_batches`], but also reads evicted batches.
    pub(crate) async fn read_any(
        &self,
        party: &Party,
        from: Offset,
        until: Offset,
        max_bytes: usize,
    ) -> Result<ReadBatches, Refusal> {
        let mut deadline = None;
        loop {
            match self.try_read(party, from..until, max_bytes, false).await? {
                Lookup::Hit(read) => return Ok(read),
                Lookup::Miss(download) => self.await_download(from, download, &mut deadline).await?,
            }
        }
    }

    /// Reads the bucket's copy of local batches, for a repair. Returns `None` unless this replica
    /// could evict them: the copy of a compacted log may still have erased records.
    pub(crate) async fn read_archived(
        &self,
        offsets: &Range<Offset>,
        max_bytes: usize,
    ) -> Result<Option<Vec<Bytes>>, Refusal> {
        let copy = {
            let state = self.state.lock();
            state
                .replica()
                .log()
                .archive()
                .zip(state.replica().evictable_end())
        };
        let Some((archive, end)) = copy.filter(|(_, end)| offsets.start < *end) else {
            return Ok(None);
        };
        let (from, until, mut deadline) = (offsets.start, offsets.end.min(end), None);
        let read = ColdRead {
            party: Party::Brokers,
            partition: self.id(),
            archive,
            from,
            until,
            cold_end: until,
            max_bytes,
        };
        loop {
            match self.look_up(&read)? {
                Lookup::Hit(found) => return Ok(Some(found.batches)),
                Lookup::Miss(download) => self.await_download(from, download, &mut deadline).await?,
            }
        }
    }

    /// Corrects the `reported` end of an epoch, if the real one is evicted and lies below `until`.
    pub(crate) async fn evicted_end_of_epoch(
        &self,
        party: &Party,
        epoch: LeaderEpoch,
        reported: Offset,
        until: Offset,
    ) -> Result<Offset, Refusal> {
        let mut search = EpochSearch::new(&self.tiers(), epoch, reported, until);
        while let Some(at) = search.wanted() {
            // Cached blocks come without a wait.
            tokio::task::coop::consume_budget().await;
            let read = Box::pin(self.read_any(party, at, at.next(), 1)).await?;
            let first = read.batches.into_iter().next().map(Batch::framed).transpose()?;
            search.take(first.map(|batch| (batch.info().base_offset, batch.info().leader_epoch)));
        }
        Ok(search.end())
    }

    /// Waits until a read at `from` needs no download. Call it before taking a shared permit.
    pub(crate) async fn await_block(&self, party: &Party, from: Offset) -> Result<(), Refusal> {
        let mut deadline = None;
        while let Some(Lookup::Miss(download)) = self.read_cold(party, from..Offset::MAX, 0)? {
            self.await_download(from, download, &mut deadline).await?;
        }
        Ok(())
    }

    /// A read's first wait sets its `deadline`.
    pub(super) async fn await_download(
        &self,
        from: Offset,
        download: Download,
        deadline: &mut Option<Instant>,
    ) -> Result<(), Refusal> {
        let deadline = *deadline.get_or_insert_with(|| Instant::now() + DOWNLOAD_WAIT);
        timeout_at(deadline, download)
            .await
            .map(drop)
            .map_err(|_| self.slow_download(from))
    }

    /// Waits for a search through footers. A repeated search finds the downloaded ones cached.
    pub(super) async fn await_search<T>(
        &self,
        from: Offset,
        search: impl Future<Output = Result<T, BucketError>>,
    ) -> Result<T, Refusal> {
        let found = timeout(DOWNLOAD_WAIT, search)
            .await
            .map_err(|_| self.slow_download(from))?;
        found.map_err(|error| self.failed_download(from, &error))
    }

    /// Returns `None` if the offsets are local.
    fn read_cold(
        &self,
        party: &Party,
        offsets: Range<Offset>,
        max_bytes: usize,
    ) -> Result<Option<Lookup<ColdBatches>>, Refusal> {
        let (archive, cold) = match self.tiers().source(offsets.start) {
            Source::Local => return Ok(None),
            Source::Hole(hole) => return Err(self.unreadable_hole(hole)),
            Source::Bucket(archive, cold) => (archive, cold),
        };
        let read = ColdRead {
            party: party.clone(),
            partition: self.id(),
            archive,
            from: cold.start,
            until: offsets.end,
            cold_end: cold.end,
            max_bytes,
        };
        self.look_up(&read).map(Some)
    }

    fn look_up(&self, read: &ColdRead) -> Result<Lookup<ColdBatches>, Refusal> {
        let found = self.bucket_for(read.from)?.read(read);
        found.map_err(|error| self.failed_download(read.from, &error))
    }

    pub(super) fn bucket_for(&self, from: Offset) -> Result<&Bucket, Refusal> {
        self.context.bucket.get().ok_or_else(|| {
            self.cold_refusal(from, "the records are in a bucket, but this broker has none")
                .with_advice("set bucket.url on every broker")
        })
    }

    pub(super) fn unreadable_hole(&self, hole: Range<Offset>) -> Refusal {
        let (from, error) = (hole.start, read::hole(hole));
        if let Some(bucket) = self.context.bucket.get() {
            bucket.note_loss(self.id(), from, &error);
        }
        self.cold_refusal(from, error).with_advice(
            "if this lasts, read on behind them. A trim past them also deletes all earlier records",
        )
    }

    pub(super) fn slow_download(&self, from: Offset) -> Refusal {
        self.cold_refusal(from, "the bucket has not delivered the records yet")
            .with_advice("retry")
    }

    fn failed_download(&self, from: Offset, error: &BucketError) -> Refusal {
        // The bucket's address and the store's own words are for operators.
        let cause = match error.kind {
            FailureKind::Missing => "its object does not exist in the bucket",
            FailureKind::Damaged => "its object in the bucket is damaged",
            FailureKind::Forbidden => "the bucket refuses the broker's credentials",
            FailureKind::Sealed => "its object in the bucket is archived, or its key is disabled",
            FailureKind::Full | FailureKind::Timeout | FailureKind::Unavailable => {
                "the bucket is unavailable"
            }
        };
        self.cold_refusal(from, cause)
            .with_advice(if error.kind.is_loss() {
                "put the object back, or read on behind its records. A trim past them also deletes all earlier ones"
            } else {
                "retry later"
            })
    }

    fn cold_refusal(&self, from: Offset, cause: impl Display) -> Refusal {
        Refusal::new(
            ErrorCode::StorageError,
            format!("{} is unreadable at offset {from}: {cause}", self.name()),
        )
    }
}

fn filtered(mut found: ColdBatches, has_aborts: bool) -> ReadBatches {
    if has_aborts && !found.aborts.is_empty() {
        let aborted = AbortedBatches::new(found.aborts);
        empty_aborted(&mut found.batches, |batch| aborted.covers(&batch.info()));
    }
    ReadBatches {
        batches: found.batches,
        next: found.next,
        append_ms: found.append_ms,
        since_ms: None,
    }
}

#[cfg(test)]
mod tests;
