//! Finds a partition's entries by their state.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tidelog_cluster::queue::QueueSettings;
use tidelog_types::Offset;
use tidelog_types::mutant::{self, Mutant};

use crate::ids::{Grant, SessionId};
use crate::line::{Attempt, Lane, Line, put};
use crate::record::{DeadCause, Duty, Entry, State};
use crate::report::Counts;
use crate::user_locks::UserLocks;

/// The configs that an index depends on. Entries may have labels from earlier configs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Rules {
    delivery_limit: Option<u32>,
    is_ordered: bool,
    pub(crate) is_fair: bool,
    is_quorum: bool,
    /// Set if dead records are dropped. True if those at their delivery limit stay.
    drops_dead: Option<bool>,
    /// True if the queue neither limits deliveries, nor has a way out for dead records.
    revives_spent: bool,
    max_priority: u8,
    backoff: Duration,
    max_backoff: Duration,
}

impl Rules {
    pub(crate) fn of(settings: &QueueSettings) -> Self {
        Self {
            delivery_limit: settings.delivery_limit,
            is_ordered: settings.ranking.orders_by_key,
            is_fair: settings.ranking.tenant.is_some(),
            is_quorum: settings.ranking.is_quorum,
            drops_dead: settings.drops_dead.then_some(settings.keeps_at_limit),
            revives_spent: settings.delivery_limit.is_none()
                && !settings.forwards_dead()
                && !settings.drops_dead,
            max_priority: settings
                .ranking
                .max_priority
                .max(settings.ranking.is_quorum.into()),
            backoff: settings.backoff,
            max_backoff: settings.max_backoff,
        }
    }

    /// Returns the queue's pause after this many deliveries. It doubles with each.
    pub(crate) fn backoff(self, deliveries: u32) -> Duration {
        let factor = 2_u32.saturating_pow(deliveries.saturating_sub(1));
        self.backoff.saturating_mul(factor).min(self.max_backoff)
    }
}

/// The keys of entries, by their state at the time `now`.
#[derive(Debug, Default)]
pub(crate) struct Index {
    pub(crate) now: Duration,
    pub(crate) rules: Rules,
    /// The wall time at the monotonic time zero, for locks that ended before the list was loaded.
    pub(crate) origin_ms: i64,
    /// Entries below this offset count as having no key. Only a mutant sets it.
    pub(crate) keyless_below: Offset,
    pub(crate) counts: Counts,
    /// Size of the available records, by their labels.
    pub(crate) available_bytes: u64,
    /// Number of entries that are visible, and were never delivered.
    pub(crate) undelivered_entries: usize,
    /// Visible, and not waiting for another record of their key.
    pub(crate) line: Line,
    /// Visible, and without a delivery left. They are about to be marked dead.
    pub(crate) spent: BTreeSet<Offset>,
    pub(crate) dead: BTreeSet<Offset>,
    /// Dead, and not merely kept.
    pub(crate) unsent: BTreeSet<Offset>,
    /// Those of them that are about to be dropped.
    pub(crate) to_drop: BTreeSet<Offset>,
    /// Those of them that are about to be delivered again (W25).
    pub(crate) to_revive: BTreeSet<Offset>,
    /// Number of dead records with a duty.
    pub(crate) owed: u64,
    /// Not visible yet, by the time at which they will be.
    pub(crate) timers: BTreeSet<(Duration, Offset)>,
    /// Neither dead nor acquired, by the end of their time to live.
    pub(crate) expiries: BTreeSet<(i64, Offset)>,
    /// Not dead and not given back, even if the lock has ended.
    pub(crate) holders: BTreeSet<(SessionId, Grant, Offset)>,
    /// The number of records on which each session holds a running lock.
    pub(crate) held: BTreeMap<SessionId, u64>,
    /// Suspect, and acquired for their last repetition.
    pub(crate) last_holders: BTreeSet<(SessionId, Offset)>,
    pub(crate) user_locks: UserLocks,
    /// Not dead, by the key that orders them.
    by_key: BTreeSet<(u64, Offset)>,
    /// Those of them that are acquired.
    key_locks: BTreeSet<(u64, Offset)>,
    /// For each key, its entry in `line`.
    heads: BTreeMap<u64, (Attempt, Lane, Offset)>,
    /// Number of available records that have a key.
    keyed_available: u64,
    /// With fair shares: the number of acquired records by tenant.
    pub(crate) loads: BTreeMap<u64, u64>,
    /// With fair shares: the tenants whose entries have changed since the queue last looked.
    pub(crate) changed_tenants: BTreeSet<u64>,
}

