//! The leader's part in queues: it describes, returns and appends records. It knows no queue.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tidelog_metadata::Metadata;
use tidelog_record::Batch;
use tidelog_replica::IfForgotten;
use tidelog_share::scan::{self, LeaderLog, Plan, Runs, Scan, ScanResult, ScanStart};
use tidelog_types::limits::MAX_MAX_MESSAGE_BYTES;
use tidelog_types::{ErrorCode, LeaderEpoch, Offset, Refusal, TopicIdPartition};
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout, timeout_at};

use super::batches::{KeptBatches, OpenBatch, are_quick};
use super::calls::{Read, ReadResult};
use super::selection::Selection;
use crate::partition::{Acks, DiskUse, OffsetQuery, Partition, Produce, ReplicaManager};

/// Time after which the scan of an idle partition returns nothing. It ends the scans whose
/// cancellation was lost.
pub(super) const MAX_SCAN_WAIT: Duration = Duration::from_mins(5);
/// Time that a call waits for this broker's metadata to reach the caller's.
const METADATA_WAIT: Duration = Duration::from_secs(1);
pub(super) const PUBLISH_TIMEOUT: Duration = Duration::from_secs(10);
/// Time after which a read of scattered records returns those that it has.
const LONG_READ: Duration = Duration::from_secs(1);
/// Size of one read from the log, in bytes.
const STEP_BYTES: usize = 1024 * 1024;
/// Maximum number of such reads in one scan.
const SCAN_STEPS: usize = 8;
/// Maximum number of calls that hold batches which no budget counts.
const MAX_READERS: usize = 16;

pub(super) struct Leader {
    replicas: Arc<ReplicaManager>,
    metadata: Metadata,
    kept: Mutex<KeptBatches>,
    readers: Semaphore,
}

impl Leader {
    pub(super) fn new(replicas: Arc<ReplicaManager>, metadata: Metadata) -> Self {
        Self {
            replicas,
            metadata,
            kept: Mutex::default(),
            readers: Semaphore::new(MAX_READERS),
        }
    }

    /// Closes the batches that have been open for long enough.
    pub(super) fn expire_batches(&self) {
        self.kept.lock().expire();
    }

    /// Describes the records from an offset on, once there are some.
    pub(super) async fn scan(&self, scan: Scan) -> Result<ScanResult, Refusal> {
        if self.metadata.applied_index() < scan.metadata_index {
            let applied = timeout(METADATA_WAIT, self.metadata.wait_for_index(scan.metadata_index));
            if applied.await != Ok(true) {
                let text = format!(
                    "its leader, broker {}, has outdated metadata; check that broker",
                    scan.leader
                );
                return Err(Refusal::new(ErrorCode::LeaderNotAvailable, text));
            }
        }
        let (partition, epoch) = (self.replicas.target(scan.partition)?, scan.leader_epoch);
        let query = match scan.start {
            ScanStart::Offset(from, since) => return self.scan_from(&partition, scan, from, since).await,
            ScanStart::Earliest => OffsetQuery::Earliest,
            ScanStart::Latest => OffsetQuery::Latest,
            ScanStart::Time(at_ms) => OffsetQuery::Timestamp(at_ms),
        };
        self.replicas.discard_holds(scan.partition);
        let start = partition.list_offset(Some(epoch), query).await?.offset;
        Ok(ScanResult::empty(start, log_of(&partition, epoch, None)?))
    }

    async fn scan_from(
        &self,
        partition: &Arc<Partition>,
        scan: Scan,
        from: Offset,
        since: Option<LeaderEpoch>,
    ) -> Result<ScanResult, Refusal> {
        let (epoch, deadline) = (scan.leader_epoch, Instant::now() + MAX_SCAN_WAIT);
        let log = loop {
            let log = log_of(partition, epoch, since)?;
            match scan::plan(from, log) {
                Plan::Respond(result) => return Ok(result),
                Plan::Read => break log,
                Plan::Wait => match timeout_at(
                    deadline,
                    partition.high_watermark_above(epoch, log.high_watermark),
                )
                .await
                {
                    Ok(moved) => drop(moved?),
                    Err(_) => return Ok(ScanResult::empty(from, log)),
                },
            }
        };
        let mut runs = Runs::new(scan, from, log, self.replicas.clock().stamp_ms());
        let mut next = from;
        for _ in 0..SCAN_STEPS {
            if runs.is_full() || next >= log.high_watermark {
                break;
            }
            let _reader = self.readers.acquire().await;
            let data = partition
                .read_range(epoch, next..log.high_watermark, STEP_BYTES)
                .await?;
            let (batches, first) = (data.batches, next);
            runs = self
                .run(are_quick(&batches), move || describe(runs, batches, first))
                .await?;
            next = data.next_offset;
        }
        Ok(runs.finish(next))
    }

