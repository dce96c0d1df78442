//! Starts audits, and drops the records that they found missing (W12).

use tidelog_types::TopicIdPartition;

use super::decision::{Builder, PartitionNote};
use crate::audit::Audit;
use crate::command::{AuditResult, Effect};
use crate::ids::Span;

impl Builder<'_> {
    pub(super) fn start_audit(&mut self, id: TopicIdPartition) {
        let Some(partition) = self.partition(id) else {
            return;
        };
        let is_full = partition.list.entries().len() >= self.context.at.ahead.max_entries();
        // Without compaction, the log start shows all that is missing.
        let chosen = partition
            .is_compacted
            .then(|| partition.audit.choose(&partition.list, is_full));
        let (offsets, next) = chosen.unwrap_or_default();
        let (place, job) = (self.place(id), self.context.next_job);
        self.effect(Effect::Audit { place, job, offsets });
        let running = Audit {
            running: Some(job),
            ended: None,
            next,
        };
        self.note_partition(id, PartitionNote::Audit(running));
    }

    pub(super) fn end_audit(&mut self, id: TopicIdPartition, job: u64, result: Option<&AuditResult>) {
        let Some(partition) = self.partition(id).filter(|own| own.audit.running == Some(job)) else {
            return;
        };
        let (now, mut missing) = (self.context.at.now.monotonic, 0);
        if let Some(result) = result.filter(|_| partition.is_usable()) {
            let oldest = partition.list.entries().values().next();
            if oldest.is_some_and(|entry| entry.first < result.log_start) {
                self.trimmed(id, result.log_start);
            }
            for span in result.missing.iter().copied().map(Span::of) {
                if let Some((_, state)) = partition
                    .list
                    .within(span)
                    .find(|(_, state)| !state.is_acquired(now))
                {
                    self.finish(id, span, state, self.missing(id));
                    missing += 1;
                }
            }
        }
        // Compaction seldom takes only a few, so a find is followed by the next audit at once.
        let ended = Audit {
            running: None,
            ended: (missing == 0).then_some(now),
            ..partition.audit
        };
        self.note_partition(id, PartitionNote::Audit(ended));
    }
}
