//! Generated gRPC services, and the messages that only brokers use.
//!
//! - [`v1`]: the services of the public API, beside its messages from `tidelog_api`
//! - [`internal`]: the API between brokers
//! - [`storage`]: on-disk formats, which allow only additive changes
//! - `weight`: the memory that a request will take once it is decoded
//!
//! Protobuf types appear only here and at the boundaries that `docs/internals/architecture.md`
//! lists.

#![warn(missing_docs)]

/// The public API, `tidelog.v1`.
#[allow(
    missing_docs,
    unreachable_pub,
    unused_qualifications,
    clippy::all,
    clippy::pedantic
)]
pub mod v1 {
    pub use tidelog_api::v1::*;

    tonic::include_proto!("tidelog.v1");
}

/// The API between brokers.
pub mod internal {
    /// `tidelog.internal.v1`.
    #[allow(
        missing_docs,
        unreachable_pub,
        unused_qualifications,
        clippy::all,
        clippy::pedantic
    )]
    pub mod v1 {
        tonic::include_proto!("tidelog.internal.v1");
    }
}

/// Messages that are stored on disk.
pub mod storage {
    /// `tidelog.storage.v1`.
    #[allow(
        missing_docs,
        unreachable_pub,
        unused_qualifications,
        clippy::all,
        clippy::pedantic
    )]
    pub mod v1 {
        tonic::include_proto!("tidelog.storage.v1");
    }
}

mod secrets;
#[cfg(feature = "server")]
pub mod weight;

pub use tidelog_api::{framing, keys, liveness, older_brokers};

/// Compiled descriptors of all `.proto` files, served by gRPC reflection.
pub const FILE_DESCRIPTOR_SET: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/descriptors.bin"));
