//! The public gRPC API, for clients and brokers alike.
//!
//! - [`v1`]: the messages. They are checked in, so that the client's users run no build script
//! - [`call`]: the call to which each request belongs
//! - [`codec`], [`framing`]: messages in a body
//! - [`convert`]: conversions to domain types, one module per message family
//! - [`keys`]: keys of request and response metadata
//! - [`liveness`]: a connection that is slow, but not dead
//! - [`older_brokers`]: values that older brokers send only as words
//!
//! After a change of `proto/tidelog/v1/`, and before this crate uses it, run
//! `TIDELOG_GENERATE=1 cargo xtask test -p api`.

#![warn(missing_docs)]

/// The messages of `tidelog.v1`. A new release may add fields, so end a request's literal with
/// `..Default::default()`.
#[allow(missing_docs, unused_qualifications, clippy::all, clippy::pedantic)]
#[allow(rustdoc::all)]
pub mod v1 {
    include!("../generated/messages.rs");
}

pub mod call;
pub mod codec;
pub mod convert;
pub mod framing;
pub mod keys;
pub mod liveness;
pub mod older_brokers;
mod secrets;
