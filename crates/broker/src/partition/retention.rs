//! The driver of [retention](tidelog_replica::retention). It checks only the logs that this broker
//! leads, and only when they are due.
//!
//! 1. A partition is scheduled for a check when this broker becomes its leader, when its topic's
//!    retention settings change, and when its high watermark moves.
//! 2. [`ReplicaManager::retain`] checks the due logs one at a time, on the blocking pool. The
//!    topic's policy is read from the latest metadata image each time.
//! 3. A round of checks ends after [`ROUND_CHECKS`] logs or [`ROUND_BYTES`] deleted bytes. After a
//!    round that reached the byte limit, the driver pauses for [`ROUND_PAUSE`] to leave disk
//!    bandwidth for reads and writes. The pause is skipped while produce requests are refused for
//!    lack of space.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tidelog_archive::tier::{Change, DiskState};
use tidelog_cluster::image::{ClusterImage, TopicImage};
use tidelog_group::holds::{Demand, Disk, HeldLog, Needs, Pressure};
use tidelog_group::progress::waits_for_groups;
use tidelog_replica::Progress;
use tidelog_replica::retention::{
    ExpiredRange, INTERVALS_PER_CHECK, Moment, NextCheck, Plan, Policy, Reason, plan_with_hold,
    start_for_size,
};
use tidelog_replica::retention_check::{Check, Starts};
use tidelog_share::holds::has_unread_letters;
use tidelog_types::advice::Explanation;
use tidelog_types::{ErrorCode, LogIntervals, Offset, Refusal, SkipReason, TopicIdPartition, UserName};
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::context::DiskUse;
use super::holds::HoldQuestion;
use super::manager::ReplicaManager;
use super::partition::Partition;
use super::retention_schedule::{DeletedBytes, Reprieve};
use crate::clock::WallClock;
use crate::ticks;

/// Number of deleted bytes after which a round of retention checks ends. The deletion in the last
/// log checked may take the total above this limit.
const ROUND_BYTES: u64 = 4 * 1024 * 1024 * 1024;
/// Maximum number of logs checked per round.
const ROUND_CHECKS: usize = 1000;
/// Pause after a round that reached its byte limit.
const ROUND_PAUSE: Duration = Duration::from_secs(10);
/// Delay before retrying a log that could not be read or trimmed, in milliseconds.
const RETRY_MS: i64 = 10_000;
/// Further delay of the next check while retention rests, in milliseconds.
const REST_MS: i64 = 50_000;
/// Minimum interval between log lines about deletions.
const LOG_INTERVAL: Duration = Duration::from_mins(1);
const TRIM_TIMEOUT: Duration = Duration::from_secs(10);

/// Deletions that have not been logged yet.
#[derive(Default)]
struct DeletionLog {
    partitions: BTreeSet<TopicIdPartition>,
    size_bytes: u64,
    last_logged: Option<Instant>,
}

impl ReplicaManager {
    /// Deletes data beyond the topics' retention until `stop` is cancelled.
    pub async fn retain(self: Arc<Self>, stop: CancellationToken) {
        let mut ticks = ticks::every(self.context.limits.tick_interval);
        let mut deletion_log = DeletionLog::default();
        while stop.run_until_cancelled(ticks.tick()).await.is_some() {
            deletion_log.log();
            let now_ms = self.clock().expiry_ms();
            if !now_ms.is_some_and(|now_ms| self.context.retention.schedule.lock().is_due(now_ms)) {
                continue;
            }
            let manager = Arc::clone(&self);
            let round = tokio::task::spawn_blocking(move || manager.retention_round());
            let Ok(deleted) = round.await else { continue };
            let round_bytes: u64 = deleted.iter().map(|(_, expired)| expired.size_bytes).sum();
            deletion_log.take(&deleted);
            if round_bytes >= ROUND_BYTES
                && self.context.hooks.disk().admits(DiskUse::Produce, 0)
                && stop
                    .run_until_cancelled(tokio::time::sleep(ROUND_PAUSE))
                    .await
                    .is_none()
            {
                break;
            }
        }
    }

