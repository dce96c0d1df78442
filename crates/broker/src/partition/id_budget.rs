//! The message ids of all partitions that this broker leads: their number, and each topic's share.

use std::collections::HashMap;
use std::sync::atomic::AtomicU64;

use parking_lot::Mutex;
use tidelog_cluster::holdings::Holdings;
use tidelog_fair::{Full, Limit, Party, Reading};
use tidelog_types::advice::Explanation;
use tidelog_types::{ErrorCode, Refusal, TopicId, TopicIdPartition, TopicName};

use super::key_hasher::KeyHasher;

#[derive(Default)]
pub(crate) struct IdBudget {
    pub(super) hasher: KeyHasher,
    counts: Mutex<Counts>,
    pub(super) duplicates: AtomicU64,
}

#[derive(Default)]
struct Counts {
    /// Number of ids of each leader that has any.
    partitions: HashMap<TopicIdPartition, usize>,
    topics: Holdings<TopicId>,
    /// The names of the topics that have ids.
    names: HashMap<TopicId, TopicName>,
    shortages: u64,
}

fn party(name: Option<&TopicName>) -> Party {
    name.cloned().map_or(Party::Brokers, Party::Topic)
}

const fn limit_of(capacity: usize) -> Limit {
    Limit {
        name: "message_ids",
        unit: "message ids",
        capacity,
    }
}

impl IdBudget {
    /// Records how many ids a partition has now. Call it under the partition's lock.
    pub(super) fn set(&self, partition: TopicIdPartition, name: Option<&TopicName>, count: usize) {
        let (mut counts, topic) = (self.counts.lock(), partition.topic_id);
        let before = match count {
            0 => counts.partitions.remove(&partition),
            _ => counts.partitions.insert(partition, count),
        };
        counts
            .topics
            .change(Some(&topic), before.unwrap_or_default(), count);
        if counts.topics.held(Some(&topic)) == 0 {
            counts.names.remove(&topic);
        } else if let Some(name) = name {
            counts.names.entry(topic).or_insert_with(|| name.clone());
        }
    }

    pub(super) fn total(&self) -> usize {
        self.counts.lock().topics.total()
    }

    pub(super) fn partitions(&self) -> Vec<TopicIdPartition> {
        self.counts.lock().partitions.keys().copied().collect()
    }

    pub(super) fn reading(&self, capacity: usize) -> Reading {
        let counts = self.counts.lock();
        let holders = counts
            .topics
            .holders()
            .map(|(topic, held)| (party(counts.names.get(topic)), held))
            .collect();
        Reading {
            limit: limit_of(capacity),
            holders,
            shortages: counts.shortages,
        }
    }

    /// Returns a sentence for operators once the largest topic has 99 % of its share, where large
    /// batches are already refused.
    pub(super) fn shortage(&self, capacity: usize) -> Option<Explanation> {
        let counts = self.counts.lock();
        let (topic, total) = counts.topics.largest()?;
        let limit = total + counts.topics.room(capacity, Some(topic));
        let holder = party(counts.names.get(topic));
        (total >= limit - limit / 100).then(|| {
            Explanation::new(
                format!(
                    "no room for message ids ({total} of {limit} are taken), so records with new ids are \
                     refused in {holder}"
                ),
                "shorten message.id.window.ms of busy topics, or spread their partitions over more brokers",
            )
        })
    }

    /// Refuses `more` ids if they exceed the topic's share of `capacity`.
    pub(super) fn check(
        &self,
        (topic, name): (TopicId, Option<&TopicName>),
        more: usize,
        capacity: usize,
    ) -> Result<(), Refusal> {
        let mut counts = self.counts.lock();
        if more <= counts.topics.room(capacity, Some(&topic)) {
            return Ok(());
        }
        counts.shortages += 1;
        let (largest, held) = counts.topics.largest().unwrap_or((&topic, 0));
        let full = Full {
            limit: limit_of(capacity),
            party: party(name),
            largest: (party(counts.names.get(largest)), held),
        };
        let text = format!("nothing was appended, because {full}");
        Err(Refusal::new(ErrorCode::ThrottlingQuotaExceeded, text)
            .with_advice("retry when older ids have expired, or shorten message.id.window.ms"))
    }
}

#[cfg(test)]
mod tests {
    use tidelog_types::PartitionIndex;

    use super::*;

    #[test]
    fn busy_topic_leaves_ids_to_others() {
        let [busy, other] = [1, 2].map(|mark| TopicId::from_slice(&[mark; 16]).unwrap());
        let (budget, name) = (IdBudget::default(), "busy".parse::<TopicName>().ok());
        for partition in (0..7).map(PartitionIndex) {
            budget.set(
                TopicIdPartition {
                    topic_id: busy,
                    partition,
                },
                name.as_ref(),
                1_000,
            );
        }
        assert!(budget.check((busy, None), 1, 10_000).is_err());
        assert_eq!(budget.check((other, None), 1_400, 10_000), Ok(()));
        let refusal = budget.check((other, None), 1_401, 10_000).unwrap_err();
        assert!(refusal.message.contains("topic busy holds 7000"), "{refusal}");
    }
}
