//! Faults that are aimed at queues.

use std::collections::BTreeMap;

use tidelog_cluster::Command;
use tidelog_cluster::command::{AlterQueue, DeleteTopic};
use tidelog_cluster::queue::configs::MAX_LOCKS;
use tidelog_types::BrokerId;

use super::FaultStep;
use crate::config::queues::dead_letter_partition;
use crate::context::SimEvent;
use crate::world::World;

impl World {
    /// Returns the coordinator of the queue that reads the run's topics.
    pub(super) fn queue_coordinator(&self) -> Option<BrokerId> {
        let partition = self.context.config.queues().work.state_partition();
        self.newest_image()?.partition(partition)?.leader
    }

    /// Lets a leader write records that queues scan and no follower gets, and then crashes it.
    pub(super) fn lose_tail(&mut self) -> bool {
        let partitions = self.context.config.partitions();
        let partition = self.context.random.pick(&partitions);
        let leader = partition.and_then(|id| self.newest_image()?.partition(id)?.leader);
        let process = leader.and_then(|leader| self.hosts[Self::index_of(leader)].process.as_deref_mut());
        let Some((leader, process)) = leader.zip(process) else {
            return false;
        };
        process.withholds_records = true;
        let after = self.context.random.millis(200, 1200);
        self.context
            .later(after, SimEvent::FaultStep(FaultStep::Crash(leader)));
        true
    }

    /// Changes a config of the queue, which makes its coordinator replace the running scans.
    pub(super) fn alter_queue(&mut self) -> bool {
        let max_locks = self.context.random.between(10, 200).to_string();
        self.submit_command(Command::AlterQueue(AlterQueue {
            queue_id: self.context.config.queues().work.id(),
            set: BTreeMap::from([(MAX_LOCKS.to_owned(), max_locks)]),
            remove: Vec::new(),
            add_topics: Vec::new(),
            remove_topics: Vec::new(),
            checked_topics: Vec::new(),
            extras: tidelog_cluster::command::ExtrasChange::default(),
        }))
    }

    /// Deletes the dead-letter topic. The simulated operator restores it later.
    pub(super) fn delete_dead_letter_topic(&mut self) -> bool {
        let deletion = DeleteTopic {
            topic_id: dead_letter_partition().topic_id,
            now_ms: self.context.wall_ms(),
            at_once: false,
        };
        self.context.config.queues().dead_letters.is_some()
            && self.has_topics()
            && self.submit_command(Command::DeleteTopic(deletion))
    }
}
