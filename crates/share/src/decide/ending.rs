//! Empties a deleted queue of all but the dead letters that it owes (W18).

use tidelog_cluster::queue::QueueSettings;
use tidelog_types::{Offset, Refusal, TopicIdPartition};

use super::decision::{Builder, Exit, PartitionNote};
use crate::drops::DropReason;
use crate::ids::Span;
use crate::limits::STEP_ENTRIES;
use crate::partition::{Partition, Source, scans_all};
use crate::record::{Duty, State};
use crate::refusals;

impl Builder<'_> {
    /// Stops taking records. Is refused until those below `ends` have died that are due to.
    pub(super) fn close(
        &mut self,
        settings: &QueueSettings,
        ends: &[(TopicIdPartition, Offset)],
    ) -> Result<(), Refusal> {
        let queue = self.context.queue;
        if !queue.is_ending() {
            return Err(refusals::unknown_queue());
        }
        if queue.surplus().is_some() {
            return Err(refusals::unsettled());
        }
        for (&id, partition) in &queue.partitions {
            if partition.is_closed || !matches!(partition.source, Source::Present { .. }) {
                continue;
            }
            let end = ends
                .binary_search_by_key(&id, |(own, _)| *own)
                .ok()
                .map(|at| ends[at].1);
            let known = partition.bounds.zip(end);
            let settled =
                known.filter(|(bounds, end)| self.is_settled(settings, partition, bounds.end >= *end));
            let (bounds, end) = settled.ok_or_else(refusals::unsettled)?;
            self.pass_over(id, bounds, end, DropReason::QueueDeleted);
            self.note_partition(id, PartitionNote::Close);
        }
        Ok(())
    }

    /// As in RabbitMQ, the records behind a long run of live ones count as alive.
    fn is_settled(&self, settings: &QueueSettings, partition: &Partition, is_scanned: bool) -> bool {
        let (at, index) = (self.context.at, partition.list.index());
        let may_make_room = index.counts.dead > 0 && (index.counts.available == 0 || scans_all(settings));
        let is_dying = partition.expired(at.now.wall_ms).next().is_some() || !index.spent.is_empty();
        let scans_on = may_make_room || at.ahead.wants_records(partition, settings);
        (is_scanned || !scans_on)
            && !is_dying
            && partition.stale_from().is_none()
            && !partition.has_void_entries()
    }

    /// Drops some of the records that are not dead, and some kept letters. No user has chosen an
    /// expiry, so such a queue sends those letters until they arrive.
    pub(super) fn clear(&mut self, id: TopicIdPartition) {
        let queue = self.context.queue;
        let all = queue.partitions[&id].list.within(Span::ALL);
        let open = all.filter(|(_, state)| state.dead.is_none() || state.duty == Duty::Keep);
        for (span, state) in open.take(STEP_ENTRIES) {
            if state.dead.is_some() && queue.may_have_expired() {
                let duty = Duty::Deliver;
                self.list(id).set(
                    span,
                    Some(State {
                        duty,
                        ..state.clone()
                    }),
                );
                self.note_partition(id, PartitionNote::Died(span));
            } else {
                self.finish(id, span, state, Exit::Drop(DropReason::QueueDeleted));
            }
        }
    }
}
