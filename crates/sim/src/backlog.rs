//! The records that a run's queues have left, according to their coordinators.

use std::collections::BTreeMap;

use tidelog_history::event::Place;
use tidelog_share::record::Change;
use tidelog_types::{Offset, QueueId, TopicIdPartition};

use crate::broker::Process;
use crate::config::queues::{QueueSpec, dead_letter_partition};
use crate::world::World;

/// Number of records by which a backlog must shrink to get another period (Q11). That is about a
/// third of the pace of slow workers, which finish 30 records a second.
const WORKED_OFF_AT_LEAST: u64 = 2000;

/// The unfinished records of one queue.
pub(crate) struct Backlog {
    pub(crate) queue: QueueId,
    /// The dead records that may stay in the queue.
    pub(crate) dead: Vec<Place>,
    /// The first other record of each partition, scanned or not.
    pub(crate) unfinished: Vec<Place>,
    /// The end offsets of the queue's partitions.
    ends: BTreeMap<TopicIdPartition, Offset>,
}

impl Backlog {
    /// Returns the number of offsets from each partition's first unfinished record to its end.
    fn length(&self, ends: &BTreeMap<TopicIdPartition, Offset>) -> u64 {
        let behind = |first: &Place| Some(ends.get(&first.partition)?.0.saturating_sub(first.offset.0));
        self.unfinished.iter().filter_map(behind).sum()
    }
}

/// True if the queues get another period. Each must have finished the records that it had before
/// this one, or many of them. So a busy queue does not excuse one that is stuck.
pub(crate) fn earn_more_time(before: &[Backlog], after: &[Backlog]) -> bool {
    let mut is_any_busy = false;
    for (before, after) in before.iter().zip(after) {
        // Dead letters that came during the period do not count yet.
        let left = after.length(&before.ends);
        let is_busy = before.length(&before.ends).saturating_sub(left) >= WORKED_OFF_AT_LEAST;
        if left > 0 && !is_busy {
            return false;
        }
        is_any_busy |= is_busy;
    }
    is_any_busy
}

impl World {
    /// Returns the backlog of each queue. `ends` has the end offsets of the run's topics.
    pub(crate) fn backlogs(&self, ends: &BTreeMap<TopicIdPartition, Offset>) -> Vec<Backlog> {
        let Some(queues) = &self.context.config.queues else {
            return Vec::new();
        };
        let dead_letters = queues.dead_letters.iter().map(|queue| {
            let partition = dead_letter_partition();
            let end = self
                .leading_process(partition)
                .map_or(Offset::MAX, |leader| leader.log_end(partition));
            self.backlog(queue, &BTreeMap::from([(partition, end)]))
        });
        [self.backlog(&queues.work, ends)]
            .into_iter()
            .chain(dead_letters)
            .collect()
    }

    fn backlog(&self, queue: &QueueSpec, ends: &BTreeMap<TopicIdPartition, Offset>) -> Backlog {
        let coordinator = self.leading_process(queue.state_partition());
        let stored = coordinator.and_then(|process| process.queue_state(queue, &self.context));
        let mut firsts: BTreeMap<_, _> = ends.keys().map(|partition| (*partition, Offset::ZERO)).collect();
        let mut dead = Vec::new();
        // A partition's bounds come before its entries.
        for record in stored.unwrap_or_default() {
            let partition = record.place.partition;
            match record.change {
                Change::Bounds(Some(bounds)) if ends.get(&partition).is_some_and(|end| bounds.end < *end) => {
                    firsts.insert(partition, bounds.end);
                }
                Change::Bounds(_) => drop(firsts.remove(&partition)),
                Change::Open(last, Some(entry)) => {
                    if entry.state.dead.is_some() && queue.settings.dead_letter_topic.is_none() {
                        let offsets = (entry.first.0..=last.0).map(Offset);
                        dead.extend(offsets.map(|offset| Place { partition, offset }));
                    } else {
                        let first = firsts.entry(partition).or_insert(entry.first);
                        *first = entry.first.min(*first);
                    }
                }
                Change::Filters(_) | Change::Open(_, None) | Change::Finished(..) => {}
            }
        }
        let unfinished = firsts
            .into_iter()
            .map(|(partition, offset)| Place { partition, offset });
        Backlog {
            queue: queue.id(),
            dead,
            unfinished: unfinished.collect(),
            ends: ends.clone(),
        }
    }

    pub(crate) fn leading_process(&self, partition: TopicIdPartition) -> Option<&Process> {
        let leader = self.newest_image()?.partition(partition)?.leader?;
        self.hosts[Self::index_of(leader)].process.as_deref()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn backlog((first, end): (u64, u64)) -> Backlog {
        let (partition, offset) = (dead_letter_partition(), Offset(first));
        Backlog {
            queue: QueueId::from_slice(&[1; 16]).unwrap(),
            dead: Vec::new(),
            unfinished: vec![Place { partition, offset }],
            ends: BTreeMap::from([(partition, Offset(end))]),
        }
    }

    #[test]
    fn busy_queue_earns_no_time_for_a_stuck_one() {
        let before = [(0, 9000), (0, 5)].map(backlog);
        let earn = |work, letters| earn_more_time(&before, &[work, letters].map(backlog));
        assert!(earn((2000, 9000), (5, 8)), "only new dead letters wait");
        assert!(!earn((8000, 9000), (4, 8)), "an old dead letter waits");
        assert!(!earn((1999, 9000), (5, 8)), "the work is too slow");
    }
}
