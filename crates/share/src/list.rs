//! The open records of one partition, with indexes by state.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use tidelog_coordinator::Now;
use tidelog_types::Offset;
use tidelog_types::mutant::{self, Mutant};

use crate::ids::{Grant, SessionId, Span};
use crate::index::{Index, Rules};
use crate::line::{Attempt, Lane};
use crate::record::{Entry, State};
use crate::tenants::Usage;

/// Entries by their last offset. While a log is replayed they may overlap, so the indexes exist
/// only after [`List::start`].
#[derive(Debug, Default)]
pub(crate) struct List {
    entries: BTreeMap<Offset, Entry>,
    index: Index,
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
        let old = self.replay(last, entry);
        let old_key = old.and_then(|old| self.index.file(last, &old, false));
        let new = self.entries.get(&last);
        let new_key = new.and_then(|new| self.index.file(last, new, true));
        for key in old_key.into_iter().chain(new_key) {
            self.index.line_up(key, &self.entries);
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
        if mutant::is_on(Mutant::ForgetKeysOnLoad) {
            self.index.keyless_below = self
                .entries
                .keys()
                .last()
                .map_or(Offset::ZERO, |last| last.next());
        }
        self.index.origin_ms = now.wall_ms.saturating_sub(now.monotonic.as_millis() as i64);
        self.rebuild(now.monotonic, self.index.rules);
    }

    pub(crate) fn set_rules(&mut self, rules: Rules) {
        if rules != self.index.rules {
            self.shorten_backoffs(rules);
            self.rebuild(self.index.now, rules);
        }
    }

    /// Gives released records a back-off that has become shorter. A pause of any other length is a
    /// worker's own. That takes no write, so a failover can bring the old back-off back.
    fn shorten_backoffs(&mut self, rules: Rules) {
        let states = self.entries.values_mut().map(|entry| &mut entry.state);
        for state in states.filter(|state| state.grant.is_some() && state.holder.is_none()) {
            let [old, new] = [self.index.rules, rules].map(|own| own.backoff(state.deliveries));
            let visible = &mut state.visible;
            if u128::from(visible.wait_ms) == old.as_millis()
                && let Some(gain) = old.checked_sub(new)
            {
                visible.at_ms -= gain.as_millis() as i64;
                visible.wait_ms = new.as_millis() as u32;
                visible.monotonic = visible.monotonic.saturating_sub(gain);
            }
        }
    }

    fn rebuild(&mut self, now: Duration, rules: Rules) {
        self.index = self.index.emptied(now, rules);
        for (last, entry) in &self.entries {
            if let Some(key) = self.index.file(*last, entry, true) {
                self.index.line_up(key, &self.entries);
            }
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
            if let Some(key) = self.index.file(*last, &self.entries[last], true) {
                self.index.line_up(key, &self.entries);
            }
        }
        !over.is_empty()
    }

    /// Lets the running locks on these records that began at `since` begin `now`.
    pub(crate) fn restart_locks(&mut self, span: Span, since: Duration, now: Duration) {
        let mut from = span.first;
        while let Some((&last, entry)) = self
            .entries
            .range(from..)
            .next()
            .filter(|(_, entry)| entry.first <= span.last)
        {
            let length = Duration::from_millis(entry.state.visible.wait_ms.into());
            if entry.state.is_acquired(self.index.now) && entry.state.visible.monotonic == since + length {
                let mut entry = entry.clone();
                entry.state.visible.monotonic = now + length;
                self.set(last, Some(entry));
            }
            from = last.next();
        }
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

    /// Returns the sessions with running locks, each with its number of records.
    pub(crate) fn locks(&self) -> impl Iterator<Item = (SessionId, u64)> {
        self.index
            .held
            .iter()
            .map(|(session, records)| (*session, *records))
    }

    /// True if the session works on the last repetition of a suspect record (W4).
    pub(crate) fn holds_last_chance(&self, session: SessionId) -> bool {
        let keys = (session, Offset::ZERO)..=(session, Offset::MAX);
        self.index.last_holders.range(keys).next().is_some()
    }

    /// Returns the record that an available one waits for, because both have the same key (Q7).
    pub(crate) fn blocker(&self, offset: Offset) -> Option<Offset> {
        let (last, entry) = self.entries.range(offset..).next()?;
        let key = self.index.key(*last, &entry.state)?;
        let mut others = self.index.locks_of_key(key).chain(self.index.of_key(key));
        Some(self.entries[&others.next()?].first).filter(|first| *first != offset)
    }

    /// True if delivering these records to their holder would break their key's order, because
    /// an older one of the key has gone to another worker (Q7). Their own lock proves nothing, nor
    /// does that of a newer record: one that had ended may run again after a failover (W6).
    pub(crate) fn is_overtaken(&self, span: Span, state: &State) -> bool {
        let Some(key) = self.index.key(span.last, state) else {
            return false;
        };
        let grant_of = |last| self.entries[&last].state.grant;
        // A redriven record has no hand-out yet, and waits behind a lock that runs.
        let is_running = state.is_acquired(self.index.now);
        let mut open = self.index.of_key(key).map(grant_of);
        let oldest = open.find(|grant| grant.is_some() || !is_running);
        let older = self.index.locks_of_key(key).filter(|last| *last < span.last);
        let mut others = older.map(grant_of).chain(oldest);
        others.any(|grant| grant != state.grant)
    }

    /// Returns the tenants whose entries have changed since the last call, by their oldest records.
    pub(crate) fn take_changed_tenants(&mut self) -> impl Iterator<Item = (u64, Usage)> + use<> {
        let tenants = std::mem::take(&mut self.index.changed_tenants).into_iter();
        let usage = |tenant| {
            let from = (Lane::first_of(tenant), Offset::ZERO);
            let first = self.index.line.first(&[Attempt::First, Attempt::Repeat], from);
            let usage = Usage {
                acquired: self.index.loads.get(&tenant).copied().unwrap_or(0),
                priority: first.map(|(lane, _)| lane.priority.0),
            };
            (first.map(|(_, last)| last), tenant, usage)
        };
        let mut all: Vec<_> = tenants.map(usage).collect();
        all.sort_by_key(|(oldest, ..)| *oldest);
        all.into_iter().map(|(_, tenant, usage)| (tenant, usage))
    }

    /// Returns the lowest offset that is neither finished nor dead.
    pub(crate) fn first_alive(&self) -> Option<Offset> {
        let alive = self.entries.values().find(|entry| entry.state.dead.is_none());
        alive.map(|entry| entry.first)
    }
}
