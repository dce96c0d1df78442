//! T3: a commit that begins after a newer instance has begun is neither confirmed nor read.

use tidelog_types::TransactionOutcome;

use super::{Check, Moment, Verdict};
use crate::event::TransactionEvent;
use crate::world::World;

#[derive(Default)]
pub(super) struct OneInstance;

impl Check for OneInstance {
    fn before(&mut self, moment: &Moment<'_>, world: &World) -> Verdict {
        let transactions = &world.transactions;
        let fenced = match moment.transaction() {
            Some(TransactionEvent::Read(values) | TransactionEvent::Settled { values, .. }) => {
                let mut read = values.iter().filter_map(|value| transactions.of(*value));
                read.find(|(_, known)| known.is_fenced).map(|(id, _)| id)
            }
            Some(TransactionEvent::Ended(id, TransactionOutcome::Commit)) => transactions
                .all
                .get(id)
                .filter(|known| known.is_fenced)
                .map(|_| *id),
            _ => None,
        };
        fenced.map_or(Ok(()), |id| {
            Err(format!(
                "transaction {} of a replaced instance is committed",
                id.0
            ))
        })
    }
}
