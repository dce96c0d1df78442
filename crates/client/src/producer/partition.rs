//! The driver's state for one partition: the queue of waiting records, the `SendQueue` that decides
//! what is sent, and the in-flight batches.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use tidelog_producer::{
    AttemptOutcome, BatchId, Cause, Effect, FailureReason, Identity, NewBatch, Part, SendQueue,
};
use tidelog_record::{Batch, BatchBuilder, BuildError};
use tidelog_types::{BrokerId, ErrorCode, LeaderEpoch, ProducerStamp, TopicPartition};

use super::context::Context;
use super::delivery::Settler;
use super::links::{Outcome, OutgoingBatch, Route};
use super::split::{SplitBatch, SplitStrategy};
use super::stall::WARN_AFTER;
use super::topics::Topic;
use super::topics::queue::{NextBatch, PartitionQueue, SendRule};
use crate::error::{Error, ErrorKind, Result};
use crate::metadata::{LATE, Snapshot};
use crate::wire::RefusalWithHint;
use crate::wire::produce::BatchToProduce;

/// Interval between metadata refreshes for a partition without a leader.
const NO_LEADER_PAUSE: Duration = Duration::from_millis(100);

/// If a partition's records have waited this long beyond `linger`, its keyless records are moved to
/// another partition. The delay is longer than a heavily loaded cluster takes to acknowledge a
/// batch.
const KEYLESS_MOVE_DELAY: Duration = Duration::from_millis(500);

/// A partition that the producer has sent records to.
#[derive(Debug)]
pub(crate) struct Partition {
    queue: Arc<PartitionQueue>,
    topic: Arc<Topic>,
    pub(crate) send_queue: SendQueue<Error>,
    batches: HashMap<BatchId, InFlightBatch>,
    next_batch: BatchId,
    leader: Option<(BrokerId, LeaderEpoch)>,
    /// The time at which the partition's timer fires.
    wake: Option<Duration>,
    /// The time since which the partition has had pending records without any acknowledgement.
    waits_since: Option<Duration>,
    /// The producer id and epoch of the last transaction that sent a batch here.
    transaction: Option<Identity>,
}

#[derive(Debug)]
struct InFlightBatch {
    payload: Payload,
    record_count: u32,
    is_partial: bool,
    settler: Settler,
    /// The smaller batches that replace this batch if the send queue decides to split it.
    shares: Vec<(BatchId, SplitBatch)>,
}

impl InFlightBatch {
    fn new(builder: BatchBuilder, settler: Settler, is_partial: bool) -> Self {
        Self {
            record_count: builder.record_count(),
            is_partial,
            payload: Payload::Open(builder),
            settler,
            shares: Vec::new(),
        }
    }
}

#[derive(Debug)]
enum Payload {
    /// Not sent yet. The batch is sealed once it has its sequence number.
    Open(BatchBuilder),
    Sealed(Batch),
}

/// Describes why `Partition::advance` stopped sending batches, and when to try again.
struct Halt {
    /// The time at which to try this partition again. `None` if an event will trigger the next try.
    again: Option<Duration>,
    /// True if no broker can currently accept the partition's records.
    is_unserved: bool,
}

impl Halt {
    const fn until(again: Option<Duration>) -> Self {
        Self {
            again,
            is_unserved: false,
        }
    }

    const fn unserved_until(again: Duration) -> Self {
        Self {
            again: Some(again),
            is_unserved: true,
        }
    }
}

/// The partition leader to which batches are currently being sent.
struct Leader<'a> {
    address: &'a str,
    epoch: LeaderEpoch,
}

impl Partition {
    pub(crate) fn new(queue: Arc<PartitionQueue>, topic: Arc<Topic>, send_queue: SendQueue<Error>) -> Self {
        Self {
            queue,
            topic,
            send_queue,
            batches: HashMap::new(),
            next_batch: 0,
            leader: None,
            wake: None,
            waits_since: None,
            transaction: None,
        }
    }

    /// True if the partition has a leader, and not at `address`.
    pub(crate) fn has_left(&self, address: &str, snapshot: &Snapshot) -> bool {
        snapshot.has_left(&self.queue.partition, self.topic.id, address)
    }

    /// Returns true if any batch is queued or in flight.
    pub(crate) fn has_work(&self) -> bool {
        !self.send_queue.is_empty() || self.queue.oldest().is_some()
    }

