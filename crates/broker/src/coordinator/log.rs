//! The interface between a coordinator and its replicated log.

use std::future::Future;

use bytes::Bytes;
use tidelog_record::Batch;
use tidelog_types::{LeaderEpoch, Offset, PartitionIndex, Refusal};

/// The partitions that this broker leads in a state topic, such as `__consumer_offsets`.
///
/// Every call passes a leader epoch. Once this broker no longer leads in that epoch, the call fails
/// with NOT_LEADER_OR_FOLLOWER or FENCED_LEADER_EPOCH. A deposed coordinator can therefore neither
/// append nor read, even before it is notified of the leader change.
pub trait StateLog: Send + Sync + 'static {
    /// Checks that this broker, as far as it knows, is still the leader in `epoch`. The check is
    /// cheap. It runs for every request, so that a deposed or isolated broker does not serve stale
    /// state.
    fn check(&self, partition: PartitionIndex, epoch: LeaderEpoch) -> Result<(), Refusal>;

    /// Returns the timestamp for data that expires by age, in milliseconds since the Unix epoch.
    fn stamp_ms(&self) -> i64;

    /// Returns a time that the cluster's time has reached for certain, or `None` while only this
    /// machine's time is known.
    fn expiry_ms(&self) -> Option<i64>;

    /// Appends a batch atomically and returns the new log end offset. Batches are stored in call
    /// order, so the caller must await one call before making the next. Waits only for buffer
    /// space, not for replication.
    ///
    /// An error means that nothing was appended.
    fn append(
        &self,
        partition: PartitionIndex,
        epoch: LeaderEpoch,
        batch: Batch,
    ) -> impl Future<Output = Result<Offset, Refusal>> + Send;

    /// Reads about `max_bytes` of whole batches from `from` up to the high watermark. The result is
    /// empty if there are none yet. If `from` is below the log start, reads from the log start.
    fn read(
        &self,
        partition: PartitionIndex,
        epoch: LeaderEpoch,
        from: Offset,
        max_bytes: usize,
    ) -> impl Future<Output = Result<ReadRecords, Refusal>> + Send;

    /// Waits until the high watermark is above `seen`, and returns it. Cancel-safe.
    fn high_watermark_above(
        &self,
        partition: PartitionIndex,
        epoch: LeaderEpoch,
        seen: Offset,
    ) -> impl Future<Output = Result<Offset, Refusal>> + Send;

    /// Moves the log start offset to `log_start`, which must be a batch boundary. The records below
    /// it are never read again, and their disk space is freed.
    fn trim(&self, partition: PartitionIndex, epoch: LeaderEpoch, log_start: Offset) -> Result<(), Refusal>;
}

/// Result of a read from the state log.
#[derive(Debug, Clone, Default)]
pub struct ReadRecords {
    /// Whole batches. The first may begin before the requested offset.
    pub batches: Vec<Bytes>,
    /// Offset for the next read.
    pub next: Offset,
    /// The high watermark.
    pub high_watermark: Offset,
}
