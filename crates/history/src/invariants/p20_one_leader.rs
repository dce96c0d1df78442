//! P20: each leader epoch belongs to a single run of a single broker process. Only that process
//! appends as leader in the epoch.

use tidelog_types::{BrokerId, LeaderEpoch, TopicIdPartition};

use super::{Check, Moment, Verdict};
use crate::event::{EventKind, Incarnation};
use crate::hash::Map;
use crate::world::World;

#[derive(Default)]
pub(super) struct OneLeader {
    /// The leader of each epoch, and the event that made it leader.
    leaders: Map<(TopicIdPartition, LeaderEpoch), (BrokerId, Incarnation, usize)>,
}

impl Check for OneLeader {
    fn before(&mut self, moment: &Moment<'_>, world: &World) -> Verdict {
        match moment.kind {
            EventKind::Leads {
                broker,
                incarnation: life,
                partition,
                epoch,
            } => {
                let leader = (*broker, *life, moment.position);
                let (first, first_incarnation, position) =
                    *self.leaders.entry((*partition, *epoch)).or_insert(leader);
                if (first, first_incarnation) == (*broker, *life) {
                    return Ok(());
                }
                Err(format!(
                    "broker {broker} in life {} leads {partition} in epoch {epoch}, as broker {first} in life {} did by #{position}",
                    life.0, first_incarnation.0
                ))
            }
            EventKind::Appended {
                broker,
                partition,
                entry,
                leading: true,
            } => {
                let leads = world
                    .replica(*partition, *broker)
                    .and_then(|replica| replica.leads);
                if leads == Some(entry.leader_epoch) {
                    return Ok(());
                }
                let epoch = leads.map_or_else(|| "none".to_owned(), |epoch| epoch.to_string());
                Err(format!(
                    "broker {broker} appends at offset {} of {partition} in epoch {}, and the epoch it leads in is {epoch}",
                    entry.base_offset, entry.leader_epoch
                ))
            }
            _ => Ok(()),
        }
    }
}
