//! Q2: a request that begins after a record's accept was confirmed does not get that record, unless
//! the record was redriven.

use super::{Check, Moment, Verdict};
use crate::world::World;

#[derive(Default)]
pub(super) struct AcceptedIsDone;

impl Check for AcceptedIsDone {
    fn before(&mut self, moment: &Moment<'_>, world: &World) -> Verdict {
        let Some((queue, receive, messages)) = world.received(moment) else {
            return Ok(());
        };
        for place in messages.iter().map(|message| message.place) {
            let record = queue.records.get(&place).filter(|record| !record.is_redriven);
            if let Some(accepted) = record.and_then(|record| record.accepted)
                && accepted < receive.began
                && !world.is_unclean(place.partition)
            {
                return Err(format!(
                    "queue {} hands out {place}, whose accept was confirmed by #{accepted}",
                    queue.name
                ));
            }
        }
        Ok(())
    }
}
