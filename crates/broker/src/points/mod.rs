//! The drivers of restore points. [`tidelog_archive::points`] has the rules.
//!
//! - `handle`: runs the rounds, and serves operators
//! - `host`: gives the rules this broker's metadata, replicas and peers
//! - `store`, `codec`: packs, points and notices in a real bucket
//! - `peer`, `wire`: the calls between brokers

mod codec;
mod handle;
mod host;
mod peer;
mod store;
#[cfg(test)]
mod tests;
mod wire;

pub use handle::{CheckResult, Points};
pub use store::PointBucket;
#[cfg(any(test, feature = "fuzzing"))]
pub(crate) use wire::fuzz_target;
