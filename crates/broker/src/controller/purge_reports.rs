//! Each broker's progress in removing purged data, as reported in its heartbeats.

use parking_lot::Mutex;
use tidelog_cluster::MetadataIndex;
use tidelog_cluster::upkeep::PurgeProgress;
use tidelog_types::BrokerId;

/// Purge progress that brokers reported during this broker's current and earlier terms as metadata
/// leader. A report stays valid while the broker keeps its data directory. A broker that returns
/// with a new directory holds no data.
#[derive(Debug, Default)]
pub(super) struct PurgeReports(Mutex<PurgeProgress>);

impl PurgeReports {
    /// Records the index from a heartbeat. The index is 0 until the broker has applied any
    /// metadata.
    pub(super) fn record(&self, broker: BrokerId, index: u64) {
        self.0.lock().insert(broker, MetadataIndex(index));
    }

    pub(super) fn snapshot(&self) -> PurgeProgress {
        self.0.lock().clone()
    }
}
