//! Retention by age or size, driven as in the real broker.

use std::time::Duration;

use tidelog_cluster::ClusterImage;
use tidelog_history::What;
use tidelog_replica::retention::{LOOK_INTERVALS, Moment, NextLook, Policy, Reason, plan};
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
        while let Some((id, moment)) = self.agenda.take_due(now_ms) {
            let next = self.look(id, moment, context);
            self.agenda.looked(id, next);
        }
    }

    /// Schedules a check for the logs of topics whose retention settings differ from the previous
    /// image.
    pub(super) fn note_retention(&mut self, image: &ClusterImage) {
        let Some(before) = self.manager.applied.image() else {
            return;
        };
        let topics = image.topics_of_other_retention(before);
        for (id, registration) in topics.flat_map(|topic| topic.iter()) {
            if registration.leader == Some(self.broker) {
                self.agenda.soon(id);
            }
        }
    }

    fn look(&mut self, id: TopicIdPartition, moment: Moment, context: &mut Context) -> Option<NextLook> {
        let bounds = self.replicas.get(&id)?.replica.expires()?;
        let policy = self.retention_of(id);
        if policy == Policy::default() {
            return Some(NextLook::NEVER);
        }
        let log = self.disk.intervals(id, LOOK_INTERVALS);
        let plan = plan(&log, bounds.told, policy, moment);
        let Some(expired) = plan.expired else {
            return plan.next;
        };
        let retry = NextLook {
            at_ms: moment.now_ms + RETRY_MS,
            ..NextLook::NEVER
        };
        if self.check_serving(context).is_err() {
            return Some(retry);
        }
        let replica = &mut self.replicas.get_mut(&id)?.replica;
        let Ok(effects) = replica.trim(Some(bounds.leader_epoch), expired.log_start) else {
            return Some(retry);
        };
        let kept_ms = policy.ms.filter(|_| expired.reason == Reason::Time);
        context.record(What::Expired {
            broker: self.broker,
            partition: id,
            log_start: expired.log_start,
            kept: kept_ms.map(|ms| Duration::from_millis(ms.unsigned_abs())),
            leading: replica.is_leader(),
        });
        context.history.seen.expiries += 1;
        self.perform(id, effects, context);
        plan.next
    }

    fn retention_of(&self, id: TopicIdPartition) -> Policy {
        let image = self.manager.applied.image();
        let topic = image.and_then(|image| image.topic(id.topic_id));
        topic.map_or_else(Policy::default, |topic| Policy {
            ms: topic.configs.retention_ms(),
            bytes: topic.configs.retention_bytes(),
        })
    }
}
