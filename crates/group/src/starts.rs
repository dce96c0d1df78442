//! A leader's notes of the offsets at which readers start.
//!
//! A client without a position looks up an offset, and fetches from it. The lookup alone proves
//! nothing, since sarama always asks for both ends. Nor does the next fetch, since a running
//! neighbour may have the same client id and host. So a *start* is a reader's fetch of an offset
//! that it has looked up, or of the log start after OFFSET_OUT_OF_RANGE. Coordinators collect the
//! notes.
//!
//! A fetch names no group, and services of one host often share a client id. So their members take
//! *turns*: a coordinator sends "no offset" only once the last group's member has started, and the
//! next start is noted with the group whose turn it is.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tidelog_types::{GroupId, Offset, SkipReason, TopicIdPartition, UserName};

/// Time for which a note is kept.
pub const NOTE_TIME: Duration = Duration::from_mins(10);
/// Time for which the note of a jump is kept. It counts once its client commits behind it, which
/// librdkafka and sarama do only after the partition's next record.
pub const JUMP_TIME: Duration = Duration::from_hours(35 * 24);
/// Time after which a group's turn passes to the next one, although its member has not started.
pub const TURN_TIME: Duration = Duration::from_secs(2);
/// Time for which a turn limits the end that its reader finds.
const LIMIT_TIME: Duration = Duration::from_secs(30);
/// Maximum number of pairs of a reader and a partition.
const MAX_ENTRIES: usize = 100_000;
/// Maximum number of starts of one pair, and of its lookups. Several groups may share a client id
/// and a host. The lowest offset always stays, because a group that lost it would skip records.
const MAX_STARTS: usize = 12;

/// The identity that links a client's requests to a coordinator with those to a leader.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Reader {
    pub user: Option<UserName>,
    pub client_id: Arc<str>,
    pub host: String,
}

/// A reader's start in a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Start {
    pub partition: TopicIdPartition,
    pub reader: Arc<Reader>,
    pub offset: Offset,
    /// The time since the fetch, when the leader reported it.
    pub age: Duration,
    /// Set if the reader came from an offset that was deleted.
    pub jump: Option<Jump>,
    /// The group whose turn it was.
    pub turn: Option<GroupId>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Jump {
    pub from: Offset,
    pub log_start: Offset,
    /// The reason for which the log start last rose.
    pub reason: SkipReason,
}

#[derive(Debug)]
struct Note {
    at: Duration,
    offset: Offset,
    jump: Option<Jump>,
    turn: Option<GroupId>,
}

/// Returns the time for which a start is kept.
const fn kept_for(jump: Option<Jump>) -> Duration {
    if jump.is_some() { JUMP_TIME } else { NOTE_TIME }
}

/// A coordinator's request, before it sends a member no offset for these partitions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TurnRequest {
    pub group: GroupId,
    pub reader: Arc<Reader>,
    /// Each has the highest offset that the member's lookup of the end may return.
    pub partitions: Vec<(TopicIdPartition, Offset)>,
    /// False if the member is answered now, even during another group's turn.
    pub may_wait: bool,
}

/// A step that comes before a start.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Lookup {
    /// ListOffsets returned this offset.
    Found(Offset),
    /// A fetch of this offset got OFFSET_OUT_OF_RANGE.
    Refused(Offset),
}

#[derive(Debug, Default)]
struct Expectation {
    last: Duration,
    /// The offsets that were looked up and not fetched yet, oldest first, each with the port of its
    /// connection.
    found: Vec<(u16, Offset)>,
    refused: Option<Offset>,
    turn: Option<(GroupId, Duration)>,
    /// The highest end that is returned, and the time of the turn that has set it.
    max_end: Option<(Offset, Duration)>,
}

impl Expectation {
    /// Returns the connection whose lookup a fetch follows. Some clients fetch on another one, but
    /// not those that ask for both ends, of which a running neighbour may just be fetching one.
    fn asker(&self, port: u16, offset: Offset) -> Option<u16> {
        let count = |port| self.found.iter().filter(|(asker, _)| *asker == port).count();
        let askers = self.found.iter().filter(|(_, found)| *found == offset);
        askers
            .map(|(asker, _)| *asker)
            .filter(|asker| *asker == port || count(*asker) == 1)
            .min_by_key(|asker| *asker != port)
    }
}

