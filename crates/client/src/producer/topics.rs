//! The topics that a producer writes to, their queues, and the choice of partition for a record.

pub(super) mod queue;

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use parking_lot::{Mutex, RwLock};
use tidelog_types::{PartitionIndex, TopicId, TopicName, TopicPartition, partition_for_key};

use self::queue::{BatchSettings, PartitionQueue};
use super::sticky::{Sticky, Turn};
use crate::backoff::random;
use crate::error::{Error, Result};
use crate::metadata::{Metadata, Snapshot, no_such_partition, topic_deleted};
use crate::record::Record;

/// Every topic that a record was enqueued for.
#[derive(Debug)]
pub(crate) struct Topics {
    metadata: Arc<Metadata>,
    settings: BatchSettings,
    by_name: RwLock<HashMap<String, Arc<Topic>>>,
    /// Deleted topics, each with the error for its records, until the driver collects them.
    retired: Mutex<Vec<(Arc<Topic>, Error)>>,
    /// The version of the metadata that the topics were last compared with.
    refreshed: AtomicU64,
    next_queue: AtomicU64,
}

/// A topic with its partitions' queues. A topic that is recreated under the same name gets new
/// queues.
#[derive(Debug)]
pub(crate) struct Topic {
    name: TopicName,
    pub(crate) id: TopicId,
    metadata: Arc<Metadata>,
    queues: RwLock<Vec<Arc<PartitionQueue>>>,
    sticky: Sticky,
    /// Size limit in bytes for batches with more than one record. It is lowered whenever a broker
    /// refuses a batch of this topic as too large.
    batch_limit: AtomicUsize,
}

impl Topics {
    pub(crate) fn new(metadata: Arc<Metadata>, settings: BatchSettings) -> Self {
        Self {
            metadata,
            settings,
            by_name: RwLock::default(),
            retired: Mutex::default(),
            refreshed: AtomicU64::new(0),
            next_queue: AtomicU64::new(0),
        }
    }

    pub(crate) fn get(&self, name: &str) -> Option<Arc<Topic>> {
        // Apply metadata changes first. If the client knows that a topic was deleted, the topic
        // must get no more records, even if the driver has not noticed yet.
        if self.metadata.version() != self.refreshed.load(Ordering::Acquire) {
            self.refresh();
        }
        self.by_name.read().get(name).cloned()
    }

    /// Returns the topic `name` with queues for all known partitions, or `None` if the metadata has
    /// no such topic.
    pub(crate) fn open(&self, name: &TopicName) -> Option<Arc<Topic>> {
        let snapshot = self.metadata.snapshot();
        if snapshot.final_error.is_some() {
            return None;
        }
        let id = snapshot.id(name)?;
        let count = partition_count(&snapshot, name, id).filter(|count| *count > 0)?;
        let mut by_name = self.by_name.write();
        if by_name.get(name.as_str()).is_none_or(|known| known.id != id) {
            // A topic that was restored under this name still knows the sequences of its old one.
            let is_outdated = |_: &String, known: &mut Arc<Topic>| known.name == *name || known.id == id;
            for (_, known) in by_name.extract_if(is_outdated) {
                let gone = topic_deleted(&known.name, known.id, &snapshot);
                self.retired.lock().push((known, gone));
            }
        }
        let topic = by_name.entry(name.as_str().to_owned()).or_insert_with(|| {
            let health = |at| {
                if has_leader(&snapshot, name, id, at) {
                    PartitionHealth::Healthy
                } else {
                    PartitionHealth::None
                }
            };
            Arc::new(Topic {
                name: name.clone(),
                id,
                metadata: Arc::clone(&self.metadata),
                queues: RwLock::default(),
                sticky: Sticky::new(PartitionIndex(pick(count, health, None, random).0)),
                batch_limit: AtomicUsize::new(usize::MAX),
            })
        });
        self.grow(topic, count);
        Some(Arc::clone(topic))
    }

    /// Applies the current metadata: adds queues for new partitions, and retires deleted topics. If
    /// a deleted topic was recreated under the same name, new records go to the new topic. If the
    /// client's addresses now lead to a different cluster, all topics are retired.
    pub(crate) fn refresh(&self) {
        let version = self.metadata.version();
        let snapshot = self.metadata.snapshot();
        let mut by_name = self.by_name.write();
        let mut retired = self.retired.lock();
        by_name.retain(|_, topic| {
            if let Some(count) = partition_count(&snapshot, &topic.name, topic.id) {
                self.grow(topic, count);
            }
            let why = match &snapshot.final_error {
                Some(final_error) => Some(final_error.clone()),
                None if snapshot.is_deleted(topic.id) => {
                    Some(topic_deleted(&topic.name, topic.id, &snapshot))
                }
                None => None,
            };
            let stays = why.is_none();
            retired.extend(why.map(|why| (Arc::clone(topic), why)));
            stays
        });
        self.refreshed.store(version, Ordering::Release);
    }

