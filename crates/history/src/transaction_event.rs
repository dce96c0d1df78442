//! The events of transactions.

use std::ops::Range;

use tidelog_types::{
    Abort, BrokerId, LeaderEpoch, Offset, ProducerId, TopicIdPartition, TransactionNumber, TransactionOutcome,
};

use crate::value::Value;

/// Identifies a transactional id in the workload. Each has its own input, whose offsets begin at 0.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Owner(pub u32);

/// Identifies a transaction as its producer sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TransactionId(pub u64);

/// The events of transactions. The last three come from inside brokers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TransactionEvent {
    /// An instance has got its first epoch. Later instances have higher numbers, and ask only after
    /// this event.
    InstanceBegan { owner: Owner, instance: u64 },
    /// An instance is about to write records, and to commit the end of `inputs` as its offset.
    Began {
        transaction: TransactionId,
        owner: Owner,
        instance: u64,
        inputs: Range<u64>,
        /// The records that stay in their logs. There is at least one.
        lasting: Vec<Value>,
        /// The records that compaction may remove.
        others: Vec<Value>,
    },
    /// The producer asks for the commit for the first time.
    CommitBegan(TransactionId),
    /// The producer has learned the outcome.
    Ended(TransactionId, TransactionOutcome),
    /// A committed reader got these records.
    Read(Vec<Value>),
    /// The cluster has healed, the producers have stopped, and their timeouts are long past.
    Settled {
        /// The partitions whose stable offset is behind, or whose coordinator has work left.
        unfinished: Vec<TopicIdPartition>,
        /// All that a committed reader gets.
        values: Vec<Value>,
        /// The committed offset of each input.
        positions: Vec<(Owner, u64)>,
    },
    /// A leader has appended a batch with the permit of this number.
    Admitted {
        broker: BrokerId,
        partition: TopicIdPartition,
        producer: ProducerId,
        number: TransactionNumber,
    },
    /// A leader bounds a committed read.
    Stable {
        partition: TopicIdPartition,
        epoch: LeaderEpoch,
        stable: Offset,
        high_watermark: Offset,
    },
    /// The notes of aborts on a replica's disk, which has no write under way.
    Noted {
        broker: BrokerId,
        partition: TopicIdPartition,
        aborts: Vec<Abort>,
    },
}
