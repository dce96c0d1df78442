//! Makes a running reader give up its position in a topic that was deleted and created again.
//!
//! No group can remove a consumer that assigns its own partitions, and a position without a leader
//! epoch looks valid in the new topic. But when the old topic was deleted, its leader has reported
//! the position of each open connection to all brokers. The new leader refuses a fetch from exactly
//! there as out of range, and answers the following lookup of the end with the log start. The
//! coordinator ignores a commit of that position.
//!
//! Several programs may be one reader, so each connection counts. The positions are withdrawn at
//! all brokers once as many connections have started elsewhere, or a group has sent the reader one
//! of them as its own offset.

use std::collections::BTreeMap;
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
    /// 0 withdraws all of the reader's positions in this partition.
    pub offset: Offset,
    /// The port of the reader's connection.
    pub port: u16,
}

impl StalePosition {
    pub fn withdrawal(topic: &TopicImage, partition: PartitionIndex) -> Self {
        Self {
            topic: topic.name.clone(),
            topic_id: topic.id,
            partition,
            offset: Offset::ZERO,
            port: 0,
        }
    }
}

/// The answer to a fetch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    Serve,
    /// The fetch is served, and the reader's positions must be withdrawn.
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
    /// The connections to the new leader, each with true if it has started.
    ports: BTreeMap<u16, bool>,
}

impl Entry {
    fn has(&self, offset: Offset) -> bool {
        self.offsets.values().any(|own| *own == offset)
    }

    fn is_over(&self) -> bool {
        self.ports.values().filter(|has_started| **has_started).count() >= self.offsets.len()
    }

    fn set(&mut self, port: u16, has_started: bool) {
        if self.ports.len() < 2 * MAX_CONNECTIONS || self.ports.contains_key(&port) {
            self.ports.insert(port, has_started);
        }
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
            if position.offset == Offset::ZERO {
                return own.remove(&key).is_some();
            }
            if own.get(&key).is_none_or(|old| old.topic_id != position.topic_id) {
                let entry = Entry {
                    topic_id: position.topic_id,
                    noted: now,
                    offsets: BTreeMap::new(),
                    ports: BTreeMap::new(),
                };
                self.count += usize::from(own.insert(key.clone(), entry).is_none());
            }
            let offsets = own.get_mut(&key).map(|entry| &mut entry.offsets);
            offsets
                .filter(|offsets| offsets.len() < MAX_CONNECTIONS)
                .is_some_and(|offsets| {
                    offsets.insert(position.port, position.offset) != Some(position.offset)
                })
        });
        if own.is_empty() {
            self.readers.remove(reader);
        }
    }

    fn entry(&mut self, visit: Visit<'_>) -> Option<&mut Entry> {
        let own = self.readers.get_mut(visit.reader)?;
        own.get_mut(&(visit.topic.name.clone(), visit.partition))
            .filter(|entry| {
                entry.topic_id != visit.topic.id
                    && !entry.is_over()
                    && !mutant::is_on(Mutant::KeepStalePosition)
            })
    }

    /// Notes a fetch.
    pub fn fetched(&mut self, visit: Visit<'_>, offset: Offset) -> Verdict {
        let Some(entry) = self.entry(visit) else {
            return Verdict::Serve;
        };
        let has_started = entry.ports.get(&visit.port) == Some(&true);
        let is_refused = !has_started && entry.has(offset) && visit.has_first_leader();
        entry.set(visit.port, !is_refused);
        match (is_refused, entry.is_over()) {
            (true, _) => Verdict::Refuse,
            (false, true) => Verdict::Withdraw,
            (false, false) => Verdict::Serve,
        }
    }

    /// True if a lookup of the end must return the log start.
    pub fn starts_again(&mut self, visit: Visit<'_>) -> bool {
        self.entry(visit)
            .is_some_and(|entry| entry.ports.get(&visit.port) == Some(&false))
    }

    /// Notes the result of a lookup, which is valid even if it equals a stale position.
    pub fn found(&mut self, visit: Visit<'_>, offset: Offset) {
        if let Some(entry) = self.entry(visit).filter(|entry| entry.has(offset)) {
            entry.set(visit.port, true);
        }
    }

    /// True if this is one of the reader's positions in the deleted topic.
    pub fn has(&mut self, visit: Visit<'_>, offset: Offset) -> bool {
        self.entry(visit).is_some_and(|entry| entry.has(offset))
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
            port: 1,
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
