//! Ids, offsets, epochs, error codes and limits shared by all Tidelog crates.
//!
//! This is a leaf crate with no runtime, protobuf or disk access. It is not a place for
//! miscellaneous code: a type belongs here only if two crates that must not depend on each other
//! both need it.
//!
//! - [`ids`]: brokers, topics, partitions, directories, clusters, producers
//! - [`AccessKeyId`]: the public name of an access key
//! - [`offset`]: offsets and epochs
//! - [`host_port`]: addresses in flags, files and broker metadata
//! - [`check_topic_id`]: checks that a request's topic id matches the current topic of that name
//! - [`names`]: topic names, group ids and user names, valid by construction
//! - [`batch`]: batch metadata that is readable without parsing the payload
//! - [`log_state`]: a log's state besides its batches: bounds, leader epochs, producers
//! - [`archive`]: a partition's records in the bucket; [`bucket`]: a broker's report on it
//! - [`transaction`]: markers, outcomes, and a log's notes of aborts
//! - [`schema`]: subjects, schema ids and the registry's settings
//! - [`setting`]: the configs of queues and topics, with their defaults and meanings
//! - [`partition`]: a partition's registration in cluster metadata
//! - [`printable`]: escaping of untrusted text for logs and terminals
//! - [`shell`]: quoting for suggested commands
//! - [`plural()`], [`advice`]: counts and advice in messages
//! - [`Trouble`]: a problem of a broker that is ready
//! - [`error_code`]: Kafka's error codes, by name and number
//! - [`operation`], [`AclHost`]: the operations and hosts in access rules
//! - [`Network`]: the unit of limits per client address
//! - [`HindranceKind`]: the reasons why a queue is held up
//! - [`GroupLag`], [`TopicProgress`], [`SkipCounts`]: a consumer group's lag, progress and losses
//! - [`lease`]: the time for which a group's member may hand out records
//! - [`message_id()`]: the id by which a record counts as a duplicate
//! - [`limits`]: limits shared by several crates
//! - [`mutant`]: rules that tests break on purpose
//! - [`crash`]: points at which tests kill a process
//! - [`murmur2()`]: Kafka's hash, which maps keys and groups to partitions

#![warn(missing_docs)]

mod access_key_id;
mod acl_host;
mod actor;
pub mod advice;
pub mod archive;
pub mod batch;
pub mod bucket;
mod cluster_now;
mod connection;
pub mod crash;
pub mod error_code;
pub mod fair;
mod hindrance_kind;
pub mod host_port;
pub mod ids;
mod lag;
pub mod lease;
mod limit_use;
pub mod limits;
pub mod log_state;
mod message_id;
mod murmur2;
pub mod mutant;
pub mod names;
mod network;
pub mod offset;
pub mod operation;
pub mod partition;
mod plural;
pub mod printable;
pub mod schema;
pub mod setting;
pub mod shell;
pub mod sickness;
mod skips;
pub mod space;
mod topic_id_check;
pub mod transaction;
mod trouble;
mod user_name;

pub use access_key_id::{AccessKeyId, InvalidAccessKeyId};
pub use acl_host::{AclHost, InvalidAclHost};
pub use actor::Actor;
pub use batch::{BatchInfo, BatchKind, ProducerStamp};
pub use cluster_now::ClusterNow;
pub use connection::{ChannelListing, ConnectionListing};
pub use error_code::{ErrorCode, Refusal};
pub use hindrance_kind::HindranceKind;
pub use host_port::{HostPort, InvalidHostPort};
pub use ids::{
    BrokerId, ClusterId, DirectoryId, LocalPartition, PartitionIndex, ProducerId, QueueId, SchemaGuid,
    TopicId, TopicIdPartition, TopicPartition,
};
pub use lag::{GroupLag, OldestRecord, RetentionRisk, TopicProgress};
pub use limit_use::{LimitHolder, LimitUse};
pub use log_state::{
    AppendTimes, EpochEntry, LogInterval, LogIntervals, LogTail, PartitionLog, ProducerState,
    RememberedBatch, UNKNOWN_APPEND_MS,
};
pub use message_id::{MESSAGE_ID_HEADER, ORIGINAL_MESSAGE_ID_HEADER, RecordOffset, message_id};
pub use murmur2::{
    coordinator_partition, murmur2, partition_for_key, queue_partition, transaction_partition,
};
pub use mutant::Mutant;
pub use names::{GroupId, InvalidName, InvalidTransactionalId, TopicName, TransactionalId};
pub use network::Network;
pub use offset::{
    BrokerEpoch, LeaderEpoch, Offset, PartitionEpoch, ProducerEpoch, Sequence, TransactionNumber,
};
pub use operation::{AclOperation, UnknownOperation};
pub use partition::{PartitionRegistration, Reassignment, RemovedReplica};
pub use plural::plural;
pub use printable::Printable;
pub use schema::{
    Compatibility, CompatibilityPolicy, RecordPart, SchemaFormat, SchemaId, SchemaMode, SchemaReference,
    SchemaSettings, SchemaValidation, SchemaVersion, Subject,
};
pub use skips::{SkipCounts, SkipReason};
pub use topic_id_check::check_topic_id;
pub use transaction::{Abort, Isolation, Marker, ProducerIdentity, TransactionOutcome, TransactionTrace};
pub use trouble::{Trouble, TroubleKind};
pub use user_name::{InvalidUserName, UserName};
