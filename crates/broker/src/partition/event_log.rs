//! Summarizes an event that affects many partitions in a single log line.
//!
//! For example, a broker that becomes the leader of thousands of partitions logs one line with the
//! first few partition names. Each partition's event is also logged at debug level.

use std::collections::BTreeSet;
use std::fmt::{self, Write as _};
use std::time::Duration;

use tidelog_cluster::image::ClusterImage;
use tidelog_types::{BrokerId, TopicIdPartition};

/// Time for which events are collected before they are logged.
const BATCH_WINDOW: Duration = Duration::from_secs(1);
/// Maximum number of partitions named in one line.
const MAX_NAMED: usize = 5;

/// A partition event worth logging.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum PartitionEvent {
    /// This broker became the leader.
    BecameLeader,
    /// This broker is no longer the leader.
    LostLeadership,
    /// The local leader proposed to remove replicas from the ISR.
    IsrShrinking,
    /// The local leader proposed to add replicas to the ISR.
    IsrExpanding,
    /// The partition's topic was deleted.
    Deleted,
    /// A move has given this broker a replica.
    CopyBegun,
    /// A move has taken this broker's replica.
    Removed,
}

impl PartitionEvent {
    const ALL: [Self; 7] = [
        Self::BecameLeader,
        Self::LostLeadership,
        Self::IsrShrinking,
        Self::IsrExpanding,
        Self::Deleted,
        Self::CopyBegun,
        Self::Removed,
    ];

    const fn sentence(self) -> &'static str {
        match self {
            Self::BecameLeader => "this broker became the leader of partitions",
            Self::LostLeadership => "this broker lost leadership of partitions",
            Self::IsrShrinking => "shrinking the ISR of partitions that this broker leads",
            Self::IsrExpanding => "expanding the ISR of partitions that this broker leads",
            Self::Deleted => "deleted the local replicas of deleted topics",
            Self::CopyBegun => "copying partitions that move to this broker",
            Self::Removed => "deleted the local replicas of partitions that have moved to other brokers",
        }
    }
}

/// Events that have been collected but not logged yet.
#[derive(Debug, Default)]
pub(crate) struct PendingEvents {
    since: Option<Duration>,
    tallies: [Tally; PartitionEvent::ALL.len()],
    /// The brokers that the shrinking ISRs lose.
    leaving: BTreeSet<u32>,
}

/// The partitions affected by one kind of event.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
struct Tally {
    count: usize,
    first: Vec<TopicIdPartition>,
}

impl PendingEvents {
    pub(crate) fn note(&mut self, event: PartitionEvent, partition: TopicIdPartition, now: Duration) {
        self.since.get_or_insert(now);
        let tally = &mut self.tallies[event as usize];
        tally.count += 1;
        if tally.first.len() < MAX_NAMED {
            tally.first.push(partition);
        }
    }

    pub(crate) fn note_leaving(&mut self, brokers: impl Iterator<Item = BrokerId>) {
        self.leaving.extend(brokers.map(BrokerId::get));
    }

    /// Takes the collected events if they are due to be logged.
    pub(crate) fn due(&mut self, now: Duration) -> Option<Self> {
        let since = self.since?;
        (now >= since + BATCH_WINDOW).then(|| std::mem::take(self))
    }

    /// Logs one line per kind of event, with topic names from `image`.
    pub(crate) fn log(&self, image: Option<&ClusterImage>) {
        for (event, tally) in PartitionEvent::ALL.into_iter().zip(&self.tallies) {
            let (names, count) = (Names { tally, image }, tally.count);
            match event {
                _ if count == 0 => {}
                PartitionEvent::IsrShrinking => {
                    tracing::info!(count, partitions = %names, lagging_brokers = ?self.leaving, "{}", event.sentence());
                }
                _ => tracing::info!(count, partitions = %names, "{}", event.sentence()),
            }
        }
    }
}

/// Formats a tally as "orders-0, orders-1 and 7 more".
struct Names<'a> {
    tally: &'a Tally,
    image: Option<&'a ClusterImage>,
}

impl fmt::Display for Names<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, id) in self.tally.first.iter().enumerate() {
            if index > 0 {
                f.write_str(", ")?;
            }
            match self.image.and_then(|image| image.topic(id.topic_id)) {
                Some(topic) => write!(f, "{}", topic.name)?,
                None => write!(f, "{}", id.topic_id)?,
            }
            f.write_char('-')?;
            write!(f, "{}", id.partition)?;
        }
        match self.tally.count - self.tally.first.len() {
            0 => Ok(()),
            more => write!(f, " and {more} more"),
        }
    }
}

#[cfg(test)]
mod tests {
    use tidelog_types::{PartitionIndex, TopicId};

    use super::*;

    fn partition(index: u32) -> TopicIdPartition {
        TopicIdPartition {
            topic_id: TopicId::from_slice(&[1; 16]).unwrap(),
            partition: PartitionIndex(index),
        }
    }

    #[test]
    fn many_partitions_are_logged_as_one_line() {
        let mut pending = PendingEvents::default();
        let second = Duration::from_secs(1);
        assert!(pending.due(second).is_none(), "there is no news");
        for index in 0..10_000 {
            pending.note(PartitionEvent::BecameLeader, partition(index), second);
        }
        assert!(
            pending.due(second + BATCH_WINDOW / 2).is_none(),
            "more may follow"
        );
        let due = pending.due(second + BATCH_WINDOW).unwrap();
        let tally = &due.tallies[PartitionEvent::BecameLeader as usize];
        let id = partition(0).topic_id;
        let names = Names { tally, image: None }.to_string();
        assert_eq!(
            names,
            format!("{id}-0, {id}-1, {id}-2, {id}-3, {id}-4 and 9995 more")
        );
        assert_eq!(due.tallies.iter().filter(|tally| tally.count > 0).count(), 1);
        assert!(
            pending.due(second * 9).is_none(),
            "what was told is not told again"
        );
    }

    #[test]
    fn each_event_kind_has_its_own_tally() {
        for (index, event) in PartitionEvent::ALL.into_iter().enumerate() {
            assert_eq!(event as usize, index);
        }
    }
}
