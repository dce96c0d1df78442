//! The broker's client operations, independent of the protocol.
//!
//! A protocol handler decodes a request into the types of this module, makes one call, and encodes
//! the response. Name resolution, defaults, limits, waits and authorization are implemented here
//! once, so a new protocol needs only a listener and its encoding.
//!
//! Every call takes a [`Caller`] and reports errors as a [`Refusal`]. In a request for several
//! partitions, each partition succeeds or fails on its own. If the handler cannot decode a
//! partition's entry, it passes a [`DecodeResult`] error, which is returned as the result for that
//! entry.
//!
//! - [`caller`]: the caller's identity
//! - [`access`], [`authorizer`]: rights and quotas
//! - `login`: establishes the caller's identity
//! - [`topic_ref`]: a request's reference to a topic, by name or id
//! - [`log`]: record operations, implemented in [`produce`], [`fetch`], [`offsets`],
//!   [`delete_records`] and [`init_producer`]
//! - [`topics`]: creates, changes and describes topics
//! - [`served`]: waits until a new topic is served
//! - [`leaders`]: queries local and remote partition leaders
//! - [`groups`]: consumer groups
//! - [`security`], [`security_requests`]: list and change users, tokens, rules and quotas
//! - [`credentials`]: makes passwords and tokens
//! - [`load`]: sizes, rates and lag, with their history
//! - [`about`]: the broker's description of itself

pub mod about;
pub mod access;
pub mod authorizer;
mod batch_check;
pub mod caller;
pub mod credentials;
pub mod delete_records;
pub mod fetch;
pub mod groups;
pub mod init_producer;
pub mod leaders;
pub mod load;
pub mod log;
pub(crate) mod login;
pub mod offsets;
pub mod plain;
pub mod produce;
pub(crate) mod producer_ids;
pub mod security;
pub mod security_requests;
pub mod served;
pub mod topic_ref;
pub mod topics;

use tidelog_metadata::ProposeError;
use tidelog_types::{ErrorCode, Refusal};

pub use crate::metrics::Metrics;
pub use caller::{Caller, Listener, LoginCheck, Principal, client_id};
pub use topic_ref::TopicRef;

/// One decoded entry of a request. If decoding failed, the error is returned to the client as the
/// result for that entry.
pub type DecodeResult<T> = Result<T, Refusal>;

/// Converts a failed metadata proposal to a refusal: NOT_CONTROLLER if nothing changed,
/// REQUEST_TIMED_OUT if the outcome is unknown.
fn refused_proposal(error: ProposeError) -> Refusal {
    let code = match error {
        ProposeError::NoLeader(_) => ErrorCode::NotController,
        ProposeError::Indeterminate(_) | ProposeError::Stopped(_) => ErrorCode::RequestTimedOut,
    };
    Refusal::new(code, error.to_string())
}
