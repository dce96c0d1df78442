//! Finds out where consumers that assign their own partitions begin.
//!
//! Such a consumer asks for its offsets just as a lag monitor does. So its start is only
//! remembered, and becomes the group's [beginning](crate::beginnings) once the same reader commits.
//! It takes no turn, and gets no beginning if its starts differ.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tidelog_types::mutant::{self, Mutant};
use tidelog_types::{GroupId, Offset, TopicIdPartition};

use crate::beginnings::SETTLING;
use crate::starts::{Reader, Start};

/// Maximum number of partitions that are watched, for all readers.
const MAX_WATCHED: usize = 50_000;
/// Time for which a start waits for its reader's first commit.
const COMMIT_TIME: Duration = Duration::from_hours(35 * 24);

#[derive(Debug, Default)]
struct Entry {
    /// The time of the last request, until the starts that followed it are known.
    asked: Option<Duration>,
    start: Option<(Offset, Duration)>,
}

#[derive(Debug, Default)]
struct Watch {
    has_committed: bool,
    partitions: BTreeMap<TopicIdPartition, Entry>,
}

/// The readers that one broker has sent no offset for a group without members. Times are on its
/// monotonic clock.
#[derive(Debug, Default)]
pub struct Assigners {
    groups: BTreeMap<GroupId, BTreeMap<Reader, Watch>>,
    /// An upper bound on the number of entries.
    count: usize,
}

impl Assigners {
    /// Notes that a reader got no offset for these partitions.
    pub fn expect(
        &mut self,
        group: &GroupId,
        reader: &Reader,
        partitions: &[TopicIdPartition],
        now: Duration,
    ) {
        if partitions.is_empty() || partitions.len() > MAX_WATCHED / 4 {
            return;
        }
        if self.count + partitions.len() > MAX_WATCHED {
            self.make_room();
        }
        let readers = self.groups.entry(group.clone()).or_default();
        let watched = &mut readers.entry(reader.clone()).or_default().partitions;
        for partition in partitions {
            self.count += usize::from(!watched.contains_key(partition));
            watched.entry(*partition).or_default().asked = Some(now);
        }
    }

    /// Drops a quarter of the entries, first those of the readers that have the most. A lag monitor
    /// asks about every group, and a consumer about one.
    fn make_room(&mut self) {
        let mut sizes: BTreeMap<Reader, usize> = BTreeMap::new();
        for (reader, watch) in self.groups.values().flatten() {
            *sizes.entry(reader.clone()).or_default() += watch.partitions.len();
        }
        self.count = sizes.values().sum();
        let (mut sizes, mut dropped) = (Vec::from_iter(sizes), BTreeSet::new());
        sizes.sort_by_key(|(_, size)| *size);
        while self.count > MAX_WATCHED / 4 * 3
            && let Some((reader, size)) = sizes.pop()
        {
            self.count -= size;
            dropped.insert(reader);
        }
        self.groups.retain(|_, readers| {
            readers.retain(|reader, _| !dropped.contains(reader));
            !readers.is_empty()
        });
    }

    /// Notes a commit without a member. Returns true if the reader's starts count from now on.
    pub fn committed(&mut self, group: &GroupId, reader: impl FnOnce() -> Reader) -> bool {
        let watch = self
            .groups
            .get_mut(group)
            .and_then(|readers| readers.get_mut(&reader()));
        watch.is_some_and(|watch| !std::mem::replace(&mut watch.has_committed, true))
    }

    /// True if a committing reader may have begun in this partition, and that is not stored yet.
    pub fn is_missing(&self, group: &GroupId, partition: TopicIdPartition) -> bool {
        let mut watches = self.groups.get(group).into_iter().flat_map(BTreeMap::values);
        watches.any(|watch| watch.has_committed && watch.partitions.contains_key(&partition))
    }

    /// Returns the partitions whose notes are wanted.
    pub fn wanted(&self) -> BTreeSet<TopicIdPartition> {
        let watches = self.groups.values().flat_map(BTreeMap::values);
        let entries = watches.flat_map(|watch| &watch.partitions);
        let asked = entries.filter(|(_, entry)| entry.asked.is_some());
        asked.map(|(partition, _)| *partition).collect()
    }