    /// Takes the deleted topics that the driver has not handled yet, each with the error for its
    /// pending records.
    pub(crate) fn drain_retired(&self) -> Vec<(Arc<Topic>, Error)> {
        std::mem::take(&mut *self.retired.lock())
    }

    /// Returns the queues of all partitions of all topics.
    pub(crate) fn queues(&self) -> Vec<(Arc<PartitionQueue>, Arc<Topic>)> {
        let by_name = self.by_name.read();
        let retired = self.retired.lock();
        let topics = by_name.values().chain(retired.iter().map(|(topic, _)| topic));
        let of_topic = |topic: &Arc<Topic>| {
            let queues = topic.queues();
            queues
                .into_iter()
                .map(|queue| (queue, Arc::clone(topic)))
                .collect::<Vec<_>>()
        };
        topics.flat_map(of_topic).collect()
    }

    /// Returns the lowest limit on batches that any topic has learned, in bytes.
    pub(crate) fn batch_limit(&self) -> usize {
        let by_name = self.by_name.read();
        let limits = by_name.values().map(|topic| topic.batch_limit());
        limits.min().unwrap_or(usize::MAX)
    }

    fn grow(&self, topic: &Topic, count: u32) {
        if topic.queues.read().len() >= count as usize {
            return;
        }
        let mut queues = topic.queues.write();
        for index in queues.len() as u32..count {
            let partition = TopicPartition {
                topic: topic.name.clone(),
                partition: PartitionIndex(index),
            };
            let id = self.next_queue.fetch_add(1, Ordering::Relaxed);
            queues.push(Arc::new(PartitionQueue::new(id, partition, self.settings)));
        }
    }
}

impl Topic {
    pub(crate) fn name(&self) -> &TopicName {
        &self.name
    }

    /// Returns the queues of the topic's partitions.
    pub(crate) fn queues(&self) -> Vec<Arc<PartitionQueue>> {
        self.queues.read().clone()
    }

    /// Returns the queue of the partition that `record` goes to.
    pub(crate) fn queue_for(&self, record: &Record) -> Result<Arc<PartitionQueue>> {
        self.queue_by(record.partition, record.key.as_deref())
    }

    /// Returns the queue of `partition`, or else that of the partition which `key` maps to.
    pub(crate) fn queue_by(&self, partition: Option<u32>, key: Option<&[u8]>) -> Result<Arc<PartitionQueue>> {
        let queues = self.queues.read();
        let count = queues.len();
        let index = match (partition, key) {
            (Some(partition), _) => partition,
            (None, Some(key)) => partition_for_key(key, count as u32).0,
            (None, None) => self.turn().partition().0,
        };
        match queues.get(index as usize) {
            Some(queue) => Ok(Arc::clone(queue)),
            None => {
                self.metadata.request_refresh();
                Err(no_such_partition(&self.name, PartitionIndex(index), count))
            }
        }
    }

    /// Returns the topic's learned size limit for batches of several records, in bytes.
    pub(crate) fn batch_limit(&self) -> usize {
        self.batch_limit.load(Ordering::Relaxed)
    }

    /// Lowers the batch size limit to `bytes`, after a broker refused a batch as too large.
    pub(crate) fn limit_batches(&self, bytes: usize) {
        self.batch_limit.fetch_min(bytes, Ordering::Relaxed);
    }

    /// Returns the current `Turn`, which includes the sticky partition.
    pub(crate) fn turn(&self) -> Turn {
        self.sticky.turn()
    }

    /// Switches to another sticky partition after the open batch of partition `from` was closed.
    /// Does nothing if `from` is not the sticky partition.
    pub(crate) fn move_on(&self, from: PartitionIndex) {
        if self.turn().partition() == from {
            let (next, _) = self.pick_other_than(from);
            self.change_turn(from, next);
        }
    }

    /// Makes `to` the sticky partition if `from` is the current one.
    pub(crate) fn change_turn(&self, from: PartitionIndex, to: PartitionIndex) {
        let turn = self.turn();
        if turn.partition() == from {
            self.sticky.change(turn, to);
        }
    }

