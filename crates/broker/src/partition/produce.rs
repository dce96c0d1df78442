//! Appends batches and waits for their acknowledgement.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tidelog_cluster::image::mirrored;
use tidelog_fair::Lease;
use tidelog_log::{Append, BatchToAppend};
use tidelog_record::Batch;
use tidelog_replica::{AppendOutcome, AppendRequest, Conditions, IfForgotten};
use tidelog_types::{ErrorCode, LeaderEpoch, Offset, ProducerStamp, RecordOffset, Refusal};
use tokio::time::{Instant, timeout_at};

use super::context::DiskUse;
use super::partition::Partition;
use super::state::{Acknowledgement, Acks, State, indeterminate};

/// Buffer space for produced bytes that are not yet written, from
/// [`super::ReplicaManager::reserve`].
#[derive(Debug)]
pub struct AppendPermit(pub(crate) Lease);

/// A batch to append.
#[derive(Debug)]
pub struct Produce {
    /// The leader epoch that the client expects. `None` skips the check.
    pub leader_epoch: Option<LeaderEpoch>,
    /// A validated batch with base offset 0.
    pub batch: Batch,
    /// The required acknowledgement level.
    pub acks: Acks,
    /// Determines how the batch is treated if the partition has no sequence state for its producer.
    pub if_forgotten: IfForgotten,
    pub conditions: Conditions,
    /// Selects the free disk space threshold that applies.
    pub purpose: DiskUse,
    /// Buffer space reserved for the batch.
    pub permit: AppendPermit,
}

/// Position of an appended batch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AppendInfo {
    /// Offset of the batch's first record.
    pub base_offset: Offset,
    /// Epoch of the responding leader.
    pub leader_epoch: LeaderEpoch,
    /// The log start offset.
    pub log_start: Offset,
    /// True if the batch was already stored (R9).
    pub duplicate: bool,
    /// The place of each record if the batch's message ids were checked, else empty.
    pub records: Vec<RecordOffset>,
    /// The time that the leader has given the records, in milliseconds since 1970. `None` unless
    /// the topic has LogAppendTime.
    pub append_time_ms: Option<i64>,
}

/// The pending acknowledgement of an appended batch. Dropping it does not undo the append.
#[derive(Debug)]
#[must_use = "await this to learn whether the batch was acknowledged"]
pub struct ProduceCompletion {
    /// The result once `done` has come. An error is a refusal that waits to be final (R25).
    produced: Result<AppendInfo, Refusal>,
    done: Option<Acknowledgement>,
    since: Instant,
}

impl ProduceCompletion {
    pub(super) fn new(produced: AppendInfo, done: Option<Acknowledgement>) -> Self {
        Self {
            produced: Ok(produced),
            done,
            since: Instant::now(),
        }
    }

    /// Returns the offsets assigned to the batch. They are final only once the batch is
    /// acknowledged.
    pub fn produced(&self) -> Result<&AppendInfo, Refusal> {
        self.produced.as_ref().map_err(Clone::clone)
    }

    /// Waits for the acknowledgement until `timeout` after the append. Every error but
    /// OFFSET_MISMATCH is indeterminate: the batch may or may not remain in the log.
    pub async fn wait(self, timeout: Duration) -> Result<AppendInfo, Refusal> {
        self.wait_noting(timeout, drop).await
    }

    /// Like [`Self::wait`]. If there was a wait, `note` gets the time of the acknowledgement.
    pub(crate) async fn wait_noting(
        self,
        timeout: Duration,
        note: impl FnOnce(Instant),
    ) -> Result<AppendInfo, Refusal> {
        let Some(done) = self.done else {
            return self.produced;
        };
        match timeout_at(self.since + timeout, done).await {
            Ok(Ok(Ok(at))) => {
                note(at);
                self.produced
            }
            Ok(Ok(Err(error))) => Err(error),
            Ok(Err(_)) => Err(indeterminate("the broker is stopping")),
            Err(_) => {
                let message = format!("the write was not acknowledged within {} ms", timeout.as_millis());
                Err(Refusal {
                    code: ErrorCode::RequestTimedOut,
                    ..indeterminate(&message)
                })
            }
        }
    }
}

