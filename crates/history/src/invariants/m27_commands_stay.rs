//! M27: an acknowledged metadata command stays at its log index, and every broker eventually
//! applies it.
//!
//! Brokers learn that a command is committed only with the next heartbeat. So a command that was
//! acknowledged in the last moments of a run need not have been applied everywhere.

use std::collections::VecDeque;
use std::time::Duration;

use tidelog_types::BrokerId;

use super::{Check, Moment, Verdict};
use crate::event::EventKind;
use crate::hash::Map;
use crate::world::World;

/// Maximum time that a broker may take to learn of a commit, once a run has settled.
const PROPAGATION_DELAY: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(super) struct CommandsStay {
    /// For each index, the first command applied there and its event.
    applied: Map<u64, (u64, usize)>,
    /// For each index, the command acknowledged there and its event.
    acknowledged: Map<u64, (u64, usize)>,
    /// The highest index that was acknowledged at least `PROPAGATION_DELAY` ago.
    settled: u64,
    /// More recently acknowledged indexes, with their times.
    recent: VecDeque<(Duration, u64)>,
    /// The highest index that each broker has applied on its current disk.
    reached: Map<BrokerId, u64>,
    /// True if the history has any `Applied` event. Without one, the final state cannot be checked.
    saw_applied: bool,
}

impl Check for CommandsStay {
    fn before(&mut self, moment: &Moment<'_>, _world: &World) -> Verdict {
        match moment.kind {
            EventKind::Applied {
                broker,
                index,
                command,
                ..
            } => {
                self.saw_applied = true;
                let reached = self.reached.entry(*broker).or_default();
                *reached = (*reached).max(*index);
                self.applied.entry(*index).or_insert((*command, moment.position));
                match self.acknowledged.get(index) {
                    Some((acknowledged, position)) if acknowledged != command => Err(format!(
                        "broker {broker} applies another command at index {index} than #{position} acknowledged"
                    )),
                    _ => Ok(()),
                }
            }
            EventKind::CommandAcknowledged { index, command } => {
                self.recent.push_back((moment.at, *index));
                self.settle(moment.at);
                let now = (*command, moment.position);
                let earlier = *self.acknowledged.entry(*index).or_insert(now);
                let others = [Some(earlier), self.applied.get(index).copied()];
                match others.into_iter().flatten().find(|(other, _)| other != command) {
                    Some((_, position)) => Err(format!(
                        "a command is acknowledged at index {index}, where #{position} has another one"
                    )),
                    None => Ok(()),
                }
            }
            // The lost disk may have held the only copy of a command. Reset the broker's progress,
            // so that it must apply every acknowledged index again on its new disk.
            EventKind::DiskLost { broker, .. } => {
                self.reached.remove(broker);
                Ok(())
            }
            EventKind::Ended { up } if self.saw_applied => {
                self.settle(moment.at);
                let reached = |broker: &BrokerId| self.reached.get(broker).copied().unwrap_or_default();
                match up.iter().find(|broker| reached(broker) < self.settled) {
                    Some(broker) => Err(format!(
                        "broker {broker} has applied up to index {} in the end, and index {} was acknowledged",
                        reached(broker),
                        self.settled
                    )),
                    None => Ok(()),
                }
            }
            _ => Ok(()),
        }
    }
}

impl CommandsStay {
    fn settle(&mut self, now: Duration) {
        let is_old = |(at, _): &mut (Duration, u64)| *at + PROPAGATION_DELAY <= now;
        while let Some((_, index)) = self.recent.pop_front_if(is_old) {
            self.settled = self.settled.max(index);
        }
    }
}
