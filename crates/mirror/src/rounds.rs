//! A round reads groups' offsets and logs' starts, and **then** all logs' ends. Its offsets and
//! starts are stored once the copy has reached all of those ends. So no copied reader is ahead of
//! its input, or of its output. This module does no I/O, and reads no clock.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tidelog_types::{TopicId, TopicPartition};

/// Time after which an unchanged offset is committed again, so that it does not expire.
const REFRESH: Duration = Duration::from_hours(24);
/// Number of the rounds in a row that must find the same ends of the watched topics.
const STILL_ROUNDS: u32 = 3;

pub(crate) type Offsets = BTreeMap<TopicPartition, u64>;
/// An offset with its metadata.
type Commit = (u64, String);
pub(crate) type Commits = BTreeMap<TopicPartition, Commit>;

#[derive(Debug, Clone, Default)]
pub(crate) struct Round {
    /// Times are since the run began.
    pub(crate) began: Duration,
    pub(crate) groups: BTreeMap<String, Commits>,
    /// The ids of the topics at Tidelog.
    pub(crate) copies: BTreeSet<TopicId>,
    pub(crate) starts: Offsets,
    pub(crate) ends: Offsets,
    /// The partitions whose offsets are copied, each with its copy's id and the highest offset that
    /// means the same at both sides. That is the end at which it was promoted.
    pub(crate) targets: BTreeMap<TopicPartition, (TopicId, u64)>,
    /// The watch that was known when it began, and the ends of its topics.
    pub(crate) watch: (u64, Offsets),
}

#[derive(Default)]
pub(crate) struct Rounds {
    /// The oldest and the newest round that the copy has not reached.
    waiting: Vec<Round>,
    /// The watch of the newest round, and the start of the first round that had found the same.
    still: ((u64, Offsets), Duration),
    still_count: u32,
    /// The start of the last round that is stored.
    pub(crate) stored: Option<Duration>,
    /// The topics of the last round that was reached.
    copies: BTreeSet<TopicId>,
    /// Each group's offsets as they were last handled, and the time for another look at them.
    handled: BTreeMap<String, (Commits, Duration)>,
}

impl Round {
    /// Returns those of a group's offsets that are copied.
    pub(crate) fn copied(&self, source: &Commits) -> Commits {
        let copied = source.iter().filter_map(|(partition, (offset, metadata))| {
            let (_, highest) = self.targets.get(partition)?;
            Some((partition.clone(), (*offset.min(highest), metadata.clone())))
        });
        copied.collect()
    }
}

impl Rounds {
    pub(crate) fn add(&mut self, round: Round) {
        if self.still.0 != round.watch {
            (self.still.0, self.still_count) = (round.watch.clone(), 0);
        }
        self.still_count = self.still_count.saturating_add(1);
        if self.still_count <= STILL_ROUNDS {
            self.still.1 = round.began;
        }
        self.waiting.truncate(1);
        self.waiting.push(round);
    }

    /// Drops the rounds of a topic whose copy has another id by now. Their starts would trim it.
    pub(crate) fn drop_stale(&mut self, copy_of: impl Fn(&TopicPartition) -> Option<TopicId>) {
        self.waiting.retain(|round| {
            round
                .ends
                .keys()
                .filter_map(&copy_of)
                .all(|id| round.copies.contains(&id))
        });
    }

    /// Returns the newest round whose ends the copy has reached. The caller stores it, and then
    /// sets [`Self::stored`].
    pub(crate) fn take_reached(
        &mut self,
        has_reached: impl Fn(&TopicPartition, u64) -> bool,
    ) -> Option<Round> {
        let is_reached = |round: &Round| {
            round
                .ends
                .iter()
                .all(|(partition, end)| has_reached(partition, *end))
        };
        let newest = self.waiting.iter().rposition(is_reached)?;
        self.waiting.drain(..=newest).next_back()
    }

