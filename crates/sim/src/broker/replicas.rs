//! Manages this broker's replicas: recovers them from disk, applies metadata images to them, and
//! stops serving while the broker is fenced.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tidelog_archive::tier::Change;
use tidelog_cluster::plan::{AppliedImage, NotifyScope, Plan, ServingState};
use tidelog_cluster::{ClusterImage, MetadataIndex, archives, moves};
use tidelog_history::EventKind;
use tidelog_replica::{Assignment, Replica, SilenceDetector};
use tidelog_types::{BrokerEpoch, BrokerId, ErrorCode, Refusal, TopicIdPartition};

use super::coordinators::CoordinatorEvent;
use super::partition::Partition;
use super::{Process, Timer};
use crate::config::Outliers;
use crate::context::Context;
use crate::disk::Write;
use crate::message::Message;
use crate::store::observer::kept_topic;

const TICK_INTERVAL: Duration = Duration::from_millis(500);
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(5);
const DERIVED_INTERVAL: Duration = Duration::from_secs(10);

/// State shared by all replicas of the broker.
#[derive(Debug, Default)]
pub(super) struct Manager {
    /// Determines whether this broker may acknowledge writes and serve reads (R3).
    serving: ServingState,
    pub(super) applied: AppliedImage,
    /// The broker epoch that was last passed to the replicas.
    noted: Option<BrokerEpoch>,
    is_following: bool,
    tick_at: Duration,
    checkpoint_at: Duration,
    derived_at: Duration,
    /// Time of the last message on each broker's replication stream, by this process's clock.
    last_seen: BTreeMap<BrokerId, Duration>,
    silence: SilenceDetector,
    /// Partitions that need periodic ticks.
    ticking: Vec<TopicIdPartition>,
}

impl Process {
    /// Loads the replicas from disk. Each stays offline until cluster metadata is applied.
    pub(super) fn recover(&mut self, context: &mut Context) {
        let now = self.local(context);
        for id in self.disk.partitions() {
            let state = self.disk.load(id).expect("the partition is on this disk");
            context.record(EventKind::Recovered {
                broker: self.broker,
                partition: id,
                log_start: state.log_start,
                log: self.disk.entries(id),
            });
            let replica = Replica::new(self.broker, state, context.config.replica, now);
            let (high_watermark, epoch) = (replica.log().high_watermark(), replica.leader().1);
            if high_watermark > replica.log().log_start() {
                context.record(EventKind::HighWatermark {
                    broker: self.broker,
                    partition: id,
                    epoch,
                    to: high_watermark,
                    leading: false,
                });
            }
            self.replicas.insert(id, Partition::new(replica));
            self.note_derived(id, context);
        }
        self.manager.checkpoint_at = context.now + CHECKPOINT_INTERVAL;
        self.manager.derived_at = context.now + DERIVED_INTERVAL;
    }

    /// Fails if this broker must not acknowledge writes or serve reads.
    pub(super) fn check_serving(&self, context: &Context) -> Result<(), Refusal> {
        if !self.manager.serving.serves() || !self.is_session_valid(context) {
            let message = "this broker is cut off from the cluster";
            return Err(Refusal::new(ErrorCode::NotLeaderOrFollower, message));
        }
        Ok(())
    }

    /// Returns the local partition, or the error for a client if there is none.
    pub(super) fn target(&self, id: TopicIdPartition) -> Result<&Partition, Refusal> {
        self.replicas.get(&id).ok_or_else(|| {
            let message = "this broker has no replica of the partition";
            Refusal::new(ErrorCode::NotLeaderOrFollower, message)
        })
    }

    /// Schedules an update of the replicas. Called after the cluster metadata or this broker's
    /// registration has changed.
    pub(super) fn follow_soon(&mut self, context: &mut Context) {
        if self.manager.is_following {
            return;
        }
        self.manager.is_following = true;
        let random = &mut context.random;
        let after = match random.below(100) {
            _ if context.config.outliers == Outliers::Nowhere => random.micros(20, 1000),
            0..90 => random.micros(20, 1000),
            90..98 => random.millis(1, 40),
            _ => random.millis(100, 900),
        };
        self.schedule(after, Timer::Follow, context);
    }

