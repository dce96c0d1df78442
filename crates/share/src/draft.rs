//! Changes to a list that are not made yet. A decision must leave the state as it is, and may
//! still touch the same entry several times.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Unbounded};

use tidelog_types::Offset;

use crate::ids::Span;
use crate::record::{Change, Entry, State};

/// A list's entries with changes on top.
pub(crate) struct Draft<'a> {
    base: &'a BTreeMap<Offset, Entry>,
    changes: BTreeMap<Offset, Option<Entry>>,
}

impl<'a> Draft<'a> {
    pub(crate) const fn new(base: &'a BTreeMap<Offset, Entry>) -> Self {
        Self {
            base,
            changes: BTreeMap::new(),
        }
    }

    /// Returns the entries that overlap `span`, whole.
    fn overlapping(&self, span: Span) -> Vec<(Span, State)> {
        let changed = self.changes.range(span.first..=span.last).map(|(last, _)| last);
        let unchanged = self.base.range(span.first..=span.last).map(|(last, _)| last);
        let unchanged = unchanged.filter(|last| !self.changes.contains_key(last));
        let mut keys: Vec<Offset> = changed.chain(unchanged).copied().collect();
        keys.sort_unstable();
        keys.extend(self.key_after(span.last));
        let entries = keys.into_iter().filter_map(|last| Some((last, self.get(last)?)));
        entries
            .filter(|(_, entry)| entry.first <= span.last)
            .map(|(last, entry)| (entry.span(last), entry.state.clone()))
            .collect()
    }

    /// Returns the entries that overlap `span`, cut down to it.
    pub(crate) fn within(&self, span: Span) -> Vec<(Span, State)> {
        let cut = |(whole, state): (Span, State)| Some((whole.overlap(span)?, state));
        self.overlapping(span).into_iter().filter_map(cut).collect()
    }

    fn get(&self, last: Offset) -> Option<&Entry> {
        self.changes
            .get(&last)
            .map_or_else(|| self.base.get(&last), Option::as_ref)
    }

    fn key_after(&self, offset: Offset) -> Option<Offset> {
        let after = (Excluded(offset), Unbounded);
        let changed = self.changes.range(after).find(|(_, entry)| entry.is_some());
        let mut unchanged = self.base.range(after).map(|(last, _)| *last);
        let unchanged = unchanged.find(|last| !self.changes.contains_key(last));
        changed.map(|(last, _)| *last).into_iter().chain(unchanged).min()
    }

    /// Gives all offsets of `span` this state, or finishes them. Splits the entries that reach
    /// beyond `span`, and joins neighbours in the same state.
    pub(crate) fn set(&mut self, span: Span, state: Option<State>) {
        for (old, old_state) in self.overlapping(span) {
            if old.first < span.first {
                self.put(Span::new(old.first, span.first - 1), old_state.clone());
            }
            if old.last > span.last {
                self.put(Span::new(span.last.next(), old.last), old_state);
            } else {
                self.changes.insert(old.last, None);
            }
        }
        let Some(state) = state else { return };
        let mut joined = span;
        if span.first > Offset::ZERO
            && let Some(before) = self.get(span.first - 1).filter(|entry| entry.state == state)
        {
            joined.first = before.first;
            self.changes.insert(span.first - 1, None);
        }
        if let Some(last) = self.key_after(span.last)
            && self
                .get(last)
                .is_some_and(|after| after.first == span.last.next() && after.state == state)
        {
            joined.last = last;
        }
        self.put(joined, state);
    }

    fn put(&mut self, span: Span, state: State) {
        let first = span.first;
        self.changes.insert(span.last, Some(Entry { first, state }));
    }

    /// Returns the changes that differ from the list.
    pub(crate) fn into_changes(self) -> impl Iterator<Item = Change> + 'a {
        let base = self.base;
        let changes = self.changes.into_iter();
        changes
            .filter(move |(last, entry)| base.get(last) != entry.as_ref())
            .map(|(last, entry)| Change::Open(last, entry))
    }
}
