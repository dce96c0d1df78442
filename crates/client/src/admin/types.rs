//! The arguments and answers of [`Admin`](crate::Admin): plain values.

use std::collections::BTreeMap;
use std::time::Duration;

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
    /// Whether a topic is as this asks for.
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

    /// A topic of this name.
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

    /// How long to wait until every partition has a leader that serves; at most thirty seconds,
    /// which is the default.
    #[must_use]
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = Some(timeout);
        self
    }
}

/// Changes to a topic's configs. Configs that are not named stay as they are.
///
/// ```
/// use tidelog_client::ConfigChange;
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

/// How many partitions a topic shall have from now on. A number says it, too.
///
/// ```
/// use tidelog_client::NewPartitions;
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
    /// So many in all: more than the topic has.
    pub const fn increase_to(total: u32) -> Self {
        Self {
            total,
            force: false,
            validate_only: false,
        }
    }

    /// Adds them to a compacted topic, too: a key that goes to another partition from then on keeps
    /// its last record in the one before for ever.
    #[must_use]
    pub const fn force(mut self, force: bool) -> Self {
        self.force = force;
        self
    }

    /// Only checks whether the topic could have them.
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

/// A topic that was created, or could be after a mere check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CreatedTopic {
    /// The id of the topic; `None` after a mere check.
    pub topic_id: Option<TopicId>,
    /// How many partitions it has.
    pub partitions: u32,
    /// How many replicas each has.
    pub replication_factor: u32,
}

/// A topic that was deleted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeletedTopic {
    /// The id of the topic, by which it can be restored; `None` if the broker is too old to tell,
    /// or if it is gone for good and the answer got lost.
    pub topic_id: Option<TopicId>,
    /// Until when it can be restored, milliseconds since 1970; `None` if it is gone for good.
    pub restorable_until_ms: Option<i64>,
}

/// A deleted topic that can be restored, in a list.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeletedListing {
    /// The name that the topic had. Another topic may have it now.
    pub name: String,
    /// The id of the topic.
    pub topic_id: TopicId,
    /// How many partitions it has.
    pub partitions: u32,
    /// When it was deleted, milliseconds since 1970.
    pub deleted_ms: i64,
    /// Until when it can be restored, milliseconds since 1970.
    pub restorable_until_ms: i64,
}

/// A topic by its name, or by its id, which no other topic ever has.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TopicKey {
    /// The name of the topic, or the one that it had when it was deleted.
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

/// A topic in a list.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicListing {
    /// The name of the topic.
    pub name: String,
    /// The id of the topic.
    pub topic_id: TopicId,
    /// How many partitions it has.
    pub partitions: u32,
    /// How many replicas each has.
    pub replication_factor: u32,
    /// Whether it belongs to the cluster itself.
    pub internal: bool,
}

/// The topics of a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicListings {
    /// The topics, sorted by name.
    pub topics: Vec<TopicListing>,
    /// Whether the broker that answered is in contact with its cluster; `None` if it is too old to
    /// tell.
    pub answered_by: Option<BrokerStanding>,
}

/// A topic in full.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicDescription {
    /// The name of the topic.
    pub name: String,
    /// The id of the topic.
    pub topic_id: TopicId,
    /// Whether it belongs to the cluster itself.
    pub internal: bool,
    /// The configs that were set, by Kafka's names.
    pub configs: BTreeMap<String, String>,
    /// Every config as it is in force, by name; empty if the broker is too old to tell.
    pub effective_configs: Vec<TopicConfig>,
    /// The partitions, in order.
    pub partitions: Vec<PartitionDescription>,
    /// Whether the broker that answered is in contact with its cluster; `None` if it is too old to
    /// tell.
    pub answered_by: Option<BrokerStanding>,
}

/// A topic's config as it is in force.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicConfig {
    /// Kafka's name of the config.
    pub name: String,
    /// The value, as text.
    pub value: String,
    /// Where the value comes from.
    pub source: ConfigSource,
}

/// Where a config's value comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum ConfigSource {
    /// The config was set for the topic.
    Topic,
    /// The config was not set, so the brokers' default holds.
    Default,
}

/// Whether a broker is in contact with its cluster. Without contact its answers may be out of date.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BrokerStanding {
    /// The id of that broker.
    pub broker_id: u32,
    /// The time since the broker last had contact with the metadata leader; `None` if it never had,
    /// or knows no leader. For the metadata leader itself: with a majority of the voters.
    pub since_contact: Option<Duration>,
    /// Whether that is so long ago that the broker's answers may be out of date.
    pub stale: bool,
    /// Why the broker is not ready to serve; empty if it is.
    pub unready_reasons: Vec<String>,
}

/// A broker's description of itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BrokerFigures {
    /// The id of the broker.
    pub broker_id: u32,
    /// The release, with the revision of the sources if that is known.
    pub version: String,
    /// The time since the broker started.
    pub uptime: Duration,
    /// The size of the filesystem that holds the broker's data, bytes.
    pub disk_total_bytes: u64,
    /// The free space of that filesystem, bytes.
    pub disk_free_bytes: u64,
    /// What files take of that filesystem, bytes. The rest may be kept for the administrator.
    pub disk_used_bytes: u64,
    /// What the broker refuses although it is ready, and why: writes, where its disk is full.
    pub troubles: Vec<String>,
    /// Whether the broker is in contact with its cluster.
    pub standing: Option<BrokerStanding>,
    /// The newest feature level that the broker speaks.
    pub feature_level: u32,
}

