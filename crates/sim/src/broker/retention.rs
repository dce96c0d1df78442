//! Retention by age or size, driven as in the real broker.

use std::time::Duration;

use tidelog_cluster::ClusterImage;
use tidelog_history::EventKind;
use tidelog_replica::retention::{INTERVALS_PER_CHECK, Moment, NextCheck, Policy, Reason, plan_with_hold};
use tidelog_types::TopicIdPartition;

use super::Process;
use crate::context::Context;

/// Delay before a log that could not be trimmed is checked again, in milliseconds.
const RETRY_MS: i64 = 1_000;

impl Process {
    /// Checks the logs that are due.
    pub(super) fn tick_retention(&mut self, context: &mut Context) {
        let Some(now_ms) = self.expiry_ms(context) else {
            return;
        };
        while let Some((id, moment)) = self.retention_schedule.take_due(now_ms) {
            let next = self.check_retention(id, moment, context);
            self.retention_schedule.checked(id, next);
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

    fn check_retention(
        &mut self,
        id: TopicIdPartition,
        moment: Moment,
        context: &mut Context,
    ) -> Option<NextCheck> {
        let bounds = self.replicas.get(&id)?.replica.expires()?;
        let policy = self.retention_of(id);
        if policy == Policy::default() {
            return Some(NextCheck::NEVER);
        }
        let log = self.disk.intervals(id, INTERVALS_PER_CHECK);
        let hold = |until| self.held_from(id, bounds.leader_epoch, until, context);
        let plan = plan_with_hold(&log, bounds.offsets, policy, moment, hold);
        let Some(expired) = plan.expired else {
            return plan.next;
        };
        if !self.may_delete(id, bounds.leader_epoch, context) {
            return Some(NextCheck::after(moment));
        }
        let retry = NextCheck {
            at_ms: moment.now_ms + RETRY_MS,
            ..NextCheck::NEVER
        };
        if self.check_serving(context).is_err() {
            return Some(retry);
        }
        let replica = &mut self.replicas.get_mut(&id)?.replica;
        let Ok(effects) = replica.trim(Some(bounds.leader_epoch), expired.log_start) else {
            return Some(retry);
        };
        let kept_ms = policy.ms.filter(|_| expired.reason == Reason::Time);
        context.record(EventKind::Expired {
            broker: self.broker,
            partition: id,
            log_start: expired.log_start,
            kept: kept_ms.map(|ms| Duration::from_millis(ms.unsigned_abs())),
            leading: replica.is_leader(),
        });
        context.history.stats.expiries += 1;
        self.perform(id, effects, context);
        plan.next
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
