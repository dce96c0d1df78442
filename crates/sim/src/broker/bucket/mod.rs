//! Tiered storage and restore points. The process polls the procedures of [`tidelog_archive`].
//!
//! - `tasks`: starts and polls them
//! - `machine`: lends them the process, and takes their requests to the store
//! - `hosts`: their traits
//! - `state`: the part of the process that its other modules use
//! - `reads`: clients' reads of evicted records

mod hosts;
mod machine;
mod reads;
mod state;
mod tasks;

pub(super) use state::{BucketState, Job};
pub(crate) use tasks::Tasks;
