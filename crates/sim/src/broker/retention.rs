//! Retention by age or size, driven as in the real broker.

use std::time::Duration;

use tidelog_cluster::ClusterImage;
use tidelog_history::EventKind;
use tidelog_history::bucket_event::BucketEvent;
use tidelog_replica::Progress;
use tidelog_replica::retention::{
    INTERVALS_PER_CHECK, Moment, NextCheck, Plan, Policy, Reason, plan_with_hold,
};
use tidelog_replica::retention_check::{Check, Starts};
use tidelog_types::{LogIntervals, TopicIdPartition};

use super::Process;
use crate::context::Context;

/// Delay before a log that could not be trimmed is checked again, in milliseconds.
const RETRY_MS: i64 = 1_000;
/// Probability, in thousandths, that an eviction follows the first step of a check.
const EVICTIONS_PER_MILLE: u64 = 200;

/// The checks that have begun, each with the intervals once they are read.
pub(super) type Checks = Vec<(TopicIdPartition, Check, Option<LogIntervals>)>;

impl Process {
    /// Checks the logs that are due. With a bucket, a tick passes between the steps of a check,
    /// because an eviction may come between.
    pub(super) fn tick_retention(&mut self, context: &mut Context) {
        let Some(now_ms) = self.expiry_ms(context) else {
            return;
        };
        if !self.retention_checks.is_empty() {
            return self.continue_checks(now_ms, context);
        }
        while let Some((id, moment)) = self.retention_schedule.take_due(now_ms) {
            let replica = self.replicas.get(&id).map(|partition| &partition.replica);
            match replica.map_or(Err(None), |replica| {
                Check::begin(replica, self.retention_of(id), moment)
            }) {
                Ok(check) => {
                    self.retention_checks.push((id, check, None));
                    self.evict_by_chance(id, EVICTIONS_PER_MILLE, context);
                }
                Err(next) => self.retention_schedule.checked(id, next),
            }
            while context.config.bucket.is_none() && !self.retention_checks.is_empty() {
                self.continue_checks(now_ms, context);
            }
        }
    }

    fn continue_checks(&mut self, now_ms: i64, context: &mut Context) {
        for (id, check, log) in std::mem::take(&mut self.retention_checks) {
            let Some(starts) = self
                .replicas
                .get(&id)
                .map(|partition| Starts::of(&partition.replica))
            else {
                continue;
            };
            let Some(log) = log else {
                let log = self.disk.intervals(id, INTERVALS_PER_CHECK);
                self.retention_checks.push((id, check, Some(log)));
                continue;
            };
            let plan = check.finish(starts, &log, |bounds, rule| {
                self.expire(id, (bounds, &log), rule, context).ok_or(())
            });
            let retry = NextCheck {
                at_ms: now_ms + RETRY_MS,
                ..NextCheck::NEVER
            };
            self.retention_schedule
                .checked(id, plan.map_or(Some(retry), |plan| plan.next));
        }
    }

    /// Schedules a retention check for each partition that this broker leads, if its topic's
    /// retention settings in `image` differ from those in the previous image.
    pub(super) fn note_retention(&mut self, image: &ClusterImage) {
        let Some(before) = self.manager.applied.image() else {
            return;
        };
        let topics = image.topics_with_changed_retention(before);
        for (id, registration) in topics.flat_map(|topic| topic.iter()) {
            if registration.leader == Some(self.broker) {
                self.retention_schedule.soon(id);
            }
        }
    }

    /// Deletes the expired part of `log`. Returns `None` if the trim is refused.
    pub(super) fn expire(
        &mut self,
        id: TopicIdPartition,
        (bounds, log): (Progress, &LogIntervals),
        (policy, moment): (Policy, Moment),
        context: &mut Context,
    ) -> Option<Plan> {
        let hold = |until| self.held_from(id, bounds.leader_epoch, until, context);
        let plan = plan_with_hold(log, bounds.offsets, policy, moment, hold);
        let Some(expired) = plan.expired else {
            return Some(plan);
        };
        if !self.may_delete(id, bounds.leader_epoch, context) {
            return Some(Plan {
                expired: None,
                next: Some(NextCheck::after(moment)),
            });
        }
        self.check_serving(context).ok()?;
        let replica = &mut self.replicas.get_mut(&id)?.replica;
        let effects = replica.trim(Some(bounds.leader_epoch), expired.log_start).ok()?;
        let kept_ms = policy.ms.filter(|_| expired.reason == Reason::Time);
        context.record(EventKind::Expired {
            broker: self.broker,
            partition: id,
            log_start: expired.log_start,
            kept: kept_ms.map(|ms| Duration::from_millis(ms.unsigned_abs())),
            leading: replica.is_leader(),
        });
        context.history.stats.expiries += 1;
        context.record_of_bucket(BucketEvent::StartRaised(id, expired.log_start));
        self.perform(id, effects, context);
        Some(plan)
    }

    fn retention_of(&self, id: TopicIdPartition) -> Policy {
        let image = self.manager.applied.image();
        let topic = image.and_then(|image| image.topic(id.topic_id));
        topic.map_or_else(Policy::default, |topic| Policy {
            ms: topic.configs.kept_ms(),
            bytes: topic.configs.retention_bytes(),
        })
    }
}
