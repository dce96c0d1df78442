//! The result of comparing a replica's log with the committed log, for one event.

use std::sync::Arc;

use crate::event::Entry;

/// The result of comparing a replica with the committed log, after its high watermark moved or it
/// became leader.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Comparison {
    /// The newly committed batches.
    pub(crate) committed: Vec<Arc<Entry>>,
    /// Description of the difference between the replica and the committed log, if any.
    pub(crate) difference: Option<String>,
}
