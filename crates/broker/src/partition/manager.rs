//! The set of replicas on this broker.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Instant;

use parking_lot::{Mutex, RwLock};
use rustc_hash::FxHashMap;
use tidelog_cluster::MetadataIndex;
use tidelog_cluster::plan::{AppliedImage, PartitionRange, ServingState};
use tidelog_fair::{Lease, Limit, Party, Resources};
use tidelog_log::{LogStore, PendingErasure, StoreError};
use tidelog_replica::{Replica, Settings};
use tidelog_types::{BrokerEpoch, BrokerId, ErrorCode, ProducerId, ProducerStamp, Refusal, TopicIdPartition};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio_util::task::TaskTracker;

use super::context::{Context, FollowerLinks, Hooks, Limits};
use super::copy_pace::CopyPace;
use super::cuts::CutState;
use super::fetch::{self, FetchRequest, FetchResponse, Interrupt};
use super::fetch_budget::FetchBudget;
use super::id_budget::IdBudget;
use super::partition::Partition;
use super::produce::{AppendPermit, Produce, ProduceCompletion};
use super::purged_index::PurgedIndex;
use super::readers::Readers;
use super::repair_state::Repairs;
use super::retention_schedule::Retention;
use super::stage_times::ProduceStages;
use super::store_events::StoreEvents;
use super::tier_state::TierState;
use super::topic_shares::TopicShares;
use super::traffic::TopicTraffic;

const OPEN_READS: Limit = Limit {
    name: "open_reads",
    unit: "reads of records for queues and for lookups by time",
    capacity: 24,
};

/// The partition replicas of a broker. See the module documentation for how they work.
pub struct ReplicaManager {
    pub(crate) context: Arc<Context>,
    events: Arc<StoreEvents>,
    by_id: RwLock<FxHashMap<TopicIdPartition, Arc<Partition>>>,
    /// The keys of `by_id` in order, to find a topic's replicas.
    ids: Mutex<BTreeSet<TopicIdPartition>>,
    pub(crate) applied: Mutex<AppliedImage>,
    pub(super) applied_index: watch::Sender<MetadataIndex>,
    pub(super) purged: PurgedIndex,
    registered: watch::Sender<Option<BrokerEpoch>>,
    /// Tracks whether the broker serves. The context's `fenced` is updated under this lock.
    serving_state: Mutex<ServingState>,
}

impl ReplicaManager {
    /// Loads the replicas from the store. Each is offline until cluster metadata is applied. Reads
    /// every partition's state, so do not call it on a tokio thread.
    ///
    /// `events` is the listener that the store was opened with. Must be called within a tokio
    /// runtime's context.
    pub fn new(
        local: BrokerId,
        store: Arc<dyn LogStore>,
        events: Arc<StoreEvents>,
        hooks: Arc<dyn Hooks>,
        (limits, resources): (Limits, Resources),
        settings: Settings,
    ) -> Result<Arc<Self>, StoreError> {
        events.set_hooks(&hooks)?;
        let unwritten = |name| {
            resources.pool(Limit {
                name,
                unit: "bytes of unwritten batches",
                capacity: limits.unwritten_produce_bytes as usize,
            })
        };
        let context = Arc::new(Context {
            local,
            store,
            hooks,
            limits,
            settings,
            runtime: Handle::current(),
            tasks: TaskTracker::new(),
            readers: Readers::new(&resources, limits.concurrent_disk_reads),
            links: OnceLock::new(),
            budget: unwritten("unwritten_bytes"),
            coordinator_budget: unwritten("unwritten_state_bytes"),
            fetch_budget: FetchBudget::new(&resources, limits.fetch_response_bytes as usize),
            open_reads: resources.pool(OPEN_READS),
            resources,
            to_checkpoint: Mutex::default(),
            ticking: Mutex::default(),
            events: Mutex::default(),
            retention: Retention::default(),
            starts: Mutex::default(),
            stale: Mutex::default(),
            bucket: OnceLock::new(),
            tier: TierState::default(),
            points: CutState::default(),
            ids: IdBudget::default(),
            producers: TopicShares::default(),
            has_new_producers: AtomicBool::new(true),
            copies: CopyPace::new(),
            traffic: TopicTraffic::default(),
            stages: Arc::default(),
            compacted_bytes: AtomicU64::new(0),
            repairs: Repairs::default(),
            uncleanable_partitions: AtomicU64::new(0),
            serving: watch::Sender::new(()),
            fetching_paused: AtomicBool::new(false),
            last_seen: RwLock::default(),
            fenced: AtomicBool::new(true),
            started: Instant::now(),
        });
        let (registered, _) = watch::channel(None);
        let manager = Self {
            context,
            events,
            by_id: RwLock::default(),
            ids: Mutex::default(),
            applied: Mutex::default(),
            applied_index: watch::Sender::new(MetadataIndex::default()),
            purged: PurgedIndex::default(),
            registered,
            serving_state: Mutex::default(),
        };
        manager.load_replicas()?;
        Ok(Arc::new(manager))
    }

