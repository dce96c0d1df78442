//! Chooses the records of a hand-out: by priority, then by their tenants' shares, then by age
//! (Q13). A list's line has only the records that no other of their key holds back.

mod quorum;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, btree_set};
use std::iter::Peekable;
use std::ops::Bound::{Excluded, Unbounded};

use tidelog_cluster::queue::QueueSettings;
use tidelog_types::{Offset, TopicIdPartition};

use crate::command::Acquire;
use crate::ids::Span;
use crate::limits::Limits;
use crate::line::{Attempt, Lane};
use crate::list::List;
use crate::partition::Partition;
use crate::queue::Queue;
use crate::record::{Comeback, State};
use crate::tenants::Rank;

/// Chosen records, and their state before the hand-out.
pub(super) struct Choice<'a> {
    pub(super) partition: TopicIdPartition,
    pub(super) span: Span,
    pub(super) state: &'a State,
    /// See [`crate::command::AcquiredRange::rank`].
    pub(super) rank: u32,
}

/// The records that one partition can still give in this decision.
struct Pool<'a> {
    id: TopicIdPartition,
    list: &'a List,
    /// Number of locks that may still be taken.
    locks: u64,
    /// The attempts that can share a hand-out. A list may be too full for first deliveries.
    attempts: &'static [Attempt],
    /// Number of entries with these attempts that are not taken yet.
    entries: usize,
    /// Offsets below these are taken, or left to the next decision.
    next: BTreeMap<Lane, Offset>,
    next_last_chance: BTreeMap<Lane, Offset>,
    next_comeback: Option<(Comeback, Offset)>,
}

/// The part of an entry in the line that a request may get.
#[derive(Clone, Copy)]
struct Offer {
    lane: Lane,
    last: Offset,
    span: Span,
}

impl<'a> Pool<'a> {
    /// Returns a tenant's oldest records of its highest priority.
    fn offer(&self, tenant: u64, wanted: Span) -> Option<Offer> {
        self.find(self.attempts, &self.next, Lane::first_of(tenant), wanted)
    }

    fn last_chance(&self, wanted: Span) -> Option<Offer> {
        self.find(
            &[Attempt::Last],
            &self.next_last_chance,
            Lane::first_of(0),
            wanted,
        )
    }

    fn find(
        &self,
        attempts: &[Attempt],
        next: &BTreeMap<Lane, Offset>,
        first: Lane,
        wanted: Span,
    ) -> Option<Offer> {
        let (index, mut from) = (self.list.index(), (first, Offset::ZERO));
        (self.locks > 0).then_some(())?;
        loop {
            let (lane, last) = index.line.first(attempts, from)?;
            let lowest = next
                .get(&lane)
                .map_or(wanted.first, |next| wanted.first.max(*next));
            let (whole, state) = self.list.get(last);
            from = match whole.overlap(Span::new(lowest, wanted.last)) {
                _ if last < lowest => (lane, lowest),
                None => (lane.lower()?, Offset::ZERO),
                Some(span) if span.first > whole.first && index.key(last, state).is_some() => {
                    (lane, last.next())
                }
                Some(span) => return Some(Offer { lane, last, span }),
            };
        }
    }

    /// Takes up to `most` records, and returns their number. Of a key it takes one, or with
    /// `together` also those that follow it within that span.
    fn take(&mut self, offer: Offer, most: u64, together: Option<Span>, chosen: &mut Vec<Choice<'a>>) -> u64 {
        let (index, most) = (self.list.index(), most.min(self.locks));
        let (_, state) = self.list.get(offer.last);
        let key = index.key(offer.last, state);
        let count = if key.is_some() && together.is_none() {
            1
        } else {
            most
        };
        let span = offer.span.take(count);
        let passed = if key.is_some() { offer.last } else { span.last };
        self.next.insert(offer.lane, passed.next());
        self.entries -= usize::from(passed == offer.last);
        let partition = self.id;
        chosen.push(Choice {
            partition,
            span,
            state,
            rank: 0,
        });
        let mut left = most - span.count();
        let later = key.zip(together).into_iter().flat_map(|(key, wanted)| {
            let entries = index.of_key(key).skip(1).map(|last| self.list.get(last));
            entries.map_while(move |(span, state)| Some((span.overlap(wanted)?, state)))
        });
        let can_follow = |state| {
            index
                .attempt(state)
                .is_some_and(|own| self.attempts.contains(&own))
        };
        for (span, state) in later {
            if left == 0 || !can_follow(state) {
                break;
            }
            let span = span.take(left);
            left -= span.count();
            chosen.push(Choice {
                partition,
                span,
                state,
                rank: 0,
            });
        }
        self.locks -= most - left;
        most - left
    }

    const fn has_entries(&self) -> bool {
        self.locks > 0 && self.entries > 0
    }
}

