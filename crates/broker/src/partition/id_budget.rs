//! The message ids of all partitions that this broker leads: their number, and who has them.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use parking_lot::Mutex;
use tidelog_types::advice::Explanation;
use tidelog_types::{BrokerId, ErrorCode, Refusal, TopicIdPartition};

use super::key_hasher::KeyHasher;

#[derive(Default)]
pub(crate) struct IdBudget {
    pub(super) hasher: KeyHasher,
    /// Number of ids of each leader that has any.
    counts: Mutex<HashMap<TopicIdPartition, usize>>,
    total: AtomicUsize,
    pub(super) duplicates: AtomicU64,
}

impl IdBudget {
    /// Records how many ids a partition has now. Call it under the partition's lock.
    pub(super) fn set(&self, partition: TopicIdPartition, count: usize) {
        let mut counts = self.counts.lock();
        let before = match count {
            0 => counts.remove(&partition),
            _ => counts.insert(partition, count),
        };
        let total = self.total() + count - before.unwrap_or_default();
        self.total.store(total, Ordering::Relaxed);
    }

    pub(super) fn total(&self) -> usize {
        self.total.load(Ordering::Relaxed)
    }

    pub(super) fn partitions(&self) -> Vec<TopicIdPartition> {
        self.counts.lock().keys().copied().collect()
    }

    /// Returns a sentence for operators once 99 % of the room is taken, where large batches are
    /// already refused.
    pub(super) fn shortage(&self, limit: usize) -> Option<Explanation> {
        let total = self.total();
        (total >= limit - limit / 100).then(|| {
            Explanation::new(
                format!(
                    "no room for message ids ({total} of {limit} are taken), so records with new ids are \
                 refused"
                ),
                "shorten message.id.window.ms of busy topics, or spread their partitions over more brokers",
            )
        })
    }

    /// Refuses `more` ids if the broker would then have more than `limit`.
    pub(super) fn check(&self, more: usize, limit: usize, local: BrokerId) -> Result<(), Refusal> {
        let total = self.total();
        if more == 0 || total + more <= limit {
            return Ok(());
        }
        let text = format!(
            "broker {local} already remembers {total} message ids and has no room for more, so nothing was \
             appended"
        );
        Err(Refusal::new(ErrorCode::ThrottlingQuotaExceeded, text)
            .with_advice("retry when older ids have expired, or shorten message.id.window.ms"))
    }
}
