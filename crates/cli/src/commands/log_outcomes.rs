//! Finds the batches of a stored log that no commit covers.

use std::collections::HashMap;
use std::ops::Range;

use tidelog_types::{BatchInfo, BatchKind, Offset, ProducerId, TransactionOutcome};

/// The offsets that each producer's aborted and open transactions span, in order.
#[derive(Debug, Default)]
pub(super) struct UncommittedSpans(HashMap<ProducerId, Vec<Range<Offset>>>);

impl UncommittedSpans {
    /// Takes the next batch of the log.
    pub(super) fn note(&mut self, batch: &BatchInfo) {
        let Some(producer) = batch.producer_id().filter(|_| batch.kind != BatchKind::Plain) else {
            return;
        };
        let spans = self.0.entry(producer).or_default();
        let open = spans.pop_if(|span| span.end == Offset::MAX);
        match batch.kind {
            BatchKind::Marker(marker) if marker.outcome == TransactionOutcome::Commit => {}
            BatchKind::Marker(_) => spans.extend(open.map(|span| span.start..batch.base_offset)),
            _ => spans.push(open.unwrap_or(batch.base_offset..Offset::MAX)),
        }
    }

    /// True if the batch is part of an aborted or open transaction.
    pub(super) fn contains(&self, batch: &BatchInfo) -> bool {
        let spans = batch.producer_id().and_then(|producer| self.0.get(&producer));
        let spans = spans.map_or(&[][..], Vec::as_slice);
        let next = spans.get(spans.partition_point(|span| span.end <= batch.base_offset));
        batch.kind == BatchKind::Transactional && next.is_some_and(|span| span.start <= batch.base_offset)
    }
}
