//! A host with one partition, whose disk, bucket and metadata respond at once.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::{poll_fn, ready};
use std::ops::Range;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use tidelog_cluster::archives::{self, AlterArchives, ArchiveEntry};
use tidelog_cluster::command::{CreateTopic, RegisterBroker};
use tidelog_cluster::{
    BrokerIncarnation, ClusterImage, Command, CommandOutput, FeatureLevel, MetadataIndex, decide,
};
use tidelog_replica::retention::{self, Moment, Plan, Policy};
use tidelog_replica::{
    AppendOutcome, AppendRequest, Assignment, Conditions, Effect, IfForgotten, NewBatch, Permit, Progress,
    Replica,
};
use tidelog_types::archive::{Archive, Extent, SegmentName, SegmentRef};
use tidelog_types::{
    Abort, BatchInfo, BatchKind, BrokerEpoch, BrokerId, ClusterId, DirectoryId, LogInterval, LogIntervals,
    Offset, PartitionIndex, PartitionLog, ProducerEpoch, ProducerId, ProducerStamp, ProducerState, Sequence,
    TopicId, TopicIdPartition, TransactionNumber,
};

use crate::objects::{BucketError, FailureKind};
use crate::segment::{Block, Footer, Footers, NewSegment, Segments};
use crate::tier::{Change, DiskState, Host, LocalBatches, LogError, Settings, Status};

const BATCH_BYTES: u32 = 100;

pub(super) struct Broker {
    settings: Settings,
    image: RefCell<Arc<ClusterImage>>,
    pub(super) replica: RefCell<Replica>,
    /// The local batches, of one record each, with their append times.
    log: RefCell<Vec<(BatchInfo, i64)>>,
    change: Cell<Option<Change>>,
    pub(super) now: Cell<Duration>,
    pub(super) segments: RefCell<BTreeMap<SegmentName, NewSegment<()>>>,
    pub(super) is_hanging: Cell<bool>,
    pub(super) may_write: Cell<bool>,
    pub(super) disk: Cell<Option<DiskState>>,
    pub(super) status: RefCell<Status>,
}

pub(super) fn id() -> TopicIdPartition {
    TopicIdPartition {
        topic_id: TopicId::from_slice(&[1; 16]).unwrap(),
        partition: PartitionIndex(0),
    }
}

fn local() -> BrokerIncarnation {
    BrokerIncarnation {
        broker: BrokerId::new(1).unwrap(),
        epoch: BrokerEpoch(1),
    }
}

impl Broker {
    /// A segment has four batches, and a block one.
    pub(super) fn new(configs: &[(&str, &str)]) -> Self {
        let mut image = ClusterImage::default();
        (image.feature_level, image.cluster_id) = (FeatureLevel::NEWEST, ClusterId::from_slice(&[2; 16]));
        Arc::make_mut(&mut image.bucket).has_begun = true;
        let broker = Self {
            settings: Settings {
                segment_bytes: 400,
                block_bytes: 100,
                group_size: 2,
                ..Settings::default()
            },
            image: Arc::new(image).into(),
            replica: Replica::new(
                local().broker,
                PartitionLog::default(),
                tidelog_replica::Settings::default(),
                Duration::ZERO,
            )
            .into(),
            log: RefCell::default(),
            change: Cell::default(),
            now: Cell::default(),
            segments: RefCell::default(),
            is_hanging: false.into(),
            may_write: true.into(),
            disk: Cell::default(),
            status: RefCell::default(),
        };
        broker.apply(&Command::RegisterBroker(RegisterBroker {
            broker: local().broker,
            directory: DirectoryId::from_slice(&[3; 16]).unwrap(),
            peer_address: "broker-1:7172".to_owned(),
            listeners: Vec::new(),
            supported_level: FeatureLevel::NEWEST,
            rack: None,
        }));
        broker.apply(&Command::UnfenceBroker(local()));
        broker.apply(&Command::CreateTopic(CreateTopic {
            name: "clicks".parse().unwrap(),
            topic_id: id().topic_id,
            partitions: Some(1),
            replication_factor: Some(1),
            configs: configs
                .iter()
                .map(|&(key, value)| (key.to_owned(), value.to_owned()))
                .collect(),
            placement_start: 0,
            replicas: Vec::new(),
            internal: false,
            creator: None,
        }));
        broker
    }

    fn apply(&self, command: &Command) -> CommandOutput {
        let mut image = ClusterImage::clone(&self.image());
        let index = MetadataIndex(image.index.0 + 1);
        let (changes, outcome) = decide(&image, index, command);
        image.replay(index, &changes);
        if let Some(topic) = image.topic(id().topic_id) {
            let assignment = Assignment {
                registration: &topic.partitions[0],
                broker_epoch: local().epoch,
                metadata_index: index.0,
                alive: &BTreeMap::new(),
                slow: None,
            };
            let archive = archives::of(&image, id());
            self.drive(id(), |replica| {
                replica.apply_with_archive(&assignment, archive, topic.is_compacted(), self.now())
            });
        }
        self.image.replace(Arc::new(image));
        outcome.result.unwrap()
    }

