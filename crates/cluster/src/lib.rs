//! Cluster metadata as a pure state machine: commands in, changes out, an immutable image for
//! readers.
//!
//! The metadata log carries [`Command`]s. Every broker applies them in log order, in two steps:
//!
//! 1. [`decide()`] validates a command against the image as it is *when the command is applied*, by
//!    compare-and-set on epochs, and returns [`Change`]s and a result. A refusal is a result like
//!    any other: it is the same on every broker.
//! 2. [`ClusterImage::replay`] applies the changes. It is the only mutator.
//!
//! Nothing here reads a clock, draws a random number or touches a disk. The proposer puts such
//! values into the command (topic ids, the placement start), and a broker's epoch is the log index
//! of its registration. So the image after index *i* is the same everywhere (M26).
//!
//! - [`command`], [`outcome`], [`change`]: commands, their results and their effects
//! - [`proposal`]: a command with its response type; [`proposer`]: which broker may propose which
//!   command
//! - [`image`]: the state, shared by `Arc`; [`ImageDelta`] lists the differences between two images
//! - [`maps`]: the collections by which images share their unchanged parts
//! - [`broker`], [`ids`]: a broker's entry in the image, and identifiers
//! - [`mod@decide`]: one file for each family of commands
//! - [`election`]: leader, ISR and ELR of one partition (R8, KIP-966)
//! - [`placement`]: replica placement for new topics; [`moves`]: moving replicas afterwards
//! - [`retirement`]: removing a broker for good; [`voters`]: changing who votes on the metadata
//! - [`recovery`], [`census`]: founding a cluster from survivors; [`lineage`]: past recoveries
//! - [`balance`]: plans the moves that even out, empty or fill brokers
//! - [`replacement`]: moves the replicas of a broker that stays down (R26)
//! - [`plan`]: the replica changes that an image requires on a broker, and when the broker serves
//!   (R3)
//! - [`configs`]: topic configs by Kafka's names
//! - [`queue`]: a queue's entry in the image, and its settings; [`own_topic`]: its topic's place
//! - [`routing`]: exchanges, bindings and consumers; [`route`]: a message's queues; [`spread`]:
//!   when a change of them is confirmed; [`expiry`]: when unused queues go
//! - `governing`: applies policies to queues
//! - `cascade`: removals that cause others; `purge`: the list of purged topics
//! - [`security`]: users, tokens, access rules and quotas
//! - [`schemas`]: the schema registry
//! - [`archives`]: each partition's records in the bucket; [`bucket`]: the restore points;
//!   `rounds`: decides their commands
//! - [`holdings`]: stored counts by user
//! - [`level`]: feature levels, for clusters with brokers of several versions
//! - [`counts`]: counts of unhealthy partitions, and of partitions per broker
//! - [`session`]: a broker's view of its own session. Soft state of that broker
//! - [`failure_detector`]: when the metadata leader fences a broker; [`upkeep`]: when it creates
//!   internal topics, rebalances leaderships and purges deleted topics. Soft state of the leader
//! - [`sessions`]: the metadata leader's view of broker liveness. Soft state that is not in the log
//! - [`clocks`]: which wall clocks can be trusted for expiry
//! - [`sick`]: quick detection of one broker that delays the others
//! - [`slow`]: detection of a slow disk; [`stall`]: detection of a broker's own hanging disk
//! - [`damage`]: a broker with damaged logs hands its leaderships over
//! - [`voting`]: metadata leader election on networks with one-way failures; [`inbound_monitor`]:
//!   whether the leader still receives calls; [`reachability`]: whether a broker can be reached,
//!   which its session depends on

pub mod archives;
pub mod balance;
pub mod broker;
pub mod bucket;
mod cascade;
pub mod census;
pub mod change;
pub mod clocks;
pub mod command;
pub mod configs;
pub mod copies;
pub mod counts;
pub mod damage;
pub mod decide;
pub mod election;
pub mod expiry;
pub mod failure_detector;
mod first_epoch;
pub mod governing;
pub mod holdings;
pub mod ids;
pub mod image;
pub mod inbound_monitor;
pub mod level;
pub mod lineage;
pub mod maps;
pub mod mirror;
pub mod moves;
pub mod namesakes;
mod new_topic;
pub mod outcome;
pub mod own_topic;
pub mod placement;
pub mod plan;
pub mod proposal;
pub mod proposer;
mod purge;
pub mod queue;
pub mod reachability;
pub mod recovery;
pub mod replacement;
mod resubscribe;
pub mod retirement;
mod rounds;
pub mod route;
pub mod routing;
pub mod schemas;
pub mod security;
pub mod session;
pub mod sessions;
pub mod sick;
pub mod slow;
pub mod spread;
pub mod stall;
pub mod subscription;
#[cfg(test)]
mod testing;
pub mod upkeep;
pub mod voters;
pub mod voting;
pub mod ways;

pub use broker::{BrokerImage, DiskPace};
pub use cascade::may_owe;
pub use change::Change;
pub use command::Command;
pub use configs::TopicConfigs;
pub use counts::{BrokerLoad, PartitionCounts};
pub use decide::decide;
pub use ids::{BrokerIncarnation, Listener};
pub use image::{ClusterImage, Deletion, ImageDelta, MetadataIndex, TopicImage};
pub use level::FeatureLevel;
pub use outcome::{CommandOutput, Outcome};
pub use proposal::Proposal;
