//! State shared by all partitions of a broker.
//!
//! Partitions serve nothing while the broker is *fenced*. Four values track fencing, each for a
//! different purpose:
//!
//! - `BrokerImage::fenced` is set by the metadata commands `FenceBroker` and `UnfenceBroker`. It
//!   decides whether this broker counts as alive and can be elected.
//! - `BrokerStatus::fenced` is set by this broker's session, from heartbeat responses. It decides
//!   the result of `/readyz`.
//! - [`Context::fenced`] is set by the replica manager, when the broker's registration changes or a
//!   metadata image is applied. It shows whether partitions may serve as of the last such event.
//! - `SelfFence` expires one session timeout after the last answered heartbeat was sent. It shows
//!   whether partitions may serve at this instant ([`Hooks::serves`]).
//!
//! A partition serves only if both `Context::fenced` and `SelfFence` allow it
//! ([`Context::is_fenced`]).

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use parking_lot::{Mutex, RwLock};
use tidelog_archive::tier::DiskState;
use tidelog_bucket::Bucket;
use tidelog_fair::{Pool, Resources};
use tidelog_group::stale::StalePositions;
use tidelog_group::starts::Starts;
use tidelog_log::LogStore;
use tidelog_replica::link::LinkWork;
use tidelog_replica::{IsrChangeOutcome, IsrProposal, Settings};
use tidelog_types::{BrokerId, ErrorCode, LeaderEpoch, Offset, Refusal, TopicIdPartition};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio_util::task::TaskTracker;

use super::copy_pace::CopyPace;
use super::cuts::CutState;
use super::event_log::{PartitionEvent, PendingEvents};
use super::fetch_budget::FetchBudget;
use super::id_budget::IdBudget;
use super::readers::Readers;
use super::repair_state::Repairs;
use super::retention_schedule::Retention;
use super::stage_times::ProduceStages;
use super::tier_state::TierState;
use super::topic_shares::TopicShares;
use super::traffic::TopicTraffic;
use crate::clock::WallClock;

/// Callbacks from the replicas to the surrounding broker.
///
/// The methods run on threads that must not wait, mostly under a partition's lock. They must be
/// fast, never block, and never call back into a replica.
///
/// The replicas own their hooks. An implementation must therefore not hold a strong reference to
/// the replicas, because the cycle would keep both from being dropped.
pub trait Hooks: Send + Sync + 'static {
    /// Proposes an ISR change to the metadata log. The future completes within a bounded time. The
    /// outcome `Unknown` means that the change may or may not have been made.
    fn propose_isr(
        &self,
        partition: TopicIdPartition,
        proposal: IsrProposal,
    ) -> BoxFuture<'static, IsrChangeOutcome>;

    /// Called when a local partition changes role. Calls for one partition are made in order, and
    /// before the partition answers any request in its new role.
    fn role_changed(&self, change: RoleChange);

    /// Called at most once, when the store has failed and accepts no more writes. The process must
    /// stop serving and exit. `reason` is the message for the operator.
    fn store_failed(&self, reason: String);

    /// True if this broker's session has not expired according to the local clock. This check keeps
    /// a process that was paused from responding after its session has ended. Called for every
    /// produce and read, so it must be as cheap as an atomic load.
    fn serves(&self) -> bool;

    /// True if this leadership was confirmed recently enough for retention to delete.
    fn may_delete(&self, partition: TopicIdPartition, epoch: LeaderEpoch) -> bool;

    /// True if another replica takes over the partition when this broker finds damage.
    fn has_successor(&self, partition: TopicIdPartition) -> bool;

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
    /// Subtracts `bytes`, which are about to be written, from the estimated free space. The next
    /// disk measurement replaces the estimate.
    fn consume(&self, bytes: usize);
    /// Returns the disk's size and its estimated free space, if they are known.
    fn state(&self) -> Option<DiskState> {
        None
    }
}

