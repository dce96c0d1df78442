//! Producing: batches are appended in request order, and each response is sent once its batches are
//! acknowledged.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use tidelog_cluster::level;
use tidelog_fair::{Pacer, Party};
use tidelog_record::Batch;
use tidelog_replica::{Conditions, IfForgotten, Permit};
use tidelog_transaction::Join;
use tidelog_types::{
    BatchKind, ErrorCode, LeaderEpoch, MESSAGE_ID_HEADER, Offset, PartitionIndex, ProducerIdentity, Refusal,
    Sequence, TransactionalId,
};

use super::plain::PlainRecords;
use super::{LogService, Target, plain};
use crate::metrics::Metrics;
use crate::partition::{
    Acks, AppendInfo, DiskUse, Produce, ProduceCompletion, ProduceOnce, ProduceStage, ProduceStages,
    id_window,
};
use crate::service::access::Operation;
use crate::service::access::authorizer::Direction;
use crate::service::{Caller, DecodeResult, TopicRef};
use crate::validator::INLINE_BYTES;

/// Default and maximum time that a produce waits for replicas.
pub const MAX_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum time that a produce waits for its transaction's coordinator.
const MAX_JOIN_WAIT: Duration = Duration::from_secs(10);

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
    /// Set if the batches belong to a transaction.
    pub transaction: Option<InTransaction>,
}

/// The transaction of a request's batches.
#[derive(Debug)]
pub struct InTransaction {
    pub id: TransactionalId,
    /// False if the client must have added the partitions to its transaction before.
    pub adds: bool,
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
    /// The offset at which the batch must begin (R25).
    pub expected_offset: Option<Offset>,
    pub data: ProduceData,
}

/// The data to append to a partition.
#[derive(Debug)]
pub enum ProduceData {
    /// One RecordBatch v2. It is stored unchanged, except that a wrong maximum timestamp in its
    /// header is corrected.
    Batch(Bytes),
    /// Records from which this broker builds a batch. A topic with a window for message ids leaves
    /// out duplicates, and refuses ids if the records have a producer.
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

    fn into_batch(self, max_bytes: u32, is_in_transaction: bool, now_ms: i64) -> Result<Batch, Refusal> {
        let records = match self {
            Self::Batch(bytes) => return Ok(Batch::from_producer(bytes, max_bytes)?),
            Self::Records(records) | Self::Once(records) => records,
        };
        let batch = plain::build(&records, max_bytes, now_ms)?;
        if is_in_transaction {
            return Ok(batch.stamped_in_transaction(records.producer.ok_or_else(without_producer)?));
        }
        Ok(batch)
    }
}

/// A request whose batches have been appended or refused. Dropping it does not undo the appends.
#[must_use = "await the response to learn whether the batches were acknowledged"]
pub struct PendingProduce {
    timeout: Duration,
    began: Instant,
    metrics: Arc<Metrics>,
    stages: Arc<ProduceStages>,
    partitions: Vec<PendingPartition>,
}

struct PendingPartition {
    size_bytes: usize,
    completion: Result<ProduceCompletion, Refusal>,
}

/// A batch that is authorized and valid.
struct CheckedBatch {
    target: Target,
    batch: Batch,
    leader_epoch: Option<LeaderEpoch>,
    if_forgotten: IfForgotten,
    conditions: Conditions,
    /// Set if duplicate message ids are left out, and true if every record needs one.
    needs_ids: Option<bool>,
}