    /// Checks the logs that are due and deletes their expired data. Blocks.
    pub(crate) fn retention_round(&self) -> Vec<(TopicIdPartition, ExpiredRange)> {
        let retention = &self.context.retention;
        let (mut deleted, mut left_bytes) = (Vec::new(), ROUND_BYTES);
        let Some(now_ms) = self.clock().expiry_ms() else {
            return deleted;
        };
        for _ in 0..ROUND_CHECKS {
            if left_bytes == 0 {
                break;
            }
            let Some((id, moment)) = retention.take_due(now_ms) else {
                break;
            };
            let Some(partition) = self.partition(id) else {
                continue;
            };
            let Plan { expired, next } = match partition.apply_retention(self.retention_of(id), moment) {
                Ok(plan) => plan,
                Err(error) => {
                    tracing::debug!(partition = %partition.name(), %error, "retention check failed; retrying later");
                    retry_later(now_ms)
                }
            };
            retention.schedule.lock().checked(id, next);
            if let Some(expired) = expired {
                retention.note(expired);
                left_bytes = left_bytes.saturating_sub(expired.size_bytes);
                deleted.push((id, expired));
            }
        }
        deleted
    }

    /// Makes `retention.ms` wait for the queues in these images. Returns the questions that checks
    /// have for them.
    pub(crate) fn hold_retention(
        &self,
        images: watch::Receiver<Arc<ClusterImage>>,
    ) -> mpsc::Receiver<HoldQuestion> {
        self.context.retention.holds.connect(images)
    }

    /// Notes the lowest offset that the queues need, and the groups' needs. `None` stands for a
    /// coordinator that did not answer.
    pub(crate) fn answer_hold(
        &self,
        question: &HoldQuestion,
        of_queues: Option<Offset>,
        of_groups: Option<Needs>,
    ) {
        let (holds, id) = (&self.context.retention.holds, question.partition);
        let mut lowest = of_queues;
        if let Some(pressure) = question.groups {
            // Dead letters without any reader wait for one, as for a group in use.
            let is_unread = (holds.image()).is_some_and(|image| has_unread_letters(&image, id.topic_id));
            let of_groups = of_groups.map(|needs| {
                if is_unread && needs == Needs::NONE {
                    Needs::EVERYTHING
                } else {
                    needs
                }
            });
            let needs = of_groups.unwrap_or(Needs::EVERYTHING);
            let is_queued = question.has_yielding && of_queues < Some(question.until);
            let yields_at = is_queued.then_some(Pressure::Short);
            match yields_at.or_else(|| needs.yields_at(pressure, question.until)) {
                Some(yields_at) => holds.held.lock().insert(id, (question.until, yields_at)),
                None => holds.held.lock().remove(&id),
            };
            // A group may come to need the records that age after the question.
            let held_from = of_groups.map(|needs| needs.held_from(pressure).min(question.until));
            lowest = lowest.min(held_from);
        }
        holds.answers.lock().answer(id, question.number, lowest);
        if lowest.is_some() {
            self.check_soon(id, question.until);
        }
    }

    /// Wakes the check that deletes the records below `until`. An answer serves one check, so only
    /// the one that asked must run.
    fn check_soon(&self, id: TopicIdPartition, until: Offset) {
        let is_evicted = self.partition(id).is_some_and(|partition| {
            let state = partition.state.lock();
            let log = state.replica().log();
            log.archive().is_some() && until <= log.local_start()
        });
        if is_evicted {
            self.context.tier.note(id, Change::State);
        } else {
            self.context.retention.schedule.lock().soon(id);
        }
    }

    /// Returns the partitions led here in which groups hold records that are past their retention.
    /// `is_near_quota` is asked about their owners.
    pub(crate) fn held(
        &self,
        image: &ClusterImage,
        is_near_quota: impl Fn(&UserName) -> bool,
    ) -> Vec<HeldLog> {
        let mut held = self.context.retention.holds.held.lock();
        held.retain(|id, _| {
            let (topic, known) = (image.topic(id.topic_id), image.partition(*id));
            topic.is_some_and(|topic| waits_for_groups(image, topic))
                && known.is_some_and(|known| known.leader == Some(self.context.local))
        });
        let all = held.clone();
        drop(held);
        let describe = |(partition, (until, yields_at)): (TopicIdPartition, (Offset, Pressure))| {
            let own = self
                .partition(partition)
                .filter(|own| own.tiers().log_start < until)?;
            Some(HeldLog {
                partition,
                replicas: image.partition(partition)?.replicas.clone(),
                size_bytes: own.size_bytes(),
                yields_at,
                is_evictable: image
                    .archive(partition)
                    .is_some_and(|archive| archive.is_evictable),
                is_near_quota: image
                    .topic(partition.topic_id)?
                    .creator
                    .as_ref()
                    .is_some_and(&is_near_quota),
            })
        };
        all.into_iter().filter_map(describe).collect()
    }