    /// Returns a partition for which the oldest round waits.
    pub(crate) fn laggard(
        &self,
        has_reached: impl Fn(&TopicPartition, u64) -> bool,
    ) -> Option<&TopicPartition> {
        let mut ends = self.waiting.first()?.ends.iter();
        ends.find(|(partition, end)| !has_reached(partition, **end))
            .map(|(partition, _)| partition)
    }

    /// True if the topics of this watch have stood still at the source for enough rounds.
    pub(crate) const fn stands_still(&self, watch_number: u64) -> bool {
        self.still.0.0 == watch_number && self.still_count >= STILL_ROUNDS
    }

    /// True if the last of those rounds is stored too.
    pub(crate) fn is_settled(&self, watch_number: u64) -> bool {
        self.stands_still(watch_number) && self.stored >= Some(self.still.1)
    }

    /// True if a group with these offsets must be looked at.
    pub(crate) fn is_due(&self, group: &str, source: &Commits, now: Duration) -> bool {
        self.handled
            .get(group)
            .is_none_or(|(old, at)| old != source || now >= *at)
    }

    /// True if one of the offsets has changed at the source since it was handled.
    pub(crate) fn has_moved(&self, group: &str, source: &Commits) -> bool {
        let mut old = self.handled.get(group).into_iter().flat_map(|(old, _)| old);
        old.any(|(partition, (old, _))| source.get(partition).is_some_and(|(new, _)| new != old))
    }

    pub(crate) fn note_handled(&mut self, group: &str, source: Commits, now: Duration) {
        self.handled.insert(group.to_owned(), (source, now + REFRESH));
    }

    /// Makes a group due whose commit has failed, and may be stored nevertheless.
    pub(crate) fn note_failed(&mut self, group: &str) {
        self.handled
            .entry(group.to_owned())
            .and_modify(|(_, at)| *at = Duration::ZERO);
    }

    /// Makes the next round look at all offsets again, as it does for a new copy.
    pub(crate) fn doubt_offsets(&mut self) {
        self.copies.clear();
    }

