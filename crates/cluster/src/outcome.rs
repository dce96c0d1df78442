//! Results of metadata commands.

use tidelog_types::{BrokerEpoch, ClusterId, PartitionRegistration, ProducerId, Refusal, TopicId, TopicName};

use crate::image::MetadataIndex;

/// The result of a committed and applied command. Every broker computes the same result, whether
/// accepted or refused.
///
/// A proposer that knows the kind of its command reads a typed `A` from it. See
/// [`crate::proposal`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Outcome<A = CommandOutput> {
    /// The log index that the command was applied at.
    pub index: MetadataIndex,
    /// The command's result, or the reason why it was refused and changed nothing.
    pub result: Result<A, Refusal>,
}

/// The result of an accepted command. Variants may only be appended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CommandOutput {
    /// The cluster's id: the proposed id, or the existing id if there was one.
    Cluster { cluster_id: ClusterId },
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
    /// The broker leads nothing that another replica could lead.
    BrokerDrained {
        /// Number of partitions that the broker still leads because no other replica can.
        still_leading: u32,
    },
    /// The broker's disk has the requested mark, or already had it.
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
    TopicRestored { name: TopicName },
    /// Topics were purged.
    TopicsPurged { count: u32 },
    /// The purged list was trimmed.
    PurgedForgotten,
    /// The topic now has `partitions` partitions.
    PartitionsAdded { partitions: u32 },
    /// The topic has the requested configs.
    TopicConfigsAltered,
    /// The partition has the proposed ISR. If its leader is draining, another replica leads from
    /// now on.
    PartitionAltered {
        /// The partition's new state.
        registration: PartitionRegistration,
    },
    /// A block of producer ids.
    ProducerIdsAllocated {
        /// First id of the block.
        first: ProducerId,
        count: u64,
    },
    /// Preferred leaders lead again where they can.
    PreferredLeadersElected {
        /// Number of leaderships that moved.
        moved: u32,
    },
}
