//! Operator actions during the fault phase: topic changes and broker upgrades.

use tidelog_cluster::command::{AddPartitions, DeleteTopic};
use tidelog_cluster::{Command, FeatureLevel};

use crate::world::World;

/// Maximum number of partitions that a topic can grow to.
const MAX_PARTITIONS: u32 = 4;

impl World {
    /// Changes a topic's min.insync.replicas. It stays at 2 or more in runs that may lose a disk.
    pub(super) fn alter(&mut self) -> bool {
        let config = &self.context.config;
        let topic = self.context.random.below(config.topics.len() as u64) as usize;
        let topic = &config.topics[topic];
        let min = if config.survives_disk_loss { 2 } else { 1 };
        let max = u64::from(topic.replication_factor);
        let (id, replicas) = (topic.id, self.context.random.between(min.min(max), max) as u32);
        let Some(broker) = self.some_broker() else {
            return false;
        };
        if let Some(process) = &mut self.hosts[Self::index_of(broker)].process {
            process.alter_min_insync(id, replicas, &mut self.context);
        }
        true
    }

    /// Deletes a topic. The simulated operator restores it later.
    pub(super) fn delete_topic(&mut self) -> bool {
        if !self.has_topics() || !self.is_of_newest_level() {
            return false;
        }
        let topics = self.context.config.topics.iter();
        let topics: Vec<_> = topics.map(|topic| topic.id).collect();
        let Some(topic_id) = self.context.random.pick(&topics) else {
            return false;
        };
        let now_ms = self.context.wall_ms();
        self.submit_command(Command::DeleteTopic(DeleteTopic {
            topic_id,
            now_ms,
            at_once: false,
        }))
    }

    /// Adds one partition to a topic.
    pub(super) fn add_partition(&mut self) -> bool {
        let topics = self.context.config.topics.iter();
        let growing = topics.filter(|topic| topic.partitions < MAX_PARTITIONS);
        let growing: Vec<_> = growing.map(|topic| (topic.id, topic.partitions)).collect();
        let Some((topic_id, expected)) = self.context.random.pick(&growing) else {
            return false;
        };
        if !self.is_of_newest_level() {
            return false;
        }
        let now_ms = self.context.wall_ms();
        self.submit_command(Command::AddPartitions(AddPartitions {
            replicas: Vec::new(),
            topic_id,
            expected,
            total: expected + 1,
            now_ms,
        }))
    }

    /// Updates the clients' view of the topics' partition counts.
    pub(super) fn note_partitions(&mut self) {
        let Some(image) = self.newest_image() else { return };
        for known in &mut self.context.config.topics {
            let topic = image.topic(known.id).or_else(|| image.deleted_topic(known.id));
            let count = topic.map_or(0, |topic| topic.partitions.len());
            known.partitions = known.partitions.max(count as u32);
        }
    }

    /// Restarts a broker with the newest binary.
    pub(super) fn upgrade(&mut self) -> bool {
        let old = self
            .hosts
            .iter()
            .filter(|host| host.supported_level < FeatureLevel::NEWEST);
        let old: Vec<_> = old.map(|host| host.broker).collect();
        let Some(broker) = self.context.random.pick(&old) else {
            return false;
        };
        let index = Self::index_of(broker);
        self.crash(index);
        self.hosts[index].supported_level = FeatureLevel::NEWEST;
        self.restart_later(broker, 50, 1500);
        true
    }

    fn is_of_newest_level(&self) -> bool {
        let image = self.newest_image();
        image.is_some_and(|image| image.feature_level == FeatureLevel::NEWEST)
    }

    /// Submits an operator's command to the metadata leader, if there is one.
    pub(super) fn submit_command(&mut self, command: Command) -> bool {
        let leader = self.metadata_leader();
        let process = leader.and_then(|leader| self.hosts[Self::index_of(leader)].process.as_deref_mut());
        process
            .map(|process| process.propose_as_operator(command, &mut self.context))
            .is_some()
    }
}
