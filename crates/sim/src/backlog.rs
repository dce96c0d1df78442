//! The records that a run's queues have left, according to their coordinators.

use std::collections::BTreeMap;

use tidelog_history::event::Place;
use tidelog_share::record::Change;
use tidelog_types::{Offset, QueueId, TopicIdPartition};

use crate::broker::Process;
use crate::config::queues::{QueueSpec, dead_letter_partition};
use crate::world::World;

/// The unfinished records of one queue.
pub(crate) struct Backlog {
    pub(crate) queue: QueueId,
    /// The dead records that may stay in the queue.
    pub(crate) dead: Vec<Place>,
    /// The first other record of each partition, scanned or not.
    pub(crate) unfinished: Vec<Place>,
}

impl Backlog {
    /// Returns the number of offsets from each partition's first unfinished record to its end.
    pub(crate) fn length(&self, ends: &BTreeMap<TopicIdPartition, Offset>) -> u64 {
        let behind = |first: &Place| Some(ends.get(&first.partition)?.0.saturating_sub(first.offset.0));
        self.unfinished.iter().filter_map(behind).sum()
    }
}

impl World {
    /// Returns the backlog of each queue. `ends` has the end offsets of the run's topics.
    pub(crate) fn backlogs(&self, ends: &BTreeMap<TopicIdPartition, Offset>) -> Vec<Backlog> {
        let Some(queues) = &self.context.config.queues else {
            return Vec::new();
        };
        let dead_letters = queues.dead_letters.iter().map(|queue| {
            let partition = dead_letter_partition();
            let log = self
                .leading_process(partition)
                .map(|leader| leader.log(partition));
            let end = log.map_or(Offset::MAX, |log| {
                log.last().map_or(Offset::ZERO, |last| last.end_offset())
            });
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
        }
    }

    fn leading_process(&self, partition: TopicIdPartition) -> Option<&Process> {
        let leader = self.newest_image()?.partition(partition)?.leader?;
        self.hosts[Self::index_of(leader)].process.as_ref()
    }
}