/// Appends an entry. If the list is full, the oldest goes, unless it has the lowest offset.
fn push_bounded<T>(list: &mut Vec<T>, new: T, offset: impl Fn(&T) -> Offset) {
    if list.len() >= MAX_STARTS {
        let is_lowest = list[1..].iter().all(|other| offset(other) > offset(&list[0]));
        list.remove(usize::from(is_lowest));
    }
    list.push(new);
}

#[derive(Debug, Default)]
struct Notes {
    awaited: BTreeMap<TopicIdPartition, Expectation>,
    /// The starts in each partition, oldest first.
    started: BTreeMap<TopicIdPartition, Vec<Note>>,
}

impl Notes {
    fn len(&self) -> usize {
        self.awaited.len() + self.started.len()
    }
}

/// The notes of one broker. Times are on its monotonic clock.
#[derive(Debug, Default)]
pub struct Starts {
    readers: BTreeMap<Arc<Reader>, Notes>,
    /// An upper bound on the number of entries.
    count: usize,
}

impl Starts {
    /// True if no fetch can be a start.
    pub fn is_empty(&self) -> bool {
        self.readers.is_empty()
    }

    fn expectation(
        &mut self,
        reader: &Arc<Reader>,
        partition: TopicIdPartition,
        now: Duration,
    ) -> &mut Expectation {
        if self.count >= MAX_ENTRIES {
            self.make_room(now);
        }
        let awaited = &mut self.readers.entry(Arc::clone(reader)).or_default().awaited;
        self.count += usize::from(!awaited.contains_key(&partition));
        let awaited = awaited.entry(partition).or_default();
        awaited.last = now;
        awaited
    }

    /// Notes that a reader may be about to start, by a lookup from one of its ports.
    pub fn expect(
        &mut self,
        (reader, port): (&Arc<Reader>, u16),
        (partition, lookup): (TopicIdPartition, Lookup),
        now: Duration,
    ) {
        let awaited = self.expectation(reader, partition, now);
        match lookup {
            Lookup::Found(offset) => {
                awaited.found.retain(|found| *found != (port, offset));
                push_bounded(&mut awaited.found, (port, offset), |(_, found)| *found);
            }
            Lookup::Refused(offset) => awaited.refused = Some(offset),
        }
    }

    /// Gives a group its turn in all of the request's partitions. Returns false if it must wait.
    pub fn take_turn(&mut self, request: &TurnRequest, now: Duration) -> bool {
        let notes = self.readers.get(&request.reader);
        let is_taken = |(partition, _): &(TopicIdPartition, Offset)| {
            let turn = notes.and_then(|notes| notes.awaited.get(partition)?.turn.as_ref());
            turn.is_some_and(|(group, since)| *group != request.group && now < *since + TURN_TIME)
        };
        if request.may_wait && request.partitions.iter().any(is_taken) {
            return false;
        }
        for &(partition, max_end) in &request.partitions {
            let awaited = self.expectation(&request.reader, partition, now);
            awaited.turn = Some((request.group.clone(), now));
            awaited.max_end = Some((max_end, now));
        }
        true
    }

    /// Returns the offset with which to answer a reader's lookup of a partition's `end`.
    pub fn end_for(
        &self,
        reader: &Reader,
        partition: TopicIdPartition,
        end: Offset,
        now: Duration,
    ) -> Offset {
        let notes = self.readers.get(reader);
        let limit = notes.and_then(|notes| notes.awaited.get(&partition)?.max_end);
        limit
            .filter(|(_, since)| now < *since + LIMIT_TIME)
            .map_or(end, |(max_end, _)| end.min(max_end))
    }

    /// Notes a reader's fetch. `log` returns a partition's log start and why it last rose.
    pub fn fetched(
        &mut self,
        (reader, port): (&Reader, u16),
        offsets: impl IntoIterator<Item = (TopicIdPartition, Offset)>,
        now: Duration,
        log: impl Fn(TopicIdPartition) -> Option<(Offset, SkipReason)>,
    ) {
        let Some(notes) = self
            .readers
            .get_mut(reader)
            .filter(|notes| !notes.awaited.is_empty())
        else {
            return;
        };
        for (partition, offset) in offsets {
            let Some(awaited) = notes.awaited.get_mut(&partition) else {
                continue;
            };
            let jump = awaited.refused.filter(|from| *from < offset).and_then(|from| {
                let (log_start, reason) = log(partition)?;
                Some(Jump {
                    from,
                    log_start,
                    reason,
                })
            });
            let asker = awaited.asker(port, offset);
            if asker.is_none() && jump.is_none_or(|jump| jump.log_start != offset) {
                continue;
            }
            awaited.found.retain(|(other, _)| Some(*other) != asker);
            (awaited.refused, awaited.max_end) = (None, None);
            let turn = awaited.turn.take().map(|(group, _)| group);
            if awaited.found.is_empty() {
                notes.awaited.remove(&partition);
            }
            self.count += usize::from(!notes.started.contains_key(&partition));
            let starts = notes.started.entry(partition).or_default();
            starts.retain(|known| (known.offset, known.jump, &known.turn) != (offset, jump, &turn));
            let note = Note {
                at: now,
                offset,
                jump,
                turn,
            };
            push_bounded(starts, note, |note| note.offset);
        }
    }

