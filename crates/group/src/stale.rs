//! Makes a running reader give up its position in a topic that was deleted and created again.
//!
//! No group can remove a consumer that assigns its own partitions, and a position without a leader
//! epoch looks valid in the new topic. But when the old topic was deleted, its leader has reported
//! the position of each open connection to all brokers. The new leader refuses a fetch from exactly
//! there as out of range, and answers the following lookup of the end with the log start. The
//! coordinator stores the start in place of a commit up to that position.
//!
//! A client without leader epochs may have dropped the records that it had fetched, so each of its
//! first fetches up to that position is refused, unless a lookup or its group has named the offset.
//!
//! Several programs may be one reader, so each connection counts. An exact position ends once as
//! many connections have started, and a range once as many were refused and have started again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tidelog_cluster::TopicImage;
use tidelog_types::mutant::{self, Mutant};
use tidelog_types::{LeaderEpoch, Offset, PartitionIndex, TopicId, TopicName};

use crate::limits::YOUNG_MS;
use crate::starts::Reader;

/// Maximum number of positions, for all readers.
const MAX_POSITIONS: usize = 100_000;
/// Maximum number of one reader's positions in a partition.
const MAX_CONNECTIONS: usize = 16;
/// Time for which a position waits for the next topic of its name.
const WAIT_TIME: Duration = Duration::from_hours(35 * 24);

/// A reader's last position in a deleted topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StalePosition {
    pub topic: TopicName,
    pub topic_id: TopicId,
    pub partition: PartitionIndex,
    pub offset: Offset,
    /// The port of the reader's connection. `None` says that `offset` is valid in the new topic, or
    /// with the offset 0 that all of the reader's connections have started there.
    pub port: Option<u16>,
}

impl StalePosition {
    pub fn valid(topic: &TopicImage, partition: PartitionIndex, offset: Offset) -> Self {
        Self {
            topic: topic.name.clone(),
            topic_id: topic.id,
            partition,
            offset,
            port: None,
        }
    }
}

/// The answer to a fetch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    Serve,
    /// The fetch is served, and all brokers must learn that the reader has started.
    Withdraw,
    /// The fetch gets OFFSET_OUT_OF_RANGE.
    Refuse,
}

#[derive(Debug)]
struct Entry {
    topic_id: TopicId,
    noted: Duration,
    /// The position of each connection to the deleted topic's leader.
    offsets: BTreeMap<u16, Offset>,
    /// The connections to the new leader.
    ports: BTreeMap<u16, Port>,
    /// See [`StalePosition::port`].
    valid: BTreeSet<Offset>,
}

#[derive(Debug, Default)]
struct Port {
    was_refused: bool,
    /// The result of its last lookup.
    found: Option<Offset>,
    /// The offset of its last fetch that was served.
    fetched: Option<Offset>,
}

impl Entry {
    fn is_noted(&self, offset: Offset) -> bool {
        self.offsets.values().any(|own| *own == offset)
    }

    fn have_all_started(&self, counts: fn(&Port) -> bool) -> bool {
        let started = self
            .ports
            .values()
            .filter(|port| port.fetched.is_some() && counts(port));
        started.count() >= self.offsets.len()
    }

    /// Like [`Self::covers`], until as many connections have started as were noted.
    fn has(&self, offset: Offset) -> bool {
        self.covers(offset) && !self.valid.contains(&Offset::ZERO) && !self.have_all_started(|_| true)
    }

    fn covers(&self, offset: Offset) -> bool {
        offset > Offset::ZERO
            && self.offsets.values().any(|own| offset <= *own)
            && !self.valid.contains(&offset)
            && !self.have_all_started(|port| port.was_refused)
    }

    /// True if a connection has this offset from the new topic. A client may look it up on another
    /// connection, or connect again, but an offset that equals a stale one needs more proof.
    fn explains(&self, port: u16, offset: Offset) -> bool {
        let (own, at) = (self.ports.get(&port), Some(offset));
        let is_new = !self.is_noted(offset);
        let trusts_lookups = is_new || own.is_some_and(|own| own.was_refused);
        own.is_some_and(|own| own.fetched.is_some() || own.found == at)
            || self
                .ports
                .values()
                .any(|other| (trusts_lookups && other.found == at) || (is_new && other.fetched == at))
    }

