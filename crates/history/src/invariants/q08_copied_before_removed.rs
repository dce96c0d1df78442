//! Q8: once a queue with a dead-letter topic has settled, each record that died is still listed as
//! dead, or a client has read its dead letter. A record that was deleted needs neither.

use super::{Check, Moment, Verdict};
use crate::event::QueueEvent;
use crate::world::World;

#[derive(Default)]
pub(super) struct CopiedBeforeRemoved;

impl Check for CopiedBeforeRemoved {
    fn before(&mut self, moment: &Moment<'_>, world: &World) -> Verdict {
        let Some((queue, QueueEvent::Settled { dead, unfinished })) = world.queue_event(moment) else {
            return Ok(());
        };
        if !queue.rules.has_dead_letter_topic || !unfinished.is_empty() {
            return Ok(());
        }
        let records = queue.records.iter();
        let uncopied = records.filter_map(|(place, record)| record.lacks_dead_letter().then_some(*place));
        match uncopied
            .filter(|place| !dead.contains(place) && !world.may_lack(*place))
            .min()
        {
            Some(place) => Err(format!(
                "queue {} has removed the dead record {place}, which has no dead letter",
                queue.name
            )),
            None => Ok(()),
        }
    }
}
