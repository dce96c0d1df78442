//! Keeps a batch from overtaking a refused batch of the same producer.
//!
//! A client has several batches in flight. Suppose that batch 1 is refused while batch 2 is already
//! on its way. The client will resend batch 1 first, and until then two things must not happen:
//!
//! - Batch 2 must not be stored, even if the partition has no sequence state for the producer.
//!   librdkafka treats a stored batch as proof that all earlier batches are stored.
//! - If batch 1 can be retried, batch 2 must not fail with OUT_OF_ORDER_SEQUENCE_NUMBER. On that
//!   error librdkafka bumps its epoch and resends all unacknowledged batches of every partition,
//!   which duplicates the ones that were already stored (C4).

use std::collections::HashMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tidelog_kafka::messages::TopicName;
use tidelog_record::BatchHeader;
use tidelog_types::{ErrorCode, ProducerId, Refusal, Sequence, TopicName as KnownName};

/// Time for which a refused batch is remembered. Within this time, later batches may still arrive
/// that were sent before the client saw the error. It equals the clients' request timeout.
const IN_FLIGHT_WINDOW: Duration = Duration::from_secs(30);
/// Maximum number of refused batches remembered per connection. Beyond it, the oldest is evicted.
const MAX_REMEMBERED: usize = 1000;

/// Identifies a sequence of batches: topic, partition and producer.
type ProducerKey = (TopicName, i32, ProducerId);

/// A batch that an idempotent producer sent.
#[derive(Clone)]
pub(crate) struct SentBatch {
    key: ProducerKey,
    first: Sequence,
    /// First sequence number of the next batch.
    next: Sequence,
    /// Time of arrival. The response may be finished much later, behind those of other requests.
    arrived: Instant,
}

impl SentBatch {
    /// Returns `None` if the batch is not from an idempotent producer, or if the topic name is too
    /// long.
    pub(crate) fn new(topic: &TopicName, partition: i32, batch: &BatchHeader) -> Option<Self> {
        let stamp = batch.producer()?;
        (topic.len() <= KnownName::MAX_LEN).then(|| Self {
            key: (topic.clone(), partition, stamp.id),
            first: stamp.base_sequence,
            next: stamp
                .base_sequence
                .advanced_by(u64::from(batch.last_offset_delta) + 1),
            arrived: Instant::now(),
        })
    }
}

/// The most recently refused batch of each producer and partition on this connection. Each entry
/// holds the sequence number that follows the batch, the time of the refusal, and details of type
/// `T`.
pub(crate) struct RefusedBatches<T>(Mutex<HashMap<ProducerKey, (Sequence, Instant, T)>>);

impl<T> Default for RefusedBatches<T> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl RefusedBatches<ErrorCode> {
    /// Records a batch's final result. Must be called in request order. If the batch is out of
    /// order only because the previous batch failed with a retriable error, replaces its error with
    /// that retriable error.
    pub(crate) fn finish<R>(&self, sent: SentBatch, result: &mut Result<R, Refusal>) {
        if let Err(error) = result
            && error.code == ErrorCode::OutOfOrderSequenceNumber
            && let Some(code) = self.refusal_before(&sent)
        {
            *error = Refusal::new(
                code,
                "the producer's previous batch for this partition failed, so this batch was rejected to \
                 preserve ordering",
            )
            .with_advice("resend the previous batch, then this one");
        }
        let code = result.as_ref().err().map(|error| error.code);
        self.record(sent, code.filter(|code| code.is_retriable()));
    }
}

impl<T: Copy> RefusedBatches<T> {
    /// If the producer's batch directly before `sent` was refused recently, returns the details of
    /// that refusal.
    pub(crate) fn refusal_before(&self, sent: &SentBatch) -> Option<T> {
        let (next, at, refusal) = *self.0.lock().get(&sent.key)?;
        (sent.first == next && sent.arrived < at + IN_FLIGHT_WINDOW).then_some(refusal)
    }

    /// Records that `sent` was refused. If `refusal` is `None`, clears the entry for its producer
    /// and partition instead.
    pub(crate) fn record(&self, sent: SentBatch, refusal: Option<T>) {
        let mut refused = self.0.lock();
        let Some(refusal) = refusal else {
            refused.remove(&sent.key);
            return;
        };
        if refused.len() >= MAX_REMEMBERED && !refused.contains_key(&sent.key) {
            let oldest = refused.iter().min_by_key(|(_, (_, at, _))| *at);
            if let Some(oldest) = oldest.map(|(key, _)| key.clone()) {
                refused.remove(&oldest);
            }
        }
        refused.insert(sent.key, (sent.next, Instant::now(), refusal));
    }
}

#[cfg(test)]
mod tests {
    use tidelog_kafka::StrBytes;

    use super::*;

    /// Builds a batch of one record.
    fn sent(partition: i32, sequence: i32) -> SentBatch {
        let first = Sequence::from_wire(sequence).unwrap();
        SentBatch {
            key: (
                TopicName(StrBytes::from_static_str("t")),
                partition,
                ProducerId(7),
            ),
            first,
            next: first.advanced_by(1),
            arrived: Instant::now(),
        }
    }

    #[test]
    fn batch_after_refused_batch_waits_for_it() {
        let refused = RefusedBatches::default();
        let is_behind = |sequence| refused.refusal_before(&sent(0, sequence)).is_some();
        assert!(!is_behind(5));
        refused.record(sent(0, 5), Some(()));
        assert!(is_behind(6) && !is_behind(5));
        refused.record(sent(0, 6), Some(()));
        assert!(is_behind(7) && !is_behind(5));
        assert!(refused.refusal_before(&sent(1, 7)).is_none(), "elsewhere");
        assert!(!is_behind(40), "it was stored by another broker meanwhile");
        refused.record(sent(0, 5), None);
        assert!(!is_behind(6));
    }

    #[test]
    fn c4_gap_behind_retriable_error_gets_that_error() {
        use ErrorCode::{MessageTooLarge, NotEnoughReplicas, OutOfOrderSequenceNumber as OutOfOrder};
        let failed = RefusedBatches::default();
        let finish = |sequence, code| {
            let mut result = Err::<(), _>(Refusal::new(code, ""));
            failed.finish(sent(0, sequence), &mut result);
            result.unwrap_err().code
        };
        finish(5, NotEnoughReplicas);
        assert_eq!(
            [6, 7].map(|sequence| finish(sequence, OutOfOrder)),
            [NotEnoughReplicas; 2]
        );
        assert_eq!(finish(7, OutOfOrder), OutOfOrder, "the client skipped 5 and 6");
        finish(5, MessageTooLarge);
        assert_eq!(finish(6, OutOfOrder), OutOfOrder, "5 will not come again");
    }

    #[test]
    fn oldest_refusal_is_evicted_at_limit() {
        let refused = RefusedBatches::default();
        for partition in 0..=MAX_REMEMBERED as i32 {
            refused.record(sent(partition, 5), Some(()));
        }
        assert_eq!(refused.0.lock().len(), MAX_REMEMBERED);
        assert!(refused.refusal_before(&sent(MAX_REMEMBERED as i32, 6)).is_some());
        assert!(refused.refusal_before(&sent(0, 6)).is_none());
    }
}