    /// Sets the links that follower partitions use to reach their leaders. Call once, before the
    /// first image.
    pub fn connect(&self, links: Arc<dyn FollowerLinks>) {
        if self.context.links.set(links).is_err() {
            tracing::error!("internal error: replication was initialized twice; please report this bug");
        }
    }

    /// Records that the broker has registered with the broker epoch `epoch`. It stops leading the
    /// partitions that it led under an earlier registration. It serves again, and can become a
    /// leader, only once it has applied a metadata image that includes the new registration (R3).
    pub fn registered(&self, epoch: BrokerEpoch) {
        if self.update_serving(|serving_state| serving_state.registered(epoch)) {
            self.each(|partition| partition.fence());
            self.registered.send_replace(Some(epoch));
        }
    }

    /// Fences the broker after it has lost contact with the cluster. It acknowledges nothing and
    /// serves no reads until it has registered again (R3). Pending requests fail with an unknown
    /// outcome.
    pub fn fence(&self) {
        self.update_serving(ServingState::fence);
        self.each(|partition| partition.fence());
    }

    /// Records that a metadata image was applied that includes this broker's registration with
    /// `epoch`.
    pub(crate) fn serve(&self, epoch: BrokerEpoch) {
        self.update_serving(|serving_state| serving_state.applied(epoch));
    }

    fn update_serving<T>(&self, change: impl FnOnce(&mut ServingState) -> T) -> T {
        let mut serving_state = self.serving_state.lock();
        let changed = change(&mut serving_state);
        self.context
            .fenced
            .store(!serving_state.serves(), Ordering::Release);
        self.context.serving.send_replace(());
        changed
    }

    /// Returns this broker's progress in removing purged topics.
    pub fn purged_index(&self) -> PurgedIndex {
        self.purged.clone()
    }

    /// Returns how much of the removed records is still to be erased from this broker's disk.
    pub fn pending_erasure(&self) -> PendingErasure {
        self.context.store.pending_erasure()
    }

    /// Returns the bytes that this broker has copied for moves since its start.
    pub fn copied_bytes(&self) -> u64 {
        self.context.copies.total_bytes()
    }

    /// True if this broker is fenced.
    pub fn is_fenced(&self) -> bool {
        self.context.is_fenced()
    }

    /// Fails with NOT_LEADER_OR_FOLLOWER while this broker is fenced.
    pub(crate) fn check_serving(&self) -> Result<(), Refusal> {
        self.context.check_serving()
    }

    /// Refuses a call while this broker's metadata may be old, so that its caller tries another.
    pub fn check_current(&self) -> Result<(), Refusal> {
        if !self.is_fenced() {
            return Ok(());
        }
        let text = format!(
            "broker {} is starting, or has lost contact with the cluster",
            self.local()
        );
        Err(Refusal::new(ErrorCode::CoordinatorNotAvailable, text).with_advice("retry at another broker"))
    }

    /// Returns the histograms of the stages of this broker's produces.
    pub fn stages(&self) -> &Arc<ProduceStages> {
        &self.context.stages
    }

    /// Returns this broker's id.
    pub fn local(&self) -> BrokerId {
        self.context.local
    }

    /// Returns the epoch of this broker's registration, once it has one.
    pub fn broker_epoch(&self) -> Option<BrokerEpoch> {
        *self.registered.borrow()
    }

    /// Subscribes to changes of the broker epoch.
    pub fn watch_broker_epoch(&self) -> watch::Receiver<Option<BrokerEpoch>> {
        self.registered.subscribe()
    }

    /// Returns a watch that fires when the set of served partitions may have changed. That is the
    /// case when a metadata image is applied, when the broker is fenced or registered, and when a
    /// new leader learns which records are committed. A process that was paused may resume serving
    /// without a notification, so callers should wait only with a short timeout.
    pub fn watch_serving(&self) -> watch::Receiver<()> {
        self.context.serving.subscribe()
    }

    /// Returns a partition if this broker has a replica of it.
    pub fn partition(&self, id: TopicIdPartition) -> Option<Arc<Partition>> {
        self.by_id.read().get(&id).cloned()
    }

    /// Returns all partitions, in no particular order.
    pub fn partitions(&self) -> Vec<Arc<Partition>> {
        self.by_id.read().values().cloned().collect()
    }

    /// Waits until the write buffer has space for a batch of `bytes`. This applies backpressure to
    /// producers. A batch larger than the largest share reserves that share.
    pub async fn reserve(&self, party: &Party, bytes: usize) -> AppendPermit {
        AppendPermit(self.context.budget.take(party, bytes).await)
    }

