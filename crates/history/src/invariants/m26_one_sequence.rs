//! M26: at each index of the metadata log, every broker applies the same command and reaches the
//! same state, whether it applied each command or loaded a snapshot. Unless it restarts, a broker
//! never applies an index twice or goes back to an earlier index.

use tidelog_types::BrokerId;

use super::{Check, Moment, Verdict};
use crate::event::EventKind;
use crate::hash::Map;
use crate::world::World;

#[derive(Default)]
pub(super) struct OneSequence {
    /// For each index: the command, the resulting state, and the event that first reported them.
    applied: Map<u64, (u64, u64, usize)>,
    /// Each process's last applied index, and the event that reported it.
    reached: Map<BrokerId, (u64, usize)>,
}

impl Check for OneSequence {
    fn before(&mut self, moment: &Moment<'_>, _world: &World) -> Verdict {
        let (broker, index, command, state) = match moment.kind {
            EventKind::Applied {
                broker,
                index,
                command,
                state,
            } => (broker, index, command, state),
            EventKind::Crashed { broker } | EventKind::DiskLost { broker, .. } => {
                self.reached.remove(broker);
                return Ok(());
            }
            _ => return Ok(()),
        };
        match self.reached.insert(*broker, (*index, moment.position)) {
            Some((before, position)) if before >= *index => {
                return Err(format!(
                    "broker {broker} applies index {index} of the metadata log, and has applied {before} by #{position}"
                ));
            }
            _ => {}
        }
        let now = (*command, *state, moment.position);
        let (first_command, first_state, position) = *self.applied.entry(*index).or_insert(now);
        let differs = if first_command != *command {
            "another command"
        } else if first_state != *state {
            "another state"
        } else {
            return Ok(());
        };
        Err(format!(
            "broker {broker} has {differs} at index {index} of the metadata log than #{position} told"
        ))
    }
}
