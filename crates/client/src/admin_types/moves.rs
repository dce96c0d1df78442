//! Moves of partitions to other brokers.

use super::BrokerStanding;

/// A change of one partition's replicas, for
/// [`Admin::move_partitions`](crate::Admin::move_partitions).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartitionMove {
    pub(crate) topic: String,
    pub(crate) partition: u32,
    pub(crate) replicas: Option<Vec<u32>>,
}

impl PartitionMove {
    /// Moves a partition to these brokers, the preferred leader first. Their number becomes its
    /// replication factor.
    pub fn to(topic: impl Into<String>, partition: u32, replicas: impl Into<Vec<u32>>) -> Self {
        Self {
            replicas: Some(replicas.into()),
            ..Self::cancel(topic, partition)
        }
    }

    /// Returns a moving partition to the brokers that it had.
    pub fn cancel(topic: impl Into<String>, partition: u32) -> Self {
        Self {
            topic: topic.into(),
            partition,
            replicas: None,
        }
    }
}

/// One broker's view of where partitions are.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct BrokerPlacements {
    /// The broker, and whether its metadata is current.
    pub answered_by: Option<BrokerStanding>,
    /// The position of its metadata. Of several views, the highest is the newest.
    pub metadata_index: u64,
    /// How fast each broker may copy partitions.
    pub bytes_per_second: u64,
    /// The partitions, by topic name and index.
    pub placements: Vec<Placement>,
    /// All brokers, by id.
    pub brokers: Vec<BrokerRole>,
    /// The bytes that a plan may give this broker: its free disk space less twice its reserve.
    pub room_bytes: u64,
}

/// A broker's place in the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct BrokerRole {
    /// The id of the broker.
    pub broker_id: u32,
    /// True if the broker serves, and is not shutting down.
    pub alive: bool,
    /// Its `broker.rack`.
    pub rack: Option<String>,
    /// True if it votes on the metadata.
    pub votes: bool,
    /// Differs from `votes` while the voters change.
    pub shall_vote: bool,
    /// Set while the broker is retiring.
    pub retirement: Option<Retirement>,
}

/// The reason why a retiring broker is still in the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct Retirement {
    /// Completes a sentence whose subject is the broker, such as "waits for 3 replicas to move".
    pub reason: String,
    /// True if that stays until an operator acts.
    pub needs_operator: bool,
}

/// Where a partition is, and where it moves. Brokers are identified by their ids.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct Placement {
    /// The name of the topic.
    pub topic: String,
    /// The index of the partition, from 0.
    pub partition: u32,
    /// True if the topic belongs to the cluster itself.
    pub internal: bool,
    /// The leader; `None` while there is none.
    pub leader: Option<u32>,
    /// The in-sync replicas.
    pub isr: Vec<u32>,
    /// The replicas before a running move.
    pub from: Vec<u32>,
    /// The replicas after it, the preferred leader first. Without a move they equal `from`.
    pub to: Vec<u32>,
    /// True until the move has ended.
    pub moving: bool,
    /// The size of the answering broker's replica in bytes, if it has one.
    pub size_bytes: Option<u64>,
    /// The part of that size that a new replica would copy, if the bucket spares it the rest.
    pub tail_bytes: Option<u64>,
    /// Set if a move copies the partition to the answering broker.
    pub copy: Option<CopyState>,
}

/// The state of a replica that a move copies.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum CopyState {
    /// The broker fetches it, as far as the rate allows.
    Copying,
    /// The broker copies other partitions first.
    Queued,
    /// The broker's disk has no room for it.
    DiskFull,
}
