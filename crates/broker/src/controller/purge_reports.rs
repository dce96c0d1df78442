//! Each broker's progress in removing purged (permanently deleted) topics from its disk, as
//! reported in its heartbeats.

use parking_lot::Mutex;
use tidelog_cluster::MetadataIndex;
use tidelog_cluster::upkeep::PurgeProgress;
use tidelog_types::BrokerId;

/// The metadata index up to which each broker has removed purged topics from its disk. Reports are
/// kept across this broker's terms as metadata leader, because they cannot become false: removed
/// data stays removed, and a broker that returns with a new data directory holds no data.
#[derive(Debug, Default)]
pub(super) struct PurgeReports(Mutex<PurgeProgress>);

impl PurgeReports {
    /// Records the metadata index up to which `broker` has removed purged topics, as sent in its
    /// heartbeat. The index is 0 until the broker has applied any metadata.
    pub(super) fn record(&self, broker: BrokerId, index: u64) {
        self.0.lock().insert(broker, MetadataIndex(index));
    }

    pub(super) fn snapshot(&self) -> PurgeProgress {
        self.0.lock().clone()
    }
}