    /// Commits batches of one producer.
    pub(super) fn append(&self, count: usize, kind: BatchKind) {
        for _ in 0..count {
            self.drive(id(), |replica| {
                let stamp = ProducerStamp {
                    id: ProducerId(7),
                    epoch: ProducerEpoch(0),
                    base_sequence: Sequence::ZERO.advanced_by(replica.log().log_end().0),
                };
                let permit = Some(Permit {
                    number: TransactionNumber(1),
                    leader_epoch: replica.leader().1,
                });
                let request = AppendRequest {
                    leader_epoch: None,
                    batch: NewBatch {
                        offset_count: 1,
                        max_timestamp_ms: 0,
                        size_bytes: BATCH_BYTES,
                        producer: Some(stamp),
                        kind,
                    },
                    acks_all: true,
                    if_forgotten: IfForgotten::BumpsEpoch,
                    conditions: Conditions {
                        permit,
                        expected_offset: None,
                    },
                };
                let Ok(AppendOutcome::New { info, .. }) = replica.append(&request, self.now()) else {
                    panic!("the batch is new");
                };
                self.log.borrow_mut().push((info, self.moment().unwrap().now_ms));
                replica.durable(info.end_offset(), self.now())
            });
        }
    }

    pub(super) fn archive(&self) -> Archive {
        self.replica.borrow().log().archive().unwrap()
    }

    /// Returns the archive's start, the local start, and the archive's end.
    pub(super) fn offsets(&self) -> [u64; 3] {
        [
            self.archive().start.0,
            self.replica.borrow().log().local_start().0,
            self.archive().end.0,
        ]
    }

    async fn get(&self, name: SegmentName) -> Result<NewSegment<()>, BucketError> {
        until(|| !self.is_hanging.get()).await;
        let found = self.segments.borrow().get(&name).cloned();
        found.ok_or_else(|| BucketError::new(FailureKind::Missing, "no such segment"))
    }
}

