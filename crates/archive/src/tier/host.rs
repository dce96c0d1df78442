//! The broker, as tiered storage needs it.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use tidelog_cluster::archives::ArchiveEntry;
use tidelog_cluster::image::ClusterImage;
use tidelog_replica::retention::{Moment, Plan, Policy};
use tidelog_replica::{Effect, Progress, Replica};
use tidelog_types::{Abort, BatchInfo, LogIntervals, Offset, TopicIdPartition};

use super::settings::Settings;
use super::status::Status;
use crate::segment::Segments;

/// A change of a tiered replica. The greater one includes the lesser.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Change {
    /// A leader's high watermark has moved.
    Growth,
    /// [`Effect::ArchiveWork`], a trim, a new role, new topic configs, the queues' answer to
    /// [`Host::expire`], or the replica's deletion.
    State,
}

/// The text of a failed read from the disk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogError(pub String);

#[derive(Debug, Clone)]
pub struct LocalBatches<B> {
    pub batches: Vec<(BatchInfo, B)>,
    /// Upper bound on the last batch's append time, as the store reports it.
    pub append_ms: Option<i64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DiskState {
    pub total_bytes: u64,
    pub free_bytes: u64,
    /// The free space below which produces are refused.
    pub reserve_bytes: u64,
    /// The free space that evictions keep, if the operator has chosen it.
    pub keep_free_bytes: Option<u64>,
}

/// Every future ends within a bounded time, and may be dropped.
pub trait Host {
    type Batch;
    type Store: Segments<Batch = Self::Batch>;
    /// Holds upload memory until it is dropped.
    type Permit;

    fn settings(&self) -> &Settings;

    /// Returns `None` on a broker that was started without a bucket.
    fn store(&self) -> Option<&Self::Store>;

    /// True if this broker may write and evict (R38).
    fn may_write(&self) -> bool;

    /// Waits for upload memory.
    async fn reserve(&self, bytes: u64) -> Self::Permit;

    /// Returns metadata that is at least as new as that of the replicas.
    fn image(&self) -> Arc<ClusterImage>;

    /// Proposes an entry, and waits until the replicas have applied the result. Returns whether it
    /// was accepted, or `None` if that is unknown.
    async fn propose(&self, entry: ArchiveEntry) -> Option<bool>;

    /// Returns the time on the replicas' monotonic clock.
    fn now(&self) -> Duration;

    /// Returns the time for decisions by age, once the cluster time is known.
    fn moment(&self) -> Option<Moment>;

    async fn sleep(&self, time: Duration);

    fn random(&self) -> u64;

    /// Returns the changes since the last call.
    fn take_changes(&self) -> BTreeMap<TopicIdPartition, Change>;

    /// Returns all replicas of this broker.
    fn partitions(&self) -> Vec<TopicIdPartition>;

    /// Returns `None` if the replica is gone.
    fn inspect<T>(&self, id: TopicIdPartition, look: impl FnOnce(&Replica) -> T) -> Option<T>;

    /// Passes an event to a replica, and performs its effects.
    fn drive(&self, id: TopicIdPartition, event: impl FnOnce(&mut Replica) -> Vec<Effect>);

    /// Runs the retention plan with the queues' holds, and trims, as for a local log. Returns
    /// `None` if the trim is refused.
    fn expire(
        &self,
        id: TopicIdPartition,
        bounds: Progress,
        log: &LogIntervals,
        rule: (Policy, Moment),
    ) -> Option<Plan>;

    /// Reads verified batches as for a follower whose log ends at the start of `offsets`.
    async fn read(
        &self,
        id: TopicIdPartition,
        offsets: Range<Offset>,
        max_bytes: u64,
    ) -> Result<LocalBatches<Self::Batch>, LogError>;

    /// See `LogStore::aborts`.
    async fn aborts(&self, id: TopicIdPartition, offsets: Range<Offset>) -> Result<Vec<Abort>, LogError>;

    /// See `LogStore::intervals`.
    async fn intervals(&self, id: TopicIdPartition, max: usize) -> Result<LogIntervals, LogError>;

    /// See `LogStore::bytes_from`.
    async fn bytes_from(&self, id: TopicIdPartition, from: Offset) -> Result<u64, LogError>;

    /// Returns the size of the local log.
    fn size_bytes(&self, id: TopicIdPartition) -> u64;

    /// Returns the latest measurement, or `None` for a disk without a limit.
    fn disk(&self) -> Option<DiskState>;

    fn publish(&self, status: Status);
}
