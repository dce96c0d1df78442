//! The partition replicas of this broker: the driver of the `replica` crate.
//!
//! A [`Partition`] is a state machine under a briefly held mutex. Requests come from tokio tasks,
//! and write progress comes from the store's threads. Each call into the state machine performs its
//! effects before releasing the lock. No effect waits for the disk: an effect only enqueues a
//! write, wakes a waiter, or spawns a task.
//!
//! 1. [`ReplicaManager::append`] assigns offsets to a batch and enqueues it, in call order. It
//!    returns a handle that waits for the acknowledgement, so many appends can be in flight.
//! 2. The store reports its progress to [`StoreEvents`]. Once data is *written*, it is sent to
//!    followers. Once it is *durable*, it can move the high watermark, which acknowledges produce
//!    requests and wakes consumers' fetches.
//! 3. [`ReplicaManager::apply_image`] creates and deletes replicas and changes their roles,
//!    following the cluster metadata.
//! 4. [`ReplicaManager::run`] does the periodic work: detecting lagging followers, checkpointing
//!    high watermarks and expiring producers.
//!
//! The manager owns the partitions, a partition owns the context, and the context owns the store.
//! Everything else (the store's listener, work lists, replication links) refers to partitions by id
//! or by weak reference, so dropping the manager closes the store.
//!
//! - `manager`: the set of replicas
//! - `store_events`: receives the store's progress reports
//! - `image`: applies cluster metadata
//! - `purged_index`: progress in deleting the replicas of purged topics
//! - `partition`: one replica
//! - `state`: the data under a partition's lock, including waiting requests
//! - `effects`: performs a replica's effects
//! - `produce`, `fetch`, `high_watermark`, `offsets`, `delete_records`, `followers`: operations on
//!   a partition
//! - `transactions`, `reads`: write markers, and keep aborted batches from readers
//! - `cold`: chooses between the disk and the bucket for a client's read
//! - `ids`, `id_recall`, `id_budget`: leave out records whose message id is already stored
//! - `producers`, `topic_shares`: limit the producers and message ids of each topic
//! - `key_hasher`: hashes keys and message ids
//! - `damage`, `scrub`, `repair`, `repair_state`: report, find and replace damaged batches
//! - `stages`, `stage_times`: time the stages of a produce, for the metrics
//! - `throttle`: paces background work
//! - `context`: state shared by all partitions
//! - `event_log`: summarizes an event on many partitions in one log line
//! - `timers`: one timer for all partitions
//! - `retention`, `retention_schedule`: delete the oldest records of logs that exceed their
//!   retention
//! - `points`, `cuts`: the calls and the state of restore points
//! - `refill`: fills a replica from a restore point
//! - `holds`: lets retention wait for queues
//! - `compaction`: removes records that newer records have superseded
//! - `tier`, `tier_state`: upload old records to the bucket, and evict them

mod backlogs;
mod cold;
mod compaction;
mod context;
mod copy_pace;
mod cuts;
mod damage;
mod delete_records;
mod effects;
mod event_log;
mod fetch;
mod fetch_budget;
mod finished;
mod followers;
mod high_watermark;
mod holds;
mod id_budget;
mod id_recall;
mod ids;
mod image;
mod key_hasher;
mod manager;
mod offsets;
#[expect(
    clippy::module_inception,
    reason = "the folder is about partitions, the file about one"
)]
mod partition;
mod points;
mod produce;
mod producers;
mod purged_index;
mod readers;
mod reads;
mod refill;
mod repair;
mod repair_state;
mod retention;
mod retention_schedule;
mod scrub;
mod stage_times;
mod stages;
mod state;
mod store_events;
#[cfg(test)]
pub(crate) mod testing;
#[cfg(test)]
mod tests;
mod throttle;
mod tier;
mod tier_state;
mod timers;
mod topic_shares;
mod traffic;
mod transactions;

pub use context::{DiskRoom, DiskUse, FollowerLinks, Hooks, Limits, Role, RoleChange};
pub use delete_records::DeletedRecords;
pub(crate) use fetch::Interrupt;
pub use fetch::{FetchRequest, FetchResponse, PartitionData, PartitionFetch};
pub use fetch_budget::FetchPermit;
pub use followers::{CopiedBatches, CopyState, FetchResponseError};
pub use holds::HoldQuestion;
pub use ids::{ProduceOnce, id_window};
pub use manager::ReplicaManager;
pub use offsets::{OffsetQuery, QueriedOffset};
pub use partition::Partition;
pub use produce::{AppendInfo, AppendPermit, Produce, ProduceCompletion};
pub use purged_index::PurgedIndex;
pub(crate) use refill::{Refill, RefillError};
pub use repair::RepairCounts;
pub use retention_schedule::{DeletedBytes, Reprieve};
pub use scrub::ScrubPace;
pub use stage_times::{ProduceStage, ProduceStages};
pub(crate) use state::Reader;
pub use state::{Acks, FollowerWaker};
pub use store_events::StoreEvents;
pub use tidelog_archive::tier::DiskState;
pub use tidelog_types::RecordOffset;
pub use traffic::Traffic;
pub use transactions::OpenInLog;
