//! The committed log of a partition: all batches that any replica's high watermark has covered.

use std::sync::Arc;

use tidelog_types::{BatchKind, Offset, TransactionOutcome};

use crate::event::Entry;

/// All batches that were ever below some replica's high watermark, oldest first. Batches are kept
/// even after retention has deleted them, because their offsets must still never be read with a
/// different value.
#[derive(Debug, Clone, Default)]
pub(crate) struct CommittedLog {
    entries: Vec<Arc<Entry>>,
}

impl CommittedLog {
    /// The offset after the last committed record.
    pub(crate) fn end(&self) -> Offset {
        self.entries.last().map_or(Offset::ZERO, |last| last.end_offset())
    }

    /// Returns the committed batches, starting with the one that contains `offset`.
    pub(crate) fn entries_from(&self, offset: Offset) -> &[Arc<Entry>] {
        let first = self.entries.partition_point(|entry| entry.end_offset() <= offset);
        &self.entries[first..]
    }

    /// True if this batch is committed, ignoring records that compaction removed.
    pub(crate) fn has(&self, entry: &Entry) -> bool {
        self.entries_from(entry.base_offset)
            .first()
            .is_some_and(|committed| committed.agrees_with(entry))
    }

    /// Returns the outcome of the batch at an offset, or `None` while its transaction is open. A
    /// plain batch counts as committed.
    pub(crate) fn outcome_at(&self, offset: Offset) -> Option<TransactionOutcome> {
        self.outcome_below(offset, Offset::MAX)
    }

    /// Like [`Self::outcome_at`], for the log up to `end`.
    pub(crate) fn outcome_below(&self, offset: Offset, end: Offset) -> Option<TransactionOutcome> {
        let (entry, later) = self.entries_from(offset).split_first()?;
        let Some(stamp) = entry.producer.filter(|_| entry.kind == BatchKind::Transactional) else {
            return Some(TransactionOutcome::Commit);
        };
        later
            .iter()
            .take_while(|later| later.base_offset < end)
            .find_map(|later| match later.kind {
                BatchKind::Marker(marker) if marker.producer.id == stamp.id => Some(marker.outcome),
                _ => None,
            })
    }

    pub(super) fn push(&mut self, entry: &Arc<Entry>) {
        self.entries.push(Arc::clone(entry));
    }

    /// Describes how a replica's batch differs from the committed log. Returns `None` if it
    /// matches, or if nothing is committed at its offsets.
    pub(super) fn difference(&self, entry: &Arc<Entry>, log_start: Offset) -> Option<String> {
        let over = self.entries_from(entry.base_offset);
        let first = over.first()?;
        if Arc::ptr_eq(first, entry) || **first == **entry {
            return None;
        }
        over.iter()
            .take_while(|committed| committed.base_offset < entry.end_offset())
            .find_map(|committed| unlike(entry, committed, log_start))
    }
}

/// Compares the overlap of two batches offset by offset, because a log may start in the middle of a
/// batch.
fn unlike(entry: &Entry, committed: &Entry, log_start: Offset) -> Option<String> {
    let from = entry.base_offset.max(committed.base_offset).max(log_start);
    let until = entry.end_offset().min(committed.end_offset());
    if from >= until {
        return None;
    }
    let value = |entry: &Entry, offset: u64| entry.values[(offset - entry.base_offset.0) as usize];
    for offset in from.0..until.0 {
        let (here, there) = (value(entry, offset), value(committed, offset));
        if !here.agrees_with(there) {
            return Some(format!(
                "offset {offset} holds value {} and the committed log {}",
                here.0, there.0
            ));
        }
    }
    let stamps_differ = entry.base_offset == committed.base_offset
        && entry.producer != committed.producer
        && !entry.is_emptied()
        && !committed.is_emptied();
    if entry.leader_epoch != committed.leader_epoch {
        Some(format!(
            "the batch at offset {from} is of epoch {} and in the committed log of epoch {}",
            entry.leader_epoch, committed.leader_epoch
        ))
    } else if stamps_differ {
        Some(format!(
            "the batch at offset {from} has another producer than in the committed log"
        ))
    } else {
        None
    }
}