    /// Prepares for storing a round. Tidelog may have dropped the offsets of a group that it does
    /// not know, and those of a copy that was made anew.
    pub(crate) fn review(&mut self, round: &Round, is_known: impl Fn(&str) -> bool) {
        let has_new_copy = !round.copies.is_subset(&self.copies);
        self.copies.clone_from(&round.copies);
        self.handled.retain(|group, _| round.groups.contains_key(group));
        for (group, (own, at)) in &mut self.handled {
            if has_new_copy || !(own.is_empty() || is_known(group)) {
                *at = Duration::ZERO;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use tidelog_types::PartitionIndex;

    use super::*;

    fn partition(index: u32) -> TopicPartition {
        TopicPartition {
            topic: "orders".parse().unwrap(),
            partition: PartitionIndex(index),
        }
    }

    /// A service reads partition 0, writes one record to partition 1 for each, and then commits.
    #[derive(Default)]
    struct World {
        source: [u64; 2],
        committed: u64,
        copied: [u64; 2],
        committed_here: Option<u64>,
        rounds: Rounds,
        now: Duration,
    }

    impl World {
        fn step(&mut self, action: u8) {
            self.now += Duration::from_secs(1);
            match action {
                0 => self.source[0] += 1,
                1 => self.source[1] = self.source[0].min(self.source[1] + 1),
                2 => self.committed = self.source[1],
                3 | 4 => {
                    let index = usize::from(action - 3);
                    self.copied[index] = self.source[index].min(self.copied[index] + 1);
                }
                5 => {
                    let ends =
                        Offsets::from([0, 1].map(|index| (partition(index), self.source[index as usize])));
                    let commits = Commits::from([(partition(0), (self.committed, String::new()))]);
                    let groups = [("service".to_owned(), commits)].into();
                    self.rounds.add(Round {
                        began: self.now,
                        groups,
                        watch: (1, ends.clone()),
                        ends,
                        ..Round::default()
                    });
                }
                6 => self.store(),
                _ => self.rounds = Rounds::default(),
            }
        }

        fn store(&mut self) {
            let Some(round) = self
                .rounds
                .take_reached(|own, end| self.copied[own.partition.0 as usize] >= end)
            else {
                return;
            };
            let source = &round.groups["service"];
            if self.rounds.is_due("service", source, self.now) {
                self.committed_here = Some(source[&partition(0)].0);
                self.rounds.note_handled("service", source.clone(), self.now);
            }
            self.rounds.stored = Some(round.began);
        }
    }

    proptest! {
        #[test]
        fn reader_is_never_ahead_of_its_copied_output(actions in prop::collection::vec(prop_oneof![20 => 0..7_u8, 1 => Just(7)], 0..300)) {
            let (mut world, mut sampled) = (World::default(), [0; 2]);
            for action in actions {
                let before = world.committed_here;
                world.step(action);
                sampled = if action == 5 { world.source } else { sampled };
                prop_assert!(world.committed_here.unwrap_or(0) <= world.copied[0].min(world.copied[1]));
                prop_assert!(world.committed_here >= before && world.rounds.waiting.len() <= 2);
                prop_assert!(!world.rounds.is_settled(1) || (0..2).all(|at| world.copied[at] >= sampled[at]));
                prop_assert!(!world.rounds.is_settled(2));
            }
            [[3, 4].repeat(300), [5, 5, 5, 6].to_vec()].concat().into_iter().for_each(|action| world.step(action));
            prop_assert!(world.rounds.is_settled(1));
            prop_assert_eq!(world.committed_here, Some(world.committed));
        }
    }

    #[test]
    fn offset_is_stored_again_after_its_group_or_topic_was_deleted() {
        let (mut rounds, commits) = (
            Rounds::default(),
            Commits::from([(partition(0), (4, String::new()))]),
        );
        let mut offer = |id: u8, is_known| {
            let copies = TopicId::from_slice(&[id; 16]).into_iter().collect();
            let groups = [("g".to_owned(), commits.clone())].into();
            rounds.review(
                &Round {
                    groups,
                    copies,
                    ..Round::default()
                },
                |_| is_known,
            );
            let is_due = rounds.is_due("g", &commits, Duration::ZERO);
            rounds.note_handled("g", commits.clone(), Duration::ZERO);
            is_due
        };
        assert_eq!(
            [offer(1, true), offer(1, true), offer(2, true), offer(2, false)],
            [true, false, true, true]
        );
    }

    #[test]
    fn round_of_an_earlier_topic_is_never_stored() {
        let id = |byte| TopicId::from_slice(&[byte; 16]);
        for (now, is_stored) in [(1, true), (2, false)] {
            let (mut rounds, ends) = (Rounds::default(), [(partition(0), 9)].into());
            rounds.add(Round {
                ends,
                copies: id(1).into_iter().collect(),
                ..Round::default()
            });
            rounds.drop_stale(|_| id(now));
            assert_eq!(rounds.take_reached(|_, _| true).is_some(), is_stored);
        }
    }

    #[test]
    fn offset_is_due_when_it_changes_and_once_a_day() {
        let (mut rounds, at) = (Rounds::default(), |offset| {
            Commits::from([(partition(0), (offset, String::new()))])
        });
        rounds.note_handled("g", at(5), Duration::ZERO);
        assert_eq!(
            [23, 24].map(|hours| rounds.is_due("g", &at(5), Duration::from_hours(hours))),
            [false, true]
        );
        for (source, has_moved) in [(at(4), true), (at(6), true), (Commits::new(), false)] {
            assert!(rounds.is_due("g", &source, Duration::ZERO));
            assert_eq!(rounds.has_moved("g", &source), has_moved);
        }
    }

    #[test]
    fn offset_ends_where_its_partition_was_promoted() {
        let round = Round {
            targets: [(partition(0), (TopicId::from_slice(&[1; 16]).unwrap(), 7))].into(),
            ..Round::default()
        };
        let source = [0, 1].map(|index| (partition(index), (9, String::new())));
        assert_eq!(
            round.copied(&source.into()),
            [(partition(0), (7, String::new()))].into()
        );
    }
}
