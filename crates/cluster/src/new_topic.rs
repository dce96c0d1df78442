//! The request for a topic, which two commands carry.

use std::collections::BTreeMap;

use tidelog_types::{BrokerId, TopicId, TopicName, UserName};

/// See [`Command::CreateTopic`](crate::Command::CreateTopic).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CreateTopic {
    pub name: TopicName,
    /// Chosen at random by the proposer.
    pub topic_id: TopicId,
    /// Number of partitions, or `None` for the cluster default.
    pub partitions: Option<u32>,
    /// Number of replicas per partition. `None` means 3, or the number of brokers if that is less.
    pub replication_factor: Option<u32>,
    /// Kafka's topic configs, as the user gave them.
    pub configs: BTreeMap<String, String>,
    /// Start position of replica placement among the brokers. The proposer picks a random number,
    /// so that topics spread evenly.
    pub placement_start: u64,
    /// Each partition's replicas, if they are placed by hand. `partitions` and `replication_factor`
    /// must then be `None`.
    pub replicas: Vec<Vec<BrokerId>>,
    /// True if the cluster creates the topic for its own use. Must be true for an internal topic
    /// name, and false for any other name.
    pub internal: bool,
    /// The caller. It is stored from feature level 5 on.
    pub creator: Option<UserName>,
}
