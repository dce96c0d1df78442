//! C5: a record sent after an acknowledgement gets a higher offset than the acknowledged records.

use tidelog_types::{Offset, TopicIdPartition};

use super::{Check, Moment, Verdict};
use crate::event::{EventKind, ReadRecord, SendId};
use crate::hash::Map;
use crate::world::World;

#[derive(Default)]
pub(super) struct LaterIsHigher {
    /// For each partition, the highest acknowledged end offset and the event that acknowledged it.
    ends: Map<TopicIdPartition, (Offset, usize)>,
    /// For each send, the highest acknowledged end offset of its partition when the send began
    /// (copied from `ends`). The send must be stored at or above that offset.
    floors: Map<SendId, (Offset, usize)>,
}

impl Check for LaterIsHigher {
    fn after(&mut self, moment: &Moment<'_>, world: &World) -> Verdict {
        match moment.kind {
            EventKind::SendBegan { send, partition, .. } => {
                if let Some(floor) = self.ends.get(partition) {
                    self.floors.insert(*send, *floor);
                }
                Ok(())
            }
            EventKind::SendAcknowledged {
                send, base_offset, ..
            } => {
                self.check_offset(*send, *base_offset, world)?;
                if let Some(sent) = world.send(*send) {
                    let end = *base_offset + sent.values.len() as u64;
                    let highest = self.ends.entry(sent.partition).or_default();
                    *highest = (*highest).max((end, moment.position));
                }
                Ok(())
            }
            EventKind::Read { records, .. } | EventKind::ReadToEnd { records, .. } => {
                records.iter().try_for_each(|record| self.read(*record, world))
            }
            _ => Ok(()),
        }
    }
}

impl LaterIsHigher {
    fn read(&self, record: ReadRecord, world: &World) -> Verdict {
        match world.sent(record.value) {
            Some((send, _, _)) => self.check_offset(send, record.offset, world),
            None => Ok(()),
        }
    }

    fn check_offset(&self, send: SendId, offset: Offset, world: &World) -> Verdict {
        let Some((floor, position)) = self.floors.get(&send).filter(|(floor, _)| offset < *floor) else {
            return Ok(());
        };
        let Some(sent) = world
            .send(send)
            .filter(|sent| world.judged(sent.partition).is_some())
        else {
            return Ok(());
        };
        Err(format!(
            "send {} stands at offset {offset} of {}, and began (#{}) after everything below offset {floor} was acknowledged (#{position})",
            send.0, sent.partition, sent.began
        ))
    }
}
