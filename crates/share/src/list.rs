//! The open records of one partition, with indexes by state.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::time::Duration;

use tidelog_coordinator::Now;
use tidelog_types::Offset;
use tidelog_types::mutant::{self, Mutant};

use crate::ids::{Grant, SessionId, Span};
use crate::record::{Entry, State};
use crate::report::Counts;

/// Entries by their last offset. While a log is replayed they may overlap, so the indexes exist
/// only after [`List::start`].
#[derive(Debug, Default)]
pub(crate) struct List {
    entries: BTreeMap<Offset, Entry>,
    index: Index,
}

/// The keys of entries, by their state at the time `now`.
#[derive(Debug, Default)]
pub(crate) struct Index {
    now: Duration,
    delivery_limit: Option<u32>,
    pub(crate) counts: Counts,
    /// Visible, and never delivered.
    pub(crate) fresh: BTreeSet<Offset>,
    /// Visible, delivered before, and with at least two deliveries left.
    pub(crate) repeats: BTreeSet<Offset>,
    /// Visible, delivered before, and with one delivery left (S4).
    pub(crate) last_chances: BTreeSet<Offset>,
    /// Visible, and without a delivery left. They are about to be marked dead.
    pub(crate) spent: BTreeSet<Offset>,
    pub(crate) dead: BTreeSet<Offset>,
    /// Not visible yet, by the time at which they will be.
    timers: BTreeSet<(Duration, Offset)>,
    /// Neither dead nor acquired, by the end of their time to live.
    pub(crate) expiries: BTreeSet<(i64, Offset)>,
    /// Not dead and not given back, even if the lock has ended.
    holders: BTreeSet<(SessionId, Grant, Offset)>,
    /// Acquired for their last repetition.
    last_holders: BTreeSet<(SessionId, Offset)>,
}

impl List {
    pub(crate) const fn entries(&self) -> &BTreeMap<Offset, Entry> {
        &self.entries
    }

    pub(crate) const fn index(&self) -> &Index {
        &self.index
    }

    /// Returns the offsets and the state of the entry with this key, which must exist.
    pub(crate) fn get(&self, last: Offset) -> (Span, &State) {
        let entry = &self.entries[&last];
        (entry.span(last), &entry.state)
    }

    /// Returns the entries that overlap `span`, cut down to it.
    pub(crate) fn within(&self, span: Span) -> impl Iterator<Item = (Span, &State)> {
        let entries = self.entries.range(span.first..);
        entries.map_while(move |(last, entry)| Some((entry.span(*last).overlap(span)?, &entry.state)))
    }

    /// Sets or removes an entry without touching the indexes.
    pub(crate) fn replay(&mut self, last: Offset, entry: Option<Entry>) -> Option<Entry> {
        match entry {
            Some(entry) => self.entries.insert(last, entry),
            None => self.entries.remove(&last),
        }
    }

    /// Sets or removes an entry.
    pub(crate) fn set(&mut self, last: Offset, entry: Option<Entry>) {
        if let Some(old) = self.replay(last, entry) {
            self.index.file(last, &old, false);
        }
        if let Some(new) = self.entries.get(&last) {
            self.index.file(last, new, true);
        }
    }

    /// Translates the stored times to this coordinator's clock, and builds the indexes.
    pub(crate) fn start(&mut self, now: Now) {
        for entry in self.entries.values_mut() {
            entry.state.visible.resume(now);
            if mutant::is_on(Mutant::ForgetRunningDeliveries) && entry.state.holder.is_some() {
                entry.state.deliveries = entry.state.deliveries.saturating_sub(1);
            }
        }
        self.rebuild(now.monotonic, self.index.delivery_limit);
    }

    pub(crate) fn set_delivery_limit(&mut self, limit: Option<u32>) {
        if limit != self.index.delivery_limit {
            self.rebuild(self.index.now, limit);
        }
    }

    fn rebuild(&mut self, now: Duration, delivery_limit: Option<u32>) {
        self.index = Index {
            now,
            delivery_limit,
            ..Index::default()
        };
        for (last, entry) in &self.entries {
            self.index.file(*last, entry, true);
        }
    }

