//! The commands that the metadata log carries.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tidelog_types::sickness::Sickness;
use tidelog_types::{
    BrokerId, ClusterId, DirectoryId, GroupId, LeaderEpoch, PartitionEpoch, QueueId, TopicId,
    TopicIdPartition, TopicName,
};

use crate::archives::commands::AlterArchives;
use crate::broker::DiskPace;
use crate::bucket::commands::BucketCommand;
use crate::ids::{BrokerIncarnation, FeatureLevel, Listener, MetadataIndex};
use crate::lineage::LogReport;
use crate::mirror::Report;
pub use crate::new_topic::CreateTopic;
use crate::queue::{EndStep, MoveTask, QueueOwner};
use crate::routing::{AlterRouting, QueueDeclaration};
use crate::schemas::SchemaEdit;
use crate::security::Edit;

/// A proposed change of cluster metadata, validated when it is applied.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Command {
    /// Assigns a new cluster its id. If the cluster already has an id, returns that id.
    InitCluster(InitCluster),
    /// Raises the cluster's feature level ([`crate::level`]). Does nothing if the cluster is
    /// already at or above this level.
    RaiseFeatureLevel(FeatureLevel),
    /// Registers a broker that started or lost its session. It gets a new epoch and starts fenced.
    RegisterBroker(RegisterBroker),
    /// Fences a dead or silent broker. It loses its leaderships and leaves every ISR.
    FenceBroker(BrokerIncarnation),
    /// Unfences a registered broker that has caught up with the metadata, so that it can serve.
    UnfenceBroker(BrokerIncarnation),
    /// Drains a broker that is about to stop. For every partition where another replica can take
    /// over, the broker gives up the leadership and leaves the ISR (R11).
    DrainBroker(BrokerIncarnation),
    /// Marks a broker's disk as slow, or as healthy again.
    MarkBroker(MarkBroker),
    /// Sets or ends the mark of a sick broker ([`crate::sick`]).
    MarkSick(MarkSick),
    /// Notes how far a broker's data directory has come (R40).
    ReportWrites(ReportWrites),
    /// Creates a new topic.
    CreateTopic(CreateTopic),
    /// Deletes a topic. Its name is free at once; its records are kept until it is purged.
    DeleteTopic(DeleteTopic),
    /// Restores a deleted topic with all its data.
    RestoreTopic(RestoreTopic),
    /// Purges deleted topics whose restore deadline has passed. Brokers then remove their records.
    PurgeTopics(PurgeTopics),
    /// Trims the purged list up to this log index, once every broker has removed those topics.
    ForgetPurged {
        through: MetadataIndex,
    },
    /// Adds partitions to a topic.
    AddPartitions(AddPartitions),
    /// Changes a topic's configs and applies their effects on its partitions.
    AlterTopicConfigs(AlterTopicConfigs),
    /// A leader changes the ISR of its partition (R7, KIP-497, KIP-903).
    AlterPartition(AlterPartition),
    /// A leader changes several ISRs. Each change is accepted or refused by itself.
    AlterPartitions(Vec<AlterPartition>),
    /// Reserves a block of producer ids for a broker to hand out.
    AllocateProducerIds(BrokerIncarnation),
    /// Moves each partition's leadership back to its preferred leader (the first of `replicas`), if
    /// that replica is in sync and alive.
    ElectPreferredLeaders,
    /// Like [`Self::ElectPreferredLeaders`], for these partitions only. Unknown ones are skipped.
    ElectLeadersOf(BTreeSet<TopicIdPartition>),
    /// Changes users, tokens, rules, quotas and revoked certificates.
    AlterSecurity(AlterSecurity),
    CreateQueue(CreateQueue),
    /// Changes a queue's configs or topics.
    AlterQueue(AlterQueue),
    /// Deletes a queue. Its coordinator then drops its state. Does nothing if the queue is gone.
    DeleteQueue(QueueId),
    /// Starts, replaces or cancels moves of partitions ([`crate::moves`]). Each is accepted or
    /// refused by itself.
    MovePartitions(PartitionMoves),
    /// Sets the bytes per second that each broker may copy for moves. `None` is the default.
    SetMoveRate(Option<u64>),
    AlterMirror(Box<AlterMirror>),
    /// Changes the archives of a broker's partitions.
    AlterArchives(AlterArchives),
    /// Takes a step of a restore point, or changes the cluster's claim to its bucket.
    Bucket(BucketCommand),
    /// Drops a broker's removed replicas from their partitions, once it has deleted them (R14).
    ForgetRemoved {
        broker: BrokerId,
        /// The broker has acted on the metadata up to this index.
        through: MetadataIndex,
    },
    /// Marks a broker as retiring, or takes that back ([`crate::retirement`]).
    RetireBroker(RetireBroker),
    /// Removes a retiring broker that holds nothing.
    RemoveBroker(BrokerId),
    /// Chooses the brokers that shall vote on the metadata ([`crate::voters`]).
    SetVoters(BTreeSet<BrokerId>),
    /// Reports a survivor's logs after a recovery ([`crate::census`]).
    ReportLogs(LogReport),
    /// Sets the rack of a broker that registered below feature level 4.
    SetRack {
        broker: BrokerIncarnation,
        rack: String,
    },
    /// Changes the schema registry ([`crate::schemas`]).
    AlterSchemas(SchemaEdit),
    /// Changes the [`crate::routing`]. Each edit is accepted or refused by itself, in order.
    AlterRouting(AlterRouting),
    /// Deletes each queue whose last use is still the one at this index ([`crate::expiry`]).
    ExpireQueues(Vec<(QueueId, MetadataIndex)>),
    /// Takes each step that still applies ([`crate::queue::QueueEnd`]).
    EndQueues(Vec<(QueueId, EndStep)>),
}

