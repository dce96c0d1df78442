//! The Tidelog broker: the gRPC and Kafka protocol services, and the drivers that run the pure
//! crates on tokio, disk and network.

pub mod clock;
pub mod controller;
pub mod coordinator;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzz;
pub mod group;
pub mod grpc;
pub mod health;
pub mod kafka;
pub mod metrics;
pub mod net;
pub mod partition;
pub mod replication;
pub mod service;
pub mod ticks;