async fn until(is_met: impl Fn() -> bool) {
    poll_fn(|context| {
        context.waker().wake_by_ref();
        if is_met() { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
}

impl Footers for Broker {
    async fn footer(&self, _: TopicIdPartition, at: SegmentRef) -> Result<Arc<Footer>, BucketError> {
        Ok(Arc::new(self.get(at.name).await?.footer))
    }

    async fn fresh_footer(&self, id: TopicIdPartition, at: SegmentRef) -> Result<Arc<Footer>, BucketError> {
        self.footer(id, at).await
    }

    async fn before(
        &self,
        _: TopicIdPartition,
        lost: SegmentName,
    ) -> Result<Option<SegmentRef>, BucketError> {
        until(|| !self.is_hanging.get()).await;
        let is_earlier = |name: &SegmentName| name.generation == lost.generation && name.end < lost.end;
        let last = self.segments.borrow().keys().copied().rfind(is_earlier);
        Ok(last.map(|name| SegmentRef {
            name,
            footer: Extent::default(),
        }))
    }
}

impl Segments for Broker {
    type Batch = ();
    type Object = NewSegment<()>;

    fn encode(
        &self,
        _: TopicIdPartition,
        mut segment: NewSegment<()>,
    ) -> impl Future<Output = Result<(SegmentRef, Arc<Footer>, Self::Object), BucketError>> {
        for block in &mut segment.footer.blocks {
            block.extent.size_bytes = BATCH_BYTES;
        }
        let at = SegmentRef {
            name: segment.name,
            footer: Extent::default(),
        };
        ready(Ok((at, Arc::new(segment.footer.clone()), segment)))
    }

    async fn upload(&self, segment: Self::Object) -> Result<(), BucketError> {
        until(|| !self.is_hanging.get()).await;
        self.segments.borrow_mut().insert(segment.name, segment);
        Ok(())
    }

    async fn producers(
        &self,
        _: TopicIdPartition,
        at: SegmentRef,
    ) -> Result<Vec<ProducerState>, BucketError> {
        Ok(self.get(at.name).await?.producers)
    }

    async fn blocks(
        &self,
        _: TopicIdPartition,
        name: SegmentName,
        blocks: &[Block],
    ) -> Result<Vec<Vec<()>>, BucketError> {
        self.get(name).await.map(|_| vec![vec![()]; blocks.len()])
    }
}

impl Host for Broker {
    type Batch = ();
    type Store = Self;
    type Permit = ();

    fn settings(&self) -> &Settings {
        &self.settings
    }

    fn store(&self) -> Option<&Self> {
        Some(self)
    }

    fn may_write(&self) -> bool {
        self.may_write.get()
    }

    fn reserve(&self, bytes: u64) -> impl Future<Output = ()> {
        assert!(bytes <= self.settings.turn_bytes());
        ready(())
    }

    fn image(&self) -> Arc<ClusterImage> {
        Arc::clone(&self.image.borrow())
    }

    fn propose(&self, entry: ArchiveEntry) -> impl Future<Output = Option<bool>> {
        let output = self.apply(&Command::AlterArchives(AlterArchives {
            broker: local(),
            entries: vec![entry],
        }));
        ready(Some(
            matches!(output, CommandOutput::ArchivesAltered(outcome) if outcome.accepted[0]),
        ))
    }

    fn now(&self) -> Duration {
        self.now.get()
    }

    fn moment(&self) -> Option<Moment> {
        Some(Moment {
            now_ms: self.now().as_millis().try_into().ok()?,
            since_ms: 0,
        })
    }

    async fn sleep(&self, time: Duration) {
        let end = self.now() + time;
        until(|| self.now() >= end).await;
    }

    fn random(&self) -> u64 {
        self.now().as_millis() as u64
    }

    fn take_changes(&self) -> BTreeMap<TopicIdPartition, Change> {
        self.change
            .take()
            .map(|change| (id(), change))
            .into_iter()
            .collect()
    }

    fn partitions(&self) -> Vec<TopicIdPartition> {
        vec![id()]
    }

    fn inspect<T>(&self, _: TopicIdPartition, look: impl FnOnce(&Replica) -> T) -> Option<T> {
        Some(look(&self.replica.borrow()))
    }

    fn drive(&self, _: TopicIdPartition, event: impl FnOnce(&mut Replica) -> Vec<Effect>) {
        for effect in event(&mut self.replica.borrow_mut()) {
            let change = match effect {
                Effect::Trim { log_start } => {
                    self.log
                        .borrow_mut()
                        .retain(|(info, _)| info.base_offset >= log_start);
                    Change::State
                }
                Effect::ArchiveWork => Change::State,
                Effect::HighWatermark(_) => Change::Growth,
                _ => continue,
            };
            self.change.set(self.change.get().max(Some(change)));
        }
    }

    fn expire(
        &self,
        id: TopicIdPartition,
        bounds: Progress,
        log: &LogIntervals,
        (policy, moment): (Policy, Moment),
    ) -> Option<Plan> {
        let plan = retention::plan(log, bounds.offsets, policy, moment);
        if let Some(expired) = plan.expired {
            self.drive(id, |replica| replica.trim(None, expired.log_start).unwrap());
        }
        Some(plan)
    }

    fn read(
        &self,
        _: TopicIdPartition,
        offsets: Range<Offset>,
        _: u64,
    ) -> impl Future<Output = Result<LocalBatches<()>, LogError>> {
        let first = self
            .log
            .borrow()
            .iter()
            .copied()
            .find(|(info, _)| offsets.contains(&info.base_offset));
        ready(Ok(LocalBatches {
            batches: first.map(|(info, _)| (info, ())).into_iter().collect(),
            append_ms: first.map(|(_, ms)| ms),
        }))
    }

    fn aborts(
        &self,
        _: TopicIdPartition,
        _: Range<Offset>,
    ) -> impl Future<Output = Result<Vec<Abort>, LogError>> {
        ready(Ok(Vec::new()))
    }

    fn intervals(
        &self,
        id: TopicIdPartition,
        _: usize,
    ) -> impl Future<Output = Result<LogIntervals, LogError>> {
        let log = self.log.borrow();
        let intervals = log.iter().map(|&(info, append_ms)| LogInterval {
            last_batch: info.base_offset,
            append_ms,
            max_timestamp_ms: 0,
            size_bytes: BATCH_BYTES.into(),
        });
        ready(Ok(LogIntervals {
            size_bytes: self.size_bytes(id),
            intervals: intervals.collect(),
            tail: None,
        }))
    }

    fn bytes_from(&self, _: TopicIdPartition, from: Offset) -> impl Future<Output = Result<u64, LogError>> {
        let count = self
            .log
            .borrow()
            .iter()
            .filter(|(info, _)| info.base_offset >= from)
            .count();
        ready(Ok(count as u64 * u64::from(BATCH_BYTES)))
    }

    fn size_bytes(&self, _: TopicIdPartition) -> u64 {
        self.log.borrow().len() as u64 * u64::from(BATCH_BYTES)
    }

    fn disk(&self) -> Option<DiskState> {
        self.disk.get()
    }

    fn publish(&self, status: Status) {
        self.status.replace(status);
    }
}
