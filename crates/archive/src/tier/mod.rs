//! The life of a broker's partitions with the bucket. [`run`] does all of it on a [`Host`].
//!
//! A partition has up to five *jobs*, which do not wait for each other. So a trim is committed
//! while an upload hangs. A job runs when its replica changes, and at the time or the log size that
//! its last run named. An idle partition costs nothing in between.
//!
//! - `schedule`, `job`: run the jobs in turns, and retry them
//! - `view`: one partition as a job sees it
//! - `upload`, `chain`: choose and write segments
//! - `generation`, `mend`: upload a whole log again, or its part from a lost segment on
//! - `start`: commits the log start, and applies retention to evicted records (R32)
//! - `evict`, `space`: raise the local start, by the topic's configs and for room (R31)
//! - `tail`: resets a replica to the archive's end (R34, R35)

mod chain;
mod evict;
mod generation;
mod host;
mod job;
mod mend;
mod schedule;
mod settings;
mod space;
mod start;
mod status;
mod tail;
#[cfg(test)]
mod tests;
mod upload;
mod view;

pub use host::{Change, DiskState, Host, LocalBatches, LogError};
pub use schedule::run;
pub use settings::Settings;
pub use space::eviction_mark;
pub use status::Status;
