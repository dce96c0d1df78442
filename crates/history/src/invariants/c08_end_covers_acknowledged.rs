//! C8: the log end offset returned to a reader must cover every record that was acknowledged before
//! the reader's request. This applies only to records from leader epochs up to the epoch in the
//! request.

use std::collections::BTreeMap;

use tidelog_types::{LeaderEpoch, Offset, TopicIdPartition};

use super::{Check, Moment, Verdict};
use crate::event::{EventKind, Request};
use crate::hash::Map;
use crate::world::World;

/// An acknowledged end offset, and the index of the event that acknowledged it.
type End = (Offset, usize);

#[derive(Default)]
pub(super) struct EndCoversAcknowledged {
    /// The highest acknowledged end offset, per partition and epoch.
    acknowledged: Map<TopicIdPartition, BTreeMap<LeaderEpoch, End>>,
    /// The end offset that the response to each pending request must cover.
    pending: Map<Request, (TopicIdPartition, End)>,
}

impl Check for EndCoversAcknowledged {
    fn before(&mut self, moment: &Moment<'_>, world: &World) -> Verdict {
        match moment.kind {
            EventKind::SendAcknowledged {
                send,
                base_offset,
                leader_epoch,
            } => {
                if let Some(send) = world.send(*send) {
                    let end = (*base_offset + send.values.len() as u64, moment.position);
                    let ends = self.acknowledged.entry(send.partition).or_default();
                    let highest = ends.entry(*leader_epoch).or_insert(end);
                    *highest = (*highest).max(end);
                }
                Ok(())
            }
            EventKind::EndRequested {
                request,
                partition,
                leader_epoch: Some(epoch),
            } => {
                let ends = self.acknowledged.get(partition);
                let highest = ends.and_then(|ends| ends.range(..=*epoch).map(|(_, end)| *end).max());
                if let Some(end) = highest {
                    self.pending.insert(*request, (*partition, end));
                }
                Ok(())
            }
            EventKind::EndReturned {
                request,
                offset,
                leader_epoch,
            } => {
                let Some((partition, (end, position))) = self.pending.remove(request) else {
                    return Ok(());
                };
                if *offset >= end || world.judged(partition).is_none() {
                    return Ok(());
                }
                Err(format!(
                    "the end of {partition} is told to be {offset} in epoch {leader_epoch}; before that was asked, #{position} acknowledged up to {end}"
                ))
            }
            _ => Ok(()),
        }
    }
}
