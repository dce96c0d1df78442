//! The transactions of a history, as their producers saw them.

use std::collections::BTreeMap;
use std::ops::Range;

use tidelog_types::TransactionOutcome;

use crate::event::{Owner, TransactionEvent, TransactionId, Value};
use crate::hash::Map;

#[derive(Debug, Default)]
pub(crate) struct Transactions {
    pub(crate) all: BTreeMap<TransactionId, Transaction>,
    of_value: Map<Value, TransactionId>,
    /// The newest instance of each owner.
    newest: Map<Owner, u64>,
}

#[derive(Debug)]
pub(crate) struct Transaction {
    pub(crate) owner: Owner,
    instance: u64,
    pub(crate) inputs: Range<u64>,
    pub(crate) lasting: Vec<Value>,
    pub(crate) is_commit_begun: bool,
    /// True if a newer instance had begun before the commit did.
    pub(crate) is_fenced: bool,
    /// The outcome that the producer has learned.
    pub(crate) outcome: Option<TransactionOutcome>,
    pub(crate) was_read: bool,
}

impl Transactions {
    /// Returns the transaction that a record belongs to.
    pub(crate) fn of(&self, value: Value) -> Option<(TransactionId, &Transaction)> {
        let id = *self.of_value.get(&value)?;
        Some((id, self.all.get(&id)?))
    }

    pub(super) fn apply(&mut self, event: &TransactionEvent) {
        match event {
            TransactionEvent::InstanceBegan { owner, instance } => {
                self.newest.insert(*owner, *instance);
            }
            TransactionEvent::Began {
                transaction,
                owner,
                instance,
                inputs,
                lasting,
                others,
            } => {
                self.of_value
                    .extend(lasting.iter().chain(others).map(|value| (*value, *transaction)));
                let begun = Transaction {
                    owner: *owner,
                    instance: *instance,
                    inputs: inputs.clone(),
                    lasting: lasting.clone(),
                    is_commit_begun: false,
                    is_fenced: false,
                    outcome: None,
                    was_read: false,
                };
                self.all.insert(*transaction, begun);
            }
            TransactionEvent::CommitBegan(id) => {
                if let Some(known) = self.all.get_mut(id) {
                    known.is_commit_begun = true;
                    known.is_fenced = self
                        .newest
                        .get(&known.owner)
                        .is_some_and(|newest| *newest > known.instance);
                }
            }
            TransactionEvent::Ended(id, outcome) => {
                if let Some(known) = self.all.get_mut(id) {
                    known.outcome = Some(*outcome);
                }
            }
            TransactionEvent::Read(values) | TransactionEvent::Settled { values, .. } => {
                for id in values.iter().filter_map(|value| self.of_value.get(value)) {
                    self.all.entry(*id).and_modify(|known| known.was_read = true);
                }
            }
            _ => {}
        }
    }
}