    /// Returns the starts in these partitions, at most the `max` newest.
    pub fn collect(&self, partitions: &BTreeSet<TopicIdPartition>, now: Duration, max: usize) -> Vec<Start> {
        let of_readers = self.readers.iter().flat_map(|(reader, notes)| {
            let wanted = notes
                .started
                .iter()
                .filter(|(partition, _)| partitions.contains(partition));
            wanted.flat_map(move |(&partition, starts)| {
                starts.iter().map(move |note| Start {
                    partition,
                    reader: Arc::clone(reader),
                    offset: note.offset,
                    age: now.saturating_sub(note.at),
                    jump: note.jump,
                    turn: note.turn.clone(),
                })
            })
        });
        let mut starts: Vec<_> = of_readers
            .filter(|start| start.age <= kept_for(start.jump))
            .collect();
        starts.sort_by_key(|start| start.age);
        starts.truncate(max);
        starts
    }

    /// Drops the notes that are too old.
    pub fn expire(&mut self, now: Duration) {
        self.readers.retain(|_, notes| {
            notes.awaited.retain(|_, awaited| now <= awaited.last + NOTE_TIME);
            let is_kept = |note: &Note| now <= note.at + kept_for(note.jump);
            notes.started.retain(|_, starts| starts.iter().any(is_kept));
            notes.len() > 0
        });
        self.count = self.readers.values().map(Notes::len).sum();
    }

