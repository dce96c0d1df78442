//! The recoveries that a cluster comes from, and the offset at which each log went on after them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tidelog_types::{
    BrokerEpoch, BrokerId, ClusterId, DirectoryId, LeaderEpoch, Offset, PartitionRegistration,
    TopicIdPartition,
};

use crate::ids::MetadataIndex;

/// Maximum number of recoveries that the metadata remembers.
pub(crate) const MAX_GENERATIONS: usize = 16;

/// A cluster's recoveries, oldest first.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Lineage(pub Vec<Arc<Generation>>);

/// The cluster that one recovery founded.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Generation {
    pub cluster: ClusterId,
    /// Milliseconds since 1970. It rises from each generation to the next.
    pub founded_ms: u64,
    /// A broker with a lower epoch has not registered since.
    pub founded_at: MetadataIndex,
    /// The survivors that have not reported all their logs. No broker serves until they have.
    pub awaited: BTreeSet<BrokerId>,
    /// The partitions that had records or readers.
    pub logs: BTreeMap<TopicIdPartition, LogRemains>,
}

/// The state of a partition on one survivor, or on all of them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogRemains {
    pub longest: Option<LogCopy>,
    /// The first offset that no record has, and that no reader has passed.
    pub next: Offset,
}

/// One broker's copy of a log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogCopy {
    pub broker: BrokerId,
    /// The epoch of the batch before `end`. `None` if the copy has no batch, or has holes.
    pub epoch: Option<LeaderEpoch>,
    pub end: Offset,
}

/// A part of a survivor's report. It may be repeated.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogReport {
    pub broker: BrokerId,
    pub directory: DirectoryId,
    pub logs: BTreeMap<TopicIdPartition, LogRemains>,
    pub is_last: bool,
}

impl Lineage {
    /// Returns the newest recovery while it waits for survivors.
    pub fn unfinished(&self) -> Option<&Arc<Generation>> {
        self.0.last().filter(|newest| !newest.awaited.is_empty())
    }

    /// True if a registration is from before the newest recovery. Its addresses may be outdated.
    pub fn is_inherited(&self, registration: BrokerEpoch) -> bool {
        self.0
            .last()
            .is_some_and(|newest| registration.0 < newest.founded_at.0)
    }

    /// Returns the generation that wrote a record, or `None` for the original cluster. Only
    /// generations founded up to `until_ms` count.
    pub fn writer_of(
        &self,
        partition: TopicIdPartition,
        offset: Offset,
        until_ms: u64,
    ) -> Option<&Generation> {
        let mut newest_first = self.0.iter().rev().map(AsRef::as_ref);
        newest_first.find(|one: &&Generation| {
            one.founded_ms <= until_ms && one.logs.get(&partition).is_none_or(|log| log.next <= offset)
        })
    }

    /// True if a recovered partition still waits for its first leader, the broker with its longest
    /// copy. An unclean election would only favour the broker that starts faster.
    pub(crate) fn awaits_longest(&self, partition: &PartitionRegistration) -> bool {
        let was_led = partition.leader.or(partition.last_known_leader).is_some();
        !self.0.is_empty() && !was_led && !partition.elr.is_empty()
    }
}

impl LogRemains {
    pub const NOTHING: Self = Self {
        longest: None,
        next: Offset::ZERO,
    };
}

impl LogCopy {
    /// True if this copy has more of the log's history. A later leader's records replace an earlier
    /// one's, however many those are.
    pub(crate) fn is_ahead_of(&self, other: &Self) -> bool {
        match (self.epoch, other.epoch) {
            (Some(own), Some(others)) => (own, self.end) > (others, other.end),
            (own, others) => (self.end, own) > (other.end, others),
        }
    }
}
