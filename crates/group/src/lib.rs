//! The consumer-group coordinator of one `__consumer_offsets` partition, as a pure state machine.
//!
//! The protocol is KIP-848's with pushed assignments. The server owns the assignment; a member
//! reconciles towards it by giving up first. In steps:
//!
//! 1. A join, a leave or a changed subscription raises the *group epoch*. Every member's *target*
//!    assignment is computed then, once for all the changes that came together ([`assignor`],
//!    `pace`). Topics that changed move targets and raise the epoch likewise.
//! 2. A member that holds more than its target is told to give the rest up. Until it acknowledges
//!    that, it keeps its *member epoch*, so that it may still commit what it gives up.
//! 3. A member with nothing to give up gets those partitions of its target that nobody holds. The
//!    others follow as their holders acknowledge, or are removed for silence (G14). Whenever what
//!    it owns changes, a member moves to the group epoch: so who owns a partition does so in a
//!    newer epoch than all its owners before. Whose partitions stay keeps its epoch, and hears
//!    nothing.
//! 4. Every commit carries the member epoch; any other than the member's own is refused (G13).
//!
//! How it is built: `Coordinator::decide` looks and proposes, as data: [`Record`]s for the log and
//! [`Effect`]s for the world. [`State::replay`] is the only thing that changes replicated state.
//! What is decided builds on everything appended so far; what is *told* (answers, pushes, reads)
//! waits until the high watermark covers it. See [`Coordinator`] for how the two meet.
//!
//! No I/O, clock or randomness: time and fresh ids are passed in.
//!
//! - [`coordinator`]: the two states, what waits for the high watermark, and the entry points
//! - [`state`], [`record`]: the replicated state, and the records it is a replay of
//! - `keys`: the state as the newest record of each key
//! - [`command`]: what goes in and what comes out
//! - [`decide`]: one file for each kind of command
//! - `classic`: groups of Kafka's older protocol, whose members assign partitions themselves;
//!   `consumer_protocol`: what Kafka's consumers say among themselves
//! - [`assignor`]: who gets which partitions
//! - [`polled`]: members that poll for their assignment, as Kafka's clients do
//! - `pace`: when new targets are computed
//! - `refusals`: why a coordinator does not serve, in words
//! - [`sessions`]: streams and deadlines; soft state that dies with this coordinator
//! - [`topics`], [`subscription`]: what can be assigned, and who wants it

pub mod assignor;
mod classic;
pub mod command;
pub mod config;
mod consumer_protocol;
pub mod coordinator;
pub mod decide;
mod errors;
pub mod ids;
mod keys;
pub mod limits;
mod pace;
pub mod polled;
pub mod record;
mod refusals;
pub mod sessions;
pub mod state;
pub mod subscription;
pub mod topics;

#[cfg(test)]
mod tests;

pub use assignor::AssignorName;
pub use command::{
    ClassicAnswer, ClassicAsk, ClassicAssignment, ClassicGeneration, ClassicJoin, ClassicLeaver, ClassicSync,
    ClassicWish, Command, CommitFailure, Decision, Effect, Join, OffsetToCommit, Poll, PollResponse, Reply,
};
pub use config::GroupConfig;
pub use coordinator::{Coordinator, GroupDescription, GroupSummary, MemberDescription, NamedOffset};
pub use ids::{
    AssignmentVersion, GroupEpoch, InstanceId, InvalidId, MemberEpoch, MemberId, Partitions, RequestId,
    StreamId,
};
pub use record::{
    ClassicMember, ClassicProtocol, ClassicValue, CommittedOffset, CurrentAssignment, GroupValue,
    MemberValue, Record,
};
pub use state::{Group, GroupPhase, State};
pub use subscription::Subscription;
pub use topics::{Topic, Topics, by_topic};