    /// Makes the groups of these partitions give way, until the next call.
    pub(crate) fn press(&self, pressed: BTreeMap<TopicIdPartition, Demand>) {
        let holds = &self.context.retention.holds;
        let ids: Vec<_> = pressed.keys().copied().collect();
        *holds.pressed.lock() = pressed;
        for id in ids {
            let Some((until, _)) = holds.held.lock().get(&id).copied() else {
                continue;
            };
            let is_mirrored = |image: Arc<ClusterImage>| {
                image
                    .topic(id.topic_id)
                    .is_some_and(|topic| topic.configs.mirror().is_some())
            };
            match self
                .partition(id)
                .filter(|_| holds.image().is_some_and(is_mirrored))
            {
                // A mirror that a full disk has stopped repeats no trim. The next round tries
                // again.
                Some(own) => drop(tokio::spawn(async move {
                    own.delete_unheld(until, TRIM_TIMEOUT).await
                })),
                None => self.check_soon(id, until),
            }
        }
    }

    /// Makes the queues' earlier answers void, so that nothing is deleted by age without new ones.
    pub(crate) fn discard_holds(&self, partition: TopicIdPartition) {
        self.context.retention.holds.answers.lock().discard(partition);
    }

    /// Returns the clock that determines the age of records.
    pub fn clock(&self) -> &WallClock {
        self.context.hooks.clock()
    }

    /// Returns the size and the free space of this broker's disk, if they are known.
    pub(crate) fn disk(&self) -> Option<DiskState> {
        self.context.hooks.disk().state()
    }

    /// Like [`Self::disk`], and judges whether the disk has room for the records of groups.
    pub(crate) fn room(&self) -> Option<Disk> {
        let disk = self.disk()?;
        Some(Disk::new(disk.total_bytes, disk.free_bytes, disk.reserve_bytes))
    }

    /// Returns the bytes that retention has deleted on this broker.
    pub fn deleted_bytes(&self) -> DeletedBytes {
        self.context.retention.deleted()
    }

    /// Returns what the logs that this broker leads would lose, if retention did not rest.
    /// A partition without a leader counts as unchecked.
    pub(crate) fn spared(&self, image: &ClusterImage) -> BTreeMap<TopicIdPartition, Reprieve> {
        let checked = self.context.retention.spared.lock().clone();
        let limited = image
            .topics()
            .filter(|topic| !topic.is_internal && policy(topic) != Policy::default());
        let own = limited
            .flat_map(|topic| topic.iter())
            .filter(|(_, known)| known.leader.is_none_or(|leader| leader == self.context.local));
        let found = own.map(|(id, known)| {
            let is_empty = |own: Arc<Partition>| own.tiers().log_start >= own.status().log_end;
            let unknown = || Reprieve {
                is_unchecked: known.leader.is_none() || !self.partition(id).is_some_and(is_empty),
                ..Reprieve::default()
            };
            (id, checked.get(&id).copied().unwrap_or_else(unknown))
        });
        found
            .filter(|(_, spared)| *spared != Reprieve::default())
            .collect()
    }

    pub(super) fn rest_retention(&self, rests: bool) {
        let retention = &self.context.retention;
        if retention.rests.swap(rests, Ordering::Relaxed) && !rests {
            let spared = std::mem::take(&mut *retention.spared.lock());
            for id in spared.into_keys() {
                retention.schedule.lock().soon(id);
                self.context.tier.note(id, Change::State);
            }
        }
    }

    /// Schedules the logs of topics whose retention settings have changed.
    pub(super) fn note_retention(&self, before: Option<&ClusterImage>, image: &ClusterImage) {
        // Nothing to do for the first image: every partition that this broker leads was already
        // scheduled when the broker became its leader.
        let Some(before) = before else { return };
        let topics = image.topics_with_changed_retention(before);
        let retention = &self.context.retention;
        for (id, registration) in topics.flat_map(|topic| topic.iter()) {
            retention.spared.lock().remove(&id);
            if registration.leader == Some(self.context.local) {
                retention.schedule.lock().soon(id);
            }
        }
    }

    /// Returns the topic's retention policy from the latest metadata image. If an image is being
    /// applied, waits for it, because it may be the image that made this broker the leader.
    fn retention_of(&self, id: TopicIdPartition) -> Policy {
        let applied = self.applied.lock();
        let topic = applied.image().and_then(|image| image.topic(id.topic_id));
        topic.map_or_else(Policy::default, |topic| policy(topic))
    }
}

