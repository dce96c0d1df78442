//! Has no code: a crate that names this one links what `build.rs` compiled.

// The linker must see this crate's archive before RocksDB's.
use librocksdb_sys as _;