/// The brokers that shall hold each partition, the preferred leader first. `None` cancels a move.
pub type PartitionMoves = BTreeMap<TopicIdPartition, Option<Vec<BrokerId>>>;

/// See [`Command::InitCluster`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct InitCluster {
    /// Chosen at random by the proposer.
    pub cluster_id: ClusterId,
    /// Initial feature level of the cluster.
    pub feature_level: FeatureLevel,
}

/// See [`Command::RegisterBroker`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RegisterBroker {
    pub broker: BrokerId,
    /// Id of the broker's data directory. If it differs from the id in the broker's previous
    /// registration, the broker has lost its data and is removed from every ISR and ELR.
    pub directory: DirectoryId,
    /// Address for other brokers, as "host:port".
    pub peer_address: String,
    /// Addresses advertised to clients, one per listener.
    pub listeners: Vec<Listener>,
    /// Newest feature level that the broker supports.
    pub supported_level: FeatureLevel,
    /// Has no effect below feature level 4, because older brokers would not see it.
    pub rack: Option<String>,
}

/// See [`Command::RetireBroker`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RetireBroker {
    pub broker: BrokerId,
    pub retiring: bool,
}

/// See [`Command::ReportWrites`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReportWrites {
    pub broker: BrokerIncarnation,
    /// Number of writes that the directory has ever synced.
    pub synced: u64,
}

/// See [`Command::MarkSick`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MarkSick {
    pub broker: BrokerIncarnation,
    pub sickness: Option<Sickness>,
}

/// See [`Command::MarkBroker`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MarkBroker {
    pub broker: BrokerIncarnation,
    pub disk: DiskPace,
}

/// See [`Command::DeleteTopic`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DeleteTopic {
    /// The topic is identified by id, so that a retried deletion cannot hit a newer topic with the
    /// same name.
    pub topic_id: TopicId,
    /// The proposer's clock, in milliseconds since 1970.
    pub now_ms: i64,
    /// True to purge the topic immediately, in which case `now_ms` is ignored. Also works on a
    /// topic that is already deleted but still restorable.
    pub at_once: bool,
}

/// See [`Command::RestoreTopic`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RestoreTopic {
    pub topic_id: TopicId,
    /// New name of the topic, or `None` to keep its old name.
    pub name: Option<TopicName>,
}

/// See [`Command::PurgeTopics`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PurgeTopics {
    /// Topics to purge. A topic is skipped if it was restored, or if its deadline is after
    /// `now_ms`.
    pub topics: Vec<TopicId>,
    /// The proposer's clock, in milliseconds since 1970.
    pub now_ms: i64,
}

/// See [`Command::AddPartitions`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AddPartitions {
    pub topic_id: TopicId,
    /// Each new partition's replicas, if they are placed by hand.
    pub replicas: Vec<Vec<BrokerId>>,
    /// Partition count that the proposer saw. If the actual count differs, nothing is changed.
    pub expected: u32,
    /// New total number of partitions.
    pub total: u32,
    /// The proposer's clock, in milliseconds since 1970.
    pub now_ms: i64,
}

/// See [`Command::AlterTopicConfigs`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AlterTopicConfigs {
    /// The topic is identified by id, so that a retried change cannot hit a newer topic with the
    /// same name.
    pub topic_id: TopicId,
    /// Configs to set, by Kafka's names.
    pub set: BTreeMap<String, String>,
    /// Configs to reset to their defaults.
    pub remove: Vec<String>,
}

