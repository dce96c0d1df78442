//! Q12: retention by age deletes no record that a holding queue has taken on, and that nothing can
//! have finished since its last redrive. Only a simulation sees why a record is deleted.

use tidelog_types::Offset;

use super::{Check, Moment, Verdict};
use crate::event::{EventKind, Place};
use crate::world::World;

#[derive(Default)]
pub(super) struct RetentionWaits;

impl Check for RetentionWaits {
    fn before(&mut self, moment: &Moment<'_>, world: &World) -> Verdict {
        let &EventKind::Expired {
            broker,
            partition,
            log_start,
            kept: Some(_),
            ..
        } = moment.kind
        else {
            return Ok(());
        };
        let before = world.partition(partition).map_or(0, |known| known.log_start.0);
        for queue in world.queues().filter(|queue| queue.rules.holds_retention) {
            let offsets = (before..log_start.0).map(Offset);
            let mut places = offsets.map(|offset| Place { partition, offset });
            if let Some(place) = places.find(|place| queue.owes(*place) && !world.may_lack(*place)) {
                return Err(format!(
                    "broker {broker} deletes {place} by age, which queue {} has open",
                    queue.name
                ));
            }
        }
        Ok(())
    }
}
