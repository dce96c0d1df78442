//! What this broker holds.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Instant;

use parking_lot::{Mutex, RwLock};
use tidelog_cluster::plan::{Applied, Standing};
use tidelog_log::{LogStore, StoreError};
use tidelog_replica::{Replica, Settings};
use tidelog_types::{BrokerEpoch, BrokerId, ErrorCode, ProducerId, Refusal, TopicIdPartition};
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, watch};
use tokio_util::task::TaskTracker;

use super::acted::ActedIndex;
use super::agenda::Retention;
use super::context::{Context, FollowerLinks, Hooks, Limits};
use super::fetch::{self, FetchRequest, FetchResponse};
use super::fetch_budget::FetchBudget;
use super::partition::Partition;
use super::produce::{AppendPermit, Produce, ProduceCompletion};
use super::readers::Readers;
use super::store_events::StoreEvents;

/// The partition replicas of a broker. See the module's page for how they work.
pub struct ReplicaManager {
    pub(crate) context: Arc<Context>,
    events: Arc<StoreEvents>,
    by_id: RwLock<HashMap<TopicIdPartition, Arc<Partition>>>,
    pub(crate) applied: Mutex<Applied>,
    pub(super) acted: ActedIndex,
    registered: watch::Sender<Option<BrokerEpoch>>,
    /// Whether the broker serves; the context's `fenced` follows it under this lock.
    standing: Mutex<Standing>,
}

impl ReplicaManager {
    /// Takes over what the store holds: every replica is offline until cluster metadata is applied.
    /// Reads every partition's state: not for a tokio thread.
    ///
    /// `events` is the listener that the store was opened with. Must be called within a tokio
    /// runtime's context.
    pub fn new(
        local: BrokerId,
        store: Arc<dyn LogStore>,
        events: Arc<StoreEvents>,
        hooks: Arc<dyn Hooks>,
        limits: Limits,
        settings: Settings,
    ) -> Result<Arc<Self>, StoreError> {
        events.tell_failure(&hooks)?;
        let context = Arc::new(Context {
            local,
            store,
            hooks,
            limits,
            settings,
            runtime: Handle::current(),
            tasks: TaskTracker::new(),
            readers: Readers::new(limits.concurrent_disk_reads),
            links: OnceLock::new(),
            budget: Arc::new(Semaphore::new(limits.unwritten_produce_bytes as usize)),
            fetch_budget: FetchBudget::new(limits.fetch_answer_bytes),
            to_checkpoint: Mutex::default(),
            ticking: Mutex::default(),
            news: Mutex::default(),
            retention: Retention::default(),
            compacted_bytes: AtomicU64::new(0),
            uncleanable_partitions: AtomicU64::new(0),
            serving: watch::Sender::new(()),
            fetching_paused: AtomicBool::new(false),
            heard: RwLock::default(),
            fenced: AtomicBool::new(true),
            started: Instant::now(),
        });
        let (registered, _) = watch::channel(None);
        let manager = Self {
            context,
            events,
            by_id: RwLock::default(),
            applied: Mutex::default(),
            acted: ActedIndex::default(),
            registered,
            standing: Mutex::default(),
        };
        manager.recover()?;
        Ok(Arc::new(manager))
    }

    /// Tells where partitions that follow have their streams to leaders. Once, before the first
    /// image.
    pub fn connect(&self, links: Arc<dyn FollowerLinks>) {
        if self.context.links.set(links).is_err() {
            tracing::error!("the replicas have their links already");
        }
    }

    /// The broker was registered, under this epoch: images from there on give it leaderships (R3).
    /// It serves once such an image is applied; what it led under an earlier registration ends now.
    pub fn registered(&self, epoch: BrokerEpoch) {
        if self.stand(|standing| standing.registered(epoch)) {
            self.each(|partition| partition.fence());
            self.registered.send_replace(Some(epoch));
        }
    }

    /// The broker has lost touch with the cluster: from now on it acknowledges nothing and serves
    /// no reads, until it is registered anew (R3). What waits is answered as being of unknown fate.
    pub fn fence(&self) {
        self.stand(Standing::fence);
        self.each(|partition| partition.fence());
    }

    /// An image of this registration is applied.
    pub(crate) fn serve(&self, epoch: BrokerEpoch) {
        self.stand(|standing| standing.applied(epoch));
    }

    fn stand<T>(&self, change: impl FnOnce(&mut Standing) -> T) -> T {
        let mut standing = self.standing.lock();
        let changed = change(&mut standing);
        self.context.fenced.store(!standing.serves(), Ordering::Release);
        self.context.serving.send_replace(());
        changed
    }

