//! A Kafka client that only reads: it joins no group, and creates no topic.
//!
//! - `wire`, `connection`, `access`, `scram`: bytes, sockets and logins
//! - `client`: the brokers
//! - `views`: their topics, and which of their answers are current
//! - `logs`: records and offsets
//! - `admin`: configs, groups, sizes and users

mod access;
mod admin;
mod client;
mod connection;
mod logs;
mod scram;
mod views;
mod wire;

pub use access::Access;
pub(crate) use admin::{Acl, Configs, Group};
pub use client::Source;
pub(crate) use connection::SourceError;
pub(crate) use logs::{Edge, FetchResult, Place};
pub(crate) use views::{Leader, Metadata, SourceTopic};