impl LogService {
    /// Validates and appends a request's batches, waiting only for the caller's quota and for
    /// buffer space. Once this returns, the batches of later requests are appended after these.
    /// Call [`PendingProduce::acknowledged`] to wait for the results.
    pub async fn append(&self, caller: &Caller, request: ProduceRequest) -> PendingProduce {
        let party = &caller.party();
        if let Some(meter) = caller.meter(Direction::Produce) {
            let batches = request.partitions.iter().flatten();
            let bytes = batches.map(|produce| produce.data.size_bytes()).sum();
            meter.admit_produce(bytes, request.delays_members).await;
        }
        let began = Instant::now();
        let acks = request.acks;
        let timeout = request.timeout.unwrap_or(MAX_TIMEOUT).min(MAX_TIMEOUT);
        let mut partitions = Vec::with_capacity(request.partitions.len());
        let mut pacer = Pacer::start();
        if let Some(transaction) = request.transaction {
            // Boxed, so that the future of every other produce stays small.
            let joined = self.join(caller, &transaction, request.partitions, (acks, timeout, began));
            for checked in Box::pin(joined).await {
                partitions.push(self.append_one(party, checked, acks, began).await);
            }
        } else {
            for produce in request.partitions {
                pacer.pause().await;
                let checked = self.check(caller, produce, (acks, began), false).await;
                partitions.push(self.append_one(party, checked, acks, began).await);
            }
        }
        PendingProduce {
            timeout,
            began,
            metrics: Arc::clone(&self.shared.metrics),
            stages: Arc::clone(self.shared.replicas.stages()),
            partitions,
        }
    }

    /// Makes a refusal for the feature level retriable while this broker's metadata may be old.
    fn unless_fenced(&self, checked: Result<(), Refusal>) -> Result<(), Refusal> {
        checked.or_else(|low| self.shared.replicas.check_serving().and(Err(low)))
    }

    /// Checks a transaction's batches, and gets the permits that they need with one question (R20).
    async fn join(
        &self,
        caller: &Caller,
        transaction: &InTransaction,
        partitions: Vec<DecodeResult<PartitionProduce>>,
        (acks, timeout, began): (Acks, Duration, Instant),
    ) -> Vec<Result<CheckedBatch, Refusal>> {
        let allowed = caller
            .authorize_transaction(Operation::Write, &transaction.id)
            .and_then(|()| self.unless_fenced(level::check_transactions(&self.image())));
        let mut batches = Vec::with_capacity(partitions.len());
        let mut unjoined: BTreeMap<ProducerIdentity, Vec<_>> = BTreeMap::new();
        let mut pacer = Pacer::start();
        for produce in partitions {
            pacer.pause().await;
            let checked = self
                .check(caller, allowed.clone().and(produce), (acks, began), true)
                .await;
            if let Ok(CheckedBatch { target, batch, .. }) = &checked
                && let (Some(partition), Some(stamp)) =
                    (self.shared.replicas.partition(target.id), batch.info().producer)
                && let Some(epoch) = partition.needs_permit(&batch.info())
            {
                unjoined
                    .entry(stamp.identity())
                    .or_default()
                    .push((batches.len(), target.id, epoch));
            }
            batches.push(checked);
        }
        let deadline = Instant::now() + timeout.clamp(Duration::from_secs(1), MAX_JOIN_WAIT);
        for (producer, places) in unjoined {
            let join = Join {
                producer,
                partitions: places.iter().map(|(_, partition, _)| *partition).collect(),
                adds: transaction.adds,
                actor: caller.transaction_actor(&self.image()),
                origin: None,
            };
            let within = deadline.saturating_duration_since(Instant::now());
            let number = self.shared.transactions.join(&transaction.id, join, within).await;
            for (index, _, leader_epoch) in places {
                match (&mut batches[index], number.clone()) {
                    (Ok(checked), Ok(number)) => {
                        checked.conditions.permit = Some(Permit { number, leader_epoch });
                    }
                    (batch, Err(error)) => *batch = Err(not_joined(error)),
                    (Err(_), Ok(_)) => {}
                }
            }
        }
        batches
    }