    /// Drops a quarter of the entries: of the user that has the most, and first of its readers that
    /// only look up offsets, as monitors do.
    fn make_room(&mut self, now: Duration) {
        self.expire(now);
        let mut by_user: BTreeMap<_, usize> = BTreeMap::new();
        for (reader, notes) in &self.readers {
            *by_user.entry(reader.user.clone()).or_default() += notes.len();
        }
        let mut readers: Vec<_> = self.readers.keys().cloned().collect();
        readers.sort_by_cached_key(|reader| {
            let notes = &self.readers[reader];
            Reverse((by_user[&reader.user], notes.started.is_empty(), notes.len()))
        });
        for reader in readers {
            if self.count <= MAX_ENTRIES / 4 * 3 {
                break;
            }
            self.count -= self.readers.remove(&reader).map_or(0, |notes| notes.len());
        }
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::tests::{p, set};

    pub(crate) fn reader(client_id: &str, host: &str) -> Arc<Reader> {
        Arc::new(Reader {
            user: None,
            client_id: client_id.into(),
            host: host.to_owned(),
        })
    }

    fn fetch(starts: &mut Starts, reader: &Reader, offset: u64) {
        let log = |_| Some((Offset(50), SkipReason::Trim));
        starts.fetched((reader, 1), [(p(1, 0), Offset(offset))], Duration::ZERO, log);
    }

    fn look_up(starts: &mut Starts, reader: &Arc<Reader>, offset: u64) {
        starts.expect(
            (reader, 1),
            (p(1, 0), Lookup::Found(Offset(offset))),
            Duration::ZERO,
        );
    }

    fn noted(starts: &Starts, now: Duration) -> Vec<(u64, Option<u64>)> {
        let all = starts.collect(&set(&[p(1, 0)]), now, usize::MAX).into_iter();
        all.map(|start| (start.offset.0, start.jump.map(|jump| jump.from.0)))
            .collect()
    }

    #[test]
    fn only_a_fetch_of_an_offset_that_was_looked_up_is_a_start() {
        let (mut starts, own) = (Starts::default(), reader("a", "h"));
        fetch(&mut starts, &own, 3);
        look_up(&mut starts, &own, 7);
        fetch(&mut starts, &reader("b", "h"), 7);
        // A running neighbour has the same client id and host.
        fetch(&mut starts, &own, 30);
        assert_eq!(noted(&starts, Duration::ZERO), []);
        fetch(&mut starts, &own, 7);
        fetch(&mut starts, &own, 9);
        assert_eq!(noted(&starts, NOTE_TIME), [(7, None)]);
        assert_eq!(noted(&starts, 2 * NOTE_TIME), []);
        starts.expire(2 * NOTE_TIME);
        assert!(starts.is_empty());
    }

    #[test]
    fn lookup_of_both_ends_counts_only_for_its_own_connection() {
        for (ends, expected) in [(&[30][..], &[(30, None)][..]), (&[7, 30], &[(7, None)])] {
            let (mut starts, own) = (Starts::default(), reader("a", "h"));
            for end in ends {
                look_up(&mut starts, &own, *end);
            }
            starts.fetched((&own, 2), [(p(1, 0), Offset(30))], Duration::ZERO, |_| None);
            fetch(&mut starts, &own, 7);
            fetch(&mut starts, &own, 30);
            assert_eq!(noted(&starts, Duration::ZERO), expected);
        }
    }

    #[test]
    fn turn_passes_with_a_start_or_after_its_time() {
        let (mut starts, own) = (Starts::default(), reader("a", "h"));
        let request = |group: &str, may_wait| TurnRequest {
            group: group.parse().unwrap(),
            reader: Arc::clone(&own),
            partitions: vec![(p(1, 0), Offset(7))],
            may_wait,
        };
        let at_once = ["x", "x", "y"].map(|group| starts.take_turn(&request(group, true), Duration::ZERO));
        assert_eq!(at_once, [true, true, false]);
        let ends = [Duration::ZERO, LIMIT_TIME].map(|now| starts.end_for(&own, p(1, 0), Offset(9), now));
        assert_eq!(ends, [Offset(7), Offset(9)]);
        for offset in [7, 30] {
            look_up(&mut starts, &own, offset);
            fetch(&mut starts, &own, offset);
        }
        let all = starts.collect(&set(&[p(1, 0)]), Duration::ZERO, usize::MAX);
        let turns: Vec<_> = all.into_iter().map(|start| start.turn).collect();
        assert_eq!(turns, ["x".parse().ok(), None]);
        assert!(starts.take_turn(&request("y", true), Duration::ZERO));
        assert!(starts.take_turn(&request("z", true), TURN_TIME));
        assert!(starts.take_turn(&request("x", false), TURN_TIME));
    }

    #[test]
    fn start_after_a_deleted_offset_is_a_jump() {
        let (mut starts, own) = (Starts::default(), reader("a", "h"));
        for (refused, next) in [(20, 80), (900, 80)] {
            starts.expect(
                (&own, 1),
                (p(1, 0), Lookup::Refused(Offset(refused))),
                Duration::ZERO,
            );
            look_up(&mut starts, &own, next);
            fetch(&mut starts, &own, next);
        }
        assert_eq!(noted(&starts, Duration::ZERO), [(80, Some(20)), (80, None)]);
        starts.expire(JUMP_TIME);
        assert_eq!(
            noted(&starts, JUMP_TIME),
            [(80, Some(20))],
            "its commit may come late"
        );
        starts.expire(2 * JUMP_TIME);
        assert!(starts.is_empty());
    }

    #[test]
    fn many_neighbours_do_not_displace_the_lowest_start() {
        let (mut starts, own) = (Starts::default(), reader("a", "h"));
        look_up(&mut starts, &own, 7);
        for end in 100..120 {
            starts.expect((&own, 2), (p(1, 0), Lookup::Found(Offset(end))), Duration::ZERO);
        }
        fetch(&mut starts, &own, 7);
        for end in 120..140 {
            look_up(&mut starts, &own, end);
            fetch(&mut starts, &own, end);
        }
        assert!(noted(&starts, Duration::ZERO).contains(&(7, None)));
    }

    #[test]
    fn monitor_of_many_partitions_displaces_no_start() {
        let (mut starts, own, monitor) = (Starts::default(), reader("a", "h"), reader("monitor", "h"));
        look_up(&mut starts, &own, 7);
        fetch(&mut starts, &own, 7);
        for index in 0..MAX_ENTRIES as u32 + 10 {
            starts.expect(
                (&monitor, 1),
                (p(2, index), Lookup::Found(Offset(1))),
                Duration::ZERO,
            );
        }
        assert!(starts.count < MAX_ENTRIES);
        assert_eq!(noted(&starts, Duration::ZERO), [(7, None)]);
    }
}
