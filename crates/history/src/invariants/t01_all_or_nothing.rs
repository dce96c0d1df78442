//! T1: at the end, a committed reader gets all lasting records of a transaction, or none. It gets
//! them if the commit was confirmed, or if any record of it was ever read.

use std::collections::BTreeSet;

use tidelog_types::TransactionOutcome;

use super::{Check, Moment, Verdict};
use crate::event::TransactionEvent;
use crate::world::World;

#[derive(Default)]
pub(super) struct AllOrNothing;

impl Check for AllOrNothing {
    fn after(&mut self, moment: &Moment<'_>, world: &World) -> Verdict {
        let Some(TransactionEvent::Settled { values, .. }) = moment.transaction() else {
            return Ok(());
        };
        let found: BTreeSet<_> = values.iter().collect();
        for (id, known) in &world.transactions.all {
            let is_committed = known.was_read || known.outcome == Some(TransactionOutcome::Commit);
            if let Some(value) = known
                .lasting
                .iter()
                .find(|value| is_committed && !found.contains(value))
            {
                return Err(format!(
                    "transaction {} is committed, and its value {} is not read",
                    id.0, value.0
                ));
            }
        }
        Ok(())
    }
}
