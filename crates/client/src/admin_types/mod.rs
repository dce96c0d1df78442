//! Argument and result types of [`Admin`](crate::Admin).

pub(crate) mod exchanges;
pub(crate) mod queues;

use std::collections::BTreeMap;
use std::time::Duration;

use tidelog_api::v1::BrokerStanding;
use tidelog_types::{ClusterId, DirectoryId, TopicId, TopicPartition};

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

/// Changes to a topic's configs. Configs that are not named stay as they are.
///
/// ```
/// use tidelog_client::admin::ConfigChange;
///
/// let change = ConfigChange::default().set("min.insync.replicas", "2").remove("max.message.bytes");
/// ```
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ConfigChange {
    pub(crate) set: BTreeMap<String, String>,
    pub(crate) remove: Vec<String>,
    pub(crate) validate_only: bool,
}

impl ConfigChange {
    /// Sets a config, by Kafka's name.
    #[must_use]
    pub fn set(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.set.insert(name.into(), value.into());
        self
    }

    /// Sets a config back to its default.
    #[must_use]
    pub fn remove(mut self, name: impl Into<String>) -> Self {
        self.remove.push(name.into());
        self
    }

    /// Only checks whether the configs could be changed.
    #[must_use]
    pub fn validate_only(mut self, validate_only: bool) -> Self {
        self.validate_only = validate_only;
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

/// A broker's description of itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BrokerFigures {
    /// The id of the broker.
    pub broker_id: u32,
    /// The release version, with the source revision if known.
    pub version: String,
    /// The time since the broker started.
    pub uptime: Duration,
    /// The size of the filesystem that holds the broker's data, in bytes.
    pub disk_total_bytes: u64,
    /// The free space of the data filesystem, in bytes.
    pub disk_free_bytes: u64,
    /// The used space of the data filesystem, in bytes. Space that is neither used nor free may be
    /// reserved for the administrator.
    pub disk_used_bytes: u64,
    /// Problems that make the broker reject some operations even though it is ready. For example,
    /// it rejects writes while its disk is full.
    pub troubles: Vec<String>,
    /// Whether the broker is in contact with the metadata leader.
    pub standing: Option<BrokerStanding>,
    /// The newest feature level that the broker supports.
    pub feature_level: u32,
}

/// A broker's description of itself, for Tidelog's own tools. It is not part of the stable API,
/// because kinds of trouble will be added.
#[doc(hidden)]
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BrokerReport {
    /// The stable part of the description.
    pub figures: BrokerFigures,
    /// The troubles of `figures`, each with its kind.
    pub troubles: Vec<tidelog_types::Trouble>,
    /// Problems that concern single queues or users, and leave the broker healthy.
    pub warnings: Vec<tidelog_types::Trouble>,
    /// How far the replicas of each broker that is down are replaced, by that broker's id. Only
    /// the metadata leader reports this.
    pub replacements: BTreeMap<u32, tidelog_types::advice::Explanation>,
    /// The broker that is marked as sick, which may be another one, and its mark.
    pub sick_broker: Option<(u32, tidelog_types::sickness::Sickness)>,
    /// `None` in a cluster without a bucket.
    pub bucket: Option<tidelog_types::bucket::BucketReport>,
    /// The limits that callers share, by name. Empty if the broker is too old to report them.
    pub shared_limits: Vec<tidelog_types::LimitUse>,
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

/// The cluster as one broker sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterDescription {
    /// The id of the cluster; `None` until the cluster has formed.
    pub cluster_id: Option<ClusterId>,
    /// The id of the metadata leader; `None` while no leader is known.
    pub metadata_leader: Option<u32>,
    /// The metadata leader's term.
    pub metadata_term: u64,
    /// The index of the newest metadata log entry that the responding broker has.
    pub metadata_index: u64,
    /// The brokers, by id.
    pub brokers: Vec<BrokerDescription>,
    /// The number of partitions with fewer in-sync replicas than replicas.
    pub under_replicated: u32,
    /// The number of partitions with fewer in-sync replicas than min.insync.replicas.
    pub under_min_isr: u32,
    /// The number of partitions without a leader.
    pub offline: u32,
    /// The broker that responded, and whether its metadata is current; `None` if the broker is too
    /// old to report this.
    pub answered_by: Option<BrokerStanding>,
    /// Voters that have not registered yet.
    pub missing_voters: Vec<u32>,
    /// The cluster's feature level. Features of a newer level are refused with
    /// `UNSUPPORTED_VERSION`.
    pub feature_level: u32,
}

/// A partition that has no leader, or fewer in-sync replicas than `min.insync.replicas`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct UnavailablePartition {
    /// The name of its topic.
    pub topic: String,
    /// The index of the partition, from 0.
    pub partition: u32,
    /// False if it has a leader, and only refuses writes.
    pub offline: bool,
    /// The brokers with a replica.
    pub replicas: Vec<u32>,
}