    async fn check(
        &self,
        caller: &Caller,
        produce: DecodeResult<PartitionProduce>,
        (acks, began): (Acks, Instant),
        is_in_transaction: bool,
    ) -> Result<CheckedBatch, Refusal> {
        let produce = produce?;
        let target = self.resolve(caller, Operation::Write, &produce.topic, produce.partition)?;
        caller.check_storage()?;
        let (max_bytes, validator) = (target.topic.configs.max_message_bytes(), &self.shared.validator);
        let needs_ids = matches!(produce.data, ProduceData::Once(_));
        let has_window = !target.topic.configs.message_id_window().is_zero();
        let checks_ids = needs_ids
            || matches!(&produce.data, ProduceData::Records(records) if has_window && records.has_ids());
        let (party, data) = (&caller.party(), produce.data);
        let is_built = !matches!(data, ProduceData::Batch(_));
        let now_ms = if is_built {
            self.shared.replicas.clock().stamp_ms()
        } else {
            0
        };
        let batch = if data.size_bytes() <= INLINE_BYTES {
            data.into_batch(max_bytes, is_in_transaction, now_ms)?
        } else {
            let building = async move { data.into_batch(max_bytes, is_in_transaction, now_ms) };
            self.resources().cpu.run(party, building).await?
        };
        let batch = if is_built {
            validator
                .check_built(party, &target.topic, batch, began.into())
                .await?
        } else {
            validator.check(party, &target.topic, batch, began.into()).await?
        };
        let is_unchecked = if is_built {
            checks_ids && batch.info().producer.is_some()
        } else {
            batch.has_ids()
        };
        if has_window && is_unchecked {
            return Err(unchecked_ids(&target));
        }
        if batch.info().kind == BatchKind::Transactional {
            check_transactional(is_in_transaction, acks)?;
        }
        if produce.expected_offset.is_some() {
            self.unless_fenced(level::check_expected_offsets(&self.image()))?;
            check_conditional(checks_ids, acks)?;
        }
        if produce.continues_sequence {
            self.check_former_name(&target, &batch)?;
        }
        let if_forgotten = match (produce.continues_sequence, produce.follows_refusal) {
            (_, true) => IfForgotten::MustWait,
            (false, _) => IfForgotten::BumpsEpoch,
            _ if self.may_continue_deleted_topic(&target, &batch) => IfForgotten::AlwaysContinues,
            _ => IfForgotten::Continues,
        };
        Ok(CheckedBatch {
            target,
            batch,
            leader_epoch: produce.leader_epoch,
            if_forgotten,
            conditions: Conditions {
                permit: None,
                expected_offset: produce.expected_offset,
            },
            needs_ids: checks_ids.then_some(needs_ids),
        })
    }

    async fn append_one(
        &self,
        party: &Party,
        checked: Result<CheckedBatch, Refusal>,
        acks: Acks,
        began: Instant,
    ) -> PendingPartition {
        let size_bytes = checked.as_ref().map_or(0, |checked| checked.batch.bytes().len());
        let appending = async {
            let CheckedBatch {
                target,
                batch,
                leader_epoch,
                if_forgotten,
                conditions,
                needs_ids,
            } = checked?;
            let replicas = &self.shared.replicas;
            if let Some(needs_ids) = needs_ids {
                let once = ProduceOnce {
                    leader_epoch,
                    batch,
                    acks,
                    window: id_window(&self.image(), target.id.topic_id),
                    needs_ids,
                    began: began.into(),
                };
                let (replicas, owner, id) = (Arc::clone(replicas), party.clone(), target.id);
                // Boxed, so that the future of every other produce stays small.
                let rebuilding = Box::pin(async move { replicas.append_once(&owner, id, once).await });
                if size_bytes <= INLINE_BYTES {
                    return rebuilding.await;
                }
                return self.resources().cpu.run(party, rebuilding).await;
            }
            let produce = Produce {
                leader_epoch,
                batch,
                acks,
                if_forgotten,
                conditions,
                purpose: DiskUse::Produce,
                permit: replicas.reserve(party, size_bytes).await,
            };
            replicas.append(target.id, produce)
        };
        let completion = appending.await;
        if completion.is_ok() {
            self.shared
                .replicas
                .stages()
                .note(ProduceStage::Queue, began.elapsed());
        }
        PendingPartition {
            size_bytes,
            completion,
        }
    }

