//! C3: every record that is read from a partition must have been sent to that partition, by a send
//! that was not refused.

use tidelog_types::TopicIdPartition;

use super::{Check, Moment, Verdict};
use crate::event::{EventKind, SendId, Value};
use crate::hash::Map;
use crate::world::{Outcome, World};

#[derive(Default)]
pub(super) struct NoPhantom {
    /// Sends whose records were read while the send's outcome was still pending, each with the
    /// index of the first event that read them.
    read: Map<SendId, usize>,
}

impl Check for NoPhantom {
    fn before(&mut self, moment: &Moment<'_>, world: &World) -> Verdict {
        match moment.kind {
            EventKind::Read {
                partition, records, ..
            }
            | EventKind::ReadToEnd {
                partition, records, ..
            } => records
                .iter()
                .try_for_each(|record| self.check_value(record.value, *partition, moment, world)),
            EventKind::SendRefused { send } => match self.read.get(send) {
                Some(position) => Err(format!(
                    "send {} is refused, as if never appended, and was read by #{position}",
                    send.0
                )),
                None => Ok(()),
            },
            _ => Ok(()),
        }
    }
}

impl NoPhantom {
    fn check_value(
        &mut self,
        value: Value,
        partition: TopicIdPartition,
        moment: &Moment<'_>,
        world: &World,
    ) -> Verdict {
        let Some((id, send, _)) = world.sent(value) else {
            return Err(format!(
                "value {} is read in {partition} and was never sent",
                value.0
            ));
        };
        if send.partition != partition {
            let (to, began) = (send.partition, send.began);
            return Err(format!(
                "value {} is read in {partition} and was sent to {to} by #{began}",
                value.0
            ));
        }
        match send.outcome {
            Outcome::Refused { position } => Err(format!(
                "value {} is read in {partition}, and its send {} was refused by #{position}",
                value.0, id.0
            )),
            Outcome::Pending => {
                self.read.entry(id).or_insert(moment.position);
                Ok(())
            }
            Outcome::Acknowledged { .. } | Outcome::Unknown => Ok(()),
        }
    }
}
