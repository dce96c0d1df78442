//! Shared code of the long proofs and the measurements. `cargo xtask` runs their programs.
//!
//! - [`apache`]: an Apache Kafka cluster to compare with
//! - [`crowd`]: the costliest requests of every call
//! - [`others`]: clusters of RabbitMQ and NATS to compare with
//! - [`states`]: the costliest things that a user can store
//! - [`suites`]: the test suites of Kafka's clients
//! - [`torture`]: a load and a nemesis, verified by the history checker

pub mod apache;
pub mod crowd;
pub mod others;
mod quorum_links;
pub mod states;
pub mod suites;
pub mod torture;
