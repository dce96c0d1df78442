//! Share groups (KIP-932), which are Tidelog's queues.
//!
//! - [`members`]: heartbeats, and the members that they tell of
//! - [`fetch`]: ShareFetch and ShareAcknowledge
//! - [`admin`]: describes groups, and reads and changes their offsets
//! - `records`: turns messages into batches

pub(crate) mod admin;
pub(crate) mod fetch;
pub(crate) mod members;
mod records;
