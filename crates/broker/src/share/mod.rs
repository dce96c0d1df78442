//! The drivers of queues. [`tidelog_share`] has the rules, and explains the three roles.
//!
//! The coordinator:
//! - `kind`, `codec`: run the state machine on `__share_group_state`
//! - `jobs`: delivers its replies, and runs its scans and copies
//! - [`dead_letters`]: the format of a dead letter
//! - `copy_job`, `forwarding`: take dead records to a topic, or to an exchange
//! - `losses`: reports the drops that no user asked for
//!
//! The leader of a partition:
//! - `leader`: serves scans, reads and publishes
//! - `scans`, `pace`: describe new records, and limit the work that this takes
//! - `batches`: opens batches, and keeps those that are only partly read
//! - `selection`: picks a read's records from them
//! - `turns`: keeps a producer's batches in order
//! - `holds`: asks coordinators which records retention must keep
//!
//! The dispatcher:
//! - [`dispatcher`]: acquires records for a worker, and reads them
//! - `acknowledgements`: sends many workers' acknowledgements in one request
//!
//! Between them:
//! - [`calls`]: the calls and their answers
//! - [`coordinators`], [`leaders`], `groups`: make them, by the role that answers
//! - `brokers`: takes a call to this broker or another
//! - `mailboxes`: takes messages to this broker's memory queues
//! - `link`, `peer`, `wire`: the stream between two brokers, its service, and its messages
//! - `start`: puts all together

mod acknowledgements;
mod batches;
pub(crate) mod brokers;
pub mod calls;
pub(crate) mod codec;
pub mod coordinators;
mod copy_job;
pub mod dead_letters;
pub mod dispatcher;
pub(crate) mod forwarding;
mod groups;
mod holds;
mod jobs;
mod kind;
mod leader;
pub mod leaders;
mod link;
pub(crate) mod losses;
pub(crate) mod mailboxes;
mod pace;
mod peer;
mod scans;
mod selection;
mod start;
pub(crate) mod turns;
mod wire;

#[cfg(any(test, feature = "fuzzing"))]
pub(crate) use self::{codec::fuzz_target as fuzz_records, wire::fuzz_target as fuzz_calls};
pub use peer::ShareService;
pub use start::start;