    pub(super) fn metadata_moved(&mut self, context: &mut Context) {
        self.follow_sessions(context);
        self.follow_soon(context);
    }

    pub(super) fn follow(&mut self, context: &mut Context) {
        self.manager.is_following = false;
        let epoch = self.registration.epoch();
        if self.manager.noted != epoch {
            self.manager.noted = epoch;
            match epoch {
                Some(epoch) => self.registered_as(epoch, context),
                None => self.fence_replicas(context),
            }
        }
        let image = Arc::clone(&self.applied.image);
        self.notify_coordinators(CoordinatorEvent::Image(&image), context);
        self.apply_image(&image, context);
    }

    /// Stops all acknowledgements and reads until this broker has registered again.
    pub(super) fn fence_replicas(&mut self, context: &mut Context) {
        self.manager.serving.fence();
        self.fail_pending_requests(context);
    }

    fn registered_as(&mut self, epoch: BrokerEpoch, context: &mut Context) {
        if self.manager.serving.registered(epoch) {
            self.fail_pending_requests(context);
            self.advance_links(context);
        }
    }

    fn fail_pending_requests(&mut self, context: &mut Context) {
        let ids: Vec<_> = self.replicas.keys().copied().collect();
        for id in ids {
            self.fail_produces(id, "this broker was cut off from the cluster", context);
            self.wake_readers_soon(id, context);
            self.wake_followers(id, context);
        }
    }

    /// Returns the metadata index up to which this broker has removed purged topics.
    pub(super) fn purged_index(&self) -> MetadataIndex {
        let applied = self.manager.applied.image();
        applied.map_or(MetadataIndex(0), |image| image.index)
    }

    /// Returns the broker epoch as the replicas know it.
    pub(super) fn broker_epoch(&self) -> Option<BrokerEpoch> {
        self.manager.serving.broker_epoch()
    }

    fn apply_image(&mut self, image: &Arc<ClusterImage>, context: &mut Context) {
        let exists = |id| self.replicas.contains_key(&id);
        let Some(plan) = self
            .manager
            .applied
            .plan(image, self.broker, self.broker_epoch(), exists)
        else {
            return;
        };
        let gone = plan.gone(image, |range| self.replicas.range(range).map(|(id, _)| *id));
        self.delete(&gone, context);
        self.copier.set(&plan.copies, moves::rate(image), context.now);
        for id in &plan.create {
            self.make(*id, context);
        }
        let shown = match &plan.notify {
            NotifyScope::All => self.replicas.keys().copied().collect(),
            NotifyScope::Only(ids) => ids.clone(),
        };
        for id in shown {
            self.apply_registration(id, image, &plan, context);
        }
        self.delete(&plan.removed, context);
        for &partition in &plan.removed {
            let broker = self.broker;
            context.record(EventKind::ReplicaRemoved { broker, partition });
            context.history.stats.moved_replicas += 1;
        }
        self.resume_copies(context);
        self.note_tier_configs(image);
        self.note_retention(image);
        self.manager.applied.done(Arc::clone(image), &plan);
        self.manager.serving.applied(plan.broker_epoch);
    }

    /// Applies a partition's registration from the image to the local replica, if both exist.
    fn apply_registration(
        &mut self,
        id: TopicIdPartition,
        image: &ClusterImage,
        plan: &Plan,
        context: &mut Context,
    ) {
        let now = self.local(context);
        let (Some(partition), Some(registration)) = (self.replicas.get_mut(&id), image.kept_partition(id))
        else {
            return;
        };
        let assignment = Assignment {
            registration,
            broker_epoch: plan.broker_epoch,
            metadata_index: image.index.0,
            alive: &plan.alive,
            slow: plan.slow,
        };
        let is_compacted = kept_topic(image, id.topic_id).is_some_and(|topic| topic.is_compacted());
        let effects =
            partition
                .replica
                .apply_with_archive(&assignment, archives::of(image, id), is_compacted, now);
        self.perform(id, effects, context);
    }

