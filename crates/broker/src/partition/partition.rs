//! One replica of a partition on this broker.

use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use tidelog_archive::tier::Change;
use tidelog_replica::link::LinkWork;
use tidelog_replica::{Effect, PartitionStatus, Replica};
use tidelog_types::{BrokerId, ErrorCode, LocalPartition, Offset, Refusal, SkipReason, TopicIdPartition};

use super::context::Context;
use super::state::{Removal, State, indeterminate};
use super::topic_shares::TopicLabel;
use super::traffic::{Traffic, TrafficCounters};

/// One partition replica of this broker.
pub struct Partition {
    id: TopicIdPartition,
    /// Set once the topic appears in the metadata.
    pub(super) topic: OnceLock<TopicLabel>,
    /// True while only the topic's mirror may append.
    pub(super) is_mirrored: AtomicBool,
    pub(super) has_append_time: AtomicBool,
    /// True once a fetch has met a batch that it may read only with memory for it.
    pub(super) has_large_batches: AtomicBool,
    /// The offset below which the log is compacted, and the time when the rest is overdue.
    pub(super) compacted: Mutex<(Offset, i64)>,
    /// The store's id for the log.
    pub(super) local: LocalPartition,
    pub(super) context: Arc<Context>,
    pub(super) state: Mutex<State>,
    pub(super) traffic: Arc<TrafficCounters>,
    /// The reason for which this broker last raised the log start.
    pub(super) start_reason: Mutex<SkipReason>,
    /// The take of changes that has this partition's last growth.
    growth_noted: AtomicU64,
}

impl Partition {
    pub(super) fn new(
        id: TopicIdPartition,
        local: LocalPartition,
        replica: Replica,
        context: Arc<Context>,
    ) -> Arc<Self> {
        Arc::new(Self {
            id,
            topic: OnceLock::new(),
            is_mirrored: AtomicBool::new(false),
            has_append_time: AtomicBool::new(false),
            has_large_batches: AtomicBool::new(false),
            compacted: Mutex::default(),
            local,
            traffic: context.traffic.of(id.topic_id),
            start_reason: Mutex::default(),
            growth_noted: AtomicU64::default(),
            context,
            state: Mutex::new(State::new(id, replica)),
        })
    }

    /// Returns the topic id and partition index.
    pub fn id(&self) -> TopicIdPartition {
        self.id
    }

    /// Returns the name for log lines, such as `orders-3`. Uses the topic id while the name is
    /// unknown.
    pub fn name(&self) -> String {
        match self.topic.get() {
            Some(topic) => format!("{}-{}", topic.name, self.id.partition),
            None => self.id.to_string(),
        }
    }

    /// Returns the status shown to operators.
    pub fn status(&self) -> PartitionStatus {
        self.state.lock().replica().status()
    }

    /// Returns the traffic of the whole topic on this broker.
    pub fn topic_traffic(&self) -> Traffic {
        self.traffic.read()
    }

    /// Counts records that a queue has read as fetched from the topic.
    pub(crate) fn count_fetched(&self, bytes: usize) {
        self.traffic.fetched(bytes);
    }

    /// Returns the size of the log on this broker's disk, in bytes. 0 once it is deleted.
    pub fn size_bytes(&self) -> u64 {
        self.context.store.size_bytes(self.local).unwrap_or_default()
    }

    /// Returns the first offset on this broker's disk.
    pub fn local_start(&self) -> Offset {
        self.state.lock().replica().log().local_start()
    }

    /// Estimates the bytes that a new replica would copy.
    pub fn copy_bytes(&self) -> u64 {
        let size_bytes = self.size_bytes();
        self.state.lock().replica().log().copy_bytes(size_bytes)
    }

    /// True if this leader has erased records that the archive may still have.
    pub fn owes_erasure(&self) -> bool {
        let state = self.state.lock();
        state.replica().is_leader() && state.replica().log().awaits_erasure()
    }

    /// Passes an event to the replica, and performs the resulting effects before releasing the
    /// lock.
    pub(super) fn drive(self: &Arc<Self>, event: impl FnOnce(&mut Replica, Duration) -> Vec<Effect>) {
        let mut state = self.state.lock();
        let effects = event(state.replica_mut(), self.context.now());
        self.perform(&mut state, effects);
    }

