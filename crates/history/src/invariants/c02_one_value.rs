//! C2: the value at an offset never changes. It is the same in acknowledgements, in reads and in
//! the committed log.

use tidelog_types::TopicIdPartition;

use super::{Check, Moment, Verdict};
use crate::event::Value;
use crate::hash::Map;
use crate::paged::PagedMap;
use crate::world::World;

#[derive(Default)]
pub(super) struct OneValue {
    /// For each offset, its value and the event that first reported it.
    known: Map<TopicIdPartition, PagedMap<(Value, usize)>>,
}

impl Check for OneValue {
    fn after(&mut self, moment: &Moment<'_>, world: &World) -> Verdict {
        world.visit_placed(moment.kind, |partition, placed| {
            let known = self.known.entry(partition).or_default();
            for (offset, value) in placed {
                let (before, position) = known.get_or_insert(offset.0, (value, moment.position));
                if before != value {
                    return Err(format!(
                        "offset {offset} of {partition} holds value {}, and held value {} by #{position}",
                        value.0, before.0
                    ));
                }
            }
            Ok(())
        })
    }
}
