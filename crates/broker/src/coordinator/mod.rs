//! Runs coordinators on the state topic partitions that this broker leads.
//!
//! Each such partition has one *shard*: a task that owns a pure state machine
//! ([`tidelog_coordinator`]) and takes requests from a bounded queue.
//!
//! 1. [`Runtime::lead`] starts a shard. The shard replays the partition up to the offset at which
//!    this broker became leader, and starts serving once the high watermark has reached that
//!    offset.
//! 2. For each command, the state machine produces records, which the shard appends as one batch
//!    (removals may take several). The shard then takes the next command immediately, so appends
//!    are pipelined. Once the high watermark has passed the records, their effects are delivered in
//!    order.
//! 3. [`Runtime::resign`] drops the shard with all its state, and fails all pending requests.
//!
//! - `kind`: the traits that each kind of coordinator implements; the kinds are consumer groups
//!   (`crate::group`), queues (`crate::share`) and transactions (`crate::transaction`)
//! - `list`: all kinds on this broker, which get role changes and metadata
//! - `runtime`: the shards of one kind, and the handles to them
//! - `connections`: tells the connections from before a coordinator's time
//! - `reply`: carries replies to waiting callers
//! - `leader`: finds the broker that coordinates a partition
//! - `router`, `retry`: take a call to that broker, and repeat it
//! - `pages`: divides a list's page between coordinators
//! - `actors`, `partition_sets`: parts of the stored records
//! - `readings`: metrics of the limits that users divide
//! - `shard`, `load`: the shard task
//! - `log`: a shard's interface to the replicated log
//! - `replica_log`: the implementation of that interface on this broker's replicas

pub(crate) mod actors;
mod connections;
mod kind;
mod leader;
mod list;
mod load;
mod log;
#[cfg(any(test, feature = "testing"))]
pub mod memory_log;
mod pages;
pub(crate) mod partition_sets;
mod readings;
mod replica_log;
mod reply;
mod retry;
mod router;
mod runtime;
mod shard;

pub use connections::ConnectionNumbers;
pub use kind::{Kind, Replies};
pub(crate) use leader::unless_replaced;
pub use leader::{leader, redirected, until_leader_changes};
pub use list::{Coordinators, Host};
pub use log::{ReadRecords, StateLog};
pub(crate) use pages::part_of_page;
pub use replica_log::ReplicaLog;
pub use reply::{PendingReply, ReplySender, Waiters};
pub(crate) use retry::Backoff;
pub(crate) use router::{Reach, Route, RouteFailure, Router};
pub use runtime::{Runtime, ShardHandle};
