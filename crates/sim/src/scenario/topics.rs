//! Scenario actions of an operator on topics.

use tidelog_cluster::Command;
use tidelog_cluster::command::{DeleteTopic, RestoreTopic};
use tidelog_types::{BrokerId, TopicId};

use super::Cluster;

impl Cluster {
    /// Deletes the scenario's first topic so that it can still be restored, and waits until all
    /// running brokers have applied the deletion.
    #[track_caller]
    pub fn delete_topic(&mut self) {
        let topic = self.partition().topic_id;
        self.delete(topic, false);
        self.until(|now| now.is_known_by_all(|image| image.deleted_topic(topic).is_some()));
    }

    /// Restores the topic, and waits until it has a leader again.
    #[track_caller]
    pub fn restore_topic(&mut self) {
        let (topic_id, name) = (self.partition().topic_id, None);
        self.submit_command(Command::RestoreTopic(RestoreTopic { topic_id, name }));
        let partition = self.partition();
        self.until(|now| {
            now.is_known_by_all(|image| {
                let registration = image.partition(partition);
                registration.is_some_and(|known| known.leader.is_some())
            })
        });
    }

    /// Returns the scenario's last topic.
    ///
    /// # Panics
    /// If there is none.
    pub fn last_topic(&self) -> TopicId {
        let topics = &self.world.context.config.topics;
        topics.last().expect("a story has a topic").id
    }

    /// Purges the last topic immediately, and removes it from the scenario.
    ///
    /// # Panics
    /// If it is the only topic.
    #[track_caller]
    pub fn purge_last_topic(&mut self) {
        let topics = &mut self.world.context.config.topics;
        assert!(topics.len() > 1, "a story needs a topic");
        let topic = topics.pop().expect("there is one").id;
        self.delete(topic, true);
        self.until(|now| {
            let image = now.world.newest_image();
            image.is_some_and(|image| image.topic(topic).is_none())
        });
    }

    /// Returns all broker ids in order.
    pub fn brokers(&self) -> Vec<BrokerId> {
        self.world.context.config.broker_ids().collect()
    }

    /// True if a broker has any data of the topic on its disk.
    pub fn holds(&self, broker: BrokerId, topic: TopicId) -> bool {
        let host = self.host(broker);
        match (&host.process, &host.disks) {
            (Some(process), _) => process.holds(topic),
            (None, Some(disks)) => disks.records.partitions().any(|id| id.topic_id == topic),
            (None, None) => false,
        }
    }

    /// True if the metadata still lists purged topics.
    pub fn lists_purged_topics(&self) -> bool {
        let image = self.world.newest_image();
        image.is_some_and(|image| !image.purged().is_empty())
    }

    /// Requests the deletion of the scenario's first topic, without waiting for the outcome. The
    /// topic can still be restored afterwards.
    #[track_caller]
    pub fn request_topic_deletion(&mut self) {
        let topic = self.partition().topic_id;
        self.delete(topic, false);
    }

    #[track_caller]
    fn delete(&mut self, topic_id: TopicId, at_once: bool) {
        let now_ms = self.world.context.wall_ms();
        self.submit_command(Command::DeleteTopic(DeleteTopic {
            topic_id,
            now_ms,
            at_once,
        }));
    }

    #[track_caller]
    pub(super) fn submit_command(&mut self, command: Command) {
        self.until(|now| !now.has_no_metadata_leader());
        let leader = self.metadata_leader();
        self.with(leader, |process, context| {
            process.propose_as_operator(command, context);
        });
    }

    /// True if the condition holds for the image of every running broker.
    pub(super) fn is_known_by_all(&self, condition: impl Fn(&tidelog_cluster::ClusterImage) -> bool) -> bool {
        let mut processes = self.world.hosts.iter().filter_map(|host| host.process.as_deref());
        processes.all(|process| condition(&process.applied().image))
    }
}
