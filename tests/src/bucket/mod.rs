//! Object stores for test clusters: a directory, or an S3 server behind a faulty proxy.

mod garage;
mod proxy;
mod store;

pub use garage::{Garage, Key};
pub use proxy::{Proxy, StoreFault};
pub use store::Store;