    fn port(&mut self, port: u16) -> Option<&mut Port> {
        let fits = self.ports.len() < 2 * MAX_CONNECTIONS || self.ports.contains_key(&port);
        fits.then(|| self.ports.entry(port).or_default())
    }
}

/// A reader's request for one partition of the topic that has the name now.
#[derive(Debug, Clone, Copy)]
pub struct Visit<'a> {
    reader: &'a Reader,
    port: u16,
    topic: &'a TopicImage,
    partition: PartitionIndex,
}

/// True if requests for this topic may carry a stale position. Later on, an equal offset is more
/// likely to be one of its own.
pub fn may_have_stale(topic: &TopicImage, now_ms: impl FnOnce() -> i64) -> bool {
    let is_young = |created_ms: i64| now_ms().abs_diff(created_ms) < YOUNG_MS;
    topic.configs.first_epoch() > LeaderEpoch(0) && topic.id.created_ms().is_some_and(is_young)
}

impl<'a> Visit<'a> {
    /// The caller has checked [`may_have_stale`].
    pub const fn new(
        (reader, port): (&'a Reader, u16),
        topic: &'a TopicImage,
        partition: PartitionIndex,
    ) -> Self {
        Self {
            reader,
            port,
            topic,
            partition,
        }
    }

    /// Only the first leader has seen all fetches, and so knows that the reader has not read up to
    /// its offset.
    fn has_first_leader(&self) -> bool {
        let own = self.topic.partition(self.partition);
        own.is_some_and(|own| own.leader_epoch == self.topic.configs.first_epoch())
    }
}

/// The stale positions that one broker knows. Times are on its monotonic clock.
#[derive(Debug, Default)]
pub struct StalePositions {
    readers: BTreeMap<Arc<Reader>, BTreeMap<(TopicName, PartitionIndex), Entry>>,
    /// An upper bound on the number of entries.
    count: usize,
}

impl StalePositions {
    /// Notes a reader's positions, and keeps in the list those that were unknown.
    pub fn note(&mut self, reader: &Arc<Reader>, positions: &mut Vec<StalePosition>, now: Duration) {
        if self.count >= MAX_POSITIONS {
            self.make_room(now);
        }
        let own = self.readers.entry(Arc::clone(reader)).or_default();
        positions.retain(|position| {
            let key = (position.topic.clone(), position.partition);
            let Some(port) = position.port else {
                let entry = own
                    .get_mut(&key)
                    .filter(|entry| entry.topic_id != position.topic_id);
                return entry.is_some_and(|entry| {
                    if entry.valid.len() >= MAX_CONNECTIONS {
                        entry.offsets.clear();
                    }
                    entry.valid.len() <= MAX_CONNECTIONS && entry.valid.insert(position.offset)
                });
            };
            if own.get(&key).is_none_or(|old| old.topic_id != position.topic_id) {
                let entry = Entry {
                    topic_id: position.topic_id,
                    noted: now,
                    offsets: BTreeMap::new(),
                    ports: BTreeMap::new(),
                    valid: BTreeSet::new(),
                };
                self.count += usize::from(own.insert(key.clone(), entry).is_none());
            }
            let offsets = own.get_mut(&key).map(|entry| &mut entry.offsets);
            offsets
                .filter(|offsets| offsets.len() < MAX_CONNECTIONS)
                .is_some_and(|offsets| offsets.insert(port, position.offset) != Some(position.offset))
        });
        if own.is_empty() {
            self.readers.remove(reader);
        }
    }

    fn entry(&mut self, visit: Visit<'_>) -> Option<&mut Entry> {
        let own = self.readers.get_mut(visit.reader)?;
        own.get_mut(&(visit.topic.name.clone(), visit.partition))
            .filter(|entry| entry.topic_id != visit.topic.id && !mutant::is_on(Mutant::KeepStalePosition))
    }

