//! A whole Tidelog broker. This crate assembles the core and the front ends, and starts and stops
//! them.
//!
//! - [`config`]: reads and validates the configuration
//! - [`server`]: start, background tasks and shutdown
//! - [`http`]: the HTTP listener, for health, metrics and the console
//! - [`open_files`]: shares out the process's open files
//! - [`offline`]: reads and recovers a data directory without a broker
//! - [`restore`]: fills empty data directories from a bucket

pub mod config;
pub mod http;
pub mod offline;
pub mod open_files;
pub mod restore;
pub mod server;

pub use offline::read_topic_names;
pub use server::{Addresses, Server, StartError};
pub use tidelog_broker::service::AUDIT_TARGET;
pub use tidelog_cluster::configs::{NAMES as TOPIC_CONFIGS, has_no_effect};
pub use tidelog_registry::{Compiler, compile_as_child};