    /// Takes the notes that have arrived just `now`, and returns each group's new beginnings.
    pub fn find(
        &mut self,
        starts: &[Start],
        now: Duration,
    ) -> BTreeMap<GroupId, Vec<(TopicIdPartition, Offset)>> {
        let mut by_reader: BTreeMap<(&Reader, _), Vec<&Start>> = BTreeMap::new();
        for start in starts {
            let key = (Arc::as_ref(&start.reader), start.partition);
            by_reader.entry(key).or_default().push(start);
        }
        let mut found: BTreeMap<GroupId, Vec<_>> = BTreeMap::new();
        self.count = 0;
        self.groups.retain(|group, readers| {
            readers.retain(|reader, watch| {
                watch.partitions.retain(|partition, entry| {
                    let own = by_reader.get(&(reader, *partition));
                    entry.observe(own.map_or(&[], Vec::as_slice), now);
                    let counts = watch.has_committed && !mutant::is_on(Mutant::ForgetAssigner);
                    if let Some((offset, _)) = entry.start.filter(|_| counts) {
                        found.entry(group.clone()).or_default().push((*partition, offset));
                    }
                    entry.asked.is_some() || entry.start.is_some_and(|(_, at)| now < at + COMMIT_TIME)
                });
                self.count += watch.partitions.len();
                !watch.partitions.is_empty()
            });
            !readers.is_empty()
        });
        found
    }

    /// Notes that the coordinator has taken these beginnings.
    pub fn stored(&mut self, group: &GroupId, beginnings: &[(TopicIdPartition, Offset)]) {
        for watch in self
            .groups
            .get_mut(group)
            .into_iter()
            .flat_map(BTreeMap::values_mut)
        {
            for (partition, _) in beginnings {
                watch.partitions.remove(partition);
            }
        }
    }
}

impl Entry {
    fn observe(&mut self, starts: &[&Start], now: Duration) {
        let Some(asked) = self.asked else { return };
        let window = asked..asked + SETTLING;
        let following = starts
            .iter()
            .filter(|start| window.contains(&now.saturating_sub(start.age)));
        let offsets: BTreeSet<_> = following.map(|start| start.offset).collect();
        if let Some(first) = offsets.first() {
            self.start = (offsets.len() == 1).then_some((*first, now));
        }
        self.asked.take_if(|_| now >= window.end);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::beginnings::tests::start;
    use crate::starts::tests::reader;
    use crate::tests::{group_id, p};

    const SECOND: Duration = Duration::from_secs(1);

    /// Returns the beginnings after starts at these offsets, and a commit an hour later.
    fn found(offsets: &[u64], committer: &str) -> Vec<(TopicIdPartition, Offset)> {
        let (mut assigners, group) = (Assigners::default(), group_id());
        assigners.expect(&group, &reader("own", "here"), &[p(1, 0), p(1, 1)], 100 * SECOND);
        let mut starts = vec![
            start("other", "here", 1, 14 * SECOND),
            start("own", "here", 2, 16 * SECOND),
            start("own", "here", 3, SECOND),
        ];
        starts.extend(offsets.iter().map(|at| start("own", "here", *at, 14 * SECOND)));
        assert_eq!(assigners.find(&starts, 115 * SECOND), BTreeMap::new());
        assert_eq!(assigners.wanted(), BTreeSet::new());
        assigners.committed(&group, || Reader::clone(&reader(committer, "here")));
        let found = assigners
            .find(&[], 3600 * SECOND)
            .remove(&group)
            .unwrap_or_default();
        assert_eq!(assigners.is_missing(&group, p(1, 0)), !found.is_empty());
        assigners.stored(&group, &found);
        assert!(!assigners.is_missing(&group, p(1, 0)));
        found
    }

    #[test]
    fn only_a_sure_start_of_a_committing_reader_counts() {
        assert_eq!(found(&[50, 50], "own"), [(p(1, 0), Offset(50))]);
        assert_eq!(found(&[50], "other"), []);
        assert_eq!(found(&[40, 50], "own"), []);
        assert_eq!(found(&[], "own"), []);
    }

    #[test]
    fn lag_monitor_does_not_keep_a_consumer_out() {
        let (mut assigners, own) = (Assigners::default(), reader("own", "here"));
        let many: Vec<_> = (0..1000).map(|index| p(2, index)).collect();
        for number in 0..MAX_WATCHED / many.len() {
            let group = format!("other-{number}").parse().unwrap();
            assigners.expect(&group, &reader("monitor", "here"), &many, SECOND);
        }
        assigners.expect(&group_id(), &own, &[p(1, 0)], SECOND);
        assert!(assigners.committed(&group_id(), || Reader::clone(&own)));
        assert!(assigners.count <= MAX_WATCHED);
    }
}
