//! The transactions of a run. They have topics of their own.

use std::time::Duration;

use tidelog_group::OffsetToCommit;
use tidelog_history::event::Owner;
use tidelog_transaction::Settings;
use tidelog_types::{GroupId, Offset, PartitionIndex, TopicId, TopicIdPartition, TransactionalId};

use super::topics::{TopicSpec, topic, topic_id};
use crate::random::Random;

/// Values and producer ids of transactions begin here, far from all others.
pub(crate) const FIRST_NUMBER: u64 = 1 << 44;

/// Returns the id of `__transaction_state`.
pub(crate) fn state_topic() -> TopicId {
    topic_id(250)
}

#[derive(Debug, Clone)]
pub(crate) struct TransactionsConfig {
    /// A topic that keeps its records. It is sometimes deleted and restored.
    pub(crate) ledger: TopicSpec,
    /// A compacted topic. The groups commit their offsets for its partition.
    pub(crate) table: TopicSpec,
    pub(crate) state_partitions: u32,
    pub(crate) owners: u32,
    pub(crate) timeout: Duration,
    pub(crate) settings: Settings,
    /// True while a scenario drops the coordinators' markers.
    pub(crate) loses_markers: bool,
    /// True while a scenario keeps the requests waiting that have their permits.
    pub(crate) holds_permits: bool,
}

impl TransactionsConfig {
    pub(crate) fn draw(random: &mut Random) -> Self {
        let last_epoch = random.pick(&[5, 30, Settings::default().last_epoch]);
        Self {
            ledger: topic(100, 2, 3, 2),
            table: TopicSpec {
                is_compacted: true,
                delete_retention_ms: random.pick(&[0, 1_000]).unwrap_or_default(),
                ..topic(101, 1, 3, 2)
            },
            state_partitions: random.between(1, 2) as u32,
            owners: random.between(2, 3) as u32,
            timeout: random.millis(1_000, 6_000),
            settings: Settings {
                last_epoch: last_epoch.unwrap_or_default(),
                min_log_bytes: 4 * 1024,
                ..Settings::default()
            },
            loses_markers: false,
            holds_permits: false,
        }
    }

    /// Returns the transactions of a scenario. Its script makes all requests, so it has no owners.
    pub(crate) fn directed(ledger_replicas: u32) -> Self {
        Self {
            ledger: topic(100, 2, ledger_replicas, ledger_replicas.min(2)),
            table: topic(101, 1, 3, 2),
            state_partitions: 1,
            owners: 0,
            timeout: Duration::from_secs(20),
            settings: Settings {
                last_epoch: 8,
                ..Settings::default()
            },
            loses_markers: false,
            holds_permits: false,
        }
    }

    pub(crate) fn partitions(&self) -> Vec<TopicIdPartition> {
        self.ledger.iter().chain(self.table.iter()).collect()
    }

    /// Returns the partition that stands for the input of every owner.
    pub(crate) fn input(&self) -> TopicIdPartition {
        TopicIdPartition {
            topic_id: self.table.id,
            partition: PartitionIndex(0),
        }
    }

    /// Returns the commit of an offset for [`Self::input`].
    pub(crate) fn to_commit(&self, offset: Offset) -> OffsetToCommit {
        OffsetToCommit {
            topic: self.table.name.clone(),
            topic_id: Some(self.table.id),
            partition: self.input().partition,
            offset: Some(offset),
            is_beginning: false,
            is_copy: false,
            leader_epoch: None,
            metadata: String::new(),
        }
    }

    /// Returns the partition whose leader coordinates an owner.
    pub(crate) fn coordinator(&self, owner: Owner) -> TopicIdPartition {
        TopicIdPartition {
            topic_id: state_topic(),
            partition: PartitionIndex(owner.0 % self.state_partitions),
        }
    }
}

pub(crate) fn transactional_id(owner: Owner) -> TransactionalId {
    format!("copier-{}", owner.0).parse().expect("a transactional id")
}

pub(crate) fn group(owner: Owner) -> GroupId {
    format!("copy-{}", owner.0).parse().expect("a group's name")
}
