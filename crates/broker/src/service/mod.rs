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
//! - [`access`]: the caller, its rights and its quotas
//! - [`login`]: establishes the caller's identity
//! - [`log`]: produces, fetches, and looks up offsets
//! - [`topics`]: creates, changes and describes topics
//! - [`cluster`]: describes and changes the cluster as a whole
//! - [`groups`]: consumer groups
//! - [`security`]: lists and changes users, tokens, rules and quotas
//! - [`load`]: sizes, rates and lag, with their history

pub mod access;
pub mod cluster;
pub mod groups;
pub mod load;
pub mod log;
pub mod login;
pub mod security;
pub mod topics;

use tidelog_metadata::ProposeError;
use tidelog_types::{ErrorCode, Refusal};

pub use crate::metrics::Metrics;
pub use access::caller::{Caller, Listener, LoginCheck, Principal, client_id};
pub use access::topic_ref::TopicRef;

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
