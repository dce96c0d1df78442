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
//! Several programs may be one reader, so each connection counts. Until one of them has read the
//! new topic, every leader refuses the old positions, however late they come. After that, only the
//! first leader can tell the connections apart, and does so while the topic is young.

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
pub const WAIT_TIME: Duration = Duration::from_hours(35 * 24);

/// A report about a reader's position, which goes to all brokers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StalePosition {
    pub topic: TopicName,
    pub topic_id: TopicId,
    pub partition: PartitionIndex,
    pub offset: Offset,
    pub kind: Kind,
}

/// The meaning of a [`StalePosition`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// The reader's connection with this port was at the offset when the topic was deleted.
    Deleted(u16),
    /// The reader has the offset from its group, so it is valid in the new topic.
    Valid,
    /// One of the reader's connections has read the new topic.
    Started,
    /// All connections that had a position have given it up.
    Over,
}

impl StalePosition {
    pub fn new((topic, partition): (&TopicImage, PartitionIndex), offset: Offset, kind: Kind) -> Self {
        Self {
            topic: topic.name.clone(),
            topic_id: topic.id,
            partition,
            offset,
            kind,
        }
    }
}

/// The answer to a fetch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// The fetch is served, once all brokers have this report.
    Serve(Option<Kind>),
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
    valid: BTreeSet<Offset>,
    has_started: bool,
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

    fn have_all_started(&self, counts: impl Fn(u16, &Port) -> bool) -> bool {
        let ports = self.ports.iter();
        let started = ports.filter(|(number, port)| port.fetched.is_some() && counts(**number, port));
        started.count() >= self.offsets.len()
    }

    fn covers(&self, offset: Offset) -> bool {
        offset > Offset::ZERO
            && self.offsets.values().any(|own| offset <= *own)
            && !self.valid.contains(&offset)
    }

    /// Applies a report about the new topic. Returns true if it was news.
    fn learn(&mut self, position: &StalePosition) -> bool {
        match position.kind {
            Kind::Valid if self.valid.len() < MAX_CONNECTIONS => self.valid.insert(position.offset),
            Kind::Started => !std::mem::replace(&mut self.has_started, true),
            _ => !std::mem::take(&mut self.offsets).is_empty(),
        }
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
    is_young: bool,
}

/// True if a topic was deleted before this one was created.
pub fn may_have_stale(topic: &TopicImage) -> bool {
    topic.configs.first_epoch() > LeaderEpoch(0)
}

