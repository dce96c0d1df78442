//! A fault in which a disk loses data that was already synced. After a cluster-wide power loss, the
//! metadata leader's disk lacks its latest log entries. The fault is injected only if the other
//! voters have those entries on disk, because the cluster is guaranteed to tolerate only that case.

use tidelog_types::BrokerId;

use crate::config::VOTERS;
use crate::world::World;

/// Maximum number of entries that a disk loses.
const MAX_FORGOTTEN: u64 = 40;

impl World {
    /// Crashes all brokers at once. If all other voters have the metadata leader's entire log, also
    /// removes the latest entries from the leader's disk.
    pub(super) fn forget(&mut self) -> bool {
        let Some(leader) = self.metadata_leader() else {
            return false;
        };
        if !self.lose_power() {
            return false;
        }
        let ends: Vec<_> = self.hosts[..VOTERS]
            .iter()
            .filter_map(|host| Some((host.broker, host.disks.as_ref()?.metadata.last())))
            .collect();
        let own = ends.iter().find(|(broker, _)| *broker == leader);
        let Some((_, own)) = own.copied() else {
            return true;
        };
        // Another voter's log contains the leader's whole log if it is at least as long and ends in
        // the same term.
        let has_all = |(_, (term, index)): &(BrokerId, (u64, u64))| *term == own.0 && *index >= own.1;
        if !self.nemesis.has_changed_voters && ends.len() == VOTERS && ends.iter().all(has_all) {
            let count = self.context.random.between(1, MAX_FORGOTTEN);
            self.roll_back(leader, own.1.saturating_sub(count));
        }
        true
    }

    /// Rolls back the metadata log of a stopped broker so that it ends at `index`.
    pub(crate) fn roll_back(&mut self, broker: BrokerId, index: u64) {
        let disks = self.hosts[Self::index_of(broker)].disks.as_mut();
        if let Some(disks) = disks
            && disks.metadata.roll_back(index)
        {
            self.context.history.stats.forgetful_disks += 1;
        }
    }
}
