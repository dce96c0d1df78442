//! Partition logs on one disk: the RocksDB engine that implements
//! [`LogStore`](tidelog_log::LogStore).

mod batch_header;
mod cache;
pub mod pinned;
pub mod rocks;

#[cfg(feature = "fuzzing")]
pub use rocks::fuzz;
pub use rocks::{
    DirectoryMeta, OpenError, ReadOnlyStore, RocksOptions, RocksStore, Space, create_dir_durably,
};

// This import makes the linker include the RocksDB library that the crate's build script compiled.
use tidelog_rocksdb_build as _;
