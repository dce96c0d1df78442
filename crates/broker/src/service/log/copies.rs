//! Appends a mirror's batches at their own offsets, and trims as its source has.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tidelog_cluster::decide::running_mirror;
use tidelog_fair::{Pacer, gather};
use tidelog_record::{Batch, split};
use tidelog_replica::{Conditions, IfForgotten};
use tidelog_types::{ErrorCode, LeaderEpoch, Offset, PartitionIndex, Refusal};

use super::LogService;
use crate::partition::{Acks, DiskUse, Partition, Produce, ProduceCompletion};
use crate::service::access::Operation;
use crate::service::access::authorizer::Direction;
use crate::service::{Caller, DecodeResult, TopicRef};

/// Maximum number of one request's partitions that wait for their replicas together.
const MAX_CONCURRENT: usize = 1024;

#[derive(Debug)]
pub struct PartitionCopy {
    pub topic: TopicRef,
    pub partition: PartitionIndex,
    pub leader_epoch: Option<LeaderEpoch>,
    /// Any number of batches. Each must begin where the log ends.
    pub batches: Bytes,
    /// The records below this offset are deleted afterwards, unless a queue or a group holds them.
    pub start: Offset,
}

/// A partition whose batches are appended.
struct PendingCopy {
    partition: Arc<Partition>,
    last: ProduceCompletion,
    /// The end of the last batch, if there was one.
    end: Option<Offset>,
}

impl LogService {
    /// Returns each partition's replicated end. After an error, some of its batches may be stored.
    /// It needs the right to alter the cluster, because a copy passes none of a topic's checks.
    pub async fn copy(
        &self,
        caller: &Caller,
        (mirror, epoch): (&str, u64),
        copies: Vec<DecodeResult<PartitionCopy>>,
        timeout: Duration,
    ) -> Vec<Result<Offset, Refusal>> {
        let timeout = timeout.min(super::produce::MAX_TIMEOUT);
        let allowed = caller.authorize_cluster(Operation::Alter);
        if let Some(meter) = caller.meter(Direction::Produce) {
            meter
                .admit_produce(
                    copies.iter().flatten().map(|copy| copy.batches.len()).sum(),
                    false,
                )
                .await;
        }
        let mut pending = Vec::with_capacity(copies.len());
        for copy in copies {
            let appending = async {
                let copy = allowed.clone().and(copy)?;
                let partition = self.mirrored(caller, (mirror, epoch), &copy)?;
                Ok((self.append_copies(caller, partition, &copy).await?, copy.start))
            };
            pending.push(appending.await);
        }
        let waits = pending
            .into_iter()
            .map(|appended: Result<_, Refusal>| async move {
                let (PendingCopy { partition, last, end }, start) = appended?;
                let produced = last.wait(timeout).await?;
                let end = end.unwrap_or(produced.base_offset);
                if start.min(end) > produced.log_start {
                    partition.delete_unheld(start.min(end), timeout).await?;
                }
                Ok(end)
            });
        gather(waits, MAX_CONCURRENT, |_| {}).await
    }

    fn mirrored(
        &self,
        caller: &Caller,
        (mirror, epoch): (&str, u64),
        copy: &PartitionCopy,
    ) -> Result<Arc<Partition>, Refusal> {
        let target = self.resolve(caller, Operation::Write, &copy.topic, copy.partition)?;
        if target.topic.configs.mirror() != Some(mirror) {
            let text = format!(
                "topic {} is promoted, or belongs to another mirror",
                target.topic.name
            );
            return Err(Refusal::new(ErrorCode::InvalidTopicException, text));
        }
        running_mirror(&self.image(), mirror, epoch)?;
        self.shared.replicas.target(target.id)
    }

    async fn append_copies(
        &self,
        caller: &Caller,
        partition: Arc<Partition>,
        copy: &PartitionCopy,
    ) -> Result<PendingCopy, Refusal> {
        let (mut last, mut end, mut pacer) = (None, None, Pacer::start());
        let party = &caller.party();
        for batch in split(copy.batches.clone()) {
            pacer.pause().await;
            let batch = Batch::from_mirror(batch?.into_bytes())?;
            // A user at its quota must still be able to trim, and to promote.
            if batch.header().record_count > 0 {
                caller.check_storage()?;
            }
            let batch = self.shared.validator.check_copy(party, batch).await?;
            let (header, metrics) = (*batch.header(), &self.shared.metrics);
            let appended = partition.append_copy(Produce {
                permit: self.shared.replicas.reserve(party, batch.bytes().len()).await,
                leader_epoch: copy.leader_epoch,
                batch,
                acks: Acks::All,
                if_forgotten: IfForgotten::BumpsEpoch,
                conditions: Conditions {
                    permit: None,
                    expected_offset: Some(header.base_offset),
                },
                purpose: DiskUse::Produce,
            })?;
            appended.produced()?;
            metrics.produced_batches.inc();
            metrics.produced_bytes.inc_by(header.size_bytes.into());
            (last, end) = (Some(appended), Some(header.last_offset().next()));
        }
        let last = last.map_or_else(|| partition.append_nothing(), Ok)?;
        Ok(PendingCopy { partition, last, end })
    }
}
