//! The interface between a broker and its log store, and the guarantees that a store must give.
//! This crate does no disk I/O.
//!
//! - [`LogStore`]: the contract. `tidelog-storage` implements it on RocksDB
//! - [`disk`]: a model of a store's disk, used by the simulation
//! - [`MemoryStore`]: a store built on that model, for tests
//! - `conformance`: the suite that every store must pass, behind the feature of the same name

#[cfg(any(test, feature = "conformance"))]
#[allow(clippy::unwrap_used, reason = "a test fails by it")]
pub mod conformance;
pub mod disk;
mod log_store;
mod memory;
mod status;

pub use log_store::{
    Append, BatchToAppend, LogStore, Progress, ReadBatches, Repair, Replace, Replacement, ResetLog,
    StoreError, StoreListener, StoredPartition, Truncate,
};
pub use memory::MemoryStore;
pub use status::{Damage, PendingErasure, Verification};
