//! The driver of [tiered storage](tidelog_archive::tier).

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use tidelog_archive::tier::{self, Change, DiskState, Host, LocalBatches, LogError, Settings, Status};
use tidelog_bucket::{Bucket, UploadPermit};
use tidelog_cluster::archives::{AlterArchives, ArchiveEntry};
use tidelog_cluster::{BrokerIncarnation, ClusterImage, proposal};
use tidelog_fair::Party;
use tidelog_log::{LogStore, StoreError};
use tidelog_metadata::Metadata;
use tidelog_record::Batch;
use tidelog_replica::retention::{Moment, Plan, Policy};
use tidelog_replica::{Effect, Progress, Replica};
use tidelog_types::{Abort, LocalPartition, LogIntervals, Offset, TopicIdPartition};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep_until, timeout};
use tokio_util::sync::CancellationToken;

use super::followers::CopiedBatches;
use super::manager::ReplicaManager;

/// Time that a command may take before its outcome counts as unknown.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(5);
/// Minimum time between two commands. The entries that gather meanwhile share the next one.
const COMMAND_INTERVAL: Duration = Duration::from_millis(50);
const MAX_ENTRIES_PER_COMMAND: usize = 1024;

type Proposal = (ArchiveEntry, oneshot::Sender<bool>);

impl ReplicaManager {
    /// Returns the free space that eviction keeps, in bytes, if this broker has a bucket.
    pub fn eviction_mark(&self) -> Option<u64> {
        self.context.bucket.get()?;
        let keep_free_bytes = *self.context.tier.keep_free_bytes.lock();
        Some(tier::eviction_mark(DiskState {
            keep_free_bytes,
            ..self.disk()?
        }))
    }

    /// Call this at most once, before any task starts.
    pub fn set_bucket(&self, bucket: Bucket, keep_free_bytes: Option<u64>) {
        *self.context.tier.keep_free_bytes.lock() = keep_free_bytes;
        self.context.bucket.get_or_init(|| bucket);
    }

    /// Returns the state of uploads and evictions, about a second old.
    pub fn tier_status(&self) -> Status {
        self.context.tier.status.lock().clone()
    }

    /// Runs tiered storage from when the cluster begins it until `stop` is cancelled. A broker
    /// without a bucket needs this too, to commit its trims.
    pub async fn tier(self: Arc<Self>, metadata: Metadata, stop: CancellationToken) {
        let (proposals, unsent) = mpsc::channel(MAX_ENTRIES_PER_COMMAND);
        let upload_bytes = self.context.bucket.get().map_or(usize::MAX, Bucket::upload_bytes);
        let host = TierHost {
            settings: Settings::default().within(upload_bytes as u64),
            replicas: self,
            metadata,
            proposals,
            since_ms: OnceLock::new(),
        };
        let work = async {
            let mut images = host.metadata.subscribe();
            if images.wait_for(|image| image.bucket.is_active()).await.is_ok() {
                tokio::join!(tier::run(&host), host.send_all(unsent));
            }
        };
        stop.run_until_cancelled(Box::pin(work)).await;
    }
}

struct TierHost {
    replicas: Arc<ReplicaManager>,
    metadata: Metadata,
    settings: Settings,
    proposals: mpsc::Sender<Proposal>,
    since_ms: OnceLock<i64>,
}

impl TierHost {
    async fn send_all(&self, mut unsent: mpsc::Receiver<Proposal>) {
        let mut taken = Vec::new();
        while unsent.recv_many(&mut taken, MAX_ENTRIES_PER_COMMAND).await > 0 {
            let next = Instant::now() + COMMAND_INTERVAL;
            let (entries, waiting): (Vec<_>, Vec<_>) = taken.drain(..).unzip();
            let accepted = self.send(entries).await.unwrap_or_default();
            for (done, is_accepted) in waiting.into_iter().zip(accepted) {
                let _ = done.send(is_accepted);
            }
            sleep_until(next).await;
        }
    }

    async fn send(&self, entries: Vec<ArchiveEntry>) -> Option<Vec<bool>> {
        let broker = BrokerIncarnation {
            broker: self.replicas.local(),
            epoch: self.replicas.broker_epoch()?,
        };
        let command = proposal::alter_archives(AlterArchives { broker, entries });
        let outcome = self.metadata.propose(command, COMMAND_TIMEOUT).await.ok()?;
        let applied = async {
            self.metadata.wait_for_index(outcome.index).await;
            // A command that changes nothing may yield no new image.
            let index = self.metadata.image().index.min(outcome.index);
            self.replicas.await_image(index).await;
        };
        timeout(COMMAND_TIMEOUT, applied).await.ok()?;
        Some(outcome.result.ok()?.accepted)
    }

    /// Calls the store on the blocking pool.
    async fn on_disk<T, F>(&self, id: TopicIdPartition, call: F) -> Result<T, LogError>
    where
        T: Send + 'static,
        F: FnOnce(&dyn LogStore, LocalPartition) -> Result<T, StoreError> + Send + 'static,
    {
        let context = &self.replicas.context;
        let (store, local) = (
            Arc::clone(&context.store),
            self.replicas.target(id).map_err(unread)?.local,
        );
        context
            .readers
            .run(&Party::Brokers, move || call(&*store, local))
            .await
            .map_err(unread)
    }
}