    fn make(&mut self, id: TopicIdPartition, context: &Context) {
        self.disk.create(id);
        let now = self.local(context);
        let log = self.disk.load(id).expect("the partition was just created");
        let replica = Replica::new(self.broker, log, context.config.replica, now);
        self.replicas.insert(id, Partition::new(replica));
    }

    fn delete(&mut self, gone: &[TopicIdPartition], context: &mut Context) {
        for id in gone.iter().copied() {
            let Some(partition) = self.replicas.remove(&id) else {
                continue;
            };
            for waiter in partition.waiters {
                let error = Refusal::new(ErrorCode::UnknownTopicOrPartition, "the topic was deleted");
                let (attempt, result) = (waiter.attempt, Err(error));
                context.send_on(waiter.handle, Message::Produced { attempt, result });
            }
            self.notify_coordinators(CoordinatorEvent::Resigned(id), context);
            self.retention_schedule.forget(id);
            self.compaction.forget(id);
            self.note_change(id, Change::State);
            self.disk.delete(id);
        }
    }

    pub(super) fn note_seen(&mut self, broker: BrokerId, context: &Context) {
        let now = self.local(context);
        self.manager.last_seen.insert(broker, now);
    }

    pub(super) fn tick_replicas(&mut self, context: &mut Context) {
        self.expire_produces(context);
        self.expire_fetches(context);
        self.resume_copies(context);
        if self.manager.tick_at <= context.now {
            self.manager.tick_at = context.now + TICK_INTERVAL;
            let (now, lag_time_max) = (self.local(context), context.config.replica.lag_time_max);
            let Manager {
                last_seen, silence, ..
            } = &mut self.manager;
            let last_seen = last_seen.iter().map(|(broker, last_seen)| (*broker, *last_seen));
            if silence.begins(last_seen, lag_time_max, now) {
                let ids: Vec<_> = self.replicas.keys().copied().collect();
                for id in ids {
                    self.tick_replica(id, context);
                }
            }
            let mut staying = std::mem::take(&mut self.manager.ticking);
            staying.retain(|id| self.tick_replica(*id, context));
            self.manager.ticking.append(&mut staying);
        }
        if self.manager.checkpoint_at <= context.now {
            self.manager.checkpoint_at = context.now + CHECKPOINT_INTERVAL;
            self.checkpoint();
        }
        self.tick_retention(context);
        self.tick_compaction(context);
        if self.manager.derived_at <= context.now {
            self.manager.derived_at = context.now + DERIVED_INTERVAL;
            let ids: Vec<_> = self.replicas.keys().copied().collect();
            for id in ids {
                self.note_derived(id, context);
            }
        }
    }

    /// Adds a partition to the tick list if its replica needs ticks.
    pub(super) fn tick_later(&mut self, id: TopicIdPartition) {
        if let Some(partition) = self.replicas.get_mut(&id)
            && !partition.is_ticking
            && partition.replica.needs_tick()
        {
            partition.is_ticking = true;
            self.manager.ticking.push(id);
        }
    }

    /// Ticks a replica. Returns true if it needs further ticks.
    fn tick_replica(&mut self, id: TopicIdPartition, context: &mut Context) -> bool {
        let now = self.local(context);
        let Some(partition) = self.replicas.get_mut(&id) else {
            return false;
        };
        let last_seen = &self.manager.last_seen;
        let last_seen = |broker: BrokerId| last_seen.get(&broker).copied().unwrap_or_default();
        let effects = partition.replica.tick(now, &last_seen);
        self.perform(id, effects, context);
        let Some(partition) = self.replicas.get_mut(&id) else {
            return false;
        };
        partition.is_ticking = partition.replica.needs_tick();
        partition.is_ticking
    }

    /// Checkpoints the high watermarks that have moved.
    fn checkpoint(&mut self) {
        for (id, partition) in &mut self.replicas {
            if std::mem::take(&mut partition.to_checkpoint) {
                let offset = partition.replica.log().high_watermark();
                self.disk.enqueue(*id, Write::Checkpoint(offset));
                if partition.replica.expires().is_some() {
                    self.retention_schedule.moved(*id, self.disk.size_bytes(*id));
                }
            }
        }
    }
}
