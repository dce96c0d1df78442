//! A survivor's part in a recovery. The rules are in [`tidelog_cluster::census`].
//!
//! - `inventory`: the logs in a data directory, and how far their readers have come
//! - `positions`: reads the coordinators' logs
//! - `gaps`: extends the logs that end before a reader's position

mod gaps;
mod inventory;
mod positions;

pub use gaps::{Gaps, empty_batches, fill_gaps};
pub use inventory::{Inventory, REBUILT_FILE};