    /// How far this broker is with removing what was purged.
    pub fn acted_index(&self) -> ActedIndex {
        self.acted.clone()
    }

    /// Whether it is fenced.
    pub fn is_fenced(&self) -> bool {
        self.context.is_fenced()
    }

    /// This broker's id.
    pub fn local(&self) -> BrokerId {
        self.context.local
    }

    /// The epoch of this broker's registration, once it has one.
    pub fn broker_epoch(&self) -> Option<BrokerEpoch> {
        *self.registered.borrow()
    }

    /// The same, to wait for changes.
    pub fn watch_broker_epoch(&self) -> watch::Receiver<Option<BrokerEpoch>> {
        self.registered.subscribe()
    }

    /// Changes whenever this broker may serve other partitions than before: an image was applied,
    /// the broker was fenced or registered, or a new leader knows what is committed. After a
    /// process was paused, it may serve again without a change: do not wait for one for long.
    pub fn watch_serving(&self) -> watch::Receiver<()> {
        self.context.serving.subscribe()
    }

    /// A partition, if this broker has a replica of it.
    pub fn partition(&self, id: TopicIdPartition) -> Option<Arc<Partition>> {
        self.by_id.read().get(&id).cloned()
    }

    /// All partitions, in no order.
    pub fn partitions(&self) -> Vec<Arc<Partition>> {
        self.by_id.read().values().cloned().collect()
    }

    /// Waits for room for a batch of this many bytes: the back-pressure on producers. A batch that
    /// is larger than all the room there is gets all of it.
    pub async fn reserve(&self, bytes: usize) -> AppendPermit {
        let most = self.context.limits.unwritten_produce_bytes;
        let bytes = u32::try_from(bytes).unwrap_or(most).min(most);
        let permit = Arc::clone(&self.context.budget).acquire_many_owned(bytes).await;
        AppendPermit(permit.expect("the budget is never closed"))
    }

    /// Whether a partition remembers an idempotent producer.
    pub fn remembers(&self, id: TopicIdPartition, producer: ProducerId) -> bool {
        self.partition(id).is_some_and(|partition| {
            let state = partition.state.lock();
            state.replica().log().producers().get(producer).is_some()
        })
    }

    /// Appends a batch; see [`Partition::append`].
    pub fn append(&self, id: TopicIdPartition, produce: Produce) -> Result<ProduceCompletion, Refusal> {
        self.target(id)?.append(produce)
    }

    /// Reads, waiting for enough; answers stand in the order of the request. Cancel-safe.
    pub async fn fetch(&self, request: FetchRequest<TopicIdPartition>) -> FetchResponse {
        fetch::fetch(request.resolve(|id| self.target(id)), &self.context.fetch_budget).await
    }

    /// Runs what takes long on a thread where that holds nobody up, a few at a time, together with
    /// the reads of the disk.
    pub async fn off_workers<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Refusal> {
        let done = self.context.readers.run(move || Ok(work())).await;
        done.map_err(|error| Refusal::new(ErrorCode::UnknownServerError, error.to_string()))
    }

    /// A partition to serve from, or the refusal that a client gets.
    pub fn target(&self, id: TopicIdPartition) -> Result<Arc<Partition>, Refusal> {
        self.partition(id).ok_or_else(|| {
            let message = "this broker has no replica of the partition; refresh metadata";
            Refusal::new(ErrorCode::NotLeaderOrFollower, message)
        })
    }

    /// A broker gave a sign of life on its replication stream.
    pub fn heard_from(&self, broker: BrokerId) {
        self.context.heard.write().insert(broker, self.context.now());
    }

    /// Waits until no task of the replicas is left, for an orderly stop.
    pub async fn drained(&self) {
        self.context.tasks.close();
        self.context.tasks.wait().await;
    }

    pub(crate) fn each(&self, mut visit: impl FnMut(&Arc<Partition>)) {
        for partition in self.partitions() {
            visit(&partition);
        }
    }

    pub(crate) fn insert(&self, partition: Arc<Partition>) {
        self.events.add(&partition);
        self.by_id.write().insert(partition.id(), partition);
    }

    pub(crate) fn remove(&self, partition: &Partition) {
        self.by_id.write().remove(&partition.id());
        self.events.remove(partition);
    }

    fn recover(&self) -> Result<(), StoreError> {
        let context = &self.context;
        for stored in context.store.partitions()? {
            let log = context.store.load(stored.local)?;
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