    /// Expires and sends this partition's batches as far as possible now, and sets a timer for the
    /// remaining work. If the partition is stalled, moves its keyless records to another partition.
    /// Returns that other partition's queue if the caller must schedule it.
    pub(crate) fn visit(&mut self, context: &mut Context) -> Option<(Arc<PartitionQueue>, Arc<Topic>)> {
        let now = context.now();
        let expired = self.send_queue.expire(now);
        self.perform(expired, None, context);
        self.expire_waiting(context);
        if let Some(error) = context
            .enlistment
            .as_ref()
            .and_then(|enlistment| enlistment.failure())
        {
            self.deny(error);
        }
        let halt = if self.has_work() {
            self.advance(context, now)
        } else {
            Halt::until(None)
        };
        let oldest = self.queue.oldest().map(|at| context.since(at));
        let move_at = oldest.map(|at| at + context.settings.linger + KEYLESS_MOVE_DELAY);
        let is_stalled = halt.is_unserved || move_at.is_some_and(|until| until <= now);
        self.queue.set_stalled(is_stalled);
        let wake = [
            halt.again,
            move_at.filter(|until| *until > now),
            oldest.map(|at| at + context.settings.delivery_timeout),
            self.send_queue.next_wake(now),
            self.warn_of_stall(oldest.is_some(), context, now),
        ];
        context.set_timer(self.queue.id, &mut self.wake, wake.into_iter().flatten().min());
        if !is_stalled || !self.queue.takes_keyless(&self.topic) {
            return None;
        }
        let other = self.topic.healthy_queue_except(self.queue.partition.partition)?;
        let must_wake = self.queue.hand_over(&other, &self.topic);
        must_wake.then(|| (other, Arc::clone(&self.topic)))
    }

    /// Logs why records are waiting, if they have waited long. Returns when to check again.
    fn warn_of_stall(&mut self, has_queued: bool, context: &mut Context, now: Duration) -> Option<Duration> {
        let has_work = has_queued || !self.send_queue.is_empty();
        self.waits_since = has_work.then(|| self.waits_since.unwrap_or(now));
        let due = self.waits_since? + context.settings.linger + WARN_AFTER;
        Some(context.stalls.check(due, now, || {
            let why = self.send_queue.last_error();
            let why = why.map_or_else(|| "no broker has responded yet".to_owned(), Error::to_string);
            tracing::warn!(
                "records for {} are not delivered yet; retrying until the delivery timeout of {} s \
                 expires. Cause: {why}",
                self.queue.partition,
                context.settings.delivery_timeout.as_secs()
            );
        }))
    }

    /// Records that the partition's timer fired.
    pub(crate) fn on_timer_fired(&mut self) {
        self.wake = None;
    }

    /// Passes the outcome of an attempt to the send queue.
    pub(crate) fn attempted(&mut self, batch: BatchId, outcome: Outcome, context: &mut Context) {
        let answer = match outcome {
            Outcome::Answered(Ok(base_offset)) => {
                self.waits_since = None;
                AttemptOutcome::Stored { base_offset }
            }
            Outcome::Answered(Err(refusal)) => {
                let id = Some(self.topic.id);
                let at_once = context
                    .client
                    .inner
                    .apply_leader_hint(&self.queue.partition, id, &refusal);
                let record_count = self
                    .batches
                    .get(&batch)
                    .map_or(1, |in_flight| in_flight.record_count);
                let into = self.split(batch, &refusal, context);
                let error = with_size_advice(refusal, record_count);
                if context.enlistment.is_some() && error.code() != Some(ErrorCode::OutOfOrderSequenceNumber) {
                    self.send_queue.note_error(&error);
                }
                match into {
                    Some(into) => AttemptOutcome::Split { error, into },
                    None => AttemptOutcome::Refused { error, at_once },
                }
            }
            Outcome::Lost(error) => {
                context.client.inner.metadata.request_refresh();
                AttemptOutcome::Lost { error }
            }
        };
        let effects = self.send_queue.attempt_ended(batch, answer, context.now());
        self.perform(effects, None, context);
    }

