//! Chooses records in the order of RabbitMQ's quorum queues (W17).

use std::cmp::Reverse;
use std::ops::Bound::{Included, Unbounded};

use tidelog_types::{Offset, TopicIdPartition};

use super::{Choice, Offer, Pool, Stock};
use crate::ids::Span;
use crate::line::Lane;
use crate::record::Comeback;

/// Number of turns that prefer an urgent record. The next one takes the oldest.
const MAX_STREAK: u64 = 2;

impl<'a> Stock<'a> {
    /// Returns the records of a partition that would go next, if the queue is a quorum queue.
    pub(in crate::decide) fn head(&mut self, id: TopicIdPartition, records: u64) -> Vec<Choice<'a>> {
        self.pools.iter_mut().for_each(|pool| pool.locks = records);
        self.take_in_quorum_order(|own| (own == id).then_some(Span::ALL), records)
    }

    pub(super) fn take_in_quorum_order(
        &mut self,
        wanted: impl Fn(TopicIdPartition) -> Option<Span>,
        mut left: u64,
    ) -> Vec<Choice<'a>> {
        let mut chosen = Vec::new();
        for pool in &mut self.pools {
            while left > 0
                && let Some(streak) = &mut self.streak
                && let Some(wanted) = wanted(pool.id)
                && let Some(count) = pool.take_next(wanted, left, streak, &mut chosen)
            {
                (left, self.turn) = (left - count, Some(pool.id));
            }
        }
        for (choice, rank) in chosen.iter_mut().zip(1..) {
            choice.rank = rank;
        }
        chosen
    }
}

impl<'a> Pool<'a> {
    /// Takes the next neighbouring records, and returns their number.
    fn take_next(
        &mut self,
        wanted: Span,
        mut most: u64,
        streak: &mut u64,
        chosen: &mut Vec<Choice<'a>>,
    ) -> Option<u64> {
        (self.locks > 0).then_some(())?;
        let [normal, urgent] = [0, 1].map(|priority| self.offer_of(priority, wanted));
        let oldest = normal.iter().chain(&urgent).map(|offer| offer.span.first).min();
        if let Some((comeback, last, span)) = self.comeback(wanted) {
            let Some(oldest) = oldest.filter(|oldest| *oldest < comeback.behind) else {
                let span = span.take(most.min(self.locks));
                self.next_comeback = Some((comeback, span.last.next()));
                self.entries -= usize::from(span.last == last);
                self.locks -= span.count();
                chosen.push(Choice {
                    partition: self.id,
                    span,
                    state: self.list.get(last).1,
                    rank: 0,
                });
                return Some(span.count());
            };
            most = most.min(comeback.behind.0 - oldest.0);
        }
        let (offer, most) = match normal
            .zip(urgent)
            .filter(|(normal, urgent)| normal.span < urgent.span)
        {
            Some((normal, _)) if *streak >= MAX_STREAK => (normal, 1),
            Some((_, urgent)) => (urgent, most.min(MAX_STREAK - *streak)),
            None => (urgent.or(normal)?, most),
        };
        let count = self.take(offer, most, None, chosen);
        *streak = (*streak + count) % (MAX_STREAK + 1);
        Some(count)
    }

    fn offer_of(&self, priority: u8, wanted: Span) -> Option<Offer> {
        let lane = Lane {
            tenant: 0,
            priority: Reverse(priority),
        };
        self.find(self.attempts, &self.next, lane, wanted)
            .filter(|offer| offer.lane == lane)
    }

    /// Returns the first released entry that the request may get, with the part that is left of it.
    fn comeback(&self, wanted: Span) -> Option<(Comeback, Offset, Span)> {
        let from = (self.next_comeback.map_or(Unbounded, Included), Unbounded);
        self.list
            .index()
            .line
            .comebacks
            .range(from)
            .find_map(|&(comeback, last)| {
                let taken = self.next_comeback.filter(|(own, _)| *own == comeback);
                let first = taken.map_or(wanted.first, |(_, next)| next.max(wanted.first));
                Some((
                    comeback,
                    last,
                    self.list.get(last).0.overlap(Span::new(first, wanted.last))?,
                ))
            })
    }
}
