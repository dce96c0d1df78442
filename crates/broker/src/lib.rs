//! The Tidelog broker: the gRPC and Kafka protocol services, and the drivers that run the pure
//! crates on tokio, disk and network.

pub mod clock;
pub mod config;
pub mod controller;
pub mod coordinator;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzz;
pub mod group;
pub mod grpc;
pub mod health;
pub mod http;
mod kafka;
pub mod metrics;
mod net;
pub mod open_files;
pub mod partition;
pub mod replication;
pub mod server;
pub mod service;
pub mod ticks;
mod topic_names;

pub use server::{Addresses, Server, StartError};
pub use tidelog_cluster::configs::{NAMES as TOPIC_CONFIGS, has_no_effect};
pub use topic_names::read_topic_names;