    /// Splits a refused batch into new batches, if that can help.
    fn split(&mut self, batch: BatchId, refusal: &RefusalWithHint, context: &Context) -> Option<Vec<Part>> {
        let in_flight = self.batches.get_mut(&batch)?;
        let strategy = SplitStrategy::after(refusal, in_flight.record_count)?;
        let Payload::Sealed(sealed) = &in_flight.payload else {
            return None;
        };
        let (shares, limit) = strategy
            .apply(sealed, context.settings.compression)
            .inspect_err(|error| {
                tracing::warn!(
                    partition = %self.queue.partition,
                    %error,
                    "the broker rejected a batch, and it cannot be resent in smaller parts"
                );
            })
            .ok()?;
        if let Some(bytes) = limit {
            self.topic.limit_batches(bytes);
        }
        in_flight.shares = (self.next_batch..).zip(shares).collect();
        self.next_batch += in_flight.shares.len() as u64;
        let part = |(id, share): &(BatchId, SplitBatch)| Part {
            id: *id,
            record_count: share.builder.record_count(),
        };
        Some(in_flight.shares.iter().map(part).collect())
    }

    /// Replaces a split batch with its parts. Records that are in none of the parts fail.
    fn replace(&mut self, batch: BatchId, error: Error) {
        let Some(mut in_flight) = self.batches.remove(&batch) else {
            return;
        };
        let shares = std::mem::take(&mut in_flight.shares);
        let records: Vec<&[u32]> = shares.iter().map(|(_, share)| &share.records[..]).collect();
        let settlers = in_flight.settler.split(in_flight.record_count, &records);
        let parts = shares.into_iter().zip(settlers);
        let parts =
            parts.map(|((id, share), settler)| (id, InFlightBatch::new(share.builder, settler, false)));
        self.batches.extend(parts);
        let text = format!(
            "{}. This record was not written, and the producer resends the rest of its batch",
            error.message()
        );
        let error = Error::new(error.kind(), text).context(&self.queue.partition);
        in_flight.settler.settle(&Err(error));
        self.queue.settled();
    }

    /// Fails all batches because the topic was deleted, and stops the timer.
    pub(crate) fn retire(&mut self, error: &Error, context: &mut Context) {
        if let Some(enlistment) = &context.enlistment
            && self.transaction == Some(enlistment.identity())
        {
            enlistment.fail(error.clone().context(&self.queue.partition));
        }
        self.abort(error);
        context.set_timer(self.queue.id, &mut self.wake, None);
    }

    /// Fails the records that wait for a producer id or epoch, because the broker denied it. Later
    /// records are accepted, since the right may be given.
    pub(crate) fn deny(&mut self, error: &Error) {
        self.abort(error);
        let error = error.clone().context(&self.queue.partition);
        for batch in self.queue.expire(tokio::time::Instant::now()) {
            batch.settler.settle(&Err(error.clone()));
        }
        self.queue.settled();
    }

    /// Fails all unsettled batches.
    pub(crate) fn abort(&mut self, error: &Error) {
        for (batch, maybe_written) in self.send_queue.abort() {
            self.settle(batch, Err(error.clone().with_maybe_written(maybe_written)));
        }
    }

    /// Sends as many batches as currently allowed.
    fn advance(&mut self, context: &mut Context, now: Duration) -> Halt {
        let metadata = Arc::clone(&context.client.inner.metadata);
        let snapshot = metadata.snapshot();
        let TopicPartition { topic, partition } = &self.queue.partition;
        let Some((broker, epoch, address)) = snapshot.leader(topic, self.topic.id, *partition) else {
            self.send_queue.note_error(&no_leader(&self.queue));
            metadata.want(topic);
            metadata.request_refresh();
            return Halt::unserved_until(now + NO_LEADER_PAUSE);
        };
        if self.leader.replace((broker, epoch)) != Some((broker, epoch)) {
            self.send_queue.leader_changed();
        }
        loop {
            match context.links.route(address, self.queue.id, now) {
                Route::Ready => {}
                Route::Wait => return Halt::until(None),
                // Keep refreshing the metadata, because a new leader may be elected before opening
                // this stream times out.
                Route::Opening => {
                    metadata.look();
                    return Halt::until(Some(now + LATE));
                }
                Route::Down { until, error } => {
                    self.send_queue.note_error(&error);
                    metadata.request_refresh();
                    return Halt::unserved_until(until);
                }
            }
            let leader = Leader { address, epoch };
            let again = self.send_queue.resend(now);
            if !again.is_empty() {
                self.perform(again, Some(leader), context);
                continue;
            }
            if !self.send_queue.takes_more(now) {
                return Halt::until(None);
            }
            let linger = context.settings.linger;
            // A batch that lingers needs its timer, and no turn yet.
            let needs_turn = self
                .queue
                .oldest()
                .is_some_and(|at| context.since(at) + linger <= now);
            let rule = SendRule {
                now: context.instant(now),
                linger,
                partial: self.send_queue.takes_partial()
                    && (!needs_turn || context.links.admits_partial(address, self.queue.id)),
            };
            match self.queue.next_batch(rule, &self.topic) {
                NextBatch::Nothing => return Halt::until(None),
                NextBatch::Lingers(until) => return Halt::until(Some(context.since(until))),
                NextBatch::Batch(batch) => {
                    let effect = self.begin(batch, context);
                    self.perform(vec![effect], Some(leader), context);
                }
            }
        }
    }

