//! Deterministic simulation of whole clusters: the production code of `replica`, `cluster`,
//! `coordinator`, `group`, `share`, `transaction`, `producer` and `member` on simulated disks,
//! network and time.
//!
//! [`run()`] derives a cluster, its clients and its faults from a seed, and runs them for a few
//! minutes of virtual time on one thread. [`tidelog_history`] checks the history as it is written.
//! The same seed always gives the same history.
//!
//! - `schedule`, `random`, `context`: virtual time, randomness and shared state
//! - `disk`, `network`, `ailment`: data loss, delays and broken connections
//! - `store`: the object store, and restores from it
//! - `raft`: the metadata log
//! - `broker`: a broker process, which connects the production state machines to the simulated I/O
//! - `clients`: producers, readers, group members, and the workers and operator of queues
//! - `amqp`: a broker's front end for AMQP, with its clients
//! - `groups`: runs of their own, which keep the account of consumer groups over months
//! - `config`, `faults`, `world`: a run's configuration, its faults, and the event loop
//! - [`mod@run`], `backlog`, `settlement`, `leftovers`, `recorder`, `panics`: one run to its
//!   verdict
//! - [`report`]: many runs and their summary
//! - [`scenario`]: scripted tests on a simulated cluster, without random faults
//! - `known` (only in builds with mutants): the seeds that catch each mutant
//!
//! # What is modelled, and what is missing
//!
//! All decision logic is production code: the crates `replica`, `cluster`, `coordinator`, `group`,
//! `share`, `transaction`, `producer` and `member`, and the checker in `history`. The code that
//! performs I/O for them is not. The modules `broker`, `clients`, `raft` and `disk` replace it.
//! Bugs in the real I/O code are left to its own tests, the torture tests and the crash tests.
//!
//! - **Decisions that no seed runs**: the repair of a damaged batch or of a lost segment, the
//!   recovery of a cluster from directories, a restored cluster's own life, a refill or a topic's
//!   restore from the bucket, the verification of a point, and the turns in which voters stand for
//!   election. Unit tests and the cluster tests cover them.
//! - **openraft** and its storage: `raft` is a small, separate Raft with the same guarantees. Every
//!   node has the whole log. Nothing is purged, and no snapshot is sent. A starting node builds its
//!   metadata image from its own snapshot and the entries after it. The real implementation is
//!   tested in the crate `metadata`.
//! - **RocksDB**: `disk` uses [`tidelog_log::disk`], an in-memory model that passes the same test
//!   suite as every real store. It keeps the writes of all partitions in one sequence, and a crash
//!   preserves a prefix of that sequence. It never returns corrupt bytes, frees no space and never
//!   fills up. Coordinators occasionally get an injected disk-full error.
//! - **gRPC**, protobuf and record encoding: messages are plain values, and batches are headers
//!   with uniquely numbered records. Streams have no flow control, so there is no back-pressure.
//!   The only byte limits are those of a follower's stream, and they are set to small random
//!   values.
//! - **Time**: each process has a clock with an arbitrary origin and up to 1 % drift. Raft timers
//!   use the true time. Wall clocks agree unless a fault makes one jump. Some topics retain records
//!   for only seconds. Expiry of producers is not simulated.
//! - **Administration**: a cluster's runs delete and restore topics, add partitions and upgrade
//!   brokers. Only scenarios ([`scenario`]) purge a topic there, recreate it under the same name,
//!   or downgrade a broker. Members without a committed offset start at the log start. Topics with
//!   clients have no unclean elections, and there are no produces with `acks=1` or `acks=0`.
//! - **Groups** also have runs of their own ([`groups_seed`]), with one leader and one coordinator
//!   that has the latest metadata. These have no network, replication, transactions, compaction,
//!   patterns, quotas or restored topics, and do not check a group's age or rate.
//! - **Handlers** have short runs of their own ([`handlers_seed`]). They return no outputs, so no
//!   seed runs the scheduler's kept results or the covers of transactions. There are no seeks, dead
//!   letters or outside offsets, and a member that leaves does not wait for its handlers.
//! - **Queues**: every fourth seed has some ([`has_queues`]), and scenarios have none. A dispatcher
//!   runs on its worker's machine. Records have no headers. No queue is purged, deleted or given a
//!   new start, and no dead record is discarded by an operator.
//! - **Message ids**: three seeds in sixteen have some ([`has_ids`]). No window is changed, and no
//!   broker runs out of room for ids.
//! - **Transactions**: every fourth seed has some ([`has_transactions`]), on topics of their own
//!   without retention. Their groups have no members. A producer of the old dialect asks for a new
//!   epoch after any request that got no response.
//! - **AMQP** has short runs of its own ([`amqp_seed`]). They drive the routing with its spread and
//!   expiry, the outboxes, and the channel's rules. Clients live in their broker, without frames.
//!   They use the default exchange and a direct one, and always have confirms. One ordinary queue
//!   delivers, to consumers that take turns and renew no lock. Declared queues store messages, and
//!   their consumers only attach. Memory queues exist only in the routing. There are no `tx`,
//!   `no-ack`, single active consumers, lengths or dead-letter exchanges.
//! - **The bucket** has runs of its own ([`bucket_seed`]), which poll the procedures of `archive`.
//!   Objects are plain values, and the store loses only packs. There are no limits on memory and no
//!   seeks by time. No cluster starts from a restore. Unclean elections hit a topic of their own.
//! - **Moves**: fifteen seeds in 64 move partitions ([`has_moves`]), also the cluster's own.
//! - **Sickness**: in 3 of 4 seeds ([`has_sickness`]) brokers probe each other, and followers
//!   confirm offset fetches. Producers leave a silent leader early, and other clients only after
//!   their timeouts. No client gives up its position on OFFSET_OUT_OF_RANGE, so that error is not
//!   confirmed.
//! - **Threads**: the handling of one event is never interrupted. A broker's background reads and
//!   writes run as separate events at random later times.

mod ailment;
mod amqp;
mod backlog;
mod broker;
mod clients;
mod config;
mod context;
mod disk;
mod faults;
mod groups;
#[cfg(feature = "mutants")]
pub mod known;
mod leftovers;
mod message;
mod network;
mod panics;
mod raft;
mod random;
mod recorder;
pub mod report;
pub mod run;
pub mod scenario;
mod schedule;
mod settlement;
mod store;
mod world;

pub use ailment::Ailment;
pub use config::{
    amqp_seed, bucket_seed, groups_seed, handlers_seed, has_ids, has_moves, has_queues, has_sickness,
    has_transactions, with_twins,
};
pub use recorder::{FailureKind, Options, RunStats};
pub use run::{Verdict, Violation, run};
pub use scenario::{Cluster, Dialect, Scenario, TransactionalProducer};
pub use tidelog_cluster::FeatureLevel;
