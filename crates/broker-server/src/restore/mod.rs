//! Fills empty data directories from a bucket's restore point.
//!
//! Each broker gets the tails and the compacted logs of its partitions. One also gets the metadata,
//! and the others join it. The brokers then start as after any recovery (R19).
//!
//! The futures block on the disk, so they must not run on an async worker.

mod directory;
mod error;
mod handover;
mod plan;
mod silence;
pub(crate) mod start;

pub use directory::{NoListener, is_unused};
pub use error::RestoreError;
pub use handover::Handover;
pub use plan::Plan;
pub use silence::Silence;
pub use tidelog_archive::objects::FailureKind;
pub use tidelog_archive::points::find::{FindError, Query};
