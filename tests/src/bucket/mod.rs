//! Object stores for test clusters: a directory, an S3 server behind a faulty proxy, or Azure's
//! emulator.

mod azurite;
mod garage;
mod proxy;
mod store;

pub use azurite::Azurite;
pub use garage::{Garage, Key};
pub use proxy::{Proxy, StoreFault};
pub use store::Store;
