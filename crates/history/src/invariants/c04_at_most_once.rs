//! C4: a record from an idempotent producer is stored at only one offset.

use tidelog_types::Offset;

use super::{Check, Moment, Verdict};
use crate::paged::PagedMap;
use crate::world::World;

#[derive(Default)]
pub(super) struct AtMostOnce {
    /// For each value, its offset and the event that first reported it.
    places: PagedMap<(Offset, usize)>,
}

impl Check for AtMostOnce {
    fn after(&mut self, moment: &Moment<'_>, world: &World) -> Verdict {
        world.visit_placed(moment.kind, |_, placed| {
            for (offset, value) in placed {
                let Some((id, send, _)) = world.sent(value).filter(|(_, send, _)| send.idempotent) else {
                    continue;
                };
                let now = (offset, moment.position);
                let (before, position) = self.places.get_or_insert(value.0, now);
                if before != offset {
                    return Err(format!(
                        "value {} of the idempotent send {} stands at offset {offset} of {}, and at offset {before} by #{position}",
                        value.0, id.0, send.partition
                    ));
                }
            }
            Ok(())
        })
    }
}