impl Partition {
    /// Deletes the data that has expired at `moment` if this broker leads the log. Blocks.
    fn apply_retention(self: &Arc<Self>, policy: Policy, moment: Moment) -> Result<Plan, Refusal> {
        let begun = Check::begin(self.state.lock().replica(), policy, moment);
        let check = match begun {
            Ok(check) => check,
            Err(next) => return Ok(Plan { expired: None, next }),
        };
        let log = self.intervals()?;
        let starts = Starts::of(self.state.lock().replica());
        check.finish(starts, &log, |bounds, rule| self.expire(bounds, &log, rule))
    }

    /// Returns the oldest intervals. Blocks.
    fn intervals(&self) -> Result<LogIntervals, Refusal> {
        let log = self.context.store.intervals(self.local, INTERVALS_PER_CHECK);
        log.map_err(|error| Refusal::explained(ErrorCode::StorageError, Explanation::of(&error)))
    }

    /// Returns the oldest intervals, or `None` if the local start has moved (R33). Ages and sizes
    /// would then leave out records that a deletion takes with it. Blocks.
    pub(super) fn intervals_from(&self, local_start: Offset) -> Result<Option<LogIntervals>, Refusal> {
        let log = self.intervals()?;
        Ok((self.tiers().local_start == local_start).then_some(log))
    }

    /// Deletes the expired part of `log`, except for the records that queues and groups hold.
    pub(super) fn expire(
        self: &Arc<Self>,
        bounds: Progress,
        log: &LogIntervals,
        (policy, moment): (Policy, Moment),
    ) -> Result<Plan, Refusal> {
        let holds = &self.context.retention.holds;
        let mut answers = holds.answers.lock();
        let groups = holds.demand_on(self.id()).map(|demand| {
            let limit = start_for_size(log, bounds.offsets.log_start, demand.size_bytes);
            (demand.pressure, limit)
        });
        let hold = |until| holds.lowest_needed(&mut answers, self.id(), bounds.leader_epoch, (until, groups));
        let plan = plan_with_hold(log, bounds.offsets, policy, moment, hold);
        let retention = &self.context.retention;
        let rests = retention.rests.load(Ordering::Relaxed);
        if rests && plan.expired.is_none() && bounds.offsets.log_start <= self.tiers().log_start {
            retention.spared.lock().entry(self.id()).or_default();
        }
        if let Some(expired) = plan.expired {
            if rests {
                let found = Reprieve {
                    records: expired.log_start.distance_from(bounds.offsets.log_start),
                    size_bytes: expired.size_bytes,
                    is_unchecked: false,
                };
                let mut all = retention.spared.lock();
                let known = all.entry(self.id()).or_default();
                *known = found.max(*known);
                return Ok(retry_later(moment.now_ms + REST_MS));
            }
            if !self.context.hooks.may_delete(self.id(), bounds.leader_epoch) {
                return Ok(Plan {
                    expired: None,
                    next: Some(NextCheck::after(moment)),
                });
            }
            self.trim(bounds.leader_epoch, expired.log_start)?;
            *self.start_reason.lock() = match groups.filter(|_| expired.reason == Reason::Time) {
                None => SkipReason::Retention,
                Some((Pressure::None, _)) => SkipReason::Unused,
                Some((Pressure::Tight | Pressure::Short, _)) => SkipReason::NoRoom,
            };
        }
        Ok(plan)
    }
}

impl DeletionLog {
    fn take(&mut self, deleted: &[(TopicIdPartition, ExpiredRange)]) {
        for (id, expired) in deleted {
            self.partitions.insert(*id);
            self.size_bytes = self.size_bytes.saturating_add(expired.size_bytes);
        }
        self.log();
    }

    /// Logs one line for all pending deletions, at a limited rate.
    fn log(&mut self) {
        let is_recent = self
            .last_logged
            .is_some_and(|last_logged| last_logged.elapsed() < LOG_INTERVAL);
        if is_recent || self.partitions.is_empty() {
            return;
        }
        let (partitions, bytes) = (self.partitions.len(), self.size_bytes);
        tracing::info!(partitions, bytes, "retention deleted old records");
        *self = Self {
            last_logged: Some(Instant::now()),
            ..Self::default()
        };
    }
}

fn policy(topic: &TopicImage) -> Policy {
    Policy {
        ms: topic.configs.kept_ms(),
        bytes: topic.configs.retention_bytes(),
    }
}

fn retry_later(now_ms: i64) -> Plan {
    let next = NextCheck {
        at_ms: now_ms.saturating_add(RETRY_MS),
        ..NextCheck::NEVER
    };
    Plan {
        expired: None,
        next: Some(next),
    }
}
