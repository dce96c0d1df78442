//! This crate has no code. Depending on it links the libraries that `build.rs` compiled.

// The linker must see this crate's archive before RocksDB's.
use librocksdb_sys as _;
