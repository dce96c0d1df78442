//! Producing: batches are appended in request order, and each response is sent once its batches are
//! acknowledged.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::future::join_all;
use tidelog_record::Batch;
use tidelog_replica::IfForgotten;
use tidelog_types::{LeaderEpoch, PartitionIndex, Refusal, Sequence};

use super::plain::PlainRecords;
use super::{LogService, Target, plain};
use crate::clock::machine_ms;
use crate::metrics::Metrics;
use crate::partition::{Acks, AppendInfo, DiskUse, Produce, ProduceCompletion, ProduceOnce, id_window};
use crate::service::access::Operation;
use crate::service::access::authorizer::Direction;
use crate::service::{Caller, DecodeResult, TopicRef};

/// Default and maximum time that a produce waits for replicas.
pub const MAX_TIMEOUT: Duration = Duration::from_secs(30);

/// Batches to append.
#[derive(Debug)]
pub struct ProduceRequest {
    /// The required acknowledgement level.
    pub acks: Acks,
    /// Time to wait for the acknowledgements. Defaults to, and is capped at, [`MAX_TIMEOUT`].
    pub timeout: Option<Duration>,
    /// Each partition's batch is appended or refused independently.
    pub partitions: Vec<DecodeResult<PartitionProduce>>,
    /// True if a group member's heartbeats or commits may be queued behind this request. A quota
    /// then avoids delaying it.
    pub delays_members: bool,
}

/// One partition's batch.
#[derive(Debug)]
pub struct PartitionProduce {
    pub topic: TopicRef,
    pub partition: PartitionIndex,
    /// The leader epoch that the client expects. `None` skips the check.
    pub leader_epoch: Option<LeaderEpoch>,
    /// True if the producer continues its sequence when a partition has lost its state, as Kafka's
    /// clients do. Tidelog's client starts a new epoch instead.
    pub continues_sequence: bool,
    /// True if an earlier batch of this producer was refused, and has not been sent again.
    pub follows_refusal: bool,
    pub data: ProduceData,
}

/// The data to append to a partition.
#[derive(Debug)]
pub enum ProduceData {
    /// One RecordBatch v2. It is stored unchanged, except that a wrong maximum timestamp in its
    /// header is corrected.
    Batch(Bytes),
    /// Records from which this broker builds a batch. A topic with a window for message ids leaves
    /// out duplicates, unless the records have a producer.
    Records(PlainRecords),
    /// Records that are refused unless duplicates can be left out: each needs a message id, and
    /// the topic a window.
    Once(PlainRecords),
}

impl ProduceData {
    /// Returns the size that counts against a quota.
    fn size_bytes(&self) -> usize {
        match self {
            Self::Batch(bytes) => bytes.len(),
            Self::Records(records) | Self::Once(records) => records.size_bytes(),
        }
    }
}

/// A request whose batches have been appended or refused. Dropping it does not undo the appends.
#[must_use = "await the response to learn whether the batches were acknowledged"]
pub struct PendingProduce {
    timeout: Duration,
    began: Instant,
    metrics: Arc<Metrics>,
    partitions: Vec<PendingPartition>,
}

struct PendingPartition {
    size_bytes: usize,
    completion: Result<ProduceCompletion, Refusal>,
}

impl LogService {
    /// Validates and appends a request's batches, waiting only for the caller's quota and for
    /// buffer space. Once this returns, the batches of later requests are appended after these.
    /// Call [`PendingProduce::acknowledged`] to wait for the results.
    pub async fn append(&self, caller: &Caller, request: ProduceRequest) -> PendingProduce {
        if let Some(meter) = caller.meter(Direction::Produce) {
            let batches = request.partitions.iter().flatten();
            let bytes = batches.map(|produce| produce.data.size_bytes()).sum();
            meter.admit_produce(bytes, request.delays_members).await;
        }
        let began = Instant::now();
        let acks = request.acks;
        let mut partitions = Vec::with_capacity(request.partitions.len());
        for produce in request.partitions {
            let mut size_bytes = 0;
            let completion = match produce {
                Ok(produce) => {
                    self.append_one(caller, produce, (acks, began), &mut size_bytes)
                        .await
                }
                Err(refused) => Err(refused),
            };
            partitions.push(PendingPartition {
                size_bytes,
                completion,
            });
        }
        PendingProduce {
            timeout: request.timeout.unwrap_or(MAX_TIMEOUT).min(MAX_TIMEOUT),
            began,
            metrics: Arc::clone(&self.shared.metrics),
            partitions,
        }
    }

