//! The transactions of a run. They have topics of their own.

use std::time::Duration;

use tidelog_history::event::Owner;
use tidelog_transaction::Settings;
use tidelog_types::{GroupId, PartitionIndex, TopicId, TopicIdPartition, TransactionalId};

use super::topics::{TopicSpec, topic, topic_id};
use crate::random::Random;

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
