//! Q11: a queue that has had time to settle holds only dead records.

use super::{Check, Moment, Verdict};
use crate::event::QueueEvent;
use crate::world::World;

#[derive(Default)]
pub(super) struct AllWorkedOff;

impl Check for AllWorkedOff {
    fn before(&mut self, moment: &Moment<'_>, world: &World) -> Verdict {
        let Some((queue, QueueEvent::Settled { unfinished, .. })) = world.queue_event(moment) else {
            return Ok(());
        };
        match unfinished.first() {
            Some(place) => Err(format!("queue {} does not finish {place}", queue.name)),
            None => Ok(()),
        }
    }
}