fn unread(error: impl std::fmt::Display) -> LogError {
    LogError(format!("{error}"))
}

impl Host for TierHost {
    type Batch = Bytes;
    type Store = Bucket;
    type Permit = Option<UploadPermit>;

    fn settings(&self) -> &Settings {
        &self.settings
    }

    fn store(&self) -> Option<&Bucket> {
        self.replicas.context.bucket.get()
    }

    fn may_write(&self) -> bool {
        !self.replicas.is_fenced() && self.replicas.context.points.gate.allows(&self.image())
    }

    async fn reserve(&self, bytes: u64) -> Self::Permit {
        Some(self.store()?.reserve_upload(bytes as usize).await)
    }

    fn image(&self) -> Arc<ClusterImage> {
        self.metadata.image()
    }

    async fn propose(&self, entry: ArchiveEntry) -> Option<bool> {
        let (done, outcome) = oneshot::channel();
        self.proposals.send((entry, done)).await.ok()?;
        outcome.await.ok()
    }

    fn now(&self) -> Duration {
        self.replicas.context.now()
    }

    fn moment(&self) -> Option<Moment> {
        let clock = self.replicas.clock();
        Some(Moment {
            now_ms: clock.expiry_ms()?,
            since_ms: *self.since_ms.get_or_init(|| clock.stamp_ms()),
        })
    }

    async fn sleep(&self, time: Duration) {
        tokio::time::sleep(time).await;
    }

    fn random(&self) -> u64 {
        rand::random()
    }

    fn take_changes(&self) -> BTreeMap<TopicIdPartition, Change> {
        self.replicas.context.tier.take_changes()
    }

    fn partitions(&self) -> Vec<TopicIdPartition> {
        self.replicas
            .partitions()
            .iter()
            .map(|partition| partition.id())
            .collect()
    }

    fn inspect<T>(&self, id: TopicIdPartition, look: impl FnOnce(&Replica) -> T) -> Option<T> {
        let partition = self.replicas.partition(id)?;
        let state = partition.state.lock();
        (!state.is_deleted()).then(|| look(state.replica()))
    }

    fn drive(&self, id: TopicIdPartition, event: impl FnOnce(&mut Replica) -> Vec<Effect>) {
        if let Some(partition) = self.replicas.partition(id) {
            partition.drive(|replica, _| event(replica));
        }
    }

    fn expire(
        &self,
        id: TopicIdPartition,
        bounds: Progress,
        log: &LogIntervals,
        rule: (Policy, Moment),
    ) -> Option<Plan> {
        let plan = self.replicas.partition(id)?.expire(bounds, log, rule).ok()?;
        if let Some(expired) = plan.expired {
            self.replicas.context.retention.note(expired);
        }
        Some(plan)
    }

    async fn read(
        &self,
        id: TopicIdPartition,
        offsets: Range<Offset>,
        max_bytes: u64,
    ) -> Result<LocalBatches<Bytes>, LogError> {
        // Cached batches come without a wait, and a turn reads hundreds of blocks.
        tokio::task::coop::consume_budget().await;
        let partition = self.replicas.target(id).map_err(unread)?;
        let read = partition
            .read_batches(&Party::Brokers, offsets.start, offsets.end, max_bytes as usize)
            .await;
        let CopiedBatches { batches, append_ms } = CopiedBatches::read(read.map_err(unread)?, offsets.start);
        let batches = batches
            .into_iter()
            .map(|bytes| Batch::framed(bytes).map(|batch| (batch.info(), batch.into_bytes())));
        Ok(LocalBatches {
            batches: batches.collect::<Result<_, _>>().map_err(unread)?,
            append_ms,
        })
    }

    async fn aborts(&self, id: TopicIdPartition, offsets: Range<Offset>) -> Result<Vec<Abort>, LogError> {
        self.on_disk(id, move |store, local| {
            store.aborts(local, offsets.start, offsets.end)
        })
        .await
    }

    async fn intervals(&self, id: TopicIdPartition, max: usize) -> Result<LogIntervals, LogError> {
        self.on_disk(id, move |store, local| store.intervals(local, max))
            .await
    }

    async fn bytes_from(&self, id: TopicIdPartition, from: Offset) -> Result<u64, LogError> {
        self.on_disk(id, move |store, local| store.bytes_from(local, from))
            .await
    }

    fn size_bytes(&self, id: TopicIdPartition) -> u64 {
        self.replicas
            .partition(id)
            .map_or(0, |partition| partition.size_bytes())
    }

    fn disk(&self) -> Option<DiskState> {
        let context = &self.replicas.context;
        Some(DiskState {
            keep_free_bytes: *context.tier.keep_free_bytes.lock(),
            ..context.hooks.disk().state()?
        })
    }

    fn publish(&self, status: Status) {
        *self.replicas.context.tier.status.lock() = status;
    }
}
