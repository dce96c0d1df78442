//! What all partitions of a broker share.
//!
//! Partitions serve nothing while the broker is *fenced*. Four values say whether it is, each for
//! somebody else:
//!
//! | value | who sets it | what it decides |
//! | --- | --- | --- |
//! | `BrokerImage::fenced` | metadata, by `FenceBroker` and `UnfenceBroker` | whether others elect this broker and count it as alive |
//! | `BrokerStatus::fenced` | this broker's session, by what heartbeats are answered | what `/readyz` says |
//! | [`Context::fenced`] | the replicas, by registrations and applied images | whether partitions serve, as far as they were told |
//! | `SelfFence` | the clock, a session after the last answered heartbeat was sent | whether they serve at this moment ([`Hooks::serves`]) |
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

use super::agenda::Retention;
use super::fetch_budget::FetchBudget;
use super::news::{Gathered, News};
use super::readers::Readers;
use crate::clock::WallClock;

/// What the replicas ask of the broker around them.
///
/// Threads that must not wait call each method, most of them under a partition's lock: it is quick,
/// never blocks, and calls no replica back.
///
/// The replicas own their hooks. What an implementation holds must therefore not hold the replicas,
/// or neither is ever dropped.
pub trait Hooks: Send + Sync + 'static {
    /// Puts an ISR change to the metadata log. The future ends within a bounded time and answers
    /// the outcome: `Unknown` where the change may or may not be made.
    fn propose_isr(
        &self,
        partition: TopicIdPartition,
        proposal: IsrProposal,
    ) -> BoxFuture<'static, IsrChangeOutcome>;

    /// A partition's role here changed. Called in the order of the changes of a partition, before
    /// anything is answered in the new role.
    fn role_changed(&self, change: RoleChange);

    /// The store failed, and takes nothing more: the process must stop serving and end. Called at
    /// most once.
    fn store_failed(&self, error: &StoreError);

    /// Whether this broker's session still lasts by its own clock: a process that was paused must
    /// not answer before it looked. Asked for every produce and read, so as cheap as an atomic.
    fn serves(&self) -> bool;

    /// The room on the disk. Asked for every append.
    fn disk(&self) -> &dyn DiskRoom;

    /// The clock by which records grow old.
    fn clock(&self) -> &WallClock;
}

/// The room on this broker's disk, as every append asks for it. As cheap as an atomic.
pub trait DiskRoom: Send + Sync + 'static {
    /// Whether `bytes` may be written for `purpose`.
    fn admits(&self, purpose: DiskUse, bytes: usize) -> bool;
    /// Notes that `bytes` will be written: until the disk is looked at again, there is that much
    /// less room.
    fn taken(&self, bytes: usize);
}

/// What disk space is wanted for. Each has a mark of its own, in this order, so that what a leader
/// let in still fits on its followers' disks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DiskUse {
    /// Clients' records: refused first.
    Produce,
    /// Clients' records, copied by a follower: disks of one size hold what their leaders took.
    Replication,
    /// What groups write, members and offsets: reading goes on while producing does not.
    Groups,
    /// The same, copied by a follower.
    GroupReplication,
}

/// A partition's role here changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RoleChange {
    pub partition: TopicIdPartition,
    /// What it is now.
    pub role: Role,
}

/// What a partition replica is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// It accepts produces and answers reads.
    Leader {
        /// The leader epoch.
        epoch: LeaderEpoch,
        /// Where its log ended when it began to lead: a coordinator that replays the partition
        /// reads to there, and waits for the high watermark to be there.
        start_offset: Offset,
    },
    /// It copies the log of its leader.
    Follower {
        leader: BrokerId,
        /// The leader epoch.
        epoch: LeaderEpoch,
    },
    /// It keeps its log and waits for metadata: nobody leads, or it is not assigned here.
    Offline,
    /// It is gone, its topic deleted.
    Deleted,
}

/// How much the partitions of a broker hold in memory together, and how often it looks after them.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    /// Produced bytes that are not written yet, over all partitions; producers wait beyond it.
    /// One write's worth keeps the disk busy. More only makes quiet partitions wait behind a flood.
    pub unwritten_produce_bytes: u32,
    /// Fetched bytes that followers have enqueued and not written; they fetch no more beyond it.
    pub unwritten_fetched_bytes: usize,
    /// Bytes of batches in consumers' answers that were read and not handed to the transport yet.
    pub fetch_answer_bytes: u32,
    /// Reads of the disk at a time.
    pub concurrent_disk_reads: usize,
    /// How often high watermarks that moved are noted on disk.
    pub checkpoint_interval: Duration,
    /// How often followers that lag are looked after.
    pub tick_interval: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            unwritten_produce_bytes: 4 * 1024 * 1024,
            unwritten_fetched_bytes: 4 * 1024 * 1024,
            fetch_answer_bytes: 256 * 1024 * 1024,
            concurrent_disk_reads: 4,
            checkpoint_interval: Duration::from_secs(5),
            tick_interval: Duration::from_millis(500),
        }
    }
}

/// The streams to other brokers: what followers' partitions have to tell their leaders.
pub trait FollowerLinks: Send + Sync + 'static {
    /// A partition follows that leader and has something for it. Called under the partition's lock:
    /// it only enqueues. The partition is asked for what to say when the stream has room, so that
    /// what piles up meanwhile is said once.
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
    /// Produced bytes that may still be taken.
    pub(crate) budget: Arc<Semaphore>,
    /// Bytes of consumers' answers that may still be read.
    pub(crate) fetch_budget: FetchBudget,
    /// Partitions whose high watermark moved since it was noted on disk.
    pub(crate) to_checkpoint: Mutex<Vec<TopicIdPartition>>,
    /// Partitions that time must look after.
    pub(crate) ticking: Mutex<Vec<TopicIdPartition>>,
    /// What is to be told in the log.
    pub(crate) news: Mutex<Gathered>,
    pub(crate) retention: Retention,
    /// What compaction took out of logs since the start.
    pub(crate) compacted_bytes: AtomicU64,
    /// Logs whose last compaction met damage.
    pub(crate) uncleanable_partitions: AtomicU64,
    /// See [`ReplicaManager::watch_serving`](super::ReplicaManager::watch_serving).
    pub(crate) serving: watch::Sender<()>,
    /// Whether a follower has stopped fetching because the disk has no room for more.
    pub(crate) fetching_paused: AtomicBool,
    /// When each broker last gave a sign of life on its replication stream.
    pub(crate) heard: RwLock<HashMap<BrokerId, Duration>>,
    /// No acknowledgement and no read goes out while this is set (R3).
    pub(crate) fenced: AtomicBool,
    pub(crate) started: Instant,
}

impl Context {
    pub(crate) fn now(&self) -> Duration {
        self.started.elapsed()
    }

    pub(crate) fn note(&self, news: News, partition: TopicIdPartition) {
        self.news.lock().note(news, partition, self.now());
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