/// A partition in full. Brokers are named by their ids.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartitionDescription {
    /// The index of the partition, from 0.
    pub partition: u32,
    /// The leader; `None` while there is none.
    pub leader: Option<u32>,
    /// The last leader, while there is none.
    pub last_known_leader: Option<u32>,
    /// Counts the leaderships of this partition.
    pub leader_epoch: u32,
    /// Counts changes of leader, replicas and ISR.
    pub partition_epoch: u32,
    /// The brokers with a replica, the preferred leader first.
    pub replicas: Vec<u32>,
    /// The in-sync replicas.
    pub isr: Vec<u32>,
    /// The eligible leader replicas: out of sync, but with everything that is committed.
    pub elr: Vec<u32>,
    /// The high watermark: records below this offset can be read. `None` if the leader could not be
    /// asked.
    pub high_watermark: Option<u64>,
    /// The first offset of the log; `None` if the leader could not be asked.
    pub log_start: Option<u64>,
    /// The size of the log on the leader, bytes: all batches as they are stored, including those
    /// that are not committed yet. Up to 256 KiB too high after the log start has moved. `None` if
    /// the leader could not be asked, or is too old to tell.
    pub size_bytes: Option<u64>,
}

/// The cluster as one broker sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterDescription {
    /// The id of the cluster; `None` while it has not formed.
    pub cluster_id: Option<ClusterId>,
    /// The broker that leads the metadata; `None` while none is known.
    pub metadata_leader: Option<u32>,
    /// The term of that leadership.
    pub metadata_term: u64,
    /// The newest metadata entry that the answering broker has.
    pub metadata_index: u64,
    /// The brokers, by id.
    pub brokers: Vec<BrokerDescription>,
    /// Partitions with fewer in-sync replicas than replicas.
    pub under_replicated: u32,
    /// Partitions with fewer in-sync replicas than min.insync.replicas.
    pub under_min_isr: u32,
    /// Partitions without a leader.
    pub offline: u32,
    /// Whether the broker that answered is in contact with its cluster; `None` if it is too old to
    /// tell.
    pub answered_by: Option<BrokerStanding>,
    /// Voters that have not registered yet.
    pub missing_voters: Vec<u32>,
    /// The feature level that the cluster is at: what a newer one brings is refused with
    /// `UNSUPPORTED_VERSION`.
    pub feature_level: u32,
}

/// A broker that is registered.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BrokerDescription {
    /// The id of the broker.
    pub broker_id: u32,
    /// Whether the cluster is in contact with the broker.
    pub alive: bool,
    /// The address for clients, `host:port`, at the listener with the same name as the one that was
    /// asked; empty if the broker has no such listener.
    pub address: String,
    /// The id of the broker's data directory; `None` if it is not known.
    pub directory_id: Option<DirectoryId>,
    /// The epoch of its registration.
    pub broker_epoch: u64,
    /// Whether the broker votes on metadata.
    pub voter: bool,
    /// The number of partitions that the broker leads.
    pub leaders: u32,
    /// The number of replicas that the broker holds.
    pub replicas: u32,
    /// Whether the broker is marked because its disk is far slower than the others': it leads
    /// nothing that another one can lead.
    pub slow_disk: bool,
}

/// A group in a list.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupListing {
    /// The id of the group.
    pub group_id: String,
    /// Empty, Assigning, Reconciling or Stable.
    pub state: String,
    /// How many members it has.
    pub members: u32,
}

/// The groups of a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupListings {
    /// The groups, sorted by id.
    pub groups: Vec<GroupListing>,
    /// Whether the broker that listed the brokers is in contact with its cluster; `None` if it is
    /// too old to tell.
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

/// A group in full.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupDescription {
    /// The id of the group.
    pub group_id: String,
    /// Empty, Assigning, Reconciling or Stable.
    pub state: String,
    /// The name of the assignor, "uniform" or "range".
    pub assignor: String,
    /// Counts the assignments of the group's partitions.
    pub group_epoch: u32,
    /// The members of the group.
    pub members: Vec<GroupMember>,
    /// Every offset that the group committed.
    pub offsets: Vec<CommittedOffset>,
}

/// A member of a group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupMember {
    /// The id of the member.
    pub member_id: String,
    /// The instance id, if it is a static member.
    pub instance_id: Option<String>,
    /// The id that the member's client gave itself.
    pub client_id: String,
    /// The host from which the member is connected.
    pub client_host: String,
    /// The group epoch of the last assignment that the member has taken over.
    pub member_epoch: u32,
    /// The partitions that the member owns now.
    pub assigned: Vec<TopicPartition>,
    /// The partitions that the member is to own.
    pub target: Vec<TopicPartition>,
    /// The topics that it subscribed to by name.
    pub topics: Vec<String>,
    /// The topics that it subscribed to by pattern.
    pub topic_regex: Option<String>,
}

/// An offset that a group committed: where it goes on reading.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CommittedOffset {
    /// The partition to which the offset belongs.
    pub partition: TopicPartition,
    /// The id of the topic when the offset was committed; `None` if the broker is too old to tell.
    pub topic_id: Option<TopicId>,
    /// The offset of the last processed record, plus one.
    pub offset: u64,
    /// Leader epoch of the last processed record, if it was told.
    pub leader_epoch: Option<u32>,
    /// The note that was committed with the offset.
    pub metadata: String,
    /// The time of the commit by the coordinator's clock, milliseconds since 1970.
    pub committed_ms: i64,
}
