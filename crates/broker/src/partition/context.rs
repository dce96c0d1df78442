//! State shared by all partitions of a broker.
//!
//! Partitions serve nothing while the broker is *fenced*. Four values track this, each for a
//! different purpose:
//!
//! | value | set by | decides |
//! | --- | --- | --- |
//! | `BrokerImage::fenced` | metadata: `FenceBroker` and `UnfenceBroker` | whether other brokers elect this one and count it as alive |
//! | `BrokerStatus::fenced` | this broker's session, from heartbeat responses | the result of `/readyz` |
//! | [`Context::fenced`] | the replicas, from registrations and applied images | whether partitions serve, by the last notification |
//! | `SelfFence` | the clock, one session after the last answered heartbeat was sent | whether partitions serve right now ([`Hooks::serves`]) |
//!
//! A partition serves if both of the last two allow it ([`Context::is_fenced`]).

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use parking_lot::{Mutex, RwLock};
use tidelog_log::{LogStore, StoreError};
use tidelog_replica::link::LinkWork;
use tidelog_replica::{IsrChangeOutcome, IsrProposal, Settings};
use tidelog_types::{BrokerId, ErrorCode, LeaderEpoch, Offset, Refusal, TopicIdPartition};
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, watch};
use tokio_util::task::TaskTracker;

use super::event_log::{PartitionEvent, PendingEvents};
use super::fetch_budget::FetchBudget;
use super::readers::Readers;
use super::retention_schedule::Retention;
use crate::clock::WallClock;

/// Callbacks from the replicas to the surrounding broker.
///
/// The methods run on threads that must not wait, mostly under a partition's lock. They must be
/// fast, never block, and never call back into a replica.
///
/// The replicas own their hooks. An implementation must therefore not hold the replicas, or neither
/// is ever dropped.
pub trait Hooks: Send + Sync + 'static {
    /// Proposes an ISR change to the metadata log. The future completes within a bounded time. The
    /// outcome `Unknown` means that the change may or may not have been made.
    fn propose_isr(
        &self,
        partition: TopicIdPartition,
        proposal: IsrProposal,
    ) -> BoxFuture<'static, IsrChangeOutcome>;

    /// Called when a local partition changes role. Calls for one partition are in order, and
    /// precede any response in the new role.
    fn role_changed(&self, change: RoleChange);

    /// Called at most once, when the store has failed and accepts no more writes. The process must
    /// stop serving and exit.
    fn store_failed(&self, error: &StoreError);

    /// True if this broker's session is still valid by its own clock. A process that was paused
    /// must check this before it responds. Called for every produce and read, so it must be as
    /// cheap as an atomic load.
    fn serves(&self) -> bool;

    /// Returns the disk space accounting. Called for every append.
    fn disk(&self) -> &dyn DiskRoom;

    /// Returns the clock that determines the age of records.
    fn clock(&self) -> &WallClock;
}

/// Free space accounting for this broker's disk. Every append uses it, so it must be as cheap as an
/// atomic operation.
pub trait DiskRoom: Send + Sync + 'static {
    /// True if `bytes` may be written for `purpose`.
    fn admits(&self, purpose: DiskUse, bytes: usize) -> bool;
    /// Subtracts `bytes` that are about to be written from the free space, until the disk is
    /// measured again.
    fn consume(&self, bytes: usize);
}

/// The purpose of a disk write. Each purpose has its own free space threshold, in this order, so
/// that data a leader accepted still fits on its followers' disks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DiskUse {
    /// Client records, which are refused first.
    Produce,
    /// Client records copied by a follower. With equally sized disks, followers can store all that
    /// their leaders accepted.
    Replication,
    /// Group members and offsets, so that consuming continues while producing is refused.
    Groups,
    /// Group records copied by a follower.
    GroupReplication,
}

/// A change of a local partition's role.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RoleChange {
    pub partition: TopicIdPartition,
    /// The new role.
    pub role: Role,
}

/// The role of a partition replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// The replica accepts produce requests and serves reads.
    Leader {
        /// The leader epoch.
        epoch: LeaderEpoch,
        /// Log end offset at the start of the leadership. A coordinator replays the partition up to
        /// this offset and waits for the high watermark to reach it.
        start_offset: Offset,
    },
    /// The replica copies its leader's log.
    Follower {
        leader: BrokerId,
        /// The leader epoch.
        epoch: LeaderEpoch,
    },
    /// The replica keeps its log and waits for metadata. The partition has no leader, or is not
    /// assigned to this broker.
    Offline,
    /// The replica was removed because its topic was deleted.
    Deleted,
}

