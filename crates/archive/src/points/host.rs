//! The traits that a driver implements, and the settings.

use std::ops::Range;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{Either, select};
use tidelog_cluster::bucket::{BucketCommand, PointName, RoundStep, Stop};
use tidelog_cluster::image::ClusterImage;
use tidelog_replica::{Effect, Replica};
use tidelog_types::archive::Extent;
use tidelog_types::{BatchInfo, BrokerId, ClusterId, LeaderEpoch, Offset, TopicIdPartition};

use super::calls::{Call, CutId, Reply};
use super::hold::Gate;
use super::keeping::KeepRule;
use super::point::{Notice, PackName, Piece, Point};
use crate::objects::{BucketError, FailureKind, Folders};
use crate::segment::Segments;

const MIB: u64 = 1024 * 1024;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Settings {
    /// Time between the starts of two rounds.
    pub interval: Duration,
    /// Pause before a cut or a check is repeated.
    pub pause: Duration,
    /// Maximum delay of a transaction by one cut.
    pub hold: Duration,
    /// Time that a broker gets for a call that uploads nothing.
    pub call_timeout: Duration,
    /// Time after which a broker packs no further partition. Its calls get twice as long.
    pub pack_time: Duration,
    pub pack_bytes: u64,
    pub piece_bytes: u64,
    /// A row's last pieces are packed again as one, up to this size.
    pub merge_bytes: u64,
    /// A partition with more new records than this waits for its segments.
    pub backlog_bytes: u64,
    /// If an archive grows by this much in a round, its next segment is worth a short wait.
    pub busy_bytes: u64,
    pub keeping: KeepRule,
    /// Time after which a partition with a missing segment is audited again.
    pub recheck: Duration,
    /// Time between the audits of a partition. Orphans and partly dead packs go at this age.
    pub audit_interval: Duration,
    /// Time without a point after which a full store loses its expired segments.
    pub full_after: Duration,
}

