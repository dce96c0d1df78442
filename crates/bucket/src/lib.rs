//! The object store: S3, GCS, Azure or a directory.
//!
//! A [`Bucket`] has threads of its own. So neither checksums nor a hanging mount hold up a broker's
//! other work.
//!
//! - `bucket`, `check`: the handle, and its test of the store
//! - `settings`, `credentials`, `keys`: the configuration, and the secrets that it names
//! - `store`: requests with their deadlines, over `cloud` or `directory`
//! - `names`, [`segment`]: the names of objects, and the format of segments
//! - `reader`, `blocks`, `footers`: downloads for clients, and their caches
//! - `status`: counts and failures

mod blocks;
mod bucket;
mod check;
mod cloud;
mod copying;
mod credentials;
mod directory;
mod footers;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzz;
mod keys;
mod names;
mod patience;
mod reader;
pub mod segment;
mod settings;
mod status;
mod store;
#[cfg(test)]
mod tests;
mod transfer;

pub use blocks::Download;
pub use bucket::{Bucket, EncodedSegment, UploadPermit};
pub use check::CheckStep;
pub use reader::{ColdBatches, ColdRead, Lookup};
pub use settings::{Settings, SettingsError};
pub use status::{Failure, Loss, Operation, RequestCount, Status};
