//! Divides the available records among the workers that have room for them (W15).

use std::collections::BTreeMap;

use crate::command::Acquire;
use crate::ids::SessionId;
use crate::limits::{MAX_ACQUIRED_RECORDS, RANK_TERM};
use crate::queue::Queue;

/// The division of one decision. The waiting workers take their parts in turn.
pub(super) struct Division<'a> {
    queue: &'a Queue,
    /// The records that are kept for no worker. `None` if a backlog has enough for all.
    free: Option<u64>,
    /// Number of workers that have not had their turn.
    takers: u64,
    /// The part that each gets at least, if it has room. Those with little leave others more.
    level: u64,
    /// If consumers differ in priority: for each, their room and the number of those that have any.
    ranks: BTreeMap<i32, (u64, u64)>,
    /// The part of the worker whose turn it is.
    part: u64,
    /// The rest of the parts of consumers that have gained room since they asked.
    owed: Vec<(SessionId, u64)>,
}

impl<'a> Division<'a> {
    pub(super) fn new(queue: &'a Queue) -> Self {
        let mut supply = Some(0);
        for partition in queue.partitions.values() {
            if let records @ 1.. = partition.list.index().unblocked() {
                supply = supply.filter(|_| partition.is_caught_up).map(|sum| sum + records);
            }
        }
        let mut ranks = BTreeMap::<_, (u64, u64)>::new();
        for (credit, room) in queue
            .consumers
            .are_ranked()
            .then(|| queue.active_rooms(RANK_TERM))
            .into_iter()
            .flatten()
        {
            let rank = ranks.entry(credit.priority).or_default();
            *rank = (rank.0 + room, rank.1 + 1);
        }
        if ranks.len() == 1 {
            ranks.clear();
        }
        let shares = queue.consumers.shares.values();
        let kept: u64 = shares.clone().map(|share| share.records).sum();
        let free = supply.map(|supply| supply.saturating_sub(kept));
        let rooms = shares.map(|share| share.room).filter(|room| *room > 0);
        let takers = (queue.waiters.count() + rooms.clone().count()) as u64;
        let rooms = rooms.chain(queue.waiters.iter().map(|waiter| room(queue, &waiter.acquire)));
        // With fewer records than workers, the level is not worth a look at each.
        let plenty = free.filter(|free| takers > 1 && *free > takers && ranks.is_empty());
        Self {
            queue,
            free,
            takers,
            level: plenty.map_or(0, |free| level(free, rooms.collect())),
            ranks,
            part: 0,
            owed: Vec::new(),
        }
    }

    /// Begins a waiting worker's turn, and returns the most records that it may take.
    pub(super) fn quota(&mut self, acquire: &Acquire) -> u64 {
        let wanted = wanted(acquire);
        let mut takers = self.takers;
        (self.takers, self.part) = (takers - 1, 0);
        // An empty answer to a short poll means that no record is available.
        let waits = !acquire.wait.is_zero() && acquire.catch_up.is_none();
        // The supply leaves out the records that follow another of their key.
        let Some(mut free) = self.free.filter(|_| waits && !acquire.keeps_key_together) else {
            return wanted;
        };
        let priority = acquire.credit.map_or(0, |credit| credit.priority);
        for (rank, (room, count)) in self.ranks.range_mut(priority..) {
            if *rank > priority {
                free = free.saturating_sub(*room);
            } else {
                (takers, *count) = ((*count).max(1), count.saturating_sub(1));
            }
        }
        self.part = self.kept_for(acquire.session) + free.div_ceil(takers).max(self.level.min(free));
        self.part.min(wanted)
    }

    pub(super) fn note_taken(&mut self, acquire: &Acquire, mut records: u64) {
        if self.level > 0
            && records == wanted(acquire)
            && let rest @ 1.. = self.part.min(room(self.queue, acquire)).saturating_sub(records)
        {
            self.owed.push((acquire.session, rest));
            records += rest;
        }
        let kept = self.kept_for(acquire.session);
        self.free = self.free.map(|free| (free + kept).saturating_sub(records));
    }

    /// Returns the records to keep for each consumer that is between two requests.
    pub(super) fn rest(self) -> impl Iterator<Item = (SessionId, u64)> + 'a {
        let (mut free, mut takers) = (
            self.free.filter(|_| self.ranks.is_empty()).unwrap_or(0),
            self.takers,
        );
        let shares = self.queue.consumers.shares.iter();
        shares
            .filter(|(_, share)| share.room > 0)
            .map_while(move |(session, share)| {
                let records = free.div_ceil(takers).max(self.level.min(free)).min(share.room);
                (free, takers) = (free - records, takers - 1);
                (records > 0).then_some((*session, records))
            })
            .chain(self.owed)
    }

    fn kept_for(&self, session: SessionId) -> u64 {
        self.queue
            .consumers
            .shares
            .get(&session)
            .map_or(0, |share| share.records)
    }
}

fn wanted(acquire: &Acquire) -> u64 {
    acquire.max_records.clamp(1, MAX_ACQUIRED_RECORDS).into()
}

/// A consumer's acknowledgements add to its room while its request waits.
fn room(queue: &Queue, acquire: &Acquire) -> u64 {
    let consumer = queue
        .consumers
        .known
        .get(&acquire.session)
        .filter(|one| one.credit.includes_held);
    let room = consumer.map_or(0, |one| {
        one.window.saturating_sub(queue.acquired_by(acquire.session))
    });
    room.min(MAX_ACQUIRED_RECORDS.into()).max(wanted(acquire))
}

/// Returns the largest part that `records` give every worker, as far as its room goes.
fn level(mut records: u64, mut rooms: Vec<u64>) -> u64 {
    rooms.sort_unstable();
    for (room, takers) in rooms.iter().zip((1..=rooms.len() as u64).rev()) {
        if *room > records / takers {
            return records / takers;
        }
        records -= room;
    }
    u64::MAX
}
