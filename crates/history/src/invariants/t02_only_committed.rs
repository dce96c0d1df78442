//! T2: a committed reader gets a record only after its producer has asked for the commit, and never
//! one of a transaction that the producer knows as aborted.

use tidelog_types::TransactionOutcome;

use super::{Check, Moment, Verdict};
use crate::event::TransactionEvent;
use crate::world::World;

#[derive(Default)]
pub(super) struct OnlyCommitted;

impl Check for OnlyCommitted {
    fn before(&mut self, moment: &Moment<'_>, world: &World) -> Verdict {
        match moment.transaction() {
            Some(TransactionEvent::Read(values) | TransactionEvent::Settled { values, .. }) => {
                let is_committed = |value| {
                    let known = world.transactions.of(value);
                    known.is_some_and(|(_, known)| {
                        known.is_commit_begun && known.outcome != Some(TransactionOutcome::Abort)
                    })
                };
                match values.iter().find(|value| !is_committed(**value)) {
                    Some(value) => Err(format!("value {} is read, and is open or aborted", value.0)),
                    None => Ok(()),
                }
            }
            Some(TransactionEvent::Ended(id, TransactionOutcome::Abort))
                if world.transactions.all.get(id).is_some_and(|known| known.was_read) =>
            {
                Err(format!("transaction {} is aborted, and was read", id.0))
            }
            _ => Ok(()),
        }
    }
}
