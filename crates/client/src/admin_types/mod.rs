//! Argument and result types of [`Admin`](crate::Admin).

pub(crate) mod exchanges;
pub(crate) mod queues;

use std::collections::BTreeMap;
use std::time::Duration;

use tidelog_api::v1::{BrokerStanding, GroupSummary};
use tidelog_types::{TopicId, TopicPartition};

/// A topic to create. Settings that are left out get the brokers' defaults.
///
/// ```
/// use tidelog_client::NewTopic;
///
/// let topic = NewTopic::new("orders").partitions(6).replication_factor(3).config("max.message.bytes", "4194304");
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewTopic {
    pub(crate) name: String,
    pub(crate) partitions: u32,
    pub(crate) replication_factor: u32,
    pub(crate) configs: BTreeMap<String, String>,
    pub(crate) validate_only: bool,
    pub(crate) timeout: Option<Duration>,
}

impl NewTopic {
    /// Returns true if `topic` matches these settings.
    pub(crate) fn is_met_by(&self, topic: &TopicDescription) -> bool {
        let partitions = topic.partitions.len() as u32;
        let replicas = topic
            .partitions
            .first()
            .map_or(0, |first| first.replicas.len() as u32);
        let is = |asked: u32, there: u32| asked == 0 || asked == there;
        let has = |(name, value): (&String, &String)| topic.configs.get(name) == Some(value);
        !self.validate_only
            && is(self.partitions, partitions)
            && is(self.replication_factor, replicas)
            && self.configs.iter().all(has)
    }

    /// Creates the settings for a topic named `name`.
    pub fn new(name: impl Into<String>) -> Self {
        Self {
            name: name.into(),
            partitions: 0,
            replication_factor: 0,
            configs: BTreeMap::new(),
            validate_only: false,
            timeout: None,
        }
    }

    /// Sets the number of partitions, at least one.
    #[must_use]
    pub fn partitions(mut self, partitions: u32) -> Self {
        self.partitions = partitions;
        self
    }

    /// Sets the number of replicas of each partition, at least one.
    #[must_use]
    pub fn replication_factor(mut self, replicas: u32) -> Self {
        self.replication_factor = replicas;
        self
    }

    /// Adds a config, by Kafka's name.
    #[must_use]
    pub fn config(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.configs.insert(name.into(), value.into());
        self
    }

    /// Only checks whether the topic could be created.
    #[must_use]
    pub fn validate_only(mut self, validate_only: bool) -> Self {
        self.validate_only = validate_only;
        self
    }

    /// Sets how long to wait until every partition has a serving leader. The default and the
    /// maximum are thirty seconds.
    #[must_use]
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = Some(crate::duration::bounded(timeout));
        self
    }
}

/// The new total number of partitions of a topic. Can be converted from a `u32`.
///
/// ```
/// use tidelog_client::admin::NewPartitions;
///
/// assert_eq!(NewPartitions::from(12), NewPartitions::increase_to(12));
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NewPartitions {
    pub(crate) total: u32,
    pub(crate) force: bool,
    pub(crate) validate_only: bool,
}

impl NewPartitions {
    /// Increases the partition count to `total`, which must exceed the current count.
    pub const fn increase_to(total: u32) -> Self {
        Self {
            total,
            force: false,
            validate_only: false,
        }
    }

    /// Allows adding partitions to a compacted topic. If a key then maps to a different partition,
    /// its last record stays in the old partition forever. A topic with message ids, or with a
    /// queue that has order per key, needs this too.
    #[must_use]
    pub const fn force(mut self, force: bool) -> Self {
        self.force = force;
        self
    }

    /// Only checks whether the partitions could be added.
    #[must_use]
    pub const fn validate_only(mut self, validate_only: bool) -> Self {
        self.validate_only = validate_only;
        self
    }
}

impl From<u32> for NewPartitions {
    fn from(total: u32) -> Self {
        Self::increase_to(total)
    }
}

/// A topic that was created, or that could be created if the call only validated it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CreatedTopic {
    /// The id of the topic; `None` if the call only validated it.
    pub topic_id: Option<TopicId>,
    /// The number of partitions.
    pub partitions: u32,
    /// The number of replicas of each partition.
    pub replication_factor: u32,
}

/// A topic that was deleted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeletedTopic {
    /// The id of the topic, by which it can be restored. `None` if the broker is too old to report
    /// it, or if the topic was deleted permanently and the response was lost.
    pub topic_id: Option<TopicId>,
    /// The deadline for restoring the topic, in milliseconds since 1970; `None` if it was deleted
    /// permanently.
    pub restorable_until_ms: Option<i64>,
}

