//! Transactions, as the admin calls describe them.

use std::time::Duration;

use tidelog_types::TopicPartition;

/// The state of a transactional id.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct TransactionDescription {
    /// The name under which the producer runs.
    pub transactional_id: String,
    /// Kafka's name of the state: `Empty`, `Ongoing`, `PrepareCommit`, `PrepareAbort`,
    /// `CompleteCommit` or `CompleteAbort`.
    pub state: String,
    /// The id in the producer's batches.
    pub producer_id: u64,
    /// The epoch in which the producer may write.
    pub producer_epoch: u32,
    /// The time after which an open transaction is aborted.
    pub timeout: Duration,
    /// The start of the oldest transaction that is open or ending, in milliseconds since 1970.
    pub since_ms: Option<i64>,
    /// The partitions of the open transaction.
    pub open: Vec<TopicPartition>,
    /// The partitions that still lack the marker of an ended transaction.
    pub owed: Vec<TopicPartition>,
}

/// A transaction that is open in a log, although no coordinator will end it.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct HangingTransaction {
    /// The partition whose log it is in.
    pub partition: TopicPartition,
    /// The id in its batches.
    pub producer_id: u64,
    /// The offset at which it holds up committed readers.
    pub first_offset: u64,
    /// The timestamp of its last batch, in milliseconds since 1970.
    pub last_timestamp_ms: i64,
}
