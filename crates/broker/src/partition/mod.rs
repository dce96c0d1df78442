//! The partition replicas of this broker: the driver of the `replica` crate.
//!
//! A [`Partition`] is a state machine under a briefly held mutex. Requests come from tokio, and
//! progress from the store's threads. Each call into the machine performs its effects before
//! releasing the lock. No effect waits for the disk: the store only enqueues, waiters are woken,
//! and other work is handed to a task.
//!
//! 1. [`ReplicaManager::append`] assigns offsets to a batch and enqueues it, in call order. It
//!    returns a handle that waits for the acknowledgement, so many appends can be in flight.
//! 2. The store reports to [`StoreEvents`]. *Written* data is sent to followers. *Durable* data
//!    moves the high watermark, which acknowledges produce requests and wakes consumers' fetches.
//! 3. [`ReplicaManager::apply_image`] creates and deletes replicas and changes their roles,
//!    following the cluster metadata.
//! 4. [`ReplicaManager::run`] does the periodic work: lagging followers, checkpoints and expiry.
//!
//! The manager owns the partitions, a partition owns the context, and the context owns the store.
//! Everything else (store reports, lists, links) refers to partitions by id or weakly, so dropping
//! the manager closes the store.
//!
//! - `manager`: the set of replicas; `store_events`: the store's reports
//! - `image`: applies cluster metadata; `purged_index`: progress in deleting purged replicas
//! - `partition`: one replica; `state`: the data under its lock, including waiting requests
//! - `effects`: performs a replica's effects
//! - `produce`, `fetch`, `high_watermark`, `offsets`, `delete_records`, `followers`: operations on
//!   a partition
//! - `context`: state shared by all partitions
//! - `event_log`: logs an event on many partitions as one line
//! - `timers`: the single timer
//! - `retention`, `retention_schedule`: delete the start of logs that are too old or too large
//! - `compaction`: removes records that newer records have superseded

mod compaction;
mod context;
mod delete_records;
mod effects;
mod event_log;
mod fetch;
mod fetch_budget;
mod followers;
mod high_watermark;
mod image;
mod manager;
mod offsets;
#[expect(
    clippy::module_inception,
    reason = "the folder is about partitions, the file about one"
)]
mod partition;
mod produce;
mod producers;
mod purged_index;
mod readers;
mod retention;
mod retention_schedule;
mod state;
mod store_events;
#[cfg(test)]
pub(crate) mod testing;
#[cfg(test)]
mod tests;
mod timers;

pub use context::{DiskRoom, DiskUse, FollowerLinks, Hooks, Limits, Role, RoleChange};
pub use delete_records::DeletedRecords;
pub use fetch::{FetchRequest, FetchResponse, PartitionData, PartitionFetch};
pub use fetch_budget::FetchPermit;
pub use followers::{CopiedBatches, FetchResponseError};
pub use manager::ReplicaManager;
pub use offsets::{OffsetQuery, QueriedOffset};
pub use partition::Partition;
pub use produce::{AppendInfo, AppendPermit, Produce, ProduceCompletion};
pub use purged_index::PurgedIndex;
pub use retention_schedule::DeletedBytes;
pub use state::{Acks, FollowerWaker};
pub use store_events::StoreEvents;
