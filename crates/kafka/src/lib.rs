//! Kafka's wire protocol: decodes client requests and encodes responses. This crate knows nothing
//! about topics, groups or connections.
//!
//! - [`apis`]: the single table of served APIs and versions
//! - [`request`]: decoding of a request frame into its message
//! - [`fetch_response`]: encoding of fetch responses without copying the batches
//! - `known`, [`share`]: the newest versions of share groups' APIs
//! - [`versions`]: ApiVersions, the first request of every client
//! - [`errors`]: the error codes that each client version understands
//! - `shape`: the layout of each request, validated before decoding
//!
//! The message types are in [`messages`]. The kafka-protocol crate generates them from Kafka's
//! schemas.

pub mod apis;
pub mod configs_response;
pub mod errors;
pub mod fetch_response;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzz;
mod known;
pub mod request;
mod shape;
pub mod share;
#[cfg(test)]
mod tests;
pub mod versions;

pub use kafka_protocol::messages;
pub use kafka_protocol::protocol::{Encodable, StrBytes};

pub use self::request::{ProtocolError, Request, RequestInfo};
pub use self::shape::{HELD_PER_BYTE, ShapeError};