    /// Ends the locks and delays that are over at `now`. Returns true if there were any.
    pub(crate) fn advance(&mut self, now: Duration) -> bool {
        let over = self.index.timers.range(..=(now, Offset::MAX));
        let over: Vec<Offset> = over.map(|(_, last)| *last).collect();
        for last in &over {
            self.index.file(*last, &self.entries[last], false);
        }
        self.index.now = self.index.now.max(now);
        for last in &over {
            self.index.file(*last, &self.entries[last], true);
        }
        !over.is_empty()
    }

    /// Returns the time at which the next lock or delay ends.
    pub(crate) fn next_timer(&self) -> Option<Duration> {
        self.index.timers.first().map(|(at, _)| *at)
    }

    /// Returns the entries that a session got with one grant, and has not given back.
    pub(crate) fn held_by(&self, session: SessionId, grant: Grant) -> impl Iterator<Item = (Span, &State)> {
        let keys = (session, grant, Offset::ZERO)..=(session, grant, Offset::MAX);
        self.index.holders.range(keys).map(|(_, _, last)| self.get(*last))
    }

    /// Returns the entries that any of these sessions got and has not given back.
    pub(crate) fn held_by_any(
        &self,
        sessions: RangeInclusive<SessionId>,
    ) -> impl Iterator<Item = (Span, &State)> {
        let (first, last) = sessions.into_inner();
        let keys = (first, Grant(0), Offset::ZERO)..=(last, Grant(u64::MAX), Offset::MAX);
        self.index.holders.range(keys).map(|(_, _, last)| self.get(*last))
    }

    /// Returns the running locks, each with its session and its number of records.
    pub(crate) fn locks(&self) -> impl Iterator<Item = (SessionId, u64)> {
        self.index.holders.iter().filter_map(|(session, _, last)| {
            let (span, state) = self.get(*last);
            state
                .is_acquired(self.index.now)
                .then(|| (*session, span.count()))
        })
    }

    /// True if the session works on the last repetition of a record (S4).
    pub(crate) fn holds_last_chance(&self, session: SessionId) -> bool {
        let keys = (session, Offset::ZERO)..=(session, Offset::MAX);
        self.index.last_holders.range(keys).next().is_some()
    }

    /// Returns the lowest offset that is neither finished nor dead.
    pub(crate) fn first_alive(&self) -> Option<Offset> {
        let alive = self.entries.values().find(|entry| entry.state.dead.is_none());
        alive.map(|entry| entry.first)
    }
}

impl Index {
    /// Adds an entry to the indexes for its state, or removes it from them.
    fn file(&mut self, last: Offset, entry: &Entry, adds: bool) {
        fn put<K: Ord>(set: &mut BTreeSet<K>, key: K, adds: bool) {
            if adds {
                set.insert(key);
            } else {
                set.remove(&key);
            }
        }
        let state = &entry.state;
        let left = self
            .delivery_limit
            .map(|limit| limit.saturating_sub(state.deliveries));
        let is_acquired = state.is_acquired(self.now);
        let count = if state.dead.is_some() {
            put(&mut self.dead, last, adds);
            &mut self.counts.dead
        } else if state.visible.monotonic > self.now {
            put(&mut self.timers, (state.visible.monotonic, last), adds);
            if is_acquired {
                &mut self.counts.acquired
            } else {
                &mut self.counts.delayed
            }
        } else {
            let set = match (state.deliveries, left) {
                (0, _) => &mut self.fresh,
                (_, Some(0)) => &mut self.spent,
                (_, Some(1)) if !mutant::is_on(Mutant::BatchLastDelivery) => &mut self.last_chances,
                _ => &mut self.repeats,
            };
            put(set, last, adds);
            &mut self.counts.available
        };
        let records = entry.span(last).count();
        *count = if adds { *count + records } else { *count - records };
        if state.dead.is_some() {
            return;
        }
        if let Some(at_ms) = state.expires_at_ms.filter(|_| !is_acquired) {
            put(&mut self.expiries, (at_ms, last), adds);
        }
        if let (Some(session), Some(grant)) = (state.holder, state.grant) {
            put(&mut self.holders, (session, grant, last), adds);
            if is_acquired && state.deliveries > 1 && left == Some(0) {
                put(&mut self.last_holders, (session, last), adds);
            }
        }
    }
}
