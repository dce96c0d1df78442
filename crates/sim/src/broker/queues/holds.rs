//! Retention that waits: a leader's questions to the queue that holds its topic.

use tidelog_archive::tier::Change;
use tidelog_share::holds::holders;
use tidelog_share::{Reply, Request};
use tidelog_types::{BrokerId, LeaderEpoch, Offset, Refusal, TopicIdPartition};

use super::calls::Purpose;
use crate::broker::Process;
use crate::context::Context;
use crate::message::{QueueAnswer, QueueCall};

impl Process {
    /// Returns the offset from which retention by age must keep a log. Without an answer it keeps
    /// everything, and asks for the next check.
    pub(in crate::broker) fn held_from(
        &mut self,
        partition: TopicIdPartition,
        leader_epoch: LeaderEpoch,
        until: Offset,
        context: &mut Context,
    ) -> Offset {
        let queues = holders(&self.applied.image, partition.topic_id);
        let queue = match queues[..] {
            [] => return Offset::MAX,
            [queue] => queue,
            _ => unreachable!("a topic has one queue"),
        };
        if let Some(lowest) = self.queues.holds.take(partition, leader_epoch, &queues) {
            context.history.stats.holds += 1;
            return lowest;
        }
        let state = context.config.queues().queue(queue).state_partition();
        if let Some((coordinator, _)) = self.leader_of(state) {
            let number = self.queues.holds.ask(partition, leader_epoch, queues);
            let call = QueueCall::Decide(queue, Request::Hold(partition, until));
            let purpose = Purpose::Hold(partition, (number, until));
            self.queues
                .call((self.address, coordinator), call, purpose, context);
        }
        Offset::ZERO
    }

    pub(super) fn hold_answered(
        &mut self,
        partition: TopicIdPartition,
        (number, until): (u64, Offset),
        answer: Result<QueueAnswer, Refusal>,
    ) {
        let lowest = answer.ok().map(|answer| match answer {
            QueueAnswer::Reply(Reply::Hold(lowest)) => lowest,
            other => unreachable!("a hold is answered with {other:?}"),
        });
        self.queues.holds.answer(partition, number, lowest);
        if lowest.is_some()
            && self
                .tiers(partition)
                .is_some_and(|tiers| until <= tiers.local_start)
        {
            self.note_change(partition, Change::State);
        }
    }

    /// Returns a partition's leader according to this broker's metadata.
    pub(super) fn leader_of(&self, partition: TopicIdPartition) -> Option<(BrokerId, LeaderEpoch)> {
        let known = self.applied.image.partition(partition)?;
        Some((known.leader?, known.leader_epoch))
    }
}
