//! Fills the replica of a partition without a leader from a restore point (R39).

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tidelog_archive::objects::BucketError;
use tidelog_archive::points::restore::{Chunk, Sink};
use tidelog_log::{Append, BatchToAppend};
use tidelog_types::{ErrorCode, LeaderEpoch, Offset, ProducerState, Refusal};

use super::context::DiskUse;
use super::partition::Partition;

const POLL: Duration = Duration::from_millis(5);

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

    pub(crate) fn has_open_transaction(&self) -> bool {
        let state = self.partition.state.lock();
        state
            .replica()
            .log()
            .producers()
            .open_transactions()
            .next()
            .is_some()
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

    fn enqueue(&self, chunk: Chunk<Bytes>) -> Result<(), Refusal> {
        let (partition, context) = (&self.partition, &self.partition.context);
        let size_bytes = chunk.batches.iter().map(|(_, bytes)| bytes.len()).sum();
        if !context.hooks.disk().admits(DiskUse::Move, size_bytes) {
            let text = format!("the disk of broker {} has no room for it", context.local);
            return Err(Refusal::new(ErrorCode::DiskFull, text)
                .with_advice("enlarge the disk, and repeat the command"));
        }
        let infos: Vec<_> = chunk.batches.iter().map(|(info, _)| *info).collect();
        let mut state = partition.state.lock();
        partition.check(&state)?;
        let accepted = state.replica_mut().refill(self.epoch, &infos, context.now())?;
        context.hooks.disk().consume(size_bytes);
        let batches = chunk.batches.into_iter();
        context.store.append(Append {
            partition: partition.local,
            batches: batches
                .map(|(info, bytes)| BatchToAppend { info, bytes })
                .collect(),
            epochs: accepted.epochs,
            producers: accepted.producers,
            aborts: accepted.aborts,
            append_ms: chunk.append_ms,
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
        self.enqueue(chunk)?;
        let context = &self.partition.context;
        if context.store.queued_bytes() > context.limits.unwritten_fetched_bytes {
            self.settle().await?;
        }
        Ok(())
    }
}