/// Returns the offsets of a partition that a request may get.
pub(super) fn wanted(acquire: &Acquire, partition: TopicIdPartition) -> Option<Span> {
    let Some(only) = &acquire.only else {
        return Some(Span::ALL);
    };
    let found = only.binary_search_by_key(&partition, |(id, _)| *id);
    found.ok().map(|index| only[index].1)
}

/// The records that a queue can still give in one decision.
pub(super) struct Stock<'a> {
    /// In the order of their turns.
    pools: Vec<Pool<'a>>,
    /// The tenants that the decision has not looked at.
    ranks: Peekable<btree_set::Iter<'a, Rank>>,
    /// The others, each with the highest priority that any request may still find.
    changed: BTreeMap<Rank, Reverse<u8>>,
    clock: u64,
    /// The tenants that got records, in order.
    pub(super) served: Vec<u64>,
    /// The partition that was last taken from.
    pub(super) turn: Option<TopicIdPartition>,
    /// Set in a quorum queue: the number of turns since the last for the oldest record.
    pub(super) streak: Option<u64>,
}

impl<'a> Stock<'a> {
    /// A partition with `max_resting` delayed or dead entries splits no further runs (W19).
    pub(super) fn new(
        queue: &'a Queue,
        settings: &QueueSettings,
        limits: Limits,
        max_resting: usize,
    ) -> Self {
        let (partitions, turn) = (&queue.partitions, queue.turn);
        let later = partitions.range((turn.map_or(Unbounded, Excluded), Unbounded));
        let earlier = partitions
            .iter()
            .take_while(|(id, _)| turn.is_some_and(|turn| **id <= turn));
        let pool = |(id, partition): (&TopicIdPartition, &'a Partition)| {
            let (list, index) = (&partition.list, partition.list.index());
            let gives =
                index.counts.available > 0 && partition.is_usable() && partition.unread_until.is_none();
            // Only first deliveries can empty a list that redrives or unused records have filled.
            let entries = list.entries().len();
            let is_mostly_new = entries - index.undelivered_entries < limits.list_entries;
            let would_grow = partition.would_outgrow(max_resting);
            let attempts: &[_] = if (entries < 2 * limits.list_entries || is_mostly_new) && !would_grow {
                &[Attempt::First, Attempt::Repeat]
            } else {
                &[Attempt::Repeat]
            };
            gives.then(|| Pool {
                id: *id,
                list,
                locks: u64::from(settings.max_locks).saturating_sub(index.counts.acquired),
                attempts,
                entries: attempts
                    .iter()
                    .map(|attempt| index.line.of(*attempt).len())
                    .sum::<usize>()
                    + index.line.comebacks.len(),
                next: BTreeMap::new(),
                next_last_chance: BTreeMap::new(),
                next_comeback: None,
            })
        };
        // Without fair shares, all records belong to one tenant.
        let priority = Reverse(settings.ranking.max_priority);
        let all = settings.ranking.tenant.is_none().then_some(Rank {
            priority,
            acquired: 0,
            served: 0,
            arrived: 0,
            tenant: 0,
        });
        Self {
            pools: later.chain(earlier).filter_map(pool).collect(),
            ranks: queue.tenants.ranks().iter().peekable(),
            changed: all.into_iter().map(|rank| (rank, priority)).collect(),
            clock: queue.tenants.clock(),
            served: Vec::new(),
            turn: None,
            streak: settings.ranking.is_quorum.then_some(queue.streak),
        }
    }

    /// Drops the partitions that have nothing left, and returns true if none remains.
    pub(super) fn is_used_up(&mut self) -> bool {
        let pools = &mut self.pools;
        pools.retain(|pool| pool.has_entries() || pool.last_chance(Span::ALL).is_some());
        pools.is_empty()
    }

    pub(super) fn has_last_chances(&self) -> bool {
        let mut pools = self.pools.iter();
        pools.any(|pool| pool.last_chance(Span::ALL).is_some())
    }

    pub(super) fn has_last_chance_for(&self, acquire: &Acquire) -> bool {
        self.last_chance_for(acquire).is_some()
    }

    /// Returns a last repetition that the request may get, unless other records are more urgent.
    fn last_chance_for(&self, acquire: &Acquire) -> Option<(usize, Offer)> {
        let pools = self.pools.iter().enumerate();
        let own = pools.filter_map(|(index, pool)| Some((index, pool, wanted(acquire, pool.id)?)));
        let offers = own
            .clone()
            .filter_map(|(index, pool, span)| Some((index, pool.last_chance(span)?)));
        let (index, offer) = offers.min_by_key(|(_, offer)| offer.lane)?;
        let mut others = own.map(|(_, pool, _)| pool).filter(|pool| pool.has_entries());
        let is_urgent = others.all(|pool| pool.list.index().line.top_priority() <= offer.lane.priority.0);
        is_urgent.then_some((index, offer))
    }

