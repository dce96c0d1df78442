//! Q9: a suspect record's last repetition comes alone, to a session that holds nothing else, and
//! that session gets nothing while it holds the record. A record is suspect if an earlier delivery
//! ended without an outcome.

use super::{Check, Moment, Verdict};
use crate::event::{Place, QueueEvent, Request, Session};
use crate::hash::Map;
use crate::world::World;

#[derive(Default)]
pub(super) struct LastIsAlone {
    /// The receipts that each session may still hold.
    receipts: Map<Session, Vec<(Place, Request)>>,
}

impl Check for LastIsAlone {
    fn before(&mut self, moment: &Moment<'_>, world: &World) -> Verdict {
        let (Some((_, QueueEvent::Received { request, .. })), Some((queue, receive, messages @ [_, ..]))) =
            (world.queue_event(moment), world.received(moment))
        else {
            return Ok(());
        };
        let receipts = self.receipts.entry(receive.session).or_default();
        let mut held = Vec::new();
        receipts.retain(|&(place, receipt)| {
            let delivery = queue.delivery(place, receipt).filter(|own| {
                queue.is_held(own, moment.at) && own.is_in_first_lock(moment.at) && !world.may_lack(place)
            });
            held.extend(delivery.map(|own| (place, own.count)));
            delivery.is_some()
        });
        receipts.extend(messages.iter().map(|message| (message.place, *request)));
        held.extend(messages.iter().map(|message| (message.place, message.delivery)));
        let is_last = |&&(place, count): &&(Place, u32)| {
            let answered = |earlier| {
                let mut all = queue.deliveries(place).iter();
                all.any(|own| own.count == earlier && own.verdicts > 0)
            };
            queue.rules.delivery_limit == Some(count) && !(1..count).all(answered)
        };
        match held.iter().find(is_last) {
            Some((place, _)) if held.len() > 1 => Err(format!(
                "queue {} lets session {} hold {} records, among them the last repetition of {place}",
                queue.name,
                receive.session.0,
                held.len()
            )),
            _ => Ok(()),
        }
    }
}