    fn begin(&mut self, batch: super::topics::queue::WaitingBatch, context: &Context) -> Effect<Error> {
        let id = self.next_batch;
        self.next_batch += 1;
        let record_count = batch.builder.record_count();
        if let Some(identity) = context
            .enlistment
            .as_ref()
            .map(|enlistment| enlistment.identity())
            && self.transaction.replace(identity) != Some(identity)
        {
            self.send_queue.set_identity(identity);
        }
        let effect = self.send_queue.send(NewBatch {
            id,
            record_count,
            deadline: context.since(batch.opened_at) + context.settings.delivery_timeout,
        });
        self.batches.insert(
            id,
            InFlightBatch::new(batch.builder, batch.settler, batch.is_partial),
        );
        effect
    }

    fn perform(&mut self, effects: Vec<Effect<Error>>, leader: Option<Leader<'_>>, context: &mut Context) {
        for effect in effects {
            match effect {
                Effect::Send { batch, stamp } => {
                    let leader = leader.as_ref().expect("a batch is only sent to a known leader");
                    self.send(batch, stamp, leader, context);
                }
                Effect::Complete { batch, base_offset } => self.settle(batch, Ok(base_offset)),
                Effect::Fail {
                    batch,
                    why,
                    maybe_written,
                } => {
                    let error = failure(why, context.settings.delivery_timeout);
                    self.settle(batch, Err(error.with_maybe_written(maybe_written)));
                }
                Effect::Split { batch, error } => self.replace(batch, error),
                Effect::RaiseEpoch(_) if context.enlistment.is_some() => self.fail_transaction(context),
                Effect::RaiseEpoch(identity) => {
                    tracing::debug!(
                        partition = %self.queue.partition,
                        identity = %format!("producer id {}, epoch {}", identity.id.0, identity.epoch.0),
                        "requesting a new producer epoch to restart sequence numbers"
                    );
                    context.request_identity(Some((self.queue.id, identity)), Duration::ZERO);
                }
            }
        }
    }

    /// Fails the transaction after a gap in the sequences, which only a new epoch can close.
    fn fail_transaction(&mut self, context: &Context) {
        let error = self.send_queue.last_error().cloned().unwrap_or_else(|| {
            let text = "a batch of the transaction was not stored; abort the transaction, and repeat it";
            Error::new(ErrorKind::Refused(ErrorCode::TransactionAbortable), text)
        });
        self.deny(&error);
        if let Some(enlistment) = &context.enlistment {
            enlistment.fail(error.context(&self.queue.partition));
        }
    }

    fn send(
        &mut self,
        batch: BatchId,
        stamp: Option<ProducerStamp>,
        leader: &Leader<'_>,
        context: &mut Context,
    ) {
        let Some(in_flight) = self.batches.get_mut(&batch) else {
            return;
        };
        match in_flight.payload.stamped(stamp, context.enlistment.is_some()) {
            Ok(sealed) => {
                in_flight.settler.sent = true;
                let data = BatchToProduce {
                    partition: self.queue.partition.clone(),
                    topic_id: self.topic.id,
                    leader_epoch: leader.epoch,
                    bytes: sealed.bytes().clone(),
                };
                let outgoing = OutgoingBatch {
                    queue: self.queue.id,
                    batch,
                    is_partial: in_flight.is_partial,
                    data,
                };
                context.links.put(leader.address, outgoing);
            }
            Err(error) => {
                let error = Error::invalid(error.to_string());
                let at_once = false;
                let effects = self.send_queue.attempt_ended(
                    batch,
                    AttemptOutcome::Refused { error, at_once },
                    context.now(),
                );
                self.perform(effects, None, context);
            }
        }
    }

