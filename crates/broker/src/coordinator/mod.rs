//! Runs coordinators on the state topic partitions that this broker leads.
//!
//! Each led partition has one *shard*: a task with a bounded queue that owns a pure state machine
//! ([`tidelog_coordinator`]).
//!
//! 1. [`Runtime::lead`] starts a shard. It replays the partition up to the log end at the start of
//!    the leadership, and serves once the high watermark has reached that offset.
//! 2. The shard decides each command and appends its records as one batch (removals may take
//!    several). It takes the next command immediately, so appends are pipelined. Once the high
//!    watermark covers the records, their effects are delivered in order.
//! 3. [`Runtime::resign`] drops the shard with all its state, and fails all pending requests.
//!
//! - `kind`: the traits that each kind of coordinator implements; groups (`crate::group`) are the
//!   first kind
//! - `runtime`: this broker's shards and the handles to them
//! - `shard`, `load`: the shard task
//! - `log`: a shard's interface to the replicated log; `replica_log`: its implementation on this
//!   broker's replicas

mod kind;
mod load;
mod log;
#[cfg(test)]
pub(crate) mod memory_log;
mod replica_log;
mod runtime;
mod shard;

pub use kind::{Kind, Replies};
pub use log::{ReadRecords, StateLog};
pub use replica_log::ReplicaLog;
pub use runtime::{Runtime, ShardHandle};
