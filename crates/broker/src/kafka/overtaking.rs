//! Keeps a batch from overtaking a refused batch of the same producer.
//!
//! Clients have several batches in flight, and resend a refused batch first. If the partition does
//! not know the producer, a later batch must not be stored in its place: librdkafka treats a stored
//! batch as proof that all earlier batches are stored.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tidelog_kafka::messages::TopicName;
use tidelog_record::BatchHeader;
use tidelog_types::{ProducerId, Sequence, TopicName as KnownName};

/// Time after a refusal during which batches may still arrive that the client sent before it saw
/// the error. Equal to the clients' request timeout.
const IN_FLIGHT_WINDOW: Duration = Duration::from_secs(30);
/// Maximum number of refused batches remembered per connection. Beyond it, the oldest is evicted.
const MAX_REMEMBERED: usize = 1000;

/// Identifies a sequence of batches: topic, partition and producer.
type ProducerKey = (TopicName, i32, ProducerId);

/// A batch that an idempotent producer sent.
#[derive(Clone)]
pub(super) struct SentBatch {
    key: ProducerKey,
    first: Sequence,
    /// First sequence number of the next batch.
    next: Sequence,
}

impl SentBatch {
    /// Returns `None` if the batch is not from an idempotent producer, or if the topic name is too
    /// long.
    pub(super) fn new(topic: &TopicName, partition: i32, batch: &BatchHeader) -> Option<Self> {
        let stamp = batch.producer()?;
        (topic.len() <= KnownName::MAX_LEN).then(|| Self {
            key: (topic.clone(), partition, stamp.id),
            first: stamp.base_sequence,
            next: stamp
                .base_sequence
                .advanced_by(u64::from(batch.last_offset_delta) + 1),
        })
    }
}

/// For each producer and partition with a refused batch on this connection: the next sequence
/// number and the time of the refusal.
#[derive(Default)]
pub(super) struct RefusedBatches(Mutex<HashMap<ProducerKey, (Sequence, Instant)>>);

impl RefusedBatches {
    /// True if the batch directly follows a recently refused batch.
    pub(super) fn follows_refused(&self, sent: &SentBatch) -> bool {
        let refused = self.0.lock();
        let found = refused.get(&sent.key);
        found.is_some_and(|(next, at)| sent.first == *next && at.elapsed() < IN_FLIGHT_WINDOW)
    }

    /// Records that a batch was stored or refused.
    pub(super) fn record(&self, sent: SentBatch, was_refused: bool) {
        let mut refused = self.0.lock();
        if !was_refused {
            refused.remove(&sent.key);
            return;
        }
        if refused.len() >= MAX_REMEMBERED && !refused.contains_key(&sent.key) {
            let oldest = refused.iter().min_by_key(|(_, (_, at))| *at);
            if let Some(oldest) = oldest.map(|(key, _)| key.clone()) {
                refused.remove(&oldest);
            }
        }
        refused.insert(sent.key, (sent.next, Instant::now()));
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
        }
    }

    #[test]
    fn batch_after_refused_batch_waits_for_it() {
        let refused = RefusedBatches::default();
        let is_behind = |sequence| refused.follows_refused(&sent(0, sequence));
        assert!(!is_behind(5));
        refused.record(sent(0, 5), true);
        assert!(is_behind(6) && !is_behind(5));
        refused.record(sent(0, 6), true);
        assert!(is_behind(7) && !is_behind(5));
        assert!(!refused.follows_refused(&sent(1, 7)), "elsewhere");
        assert!(!is_behind(40), "it was stored by another broker meanwhile");
        refused.record(sent(0, 5), false);
        assert!(!is_behind(6));
    }

    #[test]
    fn oldest_refusal_is_evicted_at_limit() {
        let refused = RefusedBatches::default();
        for partition in 0..=MAX_REMEMBERED as i32 {
            refused.record(sent(partition, 5), true);
        }
        assert_eq!(refused.0.lock().len(), MAX_REMEMBERED);
        assert!(refused.follows_refused(&sent(MAX_REMEMBERED as i32, 6)));
        assert!(!refused.follows_refused(&sent(0, 6)));
    }
}
