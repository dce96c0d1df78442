//! The damage that reads have found since the store was opened.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use tidelog_log::{Damage, StoreError};
use tidelog_types::{LocalPartition, Offset};

use super::tails::Tails;

/// The last damaged batch of each log. Retention removes that batch last.
#[derive(Default)]
pub(crate) struct DamageList {
    by_local: Mutex<BTreeMap<LocalPartition, Damage>>,
}

impl DamageList {
    /// Records `error` if it reports damage. `from` is the first offset that was needed, which may
    /// lie inside the damaged batch.
    pub(crate) fn note(&self, tails: &Tails, error: &StoreError, from: Offset) {
        if let StoreError::Corrupt {
            partition: local,
            offset,
            what,
        } = error
            && let Ok(tail) = tails.get(*local)
        {
            let offset = from.max(*offset);
            let damage = Damage {
                partition: tail.partition,
                offset,
                what: what.clone(),
            };
            let mut by_local = self.by_local.lock();
            if by_local.get(local).is_none_or(|known| known.offset < offset) {
                by_local.insert(*local, damage);
            }
        }
    }

    /// Returns the damage that still lies within a log.
    pub(crate) fn current(&self, tails: &Tails) -> Vec<Damage> {
        let mut by_local = self.by_local.lock();
        by_local.retain(|local, damage| {
            let bounds = tails.get(*local).map(|tail| tail.bounds());
            bounds.is_ok_and(|bounds| (bounds.start..bounds.end).contains(&damage.offset))
        });
        by_local.values().cloned().collect()
    }
}