    /// Returns records by their offsets.
    pub(super) async fn read(&self, read: Read) -> Result<ReadResult, Refusal> {
        let (id, epoch) = (read.partition, read.leader_epoch);
        let partition = self.replicas.target(id)?;
        if read.discards_holds {
            self.replicas.discard_holds(id);
        }
        let log = log_of(&partition, epoch, None)?;
        let mut selection = Selection::new(read, log.log_start, log.high_watermark);
        let began = Instant::now();
        while let Some(span) = selection.wanted() {
            let kept = self.kept.lock().get(id, epoch, span.first);
            if let Some(batch) = kept {
                selection.take(&batch)?;
                continue;
            }
            let _reader = self.readers.acquire().await;
            let max_bytes = selection.room_bytes().clamp(1, STEP_BYTES);
            let data = partition
                .read_range(epoch, span.first..span.last.next(), max_bytes)
                .await?;
            if data.batches.is_empty() {
                break;
            }
            let (batches, rest) = (data.batches, selection);
            let partly_read;
            (selection, partly_read) = self
                .run(are_quick(&batches), move || select(rest, batches))
                .await?;
            if let Some(batch) = partly_read {
                self.kept.lock().keep(id, epoch, batch);
            }
            if began.elapsed() > LONG_READ && selection.wanted().is_some() {
                selection.hurry();
            }
        }
        Ok(selection.finish())
    }

    /// Appends a batch that a broker has built, and returns its base offset once it is replicated.
    pub(super) async fn publish(&self, partition: TopicIdPartition, batch: Bytes) -> Result<Offset, Refusal> {
        // The sender has applied the topic's own limit.
        let batch = Batch::from_producer(batch, MAX_MAX_MESSAGE_BYTES)?;
        let produce = Produce {
            permit: self.replicas.reserve(batch.bytes().len()).await,
            leader_epoch: None,
            batch,
            acks: Acks::All,
            if_forgotten: IfForgotten::BumpsEpoch,
            purpose: DiskUse::Produce,
        };
        let completion = self.replicas.append(partition, produce)?;
        Ok(completion.wait(PUBLISH_TIMEOUT).await?.base_offset)
    }

    async fn run<T: Send + 'static>(
        &self,
        is_quick: bool,
        work: impl FnOnce() -> Result<T, Refusal> + Send + 'static,
    ) -> Result<T, Refusal> {
        if is_quick {
            return work();
        }
        self.replicas.run_blocking(work).await?
    }
}

/// Returns the log's state. `since` is the epoch whose end is asked for.
fn log_of(
    partition: &Partition,
    epoch: LeaderEpoch,
    since: Option<LeaderEpoch>,
) -> Result<LeaderLog, Refusal> {
    let log_start = partition.log_start()?;
    let high_watermark = partition.high_watermark(epoch)?;
    let end = partition.end_of_epoch(Some(epoch), since.unwrap_or(epoch))?;
    let (_, end_of_epoch) = end.ok_or_else(|| {
        let text = "the partition's leader has just changed; retrying";
        Refusal::new(ErrorCode::UnknownLeaderEpoch, text)
    })?;
    Ok(LeaderLog {
        leader_epoch: epoch,
        log_start,
        high_watermark,
        end_of_epoch,
    })
}

fn describe(mut runs: Runs, batches: Vec<Bytes>, from: Offset) -> Result<Runs, Refusal> {
    for bytes in batches {
        for record in OpenBatch::new(bytes)?.records(from) {
            let record = record?;
            let headers = record.headers.iter();
            let headers = headers.filter_map(|header| Some((str::from_utf8(header.key).ok()?, header.value)));
            runs.add(record.offset, record.timestamp_ms, headers);
            if runs.is_full() {
                return Ok(runs);
            }
        }
    }
    Ok(runs)
}

/// Takes the wanted records of consecutive batches. Also returns the last batch if it is to stay
/// open.
fn select(mut selection: Selection, batches: Vec<Bytes>) -> Result<(Selection, Option<OpenBatch>), Refusal> {
    for bytes in batches {
        let mut batch = OpenBatch::new(bytes)?;
        if selection.take(&batch)? && batch.is_worth_keeping() {
            batch.mark();
            return Ok((selection, Some(batch)));
        }
        if selection.wanted().is_none() {
            break;
        }
    }
    Ok((selection, None))
}