    /// Refuses a new batch that would count as a duplicate of one from before the topic was
    /// renamed. Kafka's clients count sequences by name, so they begin at 0 again.
    fn check_former_name(&self, target: &Target, batch: &Batch) -> Result<(), Refusal> {
        let (configs, info) = (&target.topic.configs, batch.info());
        let (Some(renamed_ms), Some(stamp)) = (configs.renamed_ms(), info.producer) else {
            return Ok(());
        };
        let is_another = match self.shared.replicas.remembered_ms(target.id, stamp) {
            None => false,
            Some(stored_ms) if configs.has_append_time() => stored_ms <= renamed_ms,
            Some(stored_ms) => stored_ms != info.max_timestamp_ms,
        };
        if is_another {
            let text = "the producer has used the batch's sequence numbers under the topic's former name";
            return Err(Refusal::new(ErrorCode::UnknownProducerId, text)
                .with_advice("send the batch again in a new producer epoch"));
        }
        Ok(())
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
                .deleted_topics_named(target.topic.name.clone())
                .next()
                .is_some()
        }
    }
}

/// A client's batch keeps its offsets and sequence numbers, so no duplicate can be left out of it.
fn unchecked_ids(target: &Target) -> Refusal {
    let text = format!(
        "topic {} stores each message id once, but cannot check the ids of this producer",
        target.topic.name
    );
    Refusal::new(ErrorCode::InvalidRecord, text).with_advice(format!(
        "remove the header {MESSAGE_ID_HEADER}, or use `send_once`, `tidelog produce --id-header` or the HTTP API"
    ))
}

fn check_transactional(is_in_transaction: bool, acks: Acks) -> Result<(), Refusal> {
    if !is_in_transaction {
        let text = "the batch is transactional, but its request has no transactional id";
        return Err(
            Refusal::new(ErrorCode::TransactionalIdAuthorizationFailed, text).with_advice("send that id too")
        );
    }
    require_all(acks, "a transaction")
}

fn check_conditional(checks_ids: bool, acks: Acks) -> Result<(), Refusal> {
    if checks_ids {
        let text = "an append at an expected offset cannot leave out duplicate message ids";
        return Err(Refusal::new(ErrorCode::InvalidRequest, text)
            .with_advice("remove the header tidelog.message-id, or the expected offset"));
    }
    require_all(acks, "an append at an expected offset")
}

fn require_all(acks: Acks, what: &str) -> Result<(), Refusal> {
    if acks == Acks::All {
        return Ok(());
    }
    let text = format!("{what} needs acks=all");
    Err(Refusal::new(ErrorCode::InvalidRequiredAcks, text).with_advice("set that"))
}

fn without_producer() -> Refusal {
    let text = "the records of a transaction need its producer";
    Refusal::new(ErrorCode::InvalidRecord, text).with_advice("send the id and epoch from Transactions.Init")
}

/// Converts a coordinator's error for a producer. NOT_ENOUGH_REPLICAS is the code that every client
/// repeats, and that says that nothing was appended.
fn not_joined(error: Refusal) -> Refusal {
    if error.code.is_retriable() {
        let text = error.explanation().context("nothing was appended");
        Refusal::explained(ErrorCode::NotEnoughReplicas, text)
    } else {
        error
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
                size_of::<PendingPartition>()
                    + refused.message.len()
                    + refused.advice.len()
                    + size_of_val(&*refused.records)
            })
            .sum()
    }

    /// Waits for the acknowledgements. Results are in request order.
    pub async fn acknowledged(self) -> Vec<Result<AppendInfo, Refusal>> {
        let Self {
            timeout,
            began,
            metrics,
            stages,
            partitions,
        } = self;
        let (mut results, mut latest) = (Vec::with_capacity(partitions.len()), None);
        for partition in partitions {
            let result = match partition.completion {
                Ok(completion) => {
                    let note = |at: tokio::time::Instant| {
                        // A wait for an earlier batch is no part of this stage.
                        latest = latest.max(Some(at));
                        stages.note(ProduceStage::Respond, latest.unwrap_or(at).elapsed());
                    };
                    completion.wait_noting(timeout, note).await
                }
                Err(refused) => Err(refused),
            };
            if result.is_ok() {
                metrics.produced_batches.inc();
                metrics.produced_bytes.inc_by(partition.size_bytes as u64);
                metrics.produced_in(began.elapsed());
            } else {
                metrics.produce_errors.inc();
            }
            results.push(result);
        }
        results
    }
}
