//! Finds the beginnings for which no leader has a note.
//!
//! The member has started before the notes were kept, or its note was lost in a failover. Its
//! current fetches prove nothing, since it may not have processed their records. So once the group
//! has caught up elsewhere, the member gets the partition again, and starts once more by its own
//! reset policy. Its leader answers a lookup of the end with the end before that rebalance. If the
//! member still starts behind it, the beginning is lowered, and another rebalance follows.

use std::collections::BTreeMap;

use tidelog_types::mutant::{self, Mutant};
use tidelog_types::{Offset, TopicIdPartition};

use crate::command::Observation;
use crate::positions::Position;

/// Time in which a member commits the records that it has, in milliseconds.
const COMMIT_MS: i64 = 10_000;

/// An owned partition of a committing group, in one round.
pub(crate) struct OwnedPartition {
    pub(crate) id: TopicIdPartition,
    pub(crate) position: Position,
    pub(crate) is_committed: bool,
    pub(crate) start: Offset,
    pub(crate) end: Offset,
    /// False if only markers and aborted records follow the position.
    pub(crate) has_waiting: bool,
}

/// One group's search for its beginnings.
#[derive(Debug, Default)]
pub(crate) enum Search {
    #[default]
    Idle,
    /// The group has yet to reach the ends that its logs had at this time.
    Waiting(i64, BTreeMap<TopicIdPartition, Offset>),
    /// The partitions without a position were taken from their owners when they had these ends.
    Restarted(BTreeMap<TopicIdPartition, Offset>),
}

impl Search {
    /// Takes a round's view of the owned partitions, and returns what the coordinator must learn.
    pub(crate) fn advance(&mut self, owned: &[OwnedPartition], now_ms: i64) -> Vec<Observation> {
        let unknown = owned.iter().filter(|one| one.position == Position::Unknown);
        // In an empty log, every reset policy gives the same offset.
        let (empty, unseen): (Vec<_>, Vec<_>) = unknown.partition(|one| one.start == one.end);
        let mut found: Vec<_> = empty
            .into_iter()
            .map(|one: &OwnedPartition| Observation::Began(one.id, one.end))
            .collect();
        let is_quiet = |ends: &BTreeMap<_, _>| unseen.iter().all(|one| ends.get(&one.id) == Some(&one.end));
        match self {
            Self::Restarted(ends) => {
                found.extend(lowered(ends, owned));
                if ends.is_empty() {
                    *self = Self::Idle;
                }
            }
            _ if unseen.is_empty() || mutant::is_on(Mutant::LeaveBeginningUnseen) => *self = Self::Idle,
            Self::Waiting(since_ms, ends) if is_quiet(ends) => {
                let is_behind = |one: &OwnedPartition| {
                    let offsets = one.position.offset().zip(ends.get(&one.id));
                    one.has_waiting && offsets.is_some_and(|(offset, end)| offset < *end)
                };
                if since_ms.abs_diff(now_ms) >= COMMIT_MS.unsigned_abs() && !owned.iter().any(is_behind) {
                    *self = Self::Restarted(unseen.iter().map(|one| (one.id, one.end)).collect());
                    found.extend(unseen.iter().map(|one| Observation::Restart(one.id, one.end)));
                }
            }
            _ => *self = Self::Waiting(now_ms, owned.iter().map(|one| (one.id, one.end)).collect()),
        }
        found
    }
}

/// Forgets the partitions that have a position now. Returns the observations that bring their
/// members back to the records which arrived during the rebalance.
fn lowered(ends: &mut BTreeMap<TopicIdPartition, Offset>, owned: &[OwnedPartition]) -> Vec<Observation> {
    let lower = owned.iter().filter_map(|one| {
        let offset = one.position.offset()?;
        let owed = ends.remove(&one.id)?.max(one.start);
        (!one.is_committed && owed < offset).then_some([
            Observation::Began(one.id, owed),
            Observation::Restart(one.id, owed),
        ])
    });
    lower.flatten().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::p;

    /// Partition 0 has a commit and ends at 10. Partition 1 has no commit.
    fn view(committed: u64, (beginning, end): (Option<u64>, u64)) -> [OwnedPartition; 2] {
        [(0, Some(committed), 10), (1, beginning, end)].map(|(index, offset, end)| OwnedPartition {
            id: p(1, index),
            position: offset.map_or(Position::Unknown, |offset| Position::At(Offset(offset))),
            is_committed: index == 0,
            start: Offset::ZERO,
            end: Offset(end),
            has_waiting: true,
        })
    }

    #[test]
    fn member_starts_again_once_when_it_cannot_have_uncommitted_records() {
        let mut search = Search::default();
        let rounds = [(9, 5), (9, 5), (10, 6), (10, 6), (10, 6), (10, 6)];
        let found = (0..).zip(rounds).map(|(round, (committed, end))| {
            search.advance(&view(committed, (None, end)), round * COMMIT_MS)
        });
        let expected = [
            &[][..],
            &[],
            &[],
            &[Observation::Restart(p(1, 1), Offset(6))],
            &[],
            &[],
        ];
        assert_eq!(found.collect::<Vec<_>>(), expected);
    }

    #[test]
    fn record_that_arrives_during_the_rebalance_is_not_skipped() {
        let back = [
            Observation::Began(p(1, 1), Offset(5)),
            Observation::Restart(p(1, 1), Offset(5)),
        ];
        for (beginning, expected) in [(0, &[][..]), (5, &[]), (6, &back)] {
            let mut search = Search::Restarted([(p(1, 1), Offset(5))].into());
            assert_eq!(search.advance(&view(10, (Some(beginning), 6)), 0), expected);
            assert_eq!(search.advance(&view(10, (Some(beginning), 6)), 0), []);
        }
    }
}
