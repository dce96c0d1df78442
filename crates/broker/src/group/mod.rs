//! Consumer groups on the partitions of `__consumer_offsets` that this broker leads.
//!
//! Each led partition has a coordinator (`crate::coordinator`) that runs the state machine of
//! `tidelog_group`.
//!
//! - `handle`: [`Groups`], the interface for the rest of the broker
//! - `kind`, `replies`: the coordinator traits for groups, and the delivery of effects
//! - `codec`: record encoding; the protobuf types stay there

pub(crate) mod codec;
mod handle;
mod kind;
mod member_log;
mod replies;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[cfg(test)]
mod tests;

pub use handle::{Groups, MemberStream};
pub use kind::GroupKind;
pub use replies::{GroupReplies, Receiver, Request};
