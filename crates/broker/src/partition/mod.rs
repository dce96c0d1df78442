//! The partition replicas of this broker: the driver of the `replica` crate.
//!
//! A [`Partition`] is a state machine under a short mutex. Requests come from tokio, progress from
//! the store's threads; each call into the machine performs its effects before it lets go of the
//! lock, and no effect waits for the disk: the store only enqueues, waiters are woken, the rest is
//! handed to a task.
//!
//! 1. [`ReplicaManager::append`] gives a batch its offsets and enqueues it: in the order of the
//!    calls. What it returns waits for the acknowledgement, so that many can be in flight.
//! 2. The store reports to [`StoreEvents`]; *written* feeds followers, *durable* moves the high
//!    watermark, which answers produces and wakes consumers' fetches.
//! 3. [`ReplicaManager::apply_image`] makes, moves and deletes replicas as cluster metadata says.
//! 4. [`ReplicaManager::run`] looks after what time changes: lagging followers, checkpoints,
//!    expiry.
//!
//! The manager owns the partitions, a partition the context, the context the store. Everything else
//! (the store's reports, lists, links) knows partitions by id or weakly, so that dropping the
//! manager ends the store.
//!
//! - `manager`: what this broker holds; `store_events`: the store's reports
//! - `image`: cluster metadata, applied; `acted`: how far, where it deletes replicas
//! - `partition`: one replica, and `state`, what its lock guards: the replica and who waits for it
//! - `effects`: what a replica's effects mean here
//! - `produce`, `fetch`, `high_watermark`, `offsets`, `delete_records`, `followers`: its callers
//! - `context`: what all partitions share
//! - `news`: what happens to many partitions, told in one line
//! - `timers`: the one timer; `retention`, by the `agenda`: logs that are old or large enough to
//!   lose their beginning
//! - `compaction`: logs that lose what newer records have replaced

mod acted;
mod agenda;
mod compaction;
mod context;
mod delete_records;
mod effects;
mod fetch;
mod fetch_budget;
mod followers;
mod high_watermark;
mod image;
mod manager;
mod news;
mod offsets;
#[expect(
    clippy::module_inception,
    reason = "the folder is about partitions, the file about one"
)]
mod partition;
mod produce;
mod producers;
mod readers;
mod retention;
mod state;
mod store_events;
#[cfg(test)]
pub(crate) mod testing;
#[cfg(test)]
mod tests;
mod timers;

pub use acted::ActedIndex;
pub use agenda::DeletedBytes;
pub use context::{DiskRoom, DiskUse, FollowerLinks, Hooks, Limits, Role, RoleChange};
pub use delete_records::DeletedRecords;
pub use fetch::{FetchRequest, FetchResponse, PartitionData, PartitionFetch};
pub use fetch_budget::FetchPermit;
pub use followers::{AnswerError, CopiedBatches};
pub use manager::ReplicaManager;
pub use offsets::{OffsetQuery, QueriedOffset};
pub use partition::Partition;
pub use produce::{AppendPermit, Produce, ProduceCompletion, Produced};
pub use state::{Acks, FollowerWaker};
pub use store_events::StoreEvents;