/// A registered broker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BrokerDescription {
    /// The id of the broker.
    pub broker_id: u32,
    /// Whether the cluster is in contact with the broker.
    pub alive: bool,
    /// The address, `host:port`, at which this client can reach the broker. It belongs to the
    /// broker's listener with the same name as the listener that the client sent its request to.
    /// Empty if the broker has no listener of that name.
    pub address: String,
    /// The id of the broker's data directory; `None` if it is not known.
    pub directory_id: Option<DirectoryId>,
    /// The epoch of the broker's registration.
    pub broker_epoch: u64,
    /// True if the broker is a voter in the metadata quorum.
    pub voter: bool,
    /// The number of partitions that the broker leads.
    pub leaders: u32,
    /// The number of replicas that the broker holds.
    pub replicas: u32,
    /// True if the cluster has flagged the broker because its disk is far slower than those of the
    /// other brokers. A flagged broker leads only partitions that no other broker can lead.
    pub slow_disk: bool,
}

/// A list entry for a group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupListing {
    /// The id of the group.
    pub group_id: String,
    /// The group's state: Empty, Assigning, Reconciling or Stable.
    pub state: String,
    /// The number of members.
    pub members: u32,
}

/// The groups of a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupListings {
    /// The groups, sorted by id.
    pub groups: Vec<GroupListing>,
    /// The broker that supplied the list of brokers, and whether its metadata is current; `None` if
    /// that broker is too old to report this.
    pub answered_by: Option<BrokerStanding>,
}

/// The broker that coordinates a group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupCoordinator {
    /// The id of the broker.
    pub broker_id: u32,
    /// The address of the broker, `host:port`.
    pub address: String,
}

/// The full description of a group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupDescription {
    /// The id of the group.
    pub group_id: String,
    /// The group's state: Empty, Assigning, Reconciling or Stable.
    pub state: String,
    /// The name of the assignor, "uniform" or "range".
    pub assignor: String,
    /// Incremented with each new assignment of the group's partitions.
    pub group_epoch: u32,
    /// The members of the group.
    pub members: Vec<GroupMember>,
    /// Every offset that the group committed, and where its members began in other partitions.
    pub offsets: Vec<CommittedOffset>,
}

/// A group with all partitions of its topics.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct WholeGroup {
    /// Its members and offsets.
    pub description: GroupDescription,
    /// The partitions in which it has no offset. All their records count as lag.
    pub uncommitted: Vec<TopicPartition>,
}

impl From<GroupDescription> for WholeGroup {
    fn from(description: GroupDescription) -> Self {
        Self {
            description,
            uncommitted: Vec::new(),
        }
    }
}

/// A member of a group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupMember {
    /// The id of the member.
    pub member_id: String,
    /// The instance id, if it is a static member.
    pub instance_id: Option<String>,
    /// The client id of the member.
    pub client_id: String,
    /// The host from which the member is connected.
    pub client_host: String,
    /// The group epoch of the last assignment that the member has adopted.
    pub member_epoch: u32,
    /// The partitions that the member owns now.
    pub assigned: Vec<TopicPartition>,
    /// The member's target assignment.
    pub target: Vec<TopicPartition>,
    /// The topics that the member subscribed to by name.
    pub topics: Vec<String>,
    /// The topic pattern that the member subscribed to.
    pub topic_regex: Option<String>,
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