/// See [`Command::AlterPartition`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AlterPartition {
    pub partition: TopicIdPartition,
    /// The partition's leader, which proposes the change.
    pub leader: BrokerIncarnation,
    /// The proposer's leader epoch.
    pub leader_epoch: LeaderEpoch,
    /// Partition epoch that the proposal is based on.
    pub partition_epoch: PartitionEpoch,
    /// The complete new ISR, including the leader. Each follower is listed with the broker epoch
    /// from its fetch requests.
    pub isr: Vec<BrokerIncarnation>,
}

/// See [`Command::AlterSecurity`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AlterSecurity {
    /// At most [`crate::security::MAX_EDITS`]. They are applied in order, all or none.
    pub edits: Vec<Edit>,
    /// Tokens and revoked certificates that ended before this time are dropped. In milliseconds
    /// since 1970.
    pub now_ms: i64,
    /// The broker's own time if it knows no cluster time, so that `now_ms` is 0. Otherwise 0.
    pub own_ms: i64,
}

/// See [`Command::CreateQueue`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CreateQueue {
    /// Chosen at random by the proposer.
    pub queue_id: QueueId,
    pub name: GroupId,
    pub topics: Vec<TopicId>,
    pub configs: BTreeMap<String, String>,
    /// See [`crate::queue::QueueImage::follows_members`].
    pub follows_members: bool,
    pub extras: NewExtras,
}

/// The [`crate::queue::QueueExtras`] of a new queue.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct NewExtras {
    /// A topic that is created with the queue, and becomes one of its topics.
    pub topic: Option<Box<CreateTopic>>,
    pub notes: BTreeMap<String, String>,
    /// The caller. It becomes the owner if the command sets a dead-letter topic or exchange.
    pub owner: Option<Box<QueueOwner>>,
    pub declaration: Option<Arc<QueueDeclaration>>,
}

/// See [`Command::AlterQueue`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AlterQueue {
    pub queue_id: QueueId,
    pub set: BTreeMap<String, String>,
    /// Configs to reset to their defaults.
    pub remove: Vec<String>,
    /// Topics that the queue has already are skipped.
    pub add_topics: Vec<TopicId>,
    /// The queue's coordinator drops its state of these topics.
    pub remove_topics: Vec<TopicId>,
    /// The topics on which the caller has the rights for a hold or for dead letters. The command is
    /// refused if a concurrent change makes it need others.
    pub checked_topics: Vec<TopicId>,
    pub extras: ExtrasChange,
}

impl AlterQueue {
    /// Returns a command that changes nothing about this queue.
    pub fn of(queue_id: QueueId) -> Self {
        Self {
            queue_id,
            set: BTreeMap::new(),
            remove: Vec::new(),
            add_topics: Vec::new(),
            remove_topics: Vec::new(),
            checked_topics: Vec::new(),
            extras: ExtrasChange::default(),
        }
    }
}

/// A change of a queue's [`crate::queue::QueueExtras`].
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ExtrasChange {
    pub set_notes: BTreeMap<String, String>,
    pub remove_notes: Vec<String>,
    /// A new task, or a report on a known one. Only one task of a queue is active at a time.
    pub move_task: Option<Box<MoveTask>>,
    /// The caller. It becomes the owner if the command sets a dead-letter topic or exchange.
    pub owner: Option<Box<QueueOwner>>,
}

/// See [`crate::mirror`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AlterMirror {
    pub name: String,
    /// The proposer's clock, in milliseconds since 1970.
    pub now_ms: i64,
    pub edit: MirrorEdit,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MirrorEdit {
    /// Begins a run that copies from the cluster with this id.
    Begin(String),
    /// Creates a topic that only the mirror may write to.
    CreateTopic {
        epoch: u64,
        topic: CreateTopic,
        source_id: TopicId,
    },
    Report {
        epoch: u64,
        report: Report,
    },
    /// Asks the running mirror to report when these topics stand still at the source.
    Watch(Vec<TopicId>),
    /// Makes the watched topics ordinary ones, if the mirror has reported that they stand still, or
    /// else if `is_forced`.
    Promote {
        watch_number: u64,
        is_forced: bool,
        /// The copied end of each partition.
        ends: BTreeMap<TopicId, Vec<u64>>,
    },
    /// Counts offsets that the source has deleted before they were copied.
    Skip {
        epoch: u64,
        topic: TopicId,
        count: u64,
    },
}
