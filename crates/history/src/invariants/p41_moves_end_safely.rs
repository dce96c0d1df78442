//! P41: a change of a partition's settled replicas leaves every new one in the ISR, and at least
//! min.insync.replicas in all.

use super::{Check, Moment, Verdict};
use crate::event::EventKind;
use crate::world::World;

#[derive(Default)]
pub(super) struct MovesEndSafely;

impl Check for MovesEndSafely {
    fn before(&mut self, moment: &Moment<'_>, world: &World) -> Verdict {
        let EventKind::Registered {
            partition,
            registration: now,
        } = moment.kind
        else {
            return Ok(());
        };
        let Some(before) = world
            .partition(*partition)
            .and_then(|known| known.registration.as_ref())
        else {
            return Ok(());
        };
        if before.leader.is_none() && now.leader.is_none() {
            // A deleted topic has lost the replica of a removed broker.
            return Ok(());
        }
        let (old, new) = (before.origin(), now.origin());
        let mut added = new.iter().filter(|broker| !old.contains(broker));
        if let Some(broker) = added.find(|broker| !now.isr.contains(broker)) {
            return Err(format!(
                "the move of {partition} ends while broker {broker} is not in sync"
            ));
        }
        let (in_sync, minimum) = (now.isr.len(), now.effective_min_insync_replicas());
        if in_sync < minimum && old.iter().any(|broker| !new.contains(broker)) {
            return Err(format!(
                "the move of {partition} ends with {in_sync} in sync, and {minimum} are needed"
            ));
        }
        Ok(())
    }
}