/// Returns the timestamp of a producer's recent batch with this stamp.
pub(super) fn remembered_ms(state: &State, stamp: ProducerStamp) -> Option<i64> {
    let producer = state.replica().log().producers().get(stamp.id)?;
    let mut batches = producer.batches.iter().filter(|_| producer.epoch == stamp.epoch);
    let batch = batches.find(|batch| batch.base_sequence == stamp.base_sequence)?;
    Some(batch.timestamp_ms)
}

impl Partition {
    /// Assigns offsets to a batch and enqueues it without waiting. Batches are stored in call
    /// order. After an error, this call has appended nothing. The error
    /// NOT_ENOUGH_REPLICAS_AFTER_APPEND means that the batch is a duplicate that an earlier call
    /// already appended.
    pub fn append(self: &Arc<Self>, produce: Produce) -> Result<ProduceCompletion, Refusal> {
        self.complete(produce, Self::enqueue)
    }

    /// Like [`Self::append`], for a batch of the topic's mirror. It is stored as it is.
    pub fn append_copy(self: &Arc<Self>, produce: Produce) -> Result<ProduceCompletion, Refusal> {
        self.complete(produce, |own, state, produce| {
            if !own.is_mirrored() {
                let text = format!("partition {} is promoted, and no longer takes copies", own.name());
                return Err(Refusal::new(ErrorCode::InvalidTopicException, text));
            }
            own.store(state, produce)
        })
    }

    /// Appends nothing. The completion has the log's end, once all before that is replicated.
    pub fn append_nothing(&self) -> Result<ProduceCompletion, Refusal> {
        self.log_start()?;
        let mut state = self.state.lock();
        self.check(&state)?;
        let (replica, end) = (state.replica(), state.replica().log().log_end());
        if !replica.is_leader() {
            let text = format!("this broker no longer leads {}", self.name());
            return Err(Refusal::new(ErrorCode::NotLeaderOrFollower, text));
        }
        let produced = AppendInfo {
            base_offset: end,
            leader_epoch: replica.leader().1,
            log_start: replica.log().log_start(),
            duplicate: false,
            records: Vec::new(),
            append_time_ms: None,
        };
        Ok(ProduceCompletion::new(
            produced,
            state.acknowledgement(Acks::All, end),
        ))
    }

    pub(super) fn is_mirrored(&self) -> bool {
        self.is_mirrored.load(Ordering::Acquire)
    }

    pub(super) fn check_unmirrored(&self) -> Result<(), Refusal> {
        if self.is_mirrored() {
            return Err(mirrored(self.topic.get().map_or("", |topic| topic.name.as_str())));
        }
        Ok(())
    }

    fn complete(
        &self,
        produce: Produce,
        enqueue: impl FnOnce(&Self, &mut State, Produce) -> Result<(AppendInfo, Offset), Refusal>,
    ) -> Result<ProduceCompletion, Refusal> {
        let acks = produce.acks;
        let mut state = self.state.lock();
        self.check(&state)?;
        let (produced, end) = match enqueue(self, &mut state, produce) {
            Ok((produced, end)) => (Ok(produced), end),
            Err(
                refused @ Refusal {
                    end_offset: Some(end),
                    ..
                },
            ) => (Err(refused), end),
            Err(refused) => return Err(refused),
        };
        Ok(ProduceCompletion {
            produced,
            done: state.acknowledgement(acks, end),
            since: Instant::now(),
        })
    }

