//! The metadata leader marks a broker's disk as slow for a while.

use std::time::Duration;

use tidelog_cluster::DiskPace;
use tidelog_types::BrokerId;

use super::FaultStep;
use crate::context::SimEvent;
use crate::world::World;

/// Interval between checks of whether the metadata still marks a broker's disk as slow.
const DISK_CHECK_INTERVAL: Duration = Duration::from_millis(500);

impl World {
    /// Marks a broker's disk as slow, and as healthy again some time later.
    pub(super) fn mark_some(&mut self) -> bool {
        let Some(broker) = self.some_broker() else {
            return false;
        };
        let index = Self::index_of(broker);
        if self.hosts[index]
            .marked_until
            .is_some_and(|until| self.context.now < until)
        {
            return false;
        }
        let stays = self.context.random.per_mille(500);
        let disk = if stays {
            DiskPace::Slow
        } else {
            DiskPace::SlowAndOut
        };
        let is_marked = self.mark(broker, disk);
        if is_marked {
            let after = self.context.random.millis(500, 9000);
            let until = self.context.now + after;
            if self.hosts[index].marked_until.replace(until).is_none() {
                self.context
                    .later(after, SimEvent::FaultStep(FaultStep::Unmark(broker)));
            }
        }
        is_marked
    }

    /// Marks a broker's disk as healthy once its slow period has ended. Like the real broker, this
    /// keeps checking for the rest of the run, for two reasons: the proposal can be lost when the
    /// metadata leader fails, and the command that marked the disk as slow can be committed late.
    pub(super) fn unmark(&mut self, broker: BrokerId) {
        let image = self.newest_image();
        let known = image.as_ref().and_then(|image| image.broker(broker));
        let is_marked = known.is_some_and(|known| known.disk != DiskPace::Healthy);
        let until = self.hosts[Self::index_of(broker)].marked_until;
        if is_marked && until.is_some_and(|until| until <= self.context.now) {
            self.mark(broker, DiskPace::Healthy);
        }
        self.context.later(
            DISK_CHECK_INTERVAL,
            SimEvent::FaultStep(FaultStep::Unmark(broker)),
        );
    }

    /// Makes the metadata leader, if there is one, propose that a broker's disk be marked with the
    /// speed `disk`.
    fn mark(&mut self, broker: BrokerId, disk: DiskPace) -> bool {
        let leader = self.metadata_leader();
        let process = leader.and_then(|leader| self.hosts[Self::index_of(leader)].process.as_deref_mut());
        process.is_some_and(|process| process.mark_disk(broker, disk, &mut self.context))
    }
}
