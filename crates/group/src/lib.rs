//! The consumer-group coordinator of one `__consumer_offsets` partition, as a pure state machine.
//!
//! The protocol is KIP-848, with pushed assignments. The server owns the assignment, and members
//! reconcile towards it by releasing partitions first:
//!
//! 1. A join, a leave or a subscription change bumps the *group epoch*. The *target* assignment of
//!    every member is then computed, once per batch of changes ([`assignor`], `assignment_delay`).
//!    Topic changes also move targets and bump the epoch.
//! 2. A member that holds partitions outside its target is sent a revocation. It keeps its *member
//!    epoch* until it acknowledges, so that it can still commit offsets for the revoked partitions.
//! 3. A member with nothing to release gets the free partitions of its target. The rest follow when
//!    their holders acknowledge or time out (G14). A member moves to the group epoch whenever its
//!    partitions change, so a partition's owner always has a newer epoch than its previous owners.
//!    A member whose partitions are unchanged keeps its epoch and receives no push.
//! 4. Every commit carries the member epoch. A commit with any epoch other than the member's own is
//!    refused (G13).
//! 5. A member with a *lease* pauses soon after it loses contact, so it can be replaced within
//!    seconds (G45, `decide/lease.rs`). Any other member keeps its whole session.
//!
//! `Coordinator::decide` only reads the state. It returns its proposal as data: [`Record`]s for the
//! log and [`Effect`]s for clients. Only [`State::replay`] changes replicated state. Decisions are
//! based on all appended records, but responses, pushes and reads expose only records below the
//! high watermark. See [`Coordinator`] for details.
//!
//! The crate uses no I/O, clock or randomness: the time and new ids are passed in.
//!
//! - [`coordinator`]: the two states, the effects that wait for the high watermark, and the entry
//!   points
//! - `reads`, `description`: the queries of the replicated state, and their results
//! - [`state`], [`record`]: the replicated state, and the records that it is replayed from
//! - `keys`: the state as the latest record of each key
//! - [`command`]: inputs and outputs
//! - [`decide`]: one file per kind of command
//! - `classic`: groups of Kafka's older protocol, whose members assign partitions themselves
//! - `consumer_protocol`: the metadata that Kafka consumers exchange in classic groups
//! - [`positions`]: where a group goes on in each partition, committed or not
//! - [`starts`], [`beginnings`], [`assigners`], `unseen`: how brokers see where consumers begin
//! - [`stale`]: positions that running readers bring from a deleted topic
//! - [`holds`]: the default retention's wait for groups
//! - [`progress`]: a group's age, rate and losses, from round to round
//! - [`assignor`]: partition assignors
//! - [`polled`]: members that poll for their assignment, as Kafka's clients do
//! - `assignment_delay`: scheduling of target computations
//! - `membership`: who joins and leaves, for the broker's log
//! - `shares`, `creators`: the part of the coordinator that each user's groups take
//! - `interests`: the groups that a changed topic concerns
//! - `refusals`: errors for a coordinator that cannot serve requests
//! - [`sessions`]: streams and deadlines; soft state that is lost with this coordinator
//! - [`topics`], [`subscription`]: assignable topics, and members' subscriptions

pub mod assigners;
mod assignment_delay;
pub mod assignor;
pub mod beginnings;
mod classic;
pub mod command;
pub mod config;
mod consumer_protocol;
pub mod coordinator;
mod creators;
pub mod decide;
mod description;
mod errors;
pub mod holds;
pub mod ids;
mod interests;
mod keys;
pub mod limits;
mod member_change;
mod membership;
pub mod pending;
pub mod polled;
pub mod positions;
pub mod progress;
mod reads;
pub mod record;
mod refusals;
pub mod sessions;
mod shares;
pub mod stale;
pub mod starts;
pub mod state;
pub mod subscription;
pub mod topics;
mod unseen;

#[cfg(test)]
mod tests;

pub use assignor::AssignorName;
pub use command::{
    ClassicAssignment, ClassicGeneration, ClassicJoin, ClassicLeaver, ClassicRequest, ClassicResponse,
    ClassicSync, Command, CommitFailure, Decision, Effect, Join, MemberMetadata, Observation, OffsetPermit,
    OffsetToCommit, Poll, PollResponse, Reply,
};
pub use config::GroupConfig;
pub use consumer_protocol::subscribed_topics;
pub use coordinator::Coordinator;
pub use description::{GroupDescription, GroupSummary, MemberDescription, NamedOffset};
pub use ids::{
    AssignmentVersion, GroupEpoch, InstanceId, InvalidId, MemberEpoch, MemberId, Partitions, RequestId,
    StreamId,
};
pub use member_change::{Departure, MembershipChange};
pub use record::{
    AssignedIds, ClassicMember, ClassicProtocol, ClassicValue, CommittedOffset, CurrentAssignment,
    GroupValue, MemberValue, PendingOffset, Record, TopicUse,
};
pub use shares::SharedLimit;
pub use state::{Group, GroupPhase, State};
pub use subscription::Subscription;
pub use topics::{Topic, Topics, by_topic};