    /// Passes a change to tiered storage, if the partition is tiered.
    pub(super) fn note_change(&self, state: &State, change: Change) {
        match change {
            _ if state.replica().log().archive().is_none() => {}
            Change::Growth => self.context.tier.note_growth(self.id, &self.growth_noted),
            Change::State => self.context.tier.note(self.id, change),
        }
    }

    pub(super) fn written(self: &Arc<Self>, end: Offset) {
        self.drive(|replica, _| replica.written(end));
    }

    pub(super) fn durable(self: &Arc<Self>, log_start: Offset, end: Offset) {
        self.drive(|replica, now| {
            let mut effects = replica.durable(end, now);
            effects.extend(replica.durable_start(log_start, now));
            effects
        });
    }

    pub(super) fn expire_producers(self: &Arc<Self>) {
        self.drive(Replica::expire_producers);
    }

    /// On a leader, checks whether the ISR must change.
    pub(super) fn tick(self: &Arc<Self>) {
        let context = &self.context;
        let last_seen = |broker: BrokerId| context.last_seen.read().get(&broker).copied().unwrap_or_default();
        self.drive(|replica, now| replica.tick(now, &last_seen));
    }

    /// Ticks a partition that is on the timer's list. Returns true if it stays on the list.
    pub(super) fn tick_listed(self: &Arc<Self>) -> bool {
        self.tick();
        self.state.lock().stays_ticking()
    }

    /// Checkpoints the high watermark. Also notifies the retention schedule, because the newly
    /// committed records will need a retention check.
    pub(super) fn checkpoint(&self) {
        let mut state = self.state.lock();
        let Some(high_watermark) = state.checkpoint() else {
            return;
        };
        self.context.store.checkpoint(self.local, high_watermark);
        if state.replica().expires().is_some() {
            let mut schedule = self.context.retention.schedule.lock();
            schedule.moved(self.id, self.size_bytes());
        }
    }

    /// Fails all pending produce requests but keeps the log. Used when the topic is deleted but can
    /// still be restored.
    pub(super) fn suspend(&self) {
        self.state.lock().fenced(&deleted_meanwhile());
    }

    /// Fails all pending requests and takes the partition out of service.
    pub(super) fn retire(&self, removal: Removal) {
        let mut state = self.state.lock();
        // Queue a fetch, so that the replication link queries this partition once more, finds it
        // deleted, and forgets it.
        self.notify_leader(&state, LinkWork::Fetch);
        self.context.retention.schedule.lock().forget(self.id);
        let error = match removal {
            Removal::TopicPurged => deleted_meanwhile(),
            Removal::Move => {
                indeterminate("the partition moved to other brokers before the request completed")
            }
        };
        state.deleted(removal, &error);
        self.note_change(&state, Change::State);
    }

    /// Fails all pending produce requests with an unknown outcome, because the broker is fenced
    /// (R3).
    pub(super) fn fence(&self) {
        let message = "this broker lost contact with the cluster before the request completed";
        self.state.lock().fenced(&indeterminate(message));
    }

    /// Fails if the broker is fenced or the partition has been deleted.
    pub(super) fn check(&self, state: &State) -> Result<(), Refusal> {
        self.context.check_serving()?;
        self.check_exists(state)
    }

    pub(super) fn check_exists(&self, state: &State) -> Result<(), Refusal> {
        match state.removal() {
            None => Ok(()),
            Some(Removal::TopicPurged) => {
                let message = format!("partition {} was deleted", self.id);
                Err(Refusal::new(ErrorCode::UnknownTopicOrPartition, message))
            }
            Some(Removal::Move) => {
                let message = format!("{} has moved to other brokers", self.name());
                Err(Refusal::new(ErrorCode::NotLeaderOrFollower, message).with_advice("refresh metadata"))
            }
        }
    }
}

fn deleted_meanwhile() -> Refusal {
    let message = "the topic was deleted while the request was in progress";
    Refusal::new(ErrorCode::UnknownTopicOrPartition, message)
}
