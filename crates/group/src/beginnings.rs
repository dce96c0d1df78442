//! Finds out where members begin in the partitions for which they got no offset.
//!
//! librdkafka and sarama commit only the partitions that have delivered a record. Without a
//! position in the others, a restarted service would skip what arrived there meanwhile. So the
//! coordinator's broker remembers whom it sent no offset, and looks for that reader in the leaders'
//! [notes](crate::starts).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tidelog_types::mutant::{self, Mutant};
use tidelog_types::{GroupId, Offset, TopicIdPartition};

use crate::command::Observation;
use crate::starts::{NOTE_TIME, Reader, Start};

/// Maximum number of beginnings that are awaited. The oldest give way.
const MAX_AWAITED: usize = 200_000;
/// Time for which a lower note still replaces a stored one. The first may have been that of another
/// reader with the same client id.
pub(crate) const SETTLING: Duration = Duration::from_secs(10);

#[derive(Debug)]
struct Expectation {
    reader: Arc<Reader>,
    since: Duration,
    stored: Option<Offset>,
}

/// The beginnings that one broker awaits. Times are on its monotonic clock.
#[derive(Debug, Default)]
pub struct Beginnings {
    awaited: BTreeMap<(GroupId, TopicIdPartition), Expectation>,
    /// The partitions that were taken from their owners, with the first offset that is owed.
    restarted: BTreeMap<(GroupId, TopicIdPartition), (Offset, Duration)>,
}

impl Beginnings {
    /// Notes the restarts among the observations that a coordinator is about to get.
    pub fn note_restarts(&mut self, group: &GroupId, observations: &[Observation], now: Duration) {
        for observation in observations {
            if let Observation::Restart(partition, owed) = *observation
                && self.restarted.len() < MAX_AWAITED
            {
                self.restarted.insert((group.clone(), partition), (owed, now));
            }
        }
    }

    /// Returns the partitions of a [turn](crate::starts::TurnRequest).
    pub fn with_limits(
        &self,
        group: &GroupId,
        partitions: &[TopicIdPartition],
    ) -> Vec<(TopicIdPartition, Offset)> {
        let limit = |id| self.restarted.get(&(group.clone(), id));
        let limited = |id: &TopicIdPartition| (*id, limit(*id).map_or(Offset::MAX, |(owed, _)| *owed));
        partitions.iter().map(limited).collect()
    }

    /// Notes that the owner of a partition got no offset for it.
    pub fn expect(
        &mut self,
        group: &GroupId,
        partition: TopicIdPartition,
        reader: &Arc<Reader>,
        now: Duration,
    ) {
        if self.awaited.len() >= MAX_AWAITED {
            let mut times: Vec<_> = self.awaited.values().map(|awaited| awaited.since).collect();
            let (_, &mut last_dropped, _) = times.select_nth_unstable(MAX_AWAITED / 4);
            self.awaited.retain(|_, awaited| awaited.since > last_dropped);
        }
        let awaited = Expectation {
            reader: Arc::clone(reader),
            since: now,
            stored: None,
        };
        self.awaited.insert((group.clone(), partition), awaited);
    }

    /// True if a member may have begun in this partition, and that is not stored yet.
    pub fn is_missing(&self, group: &GroupId, partition: TopicIdPartition) -> bool {
        let awaited = self.awaited.get(&(group.clone(), partition));
        awaited.is_some_and(|awaited| awaited.stored.is_none())
    }

    /// Returns the partitions whose notes are wanted.
    pub fn wanted(&mut self, now: Duration) -> BTreeSet<TopicIdPartition> {
        self.awaited.retain(|_, awaited| now <= awaited.since + NOTE_TIME);
        self.restarted.retain(|_, (_, since)| now <= *since + NOTE_TIME);
        self.awaited.keys().map(|(_, partition)| *partition).collect()
    }

    /// Returns each group's new beginnings among the notes, which have arrived just `now`.
    pub fn find(
        &mut self,
        starts: &[Start],
        now: Duration,
    ) -> BTreeMap<GroupId, Vec<(TopicIdPartition, Offset)>> {
        let mut by_client: BTreeMap<_, Vec<&Start>> = BTreeMap::new();
        for start in starts {
            let key = (
                start.partition,
                start.reader.user.clone(),
                Arc::clone(&start.reader.client_id),
            );
            by_client.entry(key).or_default().push(start);
        }
        let mut found: BTreeMap<GroupId, Vec<_>> = BTreeMap::new();
        self.awaited.retain(|(group, partition), awaited| {
            let reader = &awaited.reader;
            let key = (*partition, reader.user.clone(), Arc::clone(&reader.client_id));
            let own = by_client.get(&key).into_iter().flatten();
            let later = own.filter(|start| awaited.since + start.age <= now);
            let offset = beginning(group, &reader.host, later.copied().collect());
            let new = offset.filter(|offset| awaited.stored.is_none_or(|stored| *offset < stored));
            if let Some(offset) = new {
                found.entry(group.clone()).or_default().push((*partition, offset));
            }
            new.is_some() || awaited.stored.is_none() || now < awaited.since + SETTLING
        });
        found
    }