    async fn append_one(
        &self,
        caller: &Caller,
        produce: PartitionProduce,
        (acks, began): (Acks, Instant),
        size_bytes: &mut usize,
    ) -> Result<ProduceCompletion, Refusal> {
        let target = self.resolve(caller, Operation::Write, &produce.topic, produce.partition)?;
        let (max_bytes, needs_keys) = (
            target.topic.configs.max_message_bytes(),
            target.topic.is_compacted(),
        );
        let needs_ids = matches!(produce.data, ProduceData::Once(_));
        let checks_ids = needs_ids
            || matches!(&produce.data, ProduceData::Records(records)
                if !target.topic.configs.message_id_window().is_zero() && records.has_ids());
        let batch = match produce.data {
            ProduceData::Batch(bytes) => {
                let batch = Batch::from_producer(bytes, max_bytes)?;
                self.shared.validator.check(batch, needs_keys).await?
            }
            ProduceData::Records(records) | ProduceData::Once(records) => {
                let batch = plain::build(&records, max_bytes, machine_ms())?;
                if needs_keys {
                    self.shared.validator.check(batch, needs_keys).await?
                } else {
                    batch
                }
            }
        };
        *size_bytes = batch.bytes().len();
        let replicas = &self.shared.replicas;
        if checks_ids {
            let once = ProduceOnce {
                leader_epoch: produce.leader_epoch,
                batch,
                acks,
                window: id_window(&self.image(), target.id.topic_id),
                needs_ids,
                began: began.into(),
            };
            // Boxed, so that the future of every other produce stays small.
            return Box::pin(replicas.append_once(target.id, once)).await;
        }
        let if_forgotten = match (produce.continues_sequence, produce.follows_refusal) {
            (_, true) => IfForgotten::MustWait,
            (false, _) => IfForgotten::BumpsEpoch,
            _ if self.may_continue_deleted_topic(&target, &batch) => IfForgotten::AlwaysContinues,
            _ => IfForgotten::Continues,
        };
        let permit = replicas.reserve(*size_bytes).await;
        replicas.append(
            target.id,
            Produce {
                leader_epoch: produce.leader_epoch,
                batch,
                acks,
                if_forgotten,
                purpose: DiskUse::Produce,
                permit,
            },
        )
    }

    /// True if the batch's sequence numbers may continue those that its producer wrote to a deleted
    /// topic of the same name. This can be detected only while the deleted topic is still
    /// restorable.
    fn may_continue_deleted_topic(&self, target: &Target, batch: &Batch) -> bool {
        let Some(stamp) = batch.info().producer else {
            return false;
        };
        stamp.base_sequence != Sequence::ZERO && !self.shared.replicas.remembers(target.id, stamp.id) && {
            let image = self.shared.metadata.image();
            image
                .deleted_topics()
                .any(|deleted| deleted.name == target.topic.name)
        }
    }
}

impl PendingProduce {
    /// Returns for each batch, in request order, whether it was refused immediately.
    pub fn were_refused(&self) -> impl Iterator<Item = bool> {
        self.partitions
            .iter()
            .map(|partition| partition.completion.is_err())
    }

    /// Returns the memory used by the refusals, in bytes.
    pub fn refused_bytes(&self) -> usize {
        let refused = self.partitions.iter();
        let refused = refused.filter_map(|partition| partition.completion.as_ref().err());
        refused
            .map(|refused| {
                size_of::<PendingPartition>() + refused.message.len() + size_of_val(&*refused.records)
            })
            .sum()
    }

    /// Waits for the acknowledgements. Results are in request order.
    pub async fn acknowledged(self) -> Vec<Result<AppendInfo, Refusal>> {
        let Self {
            timeout,
            began,
            metrics,
            partitions,
        } = self;
        let waited = partitions.into_iter().map(async |partition| {
            let result = match partition.completion {
                Ok(completion) => completion.wait(timeout).await,
                Err(refused) => Err(refused),
            };
            if result.is_ok() {
                metrics.produced_batches.inc();
                metrics.produced_bytes.inc_by(partition.size_bytes as u64);
                metrics.produced_in(began.elapsed());
            } else {
                metrics.produce_errors.inc();
            }
            result
        });
        join_all(waited).await
    }
}
