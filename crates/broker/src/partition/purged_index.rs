//! This broker's progress in removing purged topics.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use tidelog_cluster::MetadataIndex;

/// The metadata index up to which this broker has durably removed purged topics from its disk.
/// Clones share the value.
#[derive(Debug, Clone, Default)]
pub struct PurgedIndex(Arc<AtomicU64>);

impl PurgedIndex {
    /// Returns the index, which is 0 until the first image is applied.
    pub fn get(&self) -> MetadataIndex {
        MetadataIndex(self.0.load(Ordering::Acquire))
    }

    pub(super) fn reached(&self, index: MetadataIndex) {
        self.0.store(index.0, Ordering::Release);
    }
}
