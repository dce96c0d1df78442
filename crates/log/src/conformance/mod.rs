//! Test helpers for a [`LogStore`](crate::LogStore), and the conformance suite that every store
//! must pass. The suite runs random histories of calls and restarts against a simple reference
//! model.

mod batches;
mod machine;
mod recorder;
mod reference;

pub use batches::BatchSpec;
#[cfg(test)]
pub(crate) use machine::compare;
pub use machine::{Subject, check};
pub use recorder::{Recorder, Reports};
#[cfg(test)]
pub(crate) use reference::{Draw, draws};
pub use reference::{RefLog, Reference, Step};