impl Settings {
    pub fn new(interval: Duration, history: Duration) -> Self {
        Self {
            interval,
            pause: interval.min(Duration::from_secs(1)),
            hold: Duration::from_secs(1),
            call_timeout: Duration::from_secs(5),
            pack_time: interval.max(Duration::from_secs(30)),
            pack_bytes: 8 * MIB,
            piece_bytes: MIB,
            merge_bytes: MIB / 4,
            backlog_bytes: 256 * MIB,
            busy_bytes: 160 * MIB,
            keeping: KeepRule::new(interval, history),
            recheck: (10 * interval).min(Duration::from_hours(1)),
            audit_interval: Duration::from_hours(24),
            full_after: Duration::from_mins(10),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RoundError {
    #[error(transparent)]
    Bucket(#[from] BucketError),
    #[error(transparent)]
    Stop(#[from] Stop),
    /// The metadata or a broker failed.
    #[error("{0}")]
    Cluster(String),
}

/// The bucket's packs, points and notices. Each write is read back, and each read is verified.
pub trait Store {
    type Batch;
    type Objects: Folders + Segments<Batch = Self::Batch>;
    /// Memory for an upload, until it is dropped.
    type Room;

    fn objects(&self) -> &Self::Objects;

    fn info(batch: &Self::Batch) -> BatchInfo;

    /// Returns a batch without records. It has from 1 to `i32::MAX` offsets.
    fn filler(offsets: Range<Offset>, epoch: LeaderEpoch) -> Self::Batch;

    fn checksum(batches: &[Self::Batch]) -> u32;

    async fn reserve(&self, bytes: u64) -> Self::Room;

    /// The extents are adjacent, and begin at 0.
    async fn write_pack(
        &self,
        name: PackName,
        pieces: Vec<(Extent, Vec<Self::Batch>)>,
    ) -> Result<(), BucketError>;

    /// Writes a copy of a pack that has only these extents, in their places. They are in order.
    async fn copy_pack(&self, from: PackName, to: PackName, kept: &[Extent]) -> Result<(), BucketError>;

    /// May read ahead within the pack's size.
    async fn read_piece(&self, piece: Piece, pack_bytes: u64) -> Result<Vec<Self::Batch>, BucketError>;

    async fn write_point(&self, name: PointName, point: Arc<Point>) -> Result<(), BucketError>;

    async fn read_point(&self, name: PointName) -> Result<Arc<Point>, BucketError>;

    async fn write_notice(&self, name: PointName, notice: Notice) -> Result<(), BucketError>;

    async fn read_notice(&self, name: PointName) -> Result<Notice, BucketError>;

    /// Returns the clusters that have a folder.
    async fn clusters(&self) -> Result<Vec<ClusterId>, BucketError>;
}

/// A broker's surroundings.
pub trait Host {
    type Store: Store;

    fn store(&self) -> &Self::Store;

    fn settings(&self) -> &Settings;

    fn broker(&self) -> BrokerId;

    fn image(&self) -> Arc<ClusterImage>;

    fn voters(&self) -> Vec<BrokerId>;

    /// Returns a time that never goes back.
    fn now(&self) -> Duration;

    /// Returns the milliseconds since 1970.
    fn wall_ms(&self) -> i64;

    fn random(&self) -> u64;

    async fn sleep(&self, time: Duration);

    /// Succeeds once [`Self::image`] has the accepted command. Ends within a bounded time.
    async fn propose(&self, command: BucketCommand) -> Result<(), String>;

    /// Runs [`super::Member::serve`] at a broker, which may be this one. It need never end.
    async fn call(&self, broker: BrokerId, cut: CutId, call: Call) -> Result<Reply, String>;
}

/// A broker's replicas and transaction coordinators.
pub trait Logs: Host {
    fn gate(&self) -> &Gate;

    /// Returns the round in the newest image that all replicas have applied.
    fn applied_round(&self) -> u64;

    /// Calls [`super::Hold::begin`], for this time from now.
    fn hold(&self, time: Duration);

    /// Calls [`super::Hold::release`], and lets the waiting markers and permits pass.
    fn release(&self) -> bool;

    /// Runs `event` on a replica, if the broker has it, and performs the effects.
    fn drive(&self, id: TopicIdPartition, event: impl FnOnce(&mut Replica) -> Vec<Effect>);

    /// Returns a count that rises whenever a change by compaction has become readable.
    fn rewrites(&self, id: TopicIdPartition) -> u64;

    fn size_bytes(&self, id: TopicIdPartition) -> u64;

    /// Reads verified batches from the disk, as a log store does. Returns `None` if that fails.
    async fn read(
        &self,
        id: TopicIdPartition,
        offsets: Range<Offset>,
        max_bytes: u64,
    ) -> Option<LogRead<BatchOf<Self>>>;
}

pub(super) type BatchOf<H> = <<H as Host>::Store as Store>::Batch;

#[derive(Debug)]
pub struct LogRead<B> {
    pub batches: Vec<B>,
    /// Upper bound on the append time of the last batch.
    pub append_ms: i64,
}

pub(super) async fn take_step(host: &impl Host, round: u64, step: RoundStep) -> Result<(), RoundError> {
    host.propose(BucketCommand::Step { round, step })
        .await
        .map_err(RoundError::Cluster)
}

/// Makes a call. The error names the broker.
pub(super) async fn call_within(
    host: &impl Host,
    broker: BrokerId,
    cut: CutId,
    call: Call,
    time: Duration,
) -> Result<Reply, String> {
    match select(pin!(host.call(broker, cut, call)), pin!(host.sleep(time))).await {
        Either::Left((reply, _)) => reply.map_err(|error| format!("broker {broker}: {error}")),
        Either::Right(_) => Err(format!(
            "broker {broker} did not finish its part of a restore point in time"
        )),
    }
}

pub(super) fn cluster_of(image: &ClusterImage) -> Result<ClusterId, RoundError> {
    image
        .cluster_id
        .ok_or_else(|| RoundError::Cluster("the cluster has not formed yet".to_owned()))
}

/// True if no retry can bring the object back.
pub const fn is_lost(error: &BucketError) -> bool {
    matches!(error.kind, FailureKind::Missing | FailureKind::Damaged)
}

pub(super) fn is_older(host: &impl Host, time_ms: i64, age: Duration) -> bool {
    u64::try_from(host.wall_ms().saturating_sub(time_ms)).is_ok_and(|ms| Duration::from_millis(ms) >= age)
}
