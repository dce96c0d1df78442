//! Q6: a record comes neither before the queue's delay has passed since its send, nor before the
//! delay of its release has ended.

use std::time::Duration;

use super::{Check, Moment, Verdict};
use crate::event::{EventKind, SendId};
use crate::hash::Map;
use crate::world::World;

/// Maximum clock skew between a record's producer and a broker, in a queue with a delay.
const MAX_CLOCK_SKEW: Duration = Duration::from_millis(500);

#[derive(Default)]
pub(super) struct NotBeforeVisible {
    sent_at: Map<SendId, Duration>,
}

impl Check for NotBeforeVisible {
    fn before(&mut self, moment: &Moment<'_>, world: &World) -> Verdict {
        if let EventKind::SendBegan { send, .. } = moment.kind {
            self.sent_at.insert(*send, moment.at);
        }
        let Some((queue, receive, messages)) = world.received(moment) else {
            return Ok(());
        };
        for message in messages {
            let (name, place, delay) = (&queue.name, message.place, queue.rules.delay);
            if queue.is_redriven(place) || world.is_unclean(place.partition) {
                continue;
            }
            let sent = world.sent(message.value);
            if let Some(sent_at) = sent.and_then(|(send, ..)| self.sent_at.get(&send))
                && moment.at + MAX_CLOCK_SKEW < *sent_at + delay
            {
                return Err(format!(
                    "queue {name} hands out {place}, which was sent at {sent_at:?} and is delayed by {delay:?}"
                ));
            }
            for earlier in queue.deliveries(place).iter().filter(|own| own.precedes(receive)) {
                if let Some(until) = earlier.hidden_until.filter(|until| moment.at < *until) {
                    return Err(format!(
                        "queue {name} hands out {place}, whose delivery #{} was released until {until:?}",
                        earlier.received
                    ));
                }
            }
        }
        Ok(())
    }
}
