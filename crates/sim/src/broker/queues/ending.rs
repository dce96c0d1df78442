//! Ends the deleted queues that have sent their dead letters (W18).

use std::time::Duration;

use tidelog_cluster::queue::{EndStep, QueueImage};
use tidelog_cluster::{Command, MetadataIndex};
use tidelog_share::scan::{Scan, ScanStart};
use tidelog_share::{Place, Reply, Request};
use tidelog_types::{PartitionIndex, TopicIdPartition};

use super::calls::Purpose;
use crate::broker::Process;
use crate::context::Context;
use crate::message::{QueueAnswer, QueueCall};

impl Process {
    /// Now and then asks for the log ends of the deleted queues that this broker coordinates.
    pub(super) fn look_at_endings(&mut self, context: &mut Context) {
        if context.config.amqp.is_none() || context.now < self.queues.look_at {
            return;
        }
        self.queues.look_at = context.now + context.random.millis(20, 600);
        let coordinator = self.leader_of(context.config.queues().work.state_partition());
        if coordinator.is_some_and(|(broker, _)| broker == self.broker) {
            for queue in self.applied.image.queues.clone().values() {
                self.ask_for_end(queue, context);
            }
        }
    }

    fn ask_for_end(&mut self, queue: &QueueImage, context: &mut Context) -> Option<u64> {
        let since = queue.extras.ending?.since;
        let partition = TopicIdPartition {
            topic_id: queue.topics.first()?.id,
            partition: PartitionIndex(0),
        };
        let (leader, leader_epoch) = self.leader_of(partition)?;
        let scan = Scan {
            partition,
            leader,
            leader_epoch,
            metadata_index: self.applied.image.index,
            start: ScanStart::Latest,
            max_records: 1,
            max_runs: 1,
            delay: Duration::ZERO,
            time_to_live: None,
            filter: std::sync::Arc::default(),
            until: None,
            ranking: queue.settings.ranking.clone(),
            spared: None,
            weighs: false,
            is_lazy: false,
            is_eager: false,
        };
        let purpose = Purpose::End(
            Place {
                queue: queue.id,
                partition,
            },
            since,
        );
        Some(
            self.queues
                .call((self.address, leader), QueueCall::Scan(scan), purpose, context),
        )
    }

    /// Closes a queue at its log's end, and finishes it if it then owes nothing.
    pub(super) fn advance_ending(
        &mut self,
        place: Place,
        since: MetadataIndex,
        answer: Option<QueueAnswer>,
        context: &mut Context,
    ) {
        match answer {
            Some(QueueAnswer::Scan(found)) => {
                let close =
                    QueueCall::Decide(place.queue, Request::Close(vec![(place.partition, found.from)]));
                self.queues.call(
                    (self.address, self.broker),
                    close,
                    Purpose::End(place, since),
                    context,
                );
            }
            Some(QueueAnswer::Reply(Reply::Queue(report)))
                if report.partitions.iter().all(|own| own.counts.dead == 0) =>
            {
                self.propose_as_operator(
                    Command::EndQueues(vec![(place.queue, EndStep::Finish(since))]),
                    context,
                );
            }
            _ => {}
        }
    }
}