impl<'a> Visit<'a> {
    pub fn new(
        (reader, port): (&'a Reader, u16),
        (topic, partition): (&'a TopicImage, PartitionIndex),
        now_ms: i64,
    ) -> Self {
        let is_young = |created_ms: i64| now_ms.abs_diff(created_ms) < YOUNG_MS;
        Self {
            reader,
            port,
            topic,
            partition,
            is_young: topic.id.created_ms().is_some_and(is_young),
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
    pub fn is_empty(&self) -> bool {
        self.readers.is_empty()
    }

    /// Notes a reader's positions, and keeps in the list those that were unknown.
    pub fn note(&mut self, reader: &Arc<Reader>, positions: &mut Vec<StalePosition>, now: Duration) {
        if self.count >= MAX_POSITIONS {
            self.make_room(now);
        }
        let own = self.readers.entry(Arc::clone(reader)).or_default();
        positions.retain(|position| {
            let key = (position.topic.clone(), position.partition);
            let Kind::Deleted(port) = position.kind else {
                let entry = own.get_mut(&key);
                return entry
                    .is_some_and(|entry| entry.topic_id != position.topic_id && entry.learn(position));
            };
            if own.get(&key).is_none_or(|old| old.topic_id != position.topic_id) {
                let entry = Entry {
                    topic_id: position.topic_id,
                    noted: now,
                    offsets: BTreeMap::new(),
                    ports: BTreeMap::new(),
                    valid: BTreeSet::new(),
                    has_started: false,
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
        let Some(entry) = self.entry(visit).filter(|entry| !entry.offsets.is_empty()) else {
            return Verdict::Serve(None);
        };
        let is_exact = entry.is_noted(offset) && !entry.have_all_started(|_, _| true);
        let is_refused = entry.covers(offset)
            && (is_exact || !has_epochs)
            && (!entry.has_started || (visit.is_young && visit.has_first_leader()))
            && !entry.explains(visit.port, offset);
        match entry.port(visit.port) {
            Some(port) if is_refused => {
                port.was_refused = true;
                return Verdict::Refuse;
            }
            Some(port) => port.fetched = Some(offset),
            None => {}
        }
        if entry.have_all_started(|number, port| port.was_refused || entry.offsets.contains_key(&number)) {
            Verdict::Serve(Some(Kind::Over))
        } else {
            Verdict::Serve((!entry.has_started).then_some(Kind::Started))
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

    /// True if a commit of this offset counts as one of the deleted topic. Its connection was
    /// `opened` at that time, and belongs to a new program if that was after the deletion.
    pub fn has(&mut self, visit: Visit<'_>, offset: Offset, opened: Duration) -> bool {
        self.entry(visit).is_some_and(|entry| {
            entry.covers(offset) && (!entry.has_started || (visit.is_young && opened < entry.noted))
        })
    }

    /// True if a fetch from this offset might be refused.
    pub fn covers(&mut self, visit: Visit<'_>, offset: Offset) -> bool {
        self.entry(visit)
            .is_some_and(|entry| entry.covers(offset) && (!entry.has_started || visit.is_young))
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

    fn reader(user: &str) -> Arc<Reader> {
        Arc::new(Reader {
            user: user.parse().ok(),
            client_id: "billing".into(),
            host: String::new(),
        })
    }

    fn note(stale: &mut StalePositions, user: &str, indexes: std::ops::Range<u32>) -> usize {
        let position = |index| StalePosition {
            topic: "orders".parse().unwrap(),
            topic_id: p(1, 0).topic_id,
            partition: PartitionIndex(index),
            offset: Offset(5),
            kind: Kind::Deleted(1),
        };
        let mut positions = indexes.map(position).collect();
        stale.note(&reader(user), &mut positions, Duration::ZERO);
        positions.len()
    }

    /// The topic has no partition in the image, so its leader is not the first.
    #[test]
    fn late_reader_is_refused_by_any_leader_until_it_has_started() {
        let topic = TopicImage {
            id: TopicId::created_at(0, [2; 10]),
            name: "orders".parse().unwrap(),
            partitions: Vec::new(),
            configs: tidelog_cluster::configs::TopicConfigs::default().with_first_epoch(LeaderEpoch(1)),
            deletion: None,
            is_internal: false,
            creator: None,
        };
        let (reader, partition) = (reader("ada"), (&topic, PartitionIndex(0)));
        let visit = |port| Visit::new((&reader, port), partition, 100 * YOUNG_MS as i64);
        let [mut leader, mut next_leader] = [(); 2].map(|()| StalePositions::default());
        for broker in [&mut leader, &mut next_leader] {
            note(broker, "ada", 0..1);
            assert!(broker.has(visit(0), Offset(4), Duration::MAX));
        }

        assert_eq!(leader.fetched(visit(7), Offset(4), false), Verdict::Refuse);
        assert!(leader.starts_again(visit(7)));
        leader.found(visit(7), Offset::ZERO);
        let verdict = leader.fetched(visit(7), Offset::ZERO, false);
        assert_eq!(verdict, Verdict::Serve(Some(Kind::Over)));

        let started = StalePosition::new(partition, Offset::ZERO, Kind::Started);
        next_leader.note(&reader, &mut vec![started], Duration::ZERO);
        assert_eq!(
            next_leader.fetched(visit(8), Offset(4), false),
            Verdict::Serve(None)
        );
        assert!(!next_leader.has(visit(0), Offset(4), Duration::ZERO));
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
