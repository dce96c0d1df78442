//! Changes to the image: the records that [`crate::decide()`] produces and
//! [`crate::ClusterImage::replay`] applies.

use std::collections::BTreeSet;
use std::sync::Arc;

use tidelog_types::archive::Archive;
use tidelog_types::{
    BrokerId, ClusterId, DirectoryId, LeaderEpoch, PartitionRegistration, ProducerId, QueueId, TopicId,
    TopicIdPartition, TopicName, UserName,
};

use crate::broker::BrokerImage;
use crate::bucket::state::BucketImage;
use crate::configs::TopicConfigs;
use crate::ids::{Deletion, FeatureLevel, MetadataIndex};
use crate::lineage::Lineage;
use crate::mirror::Mirrors;
use crate::queue::QueueImage;
use crate::routing;
use crate::schemas::SchemaChange;
use crate::security::{Entry, Key};

/// A change to the cluster image. Each change carries the complete new value, so a snapshot is just
/// the list of changes that rebuilds the image from scratch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    /// The cluster id was assigned.
    ClusterNamed(ClusterId),
    /// The cluster's feature level was raised to this value, which is above level 1.
    FeatureLevel(FeatureLevel),
    /// A broker was registered, fenced, unfenced or drained.
    Broker(Arc<BrokerImage>),
    /// A topic was created or, if it already exists, altered, deleted or restored. A new topic is
    /// followed by one `Partition` change for each of its partitions, in order from 0.
    Topic {
        topic_id: TopicId,
        /// The topic's name. A deleted topic keeps its last name here.
        name: TopicName,
        configs: TopicConfigs,
        /// Set if the topic is deleted. Holds the deadline for restoring it.
        deletion: Option<Deletion>,
        creator: Option<UserName>,
    },
    /// A topic was permanently deleted while the cluster was at feature level 1. The topic is not
    /// added to the purged list, so a broker that is down at that moment keeps the topic's records.
    TopicGone(TopicId),
    /// A topic was permanently deleted. It stays in the purged list until all brokers have removed
    /// its records.
    TopicPurged {
        topic_id: TopicId,
        /// Log index of the purge.
        at: MetadataIndex,
        /// The topic's last `erase.on.delete`, which a broker may not have seen.
        erases: bool,
    },
    /// Topics purged up to this log index are dropped from the purged list.
    PurgedForgotten {
        through: MetadataIndex,
    },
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
    /// New topics begin in this leader epoch, which is above those of the purged topics.
    FirstEpoch(LeaderEpoch),
    /// A user, token, rule, quota or revoked certificate was added or replaced.
    SecuritySet(Entry),
    /// A user, token, rule, quota or revoked certificate was removed.
    SecurityRemoved(Key),
    /// A queue was created or altered.
    Queue(Arc<QueueImage>),
    QueueDeleted(QueueId),
    /// The move rate was set, or reset to its default.
    MoveRate(Option<u64>),
    Mirrors(Mirrors),
    /// Sets or removes a partition's archive.
    Archive {
        partition: TopicIdPartition,
        archive: Option<Archive>,
    },
    Bucket(Arc<BucketImage>),
    /// A broker left for good, and this directory is refused. A later `Broker` change with its id
    /// is a new broker, so stored images have the removals first.
    BrokerRemoved {
        broker: BrokerId,
        directory: DirectoryId,
    },
    /// These brokers shall vote on the metadata.
    Voters(BTreeSet<BrokerId>),
    /// A recovery began, or a survivor reported its logs.
    Lineage(Lineage),
    Schemas(SchemaChange),
    /// An entry of the routing was added or replaced.
    RoutingSet(routing::Entry, routing::Stamp),
    RoutingRemoved(routing::Key),
}
