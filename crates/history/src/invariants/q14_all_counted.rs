//! Q14: each record that a queue has taken is open, or counted once: as accepted, dead-lettered or
//! dropped. A dead letter that a queue owed before its deletion does not end with it. Only a
//! simulation sees decisions.

use std::collections::BTreeSet;

use tidelog_types::QueueId;

use super::{Check, Moment, Verdict};
use crate::event::{EventKind, Place};
use crate::world::World;

#[derive(Default)]
pub(super) struct AllCounted {
    /// Records that were dead while their queue existed.
    debts: BTreeSet<(QueueId, Place)>,
}

impl Check for AllCounted {
    fn before(&mut self, moment: &Moment<'_>, world: &World) -> Verdict {
        let EventKind::Accounted(account) = moment.kind else {
            return Ok(());
        };
        let (queue, open, ended) = (account.queue, account.open, account.ended);
        if !account.taken.contains(&(open + ended)) {
            return Err(format!(
                "queue {queue} had {:?} records, but {open} are open and {ended} have ended",
                account.taken
            ));
        }
        match account.debt {
            Some(place) if account.is_last && self.debts.contains(&(queue, place)) => {
                return Err(format!(
                    "queue {queue} ends without sending the dead letter of {place}"
                ));
            }
            Some(place) if world.amqp.routing.queues.contains(&queue) => {
                self.debts.insert((queue, place));
            }
            _ => {}
        }
        Ok(())
    }
}
