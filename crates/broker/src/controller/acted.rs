//! Each broker's progress in removing purged data, as reported in its heartbeats.

use parking_lot::Mutex;
use tidelog_cluster::MetadataIndex;
use tidelog_cluster::upkeep::Acted;
use tidelog_types::BrokerId;

/// Purge progress that brokers reported during this broker's current and earlier terms as metadata
/// leader. A report stays valid while the broker keeps its data directory. A broker that returns
/// with a new directory holds no data.
#[derive(Debug, Default)]
pub(super) struct Told(Mutex<Acted>);

impl Told {
    /// Records the index from a heartbeat. The index is 0 until the broker has applied any
    /// metadata.
    pub(super) fn heard(&self, broker: BrokerId, acted: u64) {
        self.0.lock().insert(broker, MetadataIndex(acted));
    }

    pub(super) fn now(&self) -> Acted {
        self.0.lock().clone()
    }
}