    /// Fails batches that waited for the delivery timeout without being sent.
    fn expire_waiting(&mut self, context: &Context) {
        let Some(than) = context
            .instant(context.now())
            .checked_sub(context.settings.delivery_timeout)
        else {
            return;
        };
        let mut any = false;
        for batch in self.queue.expire(than) {
            let last = self.send_queue.last_error().cloned();
            let error = failure(
                FailureReason::TimedOut { last },
                context.settings.delivery_timeout,
            );
            let error = error.context(&self.queue.partition);
            batch.settler.settle(&Err(error));
            any = true;
        }
        if any {
            self.queue.settled();
        }
    }

    fn settle(&mut self, batch: BatchId, outcome: Result<u64>) {
        if let Some(in_flight) = self.batches.remove(&batch) {
            let outcome = outcome.map_err(|error| error.context(&self.queue.partition));
            in_flight.settler.settle(&outcome);
            self.queue.settled();
        }
    }
}

impl Payload {
    /// Returns the batch, sealed with the given producer stamp (id, epoch and sequence number). The
    /// batch is built only once. Later calls rewrite the stamp only if it has changed.
    fn stamped(
        &mut self,
        stamp: Option<ProducerStamp>,
        is_transactional: bool,
    ) -> Result<&Batch, BuildError> {
        let nothing = Self::Open(BatchBuilder::new(tidelog_record::Compression::None));
        let sealed = match std::mem::replace(self, nothing) {
            Self::Open(builder) => match stamp.filter(|_| is_transactional) {
                Some(stamp) => builder.build(None)?.stamped_in_transaction(stamp),
                None => builder.build(stamp)?,
            },
            Self::Sealed(batch) if batch.info().producer == stamp => batch,
            Self::Sealed(batch) => batch.stamped(stamp),
        };
        *self = Self::Sealed(sealed);
        match self {
            Self::Sealed(batch) => Ok(batch),
            Self::Open(_) => Err(BuildError::Empty),
        }
    }
}

impl Cause for Error {
    fn code(&self) -> Option<ErrorCode> {
        Self::code(self)
    }

    fn is_retriable(&self) -> bool {
        Self::is_retriable(self)
    }
}

/// Returns the error for the records of a failed batch.
fn failure(why: FailureReason<Error>, delivery_timeout: Duration) -> Error {
    let cause = match why {
        FailureReason::Refused(error) => return error,
        FailureReason::TimedOut { last: Some(last) } => format!("last error: {last}"),
        FailureReason::TimedOut { last: None } => "no broker responded in time".to_owned(),
    };
    let text = format!("not delivered within {delivery_timeout:?} (delivery_timeout); {cause}");
    Error::new(ErrorKind::TimedOut, text)
}

fn no_leader(queue: &PartitionQueue) -> Error {
    Error::new(
        ErrorKind::Refused(ErrorCode::LeaderNotAvailable),
        format!("partition {} currently has no leader", queue.partition),
    )
}

/// Adds advice to the error for an oversized batch. A smaller `batch_size` helps only if the batch
/// has more than one record.
fn with_size_advice(refusal: RefusalWithHint, record_count: u32) -> Error {
    let error = refusal.error;
    if error.code() != Some(ErrorCode::MessageTooLarge) {
        return error;
    }
    match record_count {
        1 => error.context("the record is too large for the topic"),
        count => {
            let advice = format!(
                "the batch holds {count} records, so lower the producer's batch_size, or raise the topic's \
                 max.message.bytes"
            );
            error.with_advice(&advice)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeout_message_names_last_failure() {
        let last = Error::new(ErrorKind::Refused(ErrorCode::NotEnoughReplicas), "because");
        let error = failure(
            FailureReason::TimedOut { last: Some(last) },
            Duration::from_mins(2),
        );
        assert_eq!(
            error.message(),
            "not delivered within 120s (delivery_timeout); last error: NOT_ENOUGH_REPLICAS: because"
        );
    }

    #[test]
    fn single_oversized_record_gets_no_batch_size_advice() {
        let refusal = || {
            let error = tidelog_record::BatchError::TooLarge {
                size_bytes: 5_000,
                max_bytes: 1_024,
            };
            RefusalWithHint::new(tidelog_types::Refusal::from(error).into())
        };
        let one = with_size_advice(refusal(), 1).to_string();
        assert!(
            one.contains("5000 bytes") && one.contains("max.message.bytes (1024); raise the limit"),
            "{one}"
        );
        assert!(!one.contains("batch_size"), "{one}");
        let many = with_size_advice(refusal(), 7).to_string();
        assert!(
            many.contains("7 records") && many.contains("lower the producer's batch_size"),
            "{many}"
        );
    }
}