impl Index {
    /// Returns an empty index for the same list.
    pub(crate) fn emptied(&self, now: Duration, rules: Rules) -> Self {
        Self {
            now,
            rules,
            origin_ms: self.origin_ms,
            keyless_below: self.keyless_below,
            ..Self::default()
        }
    }

    /// Returns the key that orders an entry.
    pub(crate) fn key(&self, last: Offset, state: &State) -> Option<u64> {
        let is_ordered = self.rules.is_ordered && last >= self.keyless_below;
        state.labels.key.filter(|_| is_ordered)
    }

    fn lane(&self, state: &State) -> Lane {
        let priority = state.labels.priority.min(self.rules.max_priority);
        Lane {
            tenant: if self.rules.is_fair {
                state.labels.tenant
            } else {
                0
            },
            priority: Reverse(if mutant::is_on(Mutant::ChooseByOffset) {
                0
            } else {
                priority
            }),
        }
    }

    fn deliveries_left(&self, state: &State) -> Option<u32> {
        let limit = self.rules.delivery_limit?;
        // A release ends a record that is at the limit, so that limit has come since.
        Some(
            limit
                .saturating_sub(state.deliveries)
                .max(state.holder.is_none().into()),
        )
    }

    /// Returns the end of a record's lock or delay. A lock that has ended is followed by the
    /// back-off, like a release. That takes no write, and the receipt stays good (W2).
    pub(crate) fn hidden_until(&self, state: &State) -> Duration {
        let visible = state.visible;
        let has_lapsed = state.holder.is_some() && visible.at_ms > 0 && visible.monotonic <= self.now;
        if !has_lapsed || self.deliveries_left(state) == Some(0) || self.rules.backoff.is_zero() {
            return visible.monotonic;
        }
        let backoff = self.rules.backoff(state.deliveries);
        if !visible.monotonic.is_zero() {
            return visible.monotonic + backoff;
        }
        let end_ms = visible.at_ms.saturating_add(backoff.as_millis() as i64);
        Duration::from_millis(end_ms.saturating_sub(self.origin_ms).max(0) as u64)
    }

    /// Returns the delivery that a record can get now, its key aside.
    pub(crate) fn attempt(&self, state: &State) -> Option<Attempt> {
        match (state.deliveries, self.deliveries_left(state)) {
            _ if state.dead.is_some() || self.hidden_until(state) > self.now => None,
            (0, _) => Some(Attempt::First),
            (_, Some(0)) => None,
            _ if self.rules.is_quorum => Some(Attempt::Repeat),
            (deliveries, _) if !state.is_suspect_after(deliveries) => Some(Attempt::Repeat),
            (_, Some(1)) if !mutant::is_on(Mutant::BatchLastDelivery) => Some(Attempt::Last),
            _ => Some(Attempt::Repeat),
        }
    }

    /// Returns the number of available records that wait for no other of their key.
    pub(crate) fn unblocked(&self) -> u64 {
        self.counts.available - self.keyed_available + self.heads.len() as u64
    }

