//! The damage that reads have found since the store was opened.

use std::collections::BTreeMap;
use std::ops::Range;

use parking_lot::Mutex;
use tidelog_log::{Damage, StoreError};
use tidelog_types::{LocalPartition, Offset};

use super::tails::Tails;

/// Maximum number of damaged offsets that are remembered for one log. Later reads find the others
/// again.
const MAX_PER_LOG: usize = 64;

#[derive(Default)]
pub(crate) struct DamageList {
    by_local: Mutex<BTreeMap<LocalPartition, BTreeMap<Offset, Damage>>>,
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
            let known = by_local.entry(*local).or_default();
            // The last one stays, because retention removes it last.
            if known.len() >= MAX_PER_LOG && !known.contains_key(&offset) {
                known.pop_first();
            }
            known.entry(offset).or_insert(damage);
        }
    }

    /// Forgets the damage in a range that has been read without an error.
    pub(crate) fn forget(&self, local: LocalPartition, whole: &Range<Offset>) {
        if let Some(known) = self.by_local.lock().get_mut(&local) {
            known.retain(|offset, _| !whole.contains(offset));
        }
    }

    /// Returns the damage that still lies within a log.
    pub(crate) fn current(&self, tails: &Tails) -> Vec<Damage> {
        let mut by_local = self.by_local.lock();
        by_local.retain(|local, known| {
            let bounds = tails.get(*local).map(|tail| tail.bounds());
            let offsets = bounds.map_or(Offset::ZERO..Offset::ZERO, |bounds| bounds.start..bounds.end);
            known.retain(|offset, _| offsets.contains(offset));
            !known.is_empty()
        });
        by_local.values().flat_map(BTreeMap::values).cloned().collect()
    }
}