/// The purpose of a disk write. Each purpose has its own free space threshold, and as the disk
/// fills up, they are refused in the order listed. This leaves followers room for the data that
/// their leaders have accepted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DiskUse {
    /// Records that a move copies. They stop first, so that a move never blocks producers.
    Move,
    /// Records that clients produce.
    Produce,
    /// Client records that a follower replicates. They are refused later than `Produce`, so that
    /// with equally sized disks a follower can store everything that its leader accepted.
    Replication,
    /// A coordinator's records, such as committed offsets. They are refused later than client
    /// records, so that consumers can continue while producers are refused.
    Coordinator,
    /// A coordinator's records that are copied by a follower.
    CoordinatorReplication,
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
    /// The replica was removed, because its topic was deleted or it was moved.
    Deleted,
}

/// Memory limits and timer intervals for all partitions of a broker.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    /// Limit on the bytes that have been produced but not yet written, over all partitions.
    /// Producers wait at the limit. One alone gets a store write, which keeps the disk busy. A
    /// higher limit would only make low-traffic partitions wait longer behind busy ones.
    pub unwritten_produce_bytes: u32,
    /// Limit on replicated bytes queued but not yet written. Followers stop fetching at the limit.
    pub unwritten_fetched_bytes: usize,
    /// Limit on bytes read for consumers but not yet handed to the transport.
    pub fetch_response_bytes: u32,
    /// Limit on the message ids that leaders remember. Topics divide it.
    pub message_ids: usize,
    /// Limit on the producers that all replicas remember. Topics divide it.
    pub producers: usize,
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
            unwritten_produce_bytes: 6 * 1024 * 1024,
            unwritten_fetched_bytes: 4 * 1024 * 1024,
            fetch_response_bytes: 288 * 1024 * 1024,
            // One topic alone gets a million.
            message_ids: 1_428_571,
            // One topic alone gets half a million, which take about 190 MB.
            producers: 715_000,
            concurrent_disk_reads: 6,
            checkpoint_interval: Duration::from_secs(5),
            tick_interval: Duration::from_millis(500),
        }
    }
}

/// The replication streams on which follower partitions contact their leaders.
pub trait FollowerLinks: Send + Sync + 'static {
    /// Signals that a follower partition has something to send to `leader`. This runs under the
    /// partition's lock, so it must only enqueue. The message is built later, when the stream has
    /// capacity, so repeated signals result in one message.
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
    pub(crate) resources: Resources,
    /// Bounds the calls that hold batches which no budget counts.
    pub(crate) open_reads: Pool,
    pub(crate) links: OnceLock<Arc<dyn FollowerLinks>>,
    /// Budget for produced bytes that are not yet written.
    pub(crate) budget: Pool,
    /// Budget for coordinators' records that are not yet written.
    pub(crate) coordinator_budget: Pool,
    /// Memory budget for consumers' fetch responses.
    pub(crate) fetch_budget: FetchBudget,
    /// Partitions whose high watermark has moved since the last checkpoint.
    pub(crate) to_checkpoint: Mutex<Vec<TopicIdPartition>>,
    /// Partitions that need timer ticks.
    pub(crate) ticking: Mutex<Vec<TopicIdPartition>>,
    /// Partition events waiting to be logged.
    pub(crate) events: Mutex<PendingEvents>,
    pub(crate) retention: Retention,
    /// Where readers have started, for the coordinators of their groups.
    pub(crate) starts: Mutex<Starts>,
    pub(crate) stale: Mutex<StalePositions>,
    /// Unset on a broker without a bucket.
    pub(crate) bucket: OnceLock<Bucket>,
    pub(crate) tier: TierState,
    pub(crate) points: CutState,
    pub(crate) ids: IdBudget,
    /// The producers of all replicas, as last counted.
    pub(crate) producers: TopicShares,
    /// True if a leader has taken a new producer since that count.
    pub(crate) has_new_producers: AtomicBool,
    pub(crate) copies: CopyPace,
    pub(crate) repairs: Repairs,
    pub(crate) traffic: TopicTraffic,
    pub(crate) stages: Arc<ProduceStages>,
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
            let message = "this broker has lost contact with the cluster and is reconnecting";
            return Err(Refusal::new(ErrorCode::NotLeaderOrFollower, message)
                .with_advice("refresh metadata and retry"));
        }
        Ok(())
    }
}