    /// Returns the entries of a key that are not dead, oldest first.
    pub(crate) fn of_key(&self, key: u64) -> impl Iterator<Item = Offset> + use<'_> {
        within_key(&self.by_key, key)
    }

    /// True if a later entry has the same key, and is not dead.
    pub(crate) fn has_newer_of_key(&self, last: Offset, state: &State) -> bool {
        let newer = |key| self.by_key.range((key, last.next())..=(key, Offset::MAX)).next();
        self.key(last, state).and_then(newer).is_some()
    }

    /// Returns the acquired entries of a key.
    pub(crate) fn locks_of_key(&self, key: u64) -> impl Iterator<Item = Offset> + use<'_> {
        within_key(&self.key_locks, key)
    }

    /// Adds an entry to the indexes for its state, or removes it from them. If it has a key, that
    /// is returned, and must then be passed to [`Self::line_up`].
    pub(crate) fn file(&mut self, last: Offset, entry: &Entry, adds: bool) -> Option<u64> {
        let (state, records) = (&entry.state, entry.span(last).count());
        let count = |count: &mut u64| *count = if adds { *count + records } else { *count - records };
        if state.dead.is_some() {
            put(&mut self.dead, last, adds);
            if state.duty != Duty::Keep {
                put(&mut self.unsent, last, adds);
            }
            let is_spent = state.dead == Some(DeadCause::DeliveryLimit);
            if state.duty != Duty::None {
                count(&mut self.owed);
                if is_spent && self.rules.revives_spent {
                    put(&mut self.to_revive, last, adds);
                }
            } else if self
                .rules
                .drops_dead
                .is_some_and(|keeps_spent| !(keeps_spent && is_spent))
            {
                put(&mut self.to_drop, last, adds);
            }
            count(&mut self.counts.dead);
            return None;
        }
        let (key, lane, is_acquired) = (
            self.key(last, state),
            self.lane(state),
            state.is_acquired(self.now),
        );
        let hidden_until = self.hidden_until(state);
        if hidden_until > self.now {
            put(&mut self.timers, (hidden_until, last), adds);
            count(if is_acquired {
                &mut self.counts.acquired
            } else {
                &mut self.counts.delayed
            });
        } else {
            count(&mut self.counts.available);
            let (sum, own) = (self.available_bytes, records * u64::from(state.labels.size_bytes));
            self.available_bytes = if adds { sum + own } else { sum - own };
            if state.deliveries == 0 {
                let entries = self.undelivered_entries;
                self.undelivered_entries = if adds { entries + 1 } else { entries - 1 };
            }
            match self.attempt(state) {
                None => put(&mut self.spent, last, adds),
                Some(attempt) if key.is_none() => match state.comeback.filter(|_| self.rules.is_quorum) {
                    Some(comeback) => put(&mut self.line.comebacks, (comeback, last), adds),
                    None => self.line.file((attempt, lane, last), adds),
                },
                Some(_) => {}
            }
            if key.is_some() {
                count(&mut self.keyed_available);
            }
        }
        if let Some(at_ms) = state.expires_at_ms.filter(|_| !is_acquired) {
            // A lock that has run out does not count, if the record's expiry would drop it (W24).
            let is_spared = state.holder.is_some() && self.rules.drops_dead.is_some();
            let lost_ms = if is_spared {
                state.visible.wait_ms.into()
            } else {
                0
            };
            put(&mut self.expiries, (at_ms.saturating_add(lost_ms), last), adds);
        }
        if let (Some(session), Some(grant)) = (state.holder, state.grant) {
            put(&mut self.holders, (session, grant, last), adds);
            if is_acquired {
                tally(&mut self.held, session, count);
            }
            if is_acquired
                && !self.rules.is_quorum
                && state.is_suspect_after(state.deliveries.saturating_sub(1))
                && self.deliveries_left(state) == Some(0)
            {
                put(&mut self.last_holders, (session, last), adds);
            }
        }
        if let Some(actor) = state.actor.as_ref().filter(|_| is_acquired) {
            self.user_locks.file(actor, last, adds);
        }
        if is_acquired && self.rules.is_fair {
            tally(&mut self.loads, lane.tenant, count);
        }
        self.touch(lane);
        put(&mut self.by_key, (key?, last), adds);
        if is_acquired {
            put(&mut self.key_locks, (key?, last), adds);
        }
        key
    }

    /// Puts a key's oldest entry into the line, unless a record of the key is acquired (Q7).
    pub(crate) fn line_up(&mut self, key: u64, entries: &BTreeMap<Offset, Entry>) {
        let oldest = self.of_key(key).next();
        let head = oldest.filter(|_| self.locks_of_key(key).next().is_none());
        let head = head.and_then(|last| {
            let state = &entries[&last].state;
            Some((self.attempt(state)?, self.lane(state), last))
        });
        let old = match head {
            Some(head) => self.heads.insert(key, head),
            None => self.heads.remove(&key),
        };
        for (place, adds) in [(old, false), (head, true)] {
            if let Some(place) = place.filter(|_| old != head) {
                self.line.file(place, adds);
                self.touch(place.1);
            }
        }
    }

    fn touch(&mut self, lane: Lane) {
        if self.rules.is_fair {
            self.changed_tenants.insert(lane.tenant);
        }
    }
}

/// Changes a count, and removes it at 0.
fn tally<K: Ord + Copy>(counts: &mut BTreeMap<K, u64>, key: K, change: impl Fn(&mut u64)) {
    let count = counts.entry(key).or_default();
    change(count);
    if *count == 0 {
        counts.remove(&key);
    }
}

fn within_key(set: &BTreeSet<(u64, Offset)>, key: u64) -> impl Iterator<Item = Offset> + use<'_> {
    let entries = set.range((key, Offset::ZERO)..=(key, Offset::MAX));
    entries.map(|(_, last)| *last)
}
