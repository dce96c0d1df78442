//! Q5: a receipt of an older grant changes nothing.
//!
//! Its success proves little, because accepting a finished record and repeating a release succeed
//! without effect. The check therefore looks at the holder, whose receipt must stay good. Only a
//! renewal always has an effect, and so must fail with an older receipt.

use std::time::Duration;

use super::{Check, Moment, Verdict};
use crate::event::{CommitResult, Outcome, QueueEvent};
use crate::world::{Acknowledgement, Queue, World};

#[derive(Default)]
pub(super) struct StaleReceipts;

impl Check for StaleReceipts {
    fn before(&mut self, moment: &Moment<'_>, world: &World) -> Verdict {
        let Some((queue, QueueEvent::AcknowledgeEnded { request, result })) = world.queue_event(moment)
        else {
            return Ok(());
        };
        match queue.acknowledgements.get(request) {
            Some(sent) if !world.may_lack(sent.place) => judge(queue, sent, *result, moment.at),
            _ => Ok(()),
        }
    }
}

fn judge(queue: &Queue, sent: &Acknowledgement, result: CommitResult, now: Duration) -> Verdict {
    let (name, place) = (&queue.name, sent.place);
    let Some(own) = queue.delivery(place, sent.receipt) else {
        return Ok(());
    };
    let is_renewal = matches!(sent.outcome, Outcome::Renew(_));
    let is_only_verdict = own.verdicts == u32::from(!is_renewal);
    if result == CommitResult::Refused && is_only_verdict && queue.is_locked(own, now) {
        return Err(format!(
            "queue {name} refuses the receipt for {place} of #{}, whose lock is running",
            own.received
        ));
    }
    if result != CommitResult::Acknowledged || !is_renewal {
        return Ok(());
    }
    let others = queue.deliveries(place).iter();
    let mut newer = others.filter(|other| other.request != own.request && other.received < sent.began);
    match newer.find(|other| queue.is_held(other, now) && other.is_in_first_lock(now)) {
        Some(holder) => Err(format!(
            "queue {name} renews {place} with the receipt of #{}, while #{} holds it",
            own.received, holder.received
        )),
        None => Ok(()),
    }
}
