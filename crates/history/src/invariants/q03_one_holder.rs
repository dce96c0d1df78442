//! Q3: no worker gets a record while an earlier delivery is certainly still held: its lock runs,
//! its worker has not given it back, and its stream was not gone for five seconds.

use super::{Check, Moment, Verdict};
use crate::world::World;

#[derive(Default)]
pub(super) struct OneHolder;

impl Check for OneHolder {
    fn before(&mut self, moment: &Moment<'_>, world: &World) -> Verdict {
        let Some((queue, receive, messages)) = world.received(moment) else {
            return Ok(());
        };
        for place in messages.iter().map(|message| message.place) {
            let mut earlier = queue.deliveries(place).iter().filter(|own| own.precedes(receive));
            if let Some(holder) = earlier.find(|own| queue.is_held(own, moment.at))
                && !world.is_unclean(place.partition)
            {
                return Err(format!(
                    "queue {} hands out {place}, which session {} holds since #{}",
                    queue.name, holder.receive.session.0, holder.received
                ));
            }
        }
        Ok(())
    }
}