    /// Does the work of [`Self::append`] under the lock. Also returns the batch's end offset. Every
    /// batch but a mirror's passes here.
    pub(super) fn enqueue(
        &self,
        state: &mut State,
        mut produce: Produce,
    ) -> Result<(AppendInfo, Offset), Refusal> {
        self.check_unmirrored()?;
        if produce.purpose != DiskUse::Produce || !self.has_append_time.load(Ordering::Acquire) {
            return self.store(state, produce);
        }
        let now_ms = self.context.hooks.clock().stamp_ms().max(0);
        produce.batch = produce.batch.with_append_time(now_ms);
        let stamp = produce.batch.info().producer;
        let (mut produced, end) = self.store(state, produce)?;
        produced.append_time_ms = match stamp.filter(|_| produced.duplicate) {
            Some(stamp) => remembered_ms(state, stamp),
            None => Some(now_ms),
        };
        Ok((produced, end))
    }

    fn store(&self, state: &mut State, produce: Produce) -> Result<(AppendInfo, Offset), Refusal> {
        let request = AppendRequest {
            leader_epoch: produce.leader_epoch,
            batch: (&produce.batch.info()).into(),
            acks_all: produce.acks == Acks::All,
            if_forgotten: produce.if_forgotten,
            conditions: produce.conditions,
        };
        let size_bytes = request.batch.size_bytes as usize;
        let disk = self.context.hooks.disk();
        // A duplicate batch needs no space, so a full disk is no reason to refuse it.
        if !disk.admits(produce.purpose, size_bytes) && !state.replica().is_duplicate(&request.batch) {
            let message = format!(
                "the disk of broker {} is full (free space is below broker.reserve), so it serves only \
                 reads",
                self.context.local
            );
            return Err(Refusal::new(ErrorCode::DiskFull, message)
                .with_advice("enlarge the disk, or permanently delete topics"));
        }
        if produce.purpose == DiskUse::Produce && self.context.points.gate.is_replaced() {
            let message = "another cluster was restored from this one's bucket, so this one takes no writes";
            return Err(Refusal::new(ErrorCode::StorageError, message)
                .with_advice("use the new cluster, or see `tidelog bucket status` to keep this one"));
        }
        if produce.purpose == DiskUse::Produce {
            self.admit_producer(state.replica(), request.batch.producer.map(|stamp| stamp.id))?;
        }
        let now = self.context.now();
        let appended = state.replica_mut().append(&request, now)?;
        let log_start = state.replica().log().log_start();
        let (produced, end) = match appended {
            AppendOutcome::New {
                info,
                epoch,
                producer,
                abort,
            } => {
                disk.consume(size_bytes);
                self.traffic
                    .produced(size_bytes, produce.batch.header().record_count.into());
                let batch = produce.batch.assign(info.base_offset, info.leader_epoch);
                state.enqueued(info.end_offset(), produce.permit.0);
                state.timed().appended(info.end_offset(), now);
                self.context.store.append(Append {
                    partition: self.local,
                    batches: vec![BatchToAppend {
                        info,
                        bytes: batch.into_bytes(),
                    }],
                    epochs: epoch.into_iter().collect(),
                    producers: producer.into_iter().collect(),
                    aborts: abort.into_iter().collect(),
                    append_ms: self.context.hooks.clock().append_ms(),
                });
                let (base_offset, leader_epoch) = (info.base_offset, info.leader_epoch);
                (
                    AppendInfo {
                        base_offset,
                        leader_epoch,
                        log_start,
                        duplicate: false,
                        records: Vec::new(),
                        append_time_ms: None,
                    },
                    info.end_offset(),
                )
            }
            AppendOutcome::Duplicate {
                base_offset,
                end,
                leader_epoch,
            } => (
                AppendInfo {
                    base_offset,
                    leader_epoch,
                    log_start,
                    duplicate: true,
                    records: Vec::new(),
                    append_time_ms: None,
                },
                end,
            ),
        };
        self.tick_later(state);
        Ok((produced, end))
    }
}
