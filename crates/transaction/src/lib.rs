//! The transaction coordinator, a state machine on one partition of `__transaction_state`.
//!
//! 1. [`Request::Init`] gives a transactional id's newest instance a producer epoch, and fences the
//!    older ones.
//! 2. Before a partition takes a transaction's first batch, its leader sends [`Request::Join`]. The
//!    coordinator notes the partition, and returns the transaction's number.
//! 3. [`Request::End`] replicates one record: the outcome. Nothing changes it later.
//! 4. The coordinator then *owes* each partition a marker. It emits [`Effect::Send`] until
//!    [`Command::Written`] reports them all. A log takes the marker of a number once (R21).
//!
//! Kafka's clients have two dialects. In the old one, the client names each partition first and
//! keeps its epoch. In the new one (KIP-890), the leader names it and every end raises the epoch.
//!
//! - [`record`]: the stored state of an id
//! - [`command`]: inputs and outputs
//! - [`coordinator`]: the machine, with its timers and waiting requests
//! - `requests`: the decisions on requests
//! - [`late`]: recognizes the old dialect's delayed requests
//! - `schedule`: timeouts, and the pace of markers
//! - [`view`]: settings, and the metadata that decisions need
//! - `errors`: messages

pub mod command;
pub mod coordinator;
mod errors;
pub mod late;
pub mod record;
mod requests;
mod schedule;
#[cfg(test)]
mod tests;
pub mod view;

pub use command::{Command, Effect, End, EndCause, IdQuery, Init, Join, Reply, Request, RequestId};
pub use coordinator::Coordinator;
pub use late::{OffsetConnections, Origin, RequestKind};
pub use record::{Debt, IdState, LastEnd, OpenState, Phase, Record};
pub use view::{Settings, View};