    /// Notes that the coordinator has taken beginnings that were found at `found_at`.
    pub fn stored(&mut self, group: &GroupId, beginnings: &[(TopicIdPartition, Offset)], found_at: Duration) {
        for &(partition, offset) in beginnings {
            let awaited = self.awaited.get_mut(&(group.clone(), partition));
            if let Some(awaited) = awaited.filter(|awaited| awaited.since <= found_at) {
                awaited.stored = Some(offset);
            }
        }
    }
}

/// Chooses among the later starts of a member's user and client id, from its host if there are any.
/// A start outside all turns shows that one within a turn may have been a stranger's. The lowest
/// then wins, since that skips nothing.
fn beginning(group: &GroupId, host: &str, mut starts: Vec<&Start>) -> Option<Offset> {
    if starts.iter().any(|start| start.reader.host == host) {
        starts.retain(|start| start.reader.host == host);
    }
    if starts.iter().all(|start| start.turn.is_some()) && !mutant::is_on(Mutant::IgnoreTurns) {
        starts.retain(|start| start.turn.as_ref() == Some(group));
    }
    starts.iter().map(|start| start.offset).min()
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::starts::tests::reader;
    use crate::tests::{group_id, p};

    const SECOND: Duration = Duration::from_secs(1);

    pub(crate) fn start(client_id: &str, host: &str, offset: u64, age: Duration) -> Start {
        Start {
            partition: p(1, 0),
            reader: reader(client_id, host),
            offset: Offset(offset),
            age,
            jump: None,
            turn: None,
        }
    }

    fn awaiting() -> Beginnings {
        let mut beginnings = Beginnings::default();
        beginnings.expect(&group_id(), p(1, 0), &reader("own", "here"), 100 * SECOND);
        beginnings
    }

    fn found(beginnings: &mut Beginnings, starts: &[Start], now: Duration) -> Option<u64> {
        let found = beginnings.find(starts, now).remove(&group_id())?;
        beginnings.stored(&group_id(), &found, now);
        Some(found[0].1.0)
    }

    #[test]
    fn lowest_later_note_of_the_client_wins_and_its_host_first() {
        let mut starts = vec![
            start("other", "here", 1, SECOND),
            start("own", "here", 2, 6 * SECOND),
        ];
        assert_eq!(found(&mut awaiting(), &starts, 105 * SECOND), None);
        for (host, offset, expected) in [("there", 30, 30), ("here", 50, 50), ("here", 40, 40)] {
            starts.push(start("own", host, offset, SECOND));
            assert_eq!(found(&mut awaiting(), &starts, 105 * SECOND), Some(expected));
        }
    }

    #[test]
    fn own_turn_wins_unless_a_start_had_none() {
        let in_turn = |group: GroupId, offset| Start {
            turn: Some(group),
            ..start("own", "here", offset, SECOND)
        };
        let mut starts = vec![in_turn("other".parse().unwrap(), 10)];
        assert_eq!(found(&mut awaiting(), &starts, 105 * SECOND), None);
        starts.push(in_turn(group_id(), 50));
        assert_eq!(found(&mut awaiting(), &starts, 105 * SECOND), Some(50));
        starts.push(start("own", "here", 50, SECOND));
        assert_eq!(found(&mut awaiting(), &starts, 105 * SECOND), Some(10));
    }

    #[test]
    fn stored_beginning_is_lowered_only_while_it_settles() {
        let (mut beginnings, at) = (awaiting(), |offset| [start("own", "here", offset, SECOND)]);
        assert!(beginnings.is_missing(&group_id(), p(1, 0)));
        assert_eq!(found(&mut beginnings, &at(50), 102 * SECOND), Some(50));
        assert!(!beginnings.is_missing(&group_id(), p(1, 0)));
        assert_eq!(found(&mut beginnings, &at(60), 103 * SECOND), None);
        assert_eq!(found(&mut beginnings, &at(40), 104 * SECOND), Some(40));
        assert_eq!(found(&mut beginnings, &at(40), 111 * SECOND), None);
        assert_eq!(beginnings.wanted(111 * SECOND), BTreeSet::new());
    }
}
