//! The entries of one partition that may be handed out now, in the order in which they go.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use tidelog_types::Offset;

use crate::record::Comeback;

/// The records of one tenant that have one priority. They go by age.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Lane {
    pub(crate) tenant: u64,
    pub(crate) priority: Reverse<u8>,
}

impl Lane {
    /// Returns the first lane that a tenant can have.
    pub(crate) const fn first_of(tenant: u64) -> Self {
        Self {
            tenant,
            priority: Reverse(u8::MAX),
        }
    }

    /// Returns the tenant's lane with the next lower priority.
    pub(crate) fn lower(self) -> Option<Self> {
        let priority = Reverse(self.priority.0.checked_sub(1)?);
        Some(Self { priority, ..self })
    }
}

/// The kind of delivery that a record waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Attempt {
    First,
    /// After this one, a delivery is left, or workers have survived all earlier ones.
    Repeat,
    /// The last repetition of a suspect record (W4). Tenants do not matter for it, so its lanes are
    /// those of tenant 0.
    Last,
}

/// The keys of entries, by attempt and lane.
#[derive(Debug, Default)]
pub(crate) struct Line {
    by_attempt: [BTreeSet<(Lane, Offset)>; 3],
    /// Number of entries by priority, except last repetitions and the priority 0.
    priorities: BTreeMap<u8, usize>,
    /// A quorum queue's released entries, which are in no lane (W17).
    pub(crate) comebacks: BTreeSet<(Comeback, Offset)>,
}

impl Line {
    pub(crate) const fn of(&self, attempt: Attempt) -> &BTreeSet<(Lane, Offset)> {
        &self.by_attempt[attempt as usize]
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.by_attempt.iter().all(BTreeSet::is_empty) && self.comebacks.is_empty()
    }

    /// Returns the keys of the first `count` entries, whatever their attempts.
    pub(crate) fn head(&self, count: usize) -> Vec<Offset> {
        let mut head: Vec<_> = self
            .by_attempt
            .iter()
            .flat_map(|set| set.iter().take(count))
            .collect();
        head.sort_unstable();
        let comebacks = self.comebacks.iter().map(|(_, last)| *last);
        comebacks
            .chain(head.into_iter().map(|(_, last)| *last))
            .take(count)
            .collect()
    }

    /// Adds an entry, or removes it.
    pub(crate) fn file(&mut self, (attempt, mut lane, last): (Attempt, Lane, Offset), adds: bool) {
        let priority = lane.priority.0;
        if attempt == Attempt::Last {
            lane.tenant = 0;
        } else if priority > 0 {
            let count = self.priorities.entry(priority).or_default();
            *count = if adds { *count + 1 } else { *count - 1 };
            if *count == 0 {
                self.priorities.remove(&priority);
            }
        }
        put(&mut self.by_attempt[attempt as usize], (lane, last), adds);
    }

    /// Returns the highest priority, last repetitions aside.
    pub(crate) fn top_priority(&self) -> u8 {
        self.priorities
            .last_key_value()
            .map_or(0, |(priority, _)| *priority)
    }

    /// Returns the first entry of the same tenant that waits for one of these attempts, from a
    /// position on.
    pub(crate) fn first(&self, attempts: &[Attempt], from: (Lane, Offset)) -> Option<(Lane, Offset)> {
        let firsts = attempts
            .iter()
            .filter_map(|attempt| self.of(*attempt).range(from..).next());
        firsts
            .min()
            .copied()
            .filter(|(lane, _)| lane.tenant == from.0.tenant)
    }
}

/// Adds a key to a set, or removes it.
pub(crate) fn put<K: Ord>(set: &mut BTreeSet<K>, key: K, adds: bool) {
    if adds {
        set.insert(key);
    } else {
        set.remove(&key);
    }
}