    pub(super) fn take_last_chance(&mut self, acquire: &Acquire) -> Option<Choice<'a>> {
        let (index, offer) = self.last_chance_for(acquire)?;
        let pool = &mut self.pools[index];
        let (span, (_, state)) = (offer.span.take(1), pool.list.get(offer.last));
        let key = pool.list.index().key(offer.last, state);
        let passed = key.map_or(span.last, |_| offer.last);
        pool.next_last_chance.insert(offer.lane, passed.next());
        pool.locks -= 1;
        let partition = pool.id;
        Some(Choice {
            partition,
            span,
            state,
            rank: 0,
        })
    }

    /// Takes the best records for a request. Among equals it uses as few partitions as possible,
    /// and their turns then come last.
    pub(super) fn take(&mut self, acquire: &Acquire, mut left: u64) -> Vec<Choice<'a>> {
        if self.streak.is_some() {
            return by_partition(self.take_in_quorum_order(|id| wanted(acquire, id), left));
        }
        let (mut chosen, mut passed, mut current) = (Vec::new(), Vec::new(), None);
        while left > 0
            && acquire.is_amqp()
            && let Some(choice) = self.take_last_chance(acquire)
        {
            chosen.push(choice);
            left -= 1;
        }
        let is_of_use = |pool: &Pool<'_>| pool.has_entries() && wanted(acquire, pool.id).is_some();
        while left > 0
            && self.pools.iter().rev().any(is_of_use)
            && let Some((mut rank, mut top)) = self.pop_rank()
        {
            let Some((index, wanted, offer)) = self.best_offer(rank, acquire, current.unwrap_or(0)) else {
                passed.extend(acquire.only.is_some().then_some((rank, top)));
                continue;
            };
            rank.priority = offer.lane.priority;
            if acquire.only.is_none() {
                top = rank.priority;
            }
            let rival = self.first_rank().filter(|rival| rival.priority <= rank.priority);
            if rival.is_none_or(|rival| rank < rival) {
                let (most, together) = (rival.map_or(left, |_| 1), acquire.keeps_key_together);
                let count = self.pools[index].take(offer, most, together.then_some(wanted), &mut chosen);
                self.clock += 1;
                (rank.acquired, rank.served) = (rank.acquired + count, self.clock);
                (left, current) = (left - count, Some(index));
                self.served.push(rank.tenant);
            }
            self.changed.insert(rank, top);
        }
        // Requests for other partitions may find what this one could not.
        if acquire.only.is_some() {
            passed.extend(std::mem::take(&mut self.changed));
            let restore = |(rank, priority)| (Rank { priority, ..rank }, priority);
            self.changed = passed.into_iter().map(restore).collect();
        }
        if let Some(index) = current {
            self.turn = Some(self.pools[index].id);
            self.pools.rotate_left(index + 1);
        }
        by_partition(chosen)
    }

    fn first_rank(&mut self) -> Option<Rank> {
        let changed = self.changed.first_key_value().map(|(rank, _)| rank);
        changed
            .into_iter()
            .chain(self.ranks.peek().copied())
            .min()
            .copied()
    }

    fn pop_rank(&mut self) -> Option<(Rank, Reverse<u8>)> {
        let first = self.first_rank()?;
        match self.ranks.next_if_eq(&&first) {
            Some(_) => Some((first, first.priority)),
            None => self.changed.pop_first(),
        }
    }

    /// Returns a tenant's records of the highest priority, in the first pool from `start` on that
    /// has some.
    fn best_offer(&self, rank: Rank, acquire: &Acquire, start: usize) -> Option<(usize, Span, Offer)> {
        let mut best: Option<(usize, Span, Offer)> = None;
        for index in (start..self.pools.len()).chain(0..start) {
            let pool = &self.pools[index];
            let found =
                wanted(acquire, pool.id).and_then(|span| Some((span, pool.offer(rank.tenant, span)?)));
            let Some((span, offer)) = found else { continue };
            if offer.lane.priority <= rank.priority {
                return Some((index, span, offer));
            }
            if best.is_none_or(|(.., known)| offer.lane < known.lane) {
                best = Some((index, span, offer));
            }
        }
        best
    }
}

/// Sorts records by offset within each partition, as reads need them, and joins neighbours.
fn by_partition(mut chosen: Vec<Choice<'_>>) -> Vec<Choice<'_>> {
    let mut seen = BTreeSet::new();
    let partitions = chosen.iter().map(|choice| choice.partition);
    let order: BTreeMap<_, usize> = partitions.filter(|id| seen.insert(*id)).zip(0..).collect();
    chosen.sort_by_key(|choice| (order[&choice.partition], choice.span));
    chosen.dedup_by(|next, before| {
        let joins = std::ptr::eq(next.state, before.state)
            && before.span.last.next() == next.span.first
            && before.rank == next.rank;
        if joins {
            before.span.last = next.span.last;
        }
        joins
    });
    chosen
}
