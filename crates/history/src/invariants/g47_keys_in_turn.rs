//! G47: a member runs the records of a key one after another, in the order of their offsets.
//!
//! The order begins again with each assignment. A handler keeps its key until it returns, even if
//! its partition was lost and has come back.

use std::collections::{BTreeMap, BTreeSet};

use tidelog_types::Offset;

use super::{Check, Moment, Verdict};
use crate::event::EventKind;
use crate::handler_event::{HandlerEvent, Lane};
use crate::world::World;

#[derive(Default)]
pub(super) struct KeysInTurn {
    /// The unfinished records that each member has taken since its assignment.
    open: BTreeMap<Lane, BTreeSet<Offset>>,
    running: BTreeSet<Lane>,
}

impl Check for KeysInTurn {
    fn before(&mut self, moment: &Moment<'_>, _world: &World) -> Verdict {
        if let EventKind::Assigned {
            member, partitions, ..
        } = moment.kind
        {
            self.open
                .retain(|lane, _| lane.member != *member || !partitions.contains(&lane.partition));
        }
        match moment.handler() {
            Some(HandlerEvent::Admitted(lane, offset)) if lane.key.is_some() => {
                self.open.entry(lane.clone()).or_default().insert(*offset);
            }
            Some(HandlerEvent::Started(lane, offsets)) if lane.key.is_some() => {
                if !self.running.insert(lane.clone()) {
                    return Err(format!(
                        "{offsets:?} start while a handler still runs in {lane:?}"
                    ));
                }
                let open = self.open.get(lane).into_iter().flatten();
                let overtaken = open.zip(offsets).find(|(open, started)| open < started);
                if let Some((open, started)) = overtaken {
                    return Err(format!("offset {started} overtakes offset {open} in {lane:?}"));
                }
            }
            Some(HandlerEvent::Ended {
                lane,
                offsets,
                is_finished,
            }) => {
                self.running.remove(lane);
                if let Some(open) = self.open.get_mut(lane).filter(|_| *is_finished) {
                    for offset in offsets {
                        open.remove(offset);
                    }
                }
            }
            _ => {}
        }
        Ok(())
    }
}
