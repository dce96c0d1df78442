//! P34: once a request to delete the records below an offset is acknowledged, no later leader's log
//! starts below that offset, and no reader sees those records after the cluster has healed.

use tidelog_types::{LeaderEpoch, Offset, TopicIdPartition};

use super::{Check, Moment, Verdict};
use crate::event::EventKind;
use crate::hash::Map;
use crate::world::World;

#[derive(Default)]
pub(super) struct DeletedStaysDeleted {
    /// The offset up to which records were deleted, and the lowest epoch in which that was
    /// acknowledged.
    deleted: Map<TopicIdPartition, (Offset, LeaderEpoch)>,
}

impl Check for DeletedStaysDeleted {
    fn after(&mut self, moment: &Moment<'_>, world: &World) -> Verdict {
        match moment.kind {
            EventKind::RecordsDeleted {
                partition,
                log_start,
                leader_epoch,
            } => {
                let acknowledged = self.deleted.entry(*partition).or_default();
                if acknowledged.0 < *log_start {
                    *acknowledged = (*log_start, *leader_epoch);
                }
                Ok(())
            }
            EventKind::Leads {
                broker,
                partition,
                epoch,
                ..
            } => {
                let replica = world
                    .judged(*partition)
                    .and_then(|known| Some((known, known.replicas.get(broker)?)));
                let log_start = replica.map_or(Offset::MAX, |(known, replica)| {
                    replica.log_start.max(known.archive_start(replica))
                });
                // Check only leaders of epochs after the deletion. A broker that learns late that
                // it led an earlier epoch serves no clients.
                match self.deleted.get(partition) {
                    Some((deleted, acknowledged)) if log_start < *deleted && acknowledged < epoch => {
                        Err(format!(
                            "broker {broker} leads {partition} from {log_start} on, and everything below {deleted} was deleted"
                        ))
                    }
                    _ => Ok(()),
                }
            }
            EventKind::ReadToEnd {
                partition, log_start, ..
            } => match self.deleted.get(partition) {
                Some((deleted, _)) if log_start < deleted && world.judged(*partition).is_some() => {
                    Err(format!(
                        "{partition} is read from {log_start} on, and everything below {deleted} was deleted"
                    ))
                }
                _ => Ok(()),
            },
            _ => Ok(()),
        }
    }
}