    /// Returns the queue of a healthy partition other than `from`, if there is one.
    pub(crate) fn healthy_queue_except(&self, from: PartitionIndex) -> Option<Arc<PartitionQueue>> {
        let (next, health) = self.pick_other_than(from);
        let queue = self.queues.read().get(next.0 as usize).cloned();
        queue.filter(|_| next != from && health == PartitionHealth::Healthy)
    }

    /// Picks a partition for keyless records at random among the healthiest partitions, avoiding
    /// `from` if possible. Returns the partition and its health.
    fn pick_other_than(&self, from: PartitionIndex) -> (PartitionIndex, PartitionHealth) {
        let snapshot = self.metadata.snapshot();
        let queues = self.queues.read();
        let count = partition_count(&snapshot, &self.name, self.id).unwrap_or(1);
        // Metadata may know of partitions before there are queues for them.
        let count = count.min(queues.len() as u32);
        let health = |at: u32| match queues.get(at as usize) {
            _ if !has_leader(&snapshot, &self.name, self.id, at) => PartitionHealth::None,
            Some(queue) if queue.is_stalled() => PartitionHealth::Stalled,
            _ => PartitionHealth::Healthy,
        };
        // A guess spares a look at thousands of partitions, and is as fair.
        let guess = random(count.max(1));
        if guess != from.0 && health(guess) == PartitionHealth::Healthy {
            return (PartitionIndex(guess), PartitionHealth::Healthy);
        }
        let (next, health) = pick(count, health, Some(from.0), random);
        (PartitionIndex(next), health)
    }
}

/// Returns true if the record has neither a key nor a partition, so that it may go to any
/// partition.
pub(crate) fn goes_anywhere(record: &Record) -> bool {
    record.partition.is_none() && record.key.is_none()
}

fn partition_count(snapshot: &Snapshot, topic: &TopicName, id: TopicId) -> Option<u32> {
    let entry = snapshot.entry(topic, id)?;
    Some(entry.partitions.len() as u32)
}

fn has_leader(snapshot: &Snapshot, topic: &TopicName, id: TopicId, index: u32) -> bool {
    snapshot
        .entry(topic, id)
        .and_then(|entry| entry.partitions.get(index as usize))
        .is_some_and(|partition| partition.leader.is_some())
}

/// A partition's ability to accept records, best first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum PartitionHealth {
    Healthy,
    /// Records are waiting, and the leader does not accept them.
    Stalled,
    /// The partition has no leader.
    None,
}

/// Picks one of the healthiest of `count` partitions, and returns it with its health. Picks `avoid`
/// only if there is no alternative.
fn pick(
    count: u32,
    health: impl Fn(u32) -> PartitionHealth,
    avoid: Option<u32>,
    random: impl FnOnce(u32) -> u32,
) -> (u32, PartitionHealth) {
    let healths: Vec<PartitionHealth> = (0..count).map(health).collect();
    let best = healths.iter().copied().min().unwrap_or(PartitionHealth::None);
    let mut choices: Vec<u32> = (0..count).filter(|at| healths[*at as usize] == best).collect();
    if choices.len() > 1 {
        choices.retain(|at| Some(*at) != avoid);
    }
    match choices.len() as u32 {
        0 => (0, best),
        len => (choices[random(len) as usize], best),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keyless_record_picks_healthiest_other_partition() {
        use PartitionHealth::{Healthy, None as Nobody, Stalled};

        let all = |avoid, turn| pick(4, |_| Healthy, avoid, |below| turn % below).0;
        assert_eq!([0, 1, 2, 3].map(|turn| all(None, turn)), [0, 1, 2, 3]);
        assert_eq!([0, 1, 2].map(|turn| all(Some(1), turn)), [0, 2, 3]);
        let of = |served: [PartitionHealth; 3], avoid| pick(3, |at| served[at as usize], avoid, |_| 0);
        assert_eq!(of([Nobody, Stalled, Healthy], Some(2)), (2, Healthy));
        // If no partition is healthy, a stalled partition is preferred to one without a leader.
        assert_eq!(of([Nobody, Stalled, Nobody], Some(0)), (1, Stalled));
        // If no partition has a leader, any partition other than the avoided one is picked. If
        // there is only one partition, it is picked even though it should be avoided.
        assert_eq!(of([Nobody; 3], Some(0)), (1, Nobody));
        assert_eq!(pick(1, |_| Healthy, Some(0), |_| 0), (0, Healthy));
    }
}