    /// Notes a fetch. `has_epochs` is true if the client sends leader epochs.
    pub fn fetched(&mut self, visit: Visit<'_>, offset: Offset, has_epochs: bool) -> Verdict {
        let Some(entry) = self.entry(visit) else {
            return Verdict::Serve;
        };
        let is_stale = if has_epochs {
            entry.is_noted(offset) && entry.has(offset)
        } else {
            entry.covers(offset)
        };
        let is_refused = is_stale && !entry.explains(visit.port, offset) && visit.has_first_leader();
        match entry.port(visit.port) {
            Some(port) if is_refused => {
                port.was_refused = true;
                return Verdict::Refuse;
            }
            Some(port) => port.fetched = Some(offset),
            None => {}
        }
        if entry.have_all_started(|_| true)
            && !entry.valid.contains(&Offset::ZERO)
            && !entry.offsets.is_empty()
        {
            Verdict::Withdraw
        } else {
            Verdict::Serve
        }
    }

    /// True if a lookup of the end must return the log start.
    pub fn starts_again(&mut self, visit: Visit<'_>) -> bool {
        let port = self.entry(visit).and_then(|entry| entry.ports.get(&visit.port));
        port.is_some_and(|port| port.was_refused && port.fetched.is_none())
    }

    /// Notes the result of a lookup, which is valid even if it equals a stale position.
    pub fn found(&mut self, visit: Visit<'_>, offset: Offset) {
        if let Some(port) = self.entry(visit).and_then(|entry| entry.port(visit.port)) {
            port.found = Some(offset);
        }
    }

    /// True if a commit of this offset must be one of the deleted topic.
    pub fn has(&mut self, visit: Visit<'_>, offset: Offset) -> bool {
        self.entry(visit).is_some_and(|entry| entry.has(offset))
    }

    /// True if a fetch from this offset might be refused.
    pub fn covers(&mut self, visit: Visit<'_>, offset: Offset) -> bool {
        self.entry(visit).is_some_and(|entry| entry.covers(offset))
    }

    /// Drops the positions that are too old.
    pub fn expire(&mut self, now: Duration) {
        self.readers.retain(|_, own| {
            own.retain(|_, entry| now <= entry.noted + WAIT_TIME);
            !own.is_empty()
        });
        self.count = self.readers.values().map(BTreeMap::len).sum();
    }

    /// Drops the older half of the positions of the user that has the most.
    fn make_room(&mut self, now: Duration) {
        let mut by_user: BTreeMap<_, Vec<Duration>> = BTreeMap::new();
        for (reader, own) in &self.readers {
            let times = by_user.entry(reader.user.clone()).or_default();
            times.extend(own.values().map(|entry| entry.noted));
        }
        if let Some((user, mut times)) = by_user.into_iter().max_by_key(|(_, times)| times.len()) {
            times.sort_unstable();
            let last_dropped = times.get(times.len() / 2).copied();
            for (_, own) in self.readers.iter_mut().filter(|(reader, _)| reader.user == user) {
                own.retain(|_, entry| Some(entry.noted) > last_dropped);
            }
        }
        self.expire(now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::p;

    fn note(stale: &mut StalePositions, user: &str, indexes: std::ops::Range<u32>) -> usize {
        let reader = Arc::new(Reader {
            user: user.parse().ok(),
            client_id: "billing".into(),
            host: String::new(),
        });
        let position = |index| StalePosition {
            topic: "orders".parse().unwrap(),
            topic_id: p(1, 0).topic_id,
            partition: PartitionIndex(index),
            offset: Offset(5),
            port: Some(1),
        };
        let mut positions = indexes.map(position).collect();
        stale.note(&reader, &mut positions, Duration::ZERO);
        positions.len()
    }

    #[test]
    fn largest_user_gives_way_when_the_positions_are_full() {
        let mut stale = StalePositions::default();
        assert_eq!(note(&mut stale, "ada", 0..3), 3);
        note(&mut stale, "bob", 0..MAX_POSITIONS as u32);
        assert_eq!(note(&mut stale, "ada", 0..4), 1, "three are still known");
        assert!(stale.count < MAX_POSITIONS);
    }
}