    /// Like [`Self::reserve`], but from a separate budget. A coordinator appends one batch at a
    /// time, so waiting behind producers would delay all its commits and heartbeats.
    pub async fn reserve_for_coordinator(&self, bytes: usize) -> AppendPermit {
        AppendPermit(self.context.coordinator_budget.take(&Party::Brokers, bytes).await)
    }

    /// True if the partition has state for this idempotent producer.
    pub fn remembers(&self, id: TopicIdPartition, producer: ProducerId) -> bool {
        self.partition(id).is_some_and(|partition| {
            let state = partition.state.lock();
            state.replica().log().producers().get(producer).is_some()
        })
    }

    /// Returns the largest timestamp of the remembered batch that has this stamp.
    pub fn remembered_ms(&self, id: TopicIdPartition, stamp: ProducerStamp) -> Option<i64> {
        super::produce::remembered_ms(&self.partition(id)?.state.lock(), stamp)
    }

    /// Appends a batch; see [`Partition::append`].
    pub fn append(&self, id: TopicIdPartition, produce: Produce) -> Result<ProduceCompletion, Refusal> {
        self.target(id)?.append(produce)
    }

    /// Reads the partitions, waiting until enough data is available. Results are in request order.
    /// Cancel-safe.
    pub(crate) async fn fetch_until(
        &self,
        party: &Party,
        request: FetchRequest<TopicIdPartition>,
        interrupt: Interrupt<'_>,
    ) -> FetchResponse {
        fetch::fetch(
            party,
            request.resolve(|id, _| self.target(id)),
            &self.context.fetch_budget,
            interrupt,
        )
        .await
    }

    #[cfg(test)]
    pub(crate) async fn fetch(
        &self,
        party: &Party,
        request: FetchRequest<TopicIdPartition>,
    ) -> FetchResponse {
        self.fetch_until(party, request, Box::pin(std::future::pending()))
            .await
    }

    /// Returns the memory budget of all fetch responses.
    pub(crate) fn fetch_budget(&self) -> &FetchBudget {
        &self.context.fetch_budget
    }

    pub(crate) fn resources(&self) -> &Resources {
        &self.context.resources
    }

    /// Returns a lease, which must be held from a read until its batches are dropped.
    pub(crate) async fn admit_read(&self, party: &Party) -> Lease {
        // A loop over cached batches has nothing else that yields.
        tokio::task::coop::consume_budget().await;
        self.context.open_reads.take(party, 1).await
    }

    /// Returns this broker's replica of a partition, or a NOT_LEADER_OR_FOLLOWER error for the
    /// client if there is none.
    pub fn target(&self, id: TopicIdPartition) -> Result<Arc<Partition>, Refusal> {
        self.partition(id).ok_or_else(|| {
            let message = "this broker has no replica of the partition";
            Refusal::new(ErrorCode::NotLeaderOrFollower, message).with_advice("refresh metadata")
        })
    }

    /// Records that a message from `broker` arrived on its replication stream.
    pub fn mark_seen(&self, broker: BrokerId) {
        self.context.last_seen.write().insert(broker, self.context.now());
    }

    /// Waits until all replica tasks have finished, for a graceful shutdown.
    pub async fn drained(&self) {
        self.context.tasks.close();
        self.context.tasks.wait().await;
    }

    pub(crate) fn each(&self, mut visit: impl FnMut(&Arc<Partition>)) {
        for partition in self.partitions() {
            visit(&partition);
        }
    }

    pub(super) fn ids_in(&self, range: PartitionRange) -> Vec<TopicIdPartition> {
        self.ids.lock().range(range).copied().collect()
    }

    pub(crate) fn insert(&self, partition: Arc<Partition>) {
        self.events.add(&partition);
        self.ids.lock().insert(partition.id());
        self.by_id.write().insert(partition.id(), partition);
    }

    pub(crate) fn remove(&self, partition: &Partition) {
        self.by_id.write().remove(&partition.id());
        self.ids.lock().remove(&partition.id());
        self.events.remove(partition);
    }

    /// Loads the stored logs that have no replica yet.
    pub(crate) fn load_replicas(&self) -> Result<(), StoreError> {
        let context = &self.context;
        for stored in context.store.partitions()? {
            if self.partition(stored.partition).is_some() {
                continue;
            }
            let log = context.store.load(stored.local).map_err(|error| {
                // Topic names are not known yet, because the metadata is loaded later.
                let TopicIdPartition { topic_id, partition } = stored.partition;
                StoreError::Failed(error.for_operator().context(format_args!(
                    "cannot load partition {partition} of the topic with id {topic_id}"
                )))
            })?;
            let replica = Replica::new(context.local, log, context.settings, context.now());
            self.insert(Partition::new(
                stored.partition,
                stored.local,
                replica,
                Arc::clone(context),
            ));
        }
        Ok(())
    }
}
