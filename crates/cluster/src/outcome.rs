//! Results of metadata commands.

use std::collections::BTreeMap;

use tidelog_types::{
    BrokerEpoch, ClusterId, PartitionRegistration, ProducerId, Refusal, TopicId, TopicIdPartition, TopicName,
};

use crate::archives::commands::ArchivesOutcome;
use crate::image::MetadataIndex;
use crate::mirror::Mirror;
use crate::schemas::SchemaResult;

/// The result of a committed and applied command. Every broker computes the same result, whether
/// the command was accepted or refused.
///
/// `A` is the result type of an accepted command. A proposer can convert the generic
/// `CommandOutput` to the specific type for its command. See [`crate::proposal`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Outcome<A = CommandOutput> {
    /// The log index that the command was applied at.
    pub index: MetadataIndex,
    /// The command's result, or the reason why it was refused and changed nothing.
    pub result: Result<A, Refusal>,
}

/// The result of an accepted command. New variants may only be added at the end.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CommandOutput {
    /// The cluster's id: the proposed id, or the existing id if there was one.
    Cluster {
        cluster_id: ClusterId,
    },
    /// The cluster is at the requested feature level or higher.
    FeatureLevelRaised,
    /// The broker is registered, and fenced.
    BrokerRegistered {
        /// The broker's new epoch.
        epoch: BrokerEpoch,
    },
    /// The broker is fenced, or already was.
    BrokerFenced,
    /// The broker is unfenced, or already was.
    BrokerUnfenced,
    /// The broker has given up every leadership that another replica could take over.
    BrokerDrained {
        /// Number of partitions that the broker still leads because no other replica can.
        still_leading: u32,
    },
    /// The broker's disk is now marked as requested (slow or healthy), or already was.
    BrokerMarked,
    /// The topic exists.
    TopicCreated {
        topic_id: TopicId,
        /// Number of partitions.
        partitions: u32,
        /// Number of replicas per partition.
        replication_factor: u32,
    },
    /// The topic is deleted.
    TopicDeleted {
        /// Restore deadline in milliseconds since 1970, or `None` if the topic was purged.
        restorable_until_ms: Option<i64>,
    },
    /// The topic is restored.
    TopicRestored {
        name: TopicName,
    },
    /// Topics were purged.
    TopicsPurged {
        count: u32,
    },
    /// The purged list was trimmed.
    PurgedForgotten,
    /// The topic now has `partitions` partitions.
    PartitionsAdded {
        partitions: u32,
    },
    /// The topic has the requested configs.
    TopicConfigsAltered,
    /// The partition has the proposed ISR. If the proposing leader is draining, another replica has
    /// taken over the leadership.
    PartitionAltered {
        /// The partition's new state.
        registration: PartitionRegistration,
    },
    /// Each partition's new state or refusal, in the order of the command.
    PartitionsAltered(Vec<Result<PartitionRegistration, Refusal>>),
    /// A block of producer ids.
    ProducerIdsAllocated {
        /// First id of the block.
        first: ProducerId,
        count: u64,
    },
    /// Leaderships were moved back to the preferred leaders where possible.
    PreferredLeadersElected {
        /// Number of leaderships that moved.
        moved: u32,
    },
    /// All edits of the security metadata are applied.
    SecurityAltered,
    /// The queue is created, altered or deleted as requested.
    QueueChanged,
    /// The partitions move as requested, except for these.
    PartitionsMoved {
        refused: BTreeMap<TopicIdPartition, Refusal>,
    },
    /// The move rate is as requested.
    MoveRateSet,
    /// The mirror after the change.
    MirrorAltered(Box<Mirror>),
    ArchivesAltered(ArchivesOutcome),
    BucketChanged,
    /// A broker's deleted replicas are no longer listed.
    RemovedForgotten,
    /// The broker's retirement, removal or rack, or the voters, are as requested.
    BrokersChanged,
    /// The schema registry is as requested.
    SchemasAltered(SchemaResult),
    /// Each edit's result, in the order of the command.
    RoutingAltered(Vec<Result<(), Refusal>>),
}
