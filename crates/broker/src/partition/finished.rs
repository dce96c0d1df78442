//! Deletes a queue's finished messages before their time, when a disk needs the space. Unlike
//! retention, it waits for every queue of the topic, whether that holds retention or not (Q12).

use std::sync::Arc;

use tidelog_cluster::own_topic::keeps_by_default;
use tidelog_replica::retention::{Moment, Policy, plan_with_hold};
use tidelog_types::{Offset, QueueId, Refusal};

use super::holds::HoldQuestion;
use super::partition::Partition;

impl Partition {
    /// Returns the topic's queues, and the time for which its message ids need their records.
    /// Returns `None` if a user has chosen what the topic keeps.
    fn keepers(&self) -> Option<(Vec<QueueId>, Policy)> {
        let image = self.context.retention.holds.image()?;
        let topic = image
            .topic(self.id().topic_id)
            .filter(|topic| keeps_by_default(&image, topic))?;
        let ms = Some(topic.configs.message_id_window().as_millis() as i64);
        let queues = image.queues_of(topic.id).map(|queue| queue.id).collect();
        Some((queues, Policy { ms, bytes: None }))
    }

    /// Returns the question which records below `until` the queues still need, if any may go.
    pub(crate) fn ask_for_finished(&self, until: Offset) -> Option<HoldQuestion> {
        let bounds = self.state.lock().replica().expires()?;
        if self.state.lock().replica().raised_start() > Some(bounds.offsets.log_start) {
            return None;
        }
        let (queues, _) = self.keepers().filter(|_| until > bounds.offsets.log_start)?;
        let mut answers = self.context.retention.holds.answers.lock();
        Some(HoldQuestion {
            partition: self.id(),
            until: until.min(bounds.offsets.high_watermark),
            number: answers.ask(self.id(), bounds.leader_epoch, queues.clone()),
            queues,
            groups: None,
            has_yielding: false,
        })
    }

    /// Deletes the records below the queues' answer, unless that has become void.
    pub(crate) async fn trim_finished(
        self: Arc<Self>,
        question: HoldQuestion,
        lowest: Option<Offset>,
    ) -> Result<(), Refusal> {
        let trimming = tokio::task::spawn_blocking(move || self.trim_below(&question, lowest));
        trimming.await.unwrap_or(Ok(()))
    }

    fn trim_below(self: &Arc<Self>, question: &HoldQuestion, lowest: Option<Offset>) -> Result<(), Refusal> {
        let (context, id) = (&self.context, self.id());
        let bounds = self.state.lock().replica().expires();
        let Some((bounds, now_ms)) = bounds.zip(context.hooks.clock().expiry_ms()) else {
            return Ok(());
        };
        let (log, epoch) = (
            self.intervals_from(bounds.offsets.log_start)?,
            bounds.leader_epoch,
        );
        let mut answers = context.retention.holds.answers.lock();
        answers.answer(id, question.number, lowest);
        let Some((log, (queues, policy))) = log.zip(self.keepers()) else {
            return Ok(());
        };
        let kept = answers
            .take(id, epoch, &queues)
            .unwrap_or_default()
            .min(question.until);
        let moment = Moment {
            now_ms,
            since_ms: now_ms,
        };
        if let Some(expired) = plan_with_hold(&log, bounds.offsets, policy, moment, |_| kept).expired
            && context.hooks.may_delete(id, epoch)
        {
            self.trim(epoch, expired.log_start)?;
            context.retention.note_early(expired);
        }
        Ok(())
    }
}
