//! Changes to the image: the records that [`crate::decide()`] produces and
//! [`crate::ClusterImage::replay`] applies.

use std::sync::Arc;

use tidelog_types::{ClusterId, PartitionRegistration, ProducerId, TopicId, TopicIdPartition, TopicName};

use crate::broker::BrokerImage;
use crate::configs::TopicConfigs;
use crate::ids::{Deletion, FeatureLevel, MetadataIndex};

/// A change to the image. Each change carries the complete new value, so the changes that build an
/// image from scratch also serve as its snapshot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    /// The cluster id was assigned.
    ClusterNamed(ClusterId),
    /// The feature level was raised above the first level.
    FeatureLevel(FeatureLevel),
    /// A broker was registered, fenced, unfenced or drained.
    Broker(Arc<BrokerImage>),
    /// A topic was created, and its partitions follow in order from 0. If the topic already exists,
    /// it was altered, deleted or restored.
    Topic {
        topic_id: TopicId,
        /// The topic's name. A deleted topic keeps its last name here.
        name: TopicName,
        configs: TopicConfigs,
        /// Set if the topic is deleted. Holds the deadline for restoring it.
        deletion: Option<Deletion>,
    },
    /// A topic was permanently deleted at the first feature level. It is not listed as purged, so a
    /// broker that is down keeps its records.
    TopicGone(TopicId),
    /// A topic was permanently deleted. It stays in the purged list until all brokers have removed
    /// its records.
    TopicPurged {
        topic_id: TopicId,
        /// Log index of the purge.
        at: MetadataIndex,
    },
    /// Topics purged up to this log index are dropped from the purged list.
    PurgedForgotten { through: MetadataIndex },
    /// A partition was created or changed.
    Partition {
        partition: TopicIdPartition,
        /// The partition's new state.
        registration: PartitionRegistration,
        /// True if the new leader may lack acknowledged records.
        unclean: bool,
    },
    /// All producer ids below this value are allocated.
    NextProducerId(ProducerId),
}
