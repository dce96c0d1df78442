//! P40: when a move gives a broker a partition, that broker has no log of it from an earlier time.

use super::{Check, Moment, Verdict};
use crate::event::EventKind;
use crate::world::World;

#[derive(Default)]
pub(super) struct ReturnsEmpty;

impl Check for ReturnsEmpty {
    fn before(&mut self, moment: &Moment<'_>, world: &World) -> Verdict {
        let EventKind::Registered {
            partition,
            registration,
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
        let added = registration.replicas.iter();
        for broker in added.filter(|broker| !before.replicas.contains(broker)) {
            if let Some(kept) = world
                .replica(*partition, *broker)
                .filter(|kept| kept.end > kept.log_start)
            {
                return Err(format!(
                    "broker {broker} gets {partition} again, and still has its old log from {} up to {}",
                    kept.log_start, kept.end
                ));
            }
        }
        Ok(())
    }
}