/// Memory limits and timer intervals for all partitions of a broker.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    /// Limit on produced bytes not yet written, over all partitions. Producers wait at the limit.
    /// One write's worth keeps the disk busy; more would only make quiet partitions wait behind a
    /// flood.
    pub unwritten_produce_bytes: u32,
    /// Limit on replicated bytes queued but not yet written. Followers stop fetching at the limit.
    pub unwritten_fetched_bytes: usize,
    /// Limit on bytes read for consumers but not yet handed to the transport.
    pub fetch_response_bytes: u32,
    /// Maximum number of concurrent disk reads.
    pub concurrent_disk_reads: usize,
    /// Interval for checkpointing changed high watermarks to disk.
    pub checkpoint_interval: Duration,
    /// Interval for checking lagging followers.
    pub tick_interval: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            unwritten_produce_bytes: 4 * 1024 * 1024,
            unwritten_fetched_bytes: 4 * 1024 * 1024,
            fetch_response_bytes: 256 * 1024 * 1024,
            concurrent_disk_reads: 4,
            checkpoint_interval: Duration::from_secs(5),
            tick_interval: Duration::from_millis(500),
        }
    }
}

/// The replication streams on which follower partitions contact their leaders.
pub trait FollowerLinks: Send + Sync + 'static {
    /// Signals that a follower partition has work for `leader`. Runs under the partition's lock, so
    /// it only enqueues. The message is built when the stream has capacity, which coalesces
    /// repeated signals.
    fn queue(&self, leader: BrokerId, partition: TopicIdPartition, work: LinkWork);
}

pub(crate) struct Context {
    pub(crate) local: BrokerId,
    pub(crate) store: Arc<dyn LogStore>,
    pub(crate) hooks: Arc<dyn Hooks>,
    pub(crate) limits: Limits,
    pub(crate) settings: Settings,
    pub(crate) runtime: Handle,
    pub(crate) tasks: TaskTracker,
    pub(crate) readers: Readers,
    pub(crate) links: OnceLock<Arc<dyn FollowerLinks>>,
    /// Remaining budget for produced bytes that are not yet written.
    pub(crate) budget: Arc<Semaphore>,
    /// Memory budget for consumers' fetch responses.
    pub(crate) fetch_budget: FetchBudget,
    /// Partitions whose high watermark has moved since the last checkpoint.
    pub(crate) to_checkpoint: Mutex<Vec<TopicIdPartition>>,
    /// Partitions that need timer ticks.
    pub(crate) ticking: Mutex<Vec<TopicIdPartition>>,
    /// Partition events waiting to be logged.
    pub(crate) events: Mutex<PendingEvents>,
    pub(crate) retention: Retention,
    /// Bytes removed by compaction since the broker started.
    pub(crate) compacted_bytes: AtomicU64,
    /// Number of logs whose last compaction found corruption.
    pub(crate) uncleanable_partitions: AtomicU64,
    /// See [`ReplicaManager::watch_serving`](super::ReplicaManager::watch_serving).
    pub(crate) serving: watch::Sender<()>,
    /// True if a follower has paused fetching because the disk is full.
    pub(crate) fetching_paused: AtomicBool,
    /// Time of the last message from each broker on its replication stream.
    pub(crate) last_seen: RwLock<HashMap<BrokerId, Duration>>,
    /// While this is set, no write is acknowledged and no read is served (R3).
    pub(crate) fenced: AtomicBool,
    pub(crate) started: Instant,
}

impl Context {
    pub(crate) fn now(&self) -> Duration {
        self.started.elapsed()
    }

    pub(crate) fn note(&self, events: PartitionEvent, partition: TopicIdPartition) {
        self.events.lock().note(events, partition, self.now());
    }

    pub(crate) fn is_fenced(&self) -> bool {
        self.fenced.load(Ordering::Acquire) || !self.hooks.serves()
    }

    pub(crate) fn check_serving(&self) -> Result<(), Refusal> {
        if self.is_fenced() {
            let message =
                "this broker is cut off from the cluster and serves nothing until it is registered anew";
            return Err(Refusal::new(ErrorCode::NotLeaderOrFollower, message));
        }
        Ok(())
    }
}
