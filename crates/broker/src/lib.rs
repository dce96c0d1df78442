//! The core of a Tidelog broker: the drivers that run the pure crates on tokio, disk and network,
//! and the services that front ends call. It knows no client protocol.
//!
//! - [`service`]: the clients' operations, with their rights and quotas
//! - [`partition`]: the local replicas
//! - [`validator`]: checks the records of produced batches
//! - [`replication`]: copies records between brokers
//! - [`controller`]: broker sessions and fencing
//! - [`coordinator`]: runs state machines on internal topics; [`group`] is one kind
//! - [`share`]: queues, which are another
//! - [`transaction`]: transactions, which are a third
//! - [`points`]: writes restore points to the bucket, and deletes its dead objects
//! - [`recovery`]: compares and extends the logs of a recovered directory
//! - [`metrics`], [`health`]: the state that operators see
//! - [`clock`], [`ticks`]: the cluster's time, and timers

pub mod clock;
pub mod controller;
pub mod coordinator;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzz;
pub mod group;
pub mod health;
pub mod metrics;
pub mod partition;
pub mod points;
pub mod recovery;
pub mod replication;
pub mod service;
pub mod share;
pub mod ticks;
pub mod transaction;
pub mod validator;
