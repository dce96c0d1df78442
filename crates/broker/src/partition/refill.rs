//! Fills the replica of a partition without a leader from a restore point (R39).

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tidelog_archive::objects::BucketError;
use tidelog_archive::points::restore::{Chunk, Sink};
use tidelog_log::{Append, BatchToAppend};
use tidelog_record::{Batch, EmptiedRange};
use tidelog_types::{
    BatchInfo, ErrorCode, LeaderEpoch, Marker, Offset, ProducerStamp, ProducerState, Refusal, Sequence,
    TransactionOutcome,
};

use super::context::DiskUse;
use super::partition::Partition;

const POLL: Duration = Duration::from_millis(5);
/// The most offsets that one batch covers. No group has read so many since the newest point.
const MAX_GAP: u64 = i32::MAX as u64;

pub(crate) struct Refill {
    partition: Arc<Partition>,
    epoch: LeaderEpoch,
}

/// A refusal, or a failure of the store.
pub(crate) struct RefillError(pub(crate) Refusal);

impl From<BucketError> for RefillError {
    fn from(error: BucketError) -> Self {
        Self(Refusal::new(ErrorCode::StorageError, error.text))
    }
}

impl From<Refusal> for RefillError {
    fn from(refusal: Refusal) -> Self {
        Self(refusal)
    }
}

impl Refill {
    /// All steps fail unless the partition has no leader in this epoch.
    pub(crate) const fn new(partition: Arc<Partition>, epoch: LeaderEpoch) -> Self {
        Self { partition, epoch }
    }

    /// Waits until the log is durable, and returns its end.
    pub(crate) async fn settle(&self) -> Result<Offset, Refusal> {
        loop {
            if let Some(end) = self.durable_end()? {
                return Ok(end);
            }
            tokio::time::sleep(POLL).await;
        }
    }

    /// Returns the leader epoch of the last batch.
    pub(crate) fn last_epoch(&self) -> Option<LeaderEpoch> {
        let state = self.partition.state.lock();
        let log = state.replica().log();
        let mut epochs = log.epochs().entries().iter();
        epochs
            .rfind(|entry| entry.start_offset < log.log_end())
            .map(|entry| entry.epoch)
    }

    /// Aborts the open transactions, and skips the offsets below `next`. Returns the durable end.
    ///
    /// Otherwise a producer's next marker would decide those transactions, and a group would pass
    /// over new records.
    pub(crate) async fn conclude(&self, next: Offset) -> Result<Offset, Refusal> {
        let (mut end, mut batches) = (self.settle().await?, Vec::new());
        let now_ms = self.partition.context.hooks.clock().stamp_ms();
        let open: Vec<_> = self
            .partition
            .state
            .lock()
            .replica()
            .log()
            .producers()
            .open_transactions()
            .collect();
        for transaction in open {
            let marker = Marker {
                producer: transaction.producer,
                number: transaction.ended.next(),
                outcome: TransactionOutcome::Abort,
            };
            batches.push(Batch::marker(marker, now_ms.max(0))?.assign(end, self.epoch));
            end = end.next();
        }
        if next > end {
            batches.push(Batch::header_only(EmptiedRange {
                base_offset: end,
                last_offset: next.min(end + MAX_GAP) - 1,
                leader_epoch: self.epoch,
                max_timestamp_ms: -1,
                producer: None,
            })?);
        }
        self.write(batches).await
    }

    /// Lets all producers begin at sequence 0, as they do in a topic that is new to them. Their
    /// first records would otherwise count as duplicates. Each takes an offset. Returns the end.
    pub(crate) async fn restart_sequences(&self) -> Result<Offset, Refusal> {
        let end = self.settle().await?;
        let states = self.partition.state.lock().replica().log().producers().states();
        let known = states.iter().filter(|state| !state.batches.is_empty());
        let batches = known.zip(end.0..).map(|(state, offset)| {
            Batch::header_only(EmptiedRange {
                base_offset: Offset(offset),
                last_offset: Offset(offset),
                leader_epoch: self.epoch,
                max_timestamp_ms: state.last_timestamp_ms,
                producer: Some(ProducerStamp {
                    id: state.id,
                    epoch: state.epoch,
                    base_sequence: Sequence::LAST,
                }),
            })
        });
        let batches = batches.collect::<Result<_, _>>()?;
        self.write(batches).await
    }

    async fn write(&self, batches: Vec<Batch>) -> Result<Offset, Refusal> {
        if !batches.is_empty() {
            let batches = batches
                .into_iter()
                .map(|batch| (batch.info(), batch.into_bytes()));
            self.enqueue(batches.collect(), self.partition.context.hooks.clock().stamp_ms())?;
        }
        self.settle().await
    }

    fn durable_end(&self) -> Result<Option<Offset>, Refusal> {
        let state = self.partition.state.lock();
        self.partition.check(&state)?;
        let replica = state.replica();
        Ok(replica
            .awaits_refill(self.epoch)?
            .then(|| replica.log().log_end()))
    }

    fn begin(&self, start: Offset, producers: Vec<ProducerState>) -> Result<(), Refusal> {
        let (partition, now) = (&self.partition, self.partition.context.now());
        let mut state = partition.state.lock();
        let effects = state
            .replica_mut()
            .begin_refill(self.epoch, (start, producers), now)?;
        partition.perform(&mut state, effects);
        Ok(())
    }

    fn enqueue(&self, batches: Vec<(BatchInfo, Bytes)>, append_ms: i64) -> Result<(), Refusal> {
        let (partition, context) = (&self.partition, &self.partition.context);
        let size_bytes = batches.iter().map(|(_, bytes)| bytes.len()).sum();
        if !context.hooks.disk().admits(DiskUse::Move, size_bytes) {
            let text = format!("the disk of broker {} has no room for it", context.local);
            return Err(Refusal::new(ErrorCode::DiskFull, text)
                .with_advice("enlarge the disk, and repeat the command"));
        }
        let infos: Vec<_> = batches.iter().map(|(info, _)| *info).collect();
        let mut state = partition.state.lock();
        partition.check(&state)?;
        let accepted = state.replica_mut().refill(self.epoch, &infos, context.now())?;
        context.hooks.disk().consume(size_bytes);
        let batches = batches.into_iter();
        context.store.append(Append {
            partition: partition.local,
            batches: batches
                .map(|(info, bytes)| BatchToAppend { info, bytes })
                .collect(),
            epochs: accepted.epochs,
            producers: accepted.producers,
            aborts: accepted.aborts,
            append_ms,
        });
        partition.perform(&mut state, accepted.effects);
        Ok(())
    }
}

impl Sink<Bytes> for Refill {
    type Error = RefillError;

    async fn reset(&mut self, start: Offset, producers: Vec<ProducerState>) -> Result<(), RefillError> {
        self.settle().await?;
        self.begin(start, producers)?;
        self.settle().await?;
        Ok(())
    }

    async fn append(&mut self, chunk: Chunk<Bytes>) -> Result<(), RefillError> {
        self.enqueue(chunk.batches, chunk.append_ms)?;
        let context = &self.partition.context;
        if context.store.queued_bytes() > context.limits.unwritten_fetched_bytes {
            self.settle().await?;
        }
        Ok(())
    }
}
