//! Q7: with order per key, a record goes out only with or after the older ones of its key, and
//! never while another request holds one of that key.
//!
//! That an older record was still open shows when it is delivered later.

use tidelog_types::TopicIdPartition;

use super::{Check, Moment, Verdict};
use crate::event::{Name, Place, QueueEvent, QueueMessage, Request};
use crate::hash::Map;
use crate::world::World;

#[derive(Default)]
pub(super) struct KeysInOrder {
    /// The deliveries of each key.
    deliveries: Map<(Name, TopicIdPartition, u64), Vec<(Place, Request)>>,
}

impl Check for KeysInOrder {
    fn before(&mut self, moment: &Moment<'_>, world: &World) -> Verdict {
        let (Some((_, QueueEvent::Received { request, .. })), Some((queue, receive, messages))) =
            (world.queue_event(moment), world.received(moment))
        else {
            return Ok(());
        };
        for &QueueMessage { place, delivery, .. } in messages {
            let Some(key) = queue
                .rules
                .labels
                .key(place.offset)
                .filter(|_| queue.rules.is_ordered)
            else {
                continue;
            };
            let earlier = self
                .deliveries
                .entry((queue.name.clone(), place.partition, key))
                .or_default();
            // A record at its limit may have been dead, until its delivery proved unused.
            let is_at_limit = queue.rules.delivery_limit.is_some_and(|limit| delivery >= limit);
            let was_open = !is_at_limit && !queue.is_redriven(place) && !world.may_lack(place);
            for &(other, receipt) in earlier.iter().filter(|(other, _)| *other != place) {
                let own = queue
                    .delivery(other, receipt)
                    .filter(|own| own.received < receive.began);
                let Some(own) = own.filter(|_| !world.may_lack(other)) else {
                    continue;
                };
                let name = &queue.name;
                if queue.is_held(own, moment.at) && own.is_in_first_lock(moment.at) {
                    return Err(format!(
                        "queue {name} delivers {place} while {other} of the same key is held"
                    ));
                }
                if other.offset > place.offset && was_open && queue.delivery(place, receipt).is_none() {
                    return Err(format!(
                        "queue {name} delivered {other} while {place} of the same key was open"
                    ));
                }
            }
            earlier.push((place, *request));
        }
        Ok(())
    }
}