/// A list entry for a deleted topic that can be restored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeletedListing {
    /// The name that the topic had. Another topic may have it now.
    pub name: String,
    /// The id of the topic.
    pub topic_id: TopicId,
    /// The number of partitions.
    pub partitions: u32,
    /// The time of deletion, in milliseconds since 1970.
    pub deleted_ms: i64,
    /// The deadline for restoring the topic, in milliseconds since 1970.
    pub restorable_until_ms: i64,
}

/// Identifies a topic by name or by id. Ids are never reused.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TopicKey {
    /// The name of the topic. For a deleted topic, its name at the time of deletion.
    Name(String),
    /// The id of the topic.
    Id(TopicId),
}

impl From<&str> for TopicKey {
    fn from(name: &str) -> Self {
        Self::Name(name.to_owned())
    }
}

impl From<TopicId> for TopicKey {
    fn from(id: TopicId) -> Self {
        Self::Id(id)
    }
}

/// A list entry for a topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicListing {
    /// The name of the topic.
    pub name: String,
    /// The id of the topic.
    pub topic_id: TopicId,
    /// The number of partitions.
    pub partitions: u32,
    /// The number of replicas of each partition.
    pub replication_factor: u32,
    /// True for the cluster's internal topics.
    pub internal: bool,
}

/// The topics of a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicListings {
    /// The topics, sorted by name.
    pub topics: Vec<TopicListing>,
    /// The broker that responded, and whether its metadata is current; `None` if the broker is too
    /// old to report this.
    pub answered_by: Option<BrokerStanding>,
}

/// The full description of a topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicDescription {
    /// The name of the topic.
    pub name: String,
    /// The id of the topic.
    pub topic_id: TopicId,
    /// True for the cluster's internal topics.
    pub internal: bool,
    /// The explicitly set configs, by their Kafka names.
    pub configs: BTreeMap<String, String>,
    /// The effective value of every config, sorted by name; empty if the broker is too old to
    /// report them, or if the caller lacks the right describe-configs.
    pub effective_configs: Vec<TopicConfig>,
    /// The partitions, in order.
    pub partitions: Vec<PartitionDescription>,
    /// The broker that responded, and whether its metadata is current; `None` if the broker is too
    /// old to report this.
    pub answered_by: Option<BrokerStanding>,
}

/// The effective value of a topic config.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicConfig {
    /// Kafka's name of the config.
    pub name: String,
    /// The value, as text.
    pub value: String,
    /// The source of the value.
    pub source: ConfigSource,
}

/// The source of a config's value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum ConfigSource {
    /// The config was set for the topic.
    Topic,
    /// The config was not set, so the brokers' default applies.
    Default,
}

/// The full description of a partition. Brokers are identified by their ids.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartitionDescription {
    /// The index of the partition, from 0.
    pub partition: u32,
    /// The leader; `None` while there is none.
    pub leader: Option<u32>,
    /// The previous leader, if there is no leader now.
    pub last_known_leader: Option<u32>,
    /// Incremented with each new leadership of this partition.
    pub leader_epoch: u32,
    /// Incremented with each change of leader, replicas or ISR.
    pub partition_epoch: u32,
    /// The brokers with a replica, the preferred leader first.
    pub replicas: Vec<u32>,
    /// The in-sync replicas.
    pub isr: Vec<u32>,
    /// The eligible leader replicas: they are not in the ISR, but have all committed records.
    pub elr: Vec<u32>,
    /// The high watermark: records below this offset can be read. `None` if the leader could not be
    /// reached.
    pub high_watermark: Option<u64>,
    /// The first offset of the log; `None` if the leader could not be reached.
    pub log_start: Option<u64>,
    /// The size of the leader's log in bytes: all batches as stored, including uncommitted ones.
    /// May be up to 256 KiB too high after the log start has moved. `None` if the leader could not
    /// be reached or is too old to report it. Records that only the bucket has count too.
    pub size_bytes: Option<u64>,
}

/// The groups of a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupListings {
    /// The groups, sorted by id.
    pub groups: Vec<GroupSummary>,
    /// The broker that supplied the list of brokers, and whether its metadata is current; `None` if
    /// that broker is too old to report this.
    pub answered_by: Option<BrokerStanding>,
}

/// A group's committed offset, at which the group resumes reading.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CommittedOffset {
    /// The partition to which the offset belongs.
    pub partition: TopicPartition,
    /// The id of the topic when the offset was committed; `None` if the broker is too old to report
    /// it.
    pub topic_id: Option<TopicId>,
    /// The offset of the last processed record, plus one.
    pub offset: u64,
    /// The leader epoch of the last processed record, if the commit included it.
    pub leader_epoch: Option<u32>,
    /// The metadata string that was committed with the offset.
    pub metadata: String,
    /// The time of the commit by the coordinator's clock, in milliseconds since 1970.
    pub committed_ms: i64,
}
