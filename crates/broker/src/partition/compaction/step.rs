//! One step of a compaction pass: compacts a few adjacent batches.

use bytes::Bytes;
use tidelog_log::{BatchToAppend, Replacement};
use tidelog_record::{Batch, DEFAULT_OPENED_BYTES, OpenError, RecordView, RetainOutcome};
use tidelog_replica::AbortedBatches;
use tidelog_replica::compaction::emptied::{MergedHeader, RunMerger};
use tidelog_replica::compaction::{BatchAction, OffsetMap, RetainedStats};
use tidelog_replica::producers::NeededStamps;
use tidelog_types::{BatchInfo, BatchKind, Offset};

use crate::partition::key_hasher::KeyHasher;

/// Approximate size of a record without its key and value, in bytes.
const RECORD_BYTES: usize = 8;

/// The inputs that decide which records a pass keeps.
pub(super) struct RetainFilter {
    pub(super) log_start: Offset,
    pub(super) newest: OffsetMap,
    pub(super) needed: NeededStamps,
    pub(super) hasher: KeyHasher,
}

impl RetainFilter {
    /// Filters a batch, and counts the retained records in `all`.
    fn of(&self, batch: &Batch, all: &mut RetainedStats) -> Result<RetainOutcome, OpenError> {
        let stays = |record: &RecordView<'_>| {
            let seen = self.hasher.record(record);
            let stays = self.newest.keeps(seen);
            if stays {
                all.note(
                    &self.newest,
                    seen,
                    RECORD_BYTES + record.key.map_or(0, <[u8]>::len),
                );
            }
            stays
        };
        batch.retain(DEFAULT_OPENED_BYTES, stays)
    }
}

/// Result of one compaction step.
#[derive(Default)]
pub(super) struct Step {
    /// Replacements for the batches that lose records or are merged.
    pub(super) batches: Vec<Replacement>,
    /// Total size of the batches as read, in bytes.
    pub(super) read_bytes: usize,
    /// Statistics of the retained data.
    pub(super) left: RetainedStats,
}

impl Step {
    pub(super) fn of(batches: Vec<Bytes>, keeps: &RetainFilter, aborted: &AbortedBatches) -> Self {
        let mut step = Self::default();
        let mut neighbours = RunMerger::new(keeps.log_start, &keeps.needed);
        for bytes in batches {
            let size_bytes = bytes.len();
            step.read_bytes += size_bytes;
            step.left.size_bytes += size_bytes as u64;
            if step.take(bytes, (keeps, aborted), &mut neighbours).is_err() {
                // A batch that cannot be decoded is kept unchanged.
                step.left.unread_bytes += size_bytes as u64;
                step.empty(neighbours.end());
            }
        }
        step.empty(neighbours.end());
        step
    }

    fn take(
        &mut self,
        bytes: Bytes,
        (keeps, aborted): (&RetainFilter, &AbortedBatches),
        neighbours: &mut RunMerger<'_>,
    ) -> Result<(), OpenError> {
        let batch = Batch::framed(bytes)?;
        let info = batch.info();
        let retained = match keeps.newest.action_for(&info, aborted, &keeps.needed) {
            BatchAction::Filter => keeps.of(&batch, &mut self.left)?,
            BatchAction::Empty => RetainOutcome::None,
            BatchAction::Keep => RetainOutcome::All,
            BatchAction::Defer => {
                self.left.note_marker(&info);
                RetainOutcome::All
            }
        };
        let had_records = batch.header().record_count > 0;
        if !had_records || retained == RetainOutcome::None {
            self.empty(neighbours.emptied(&info, had_records));
            return Ok(());
        }
        self.empty(neighbours.end());
        let left = match (retained, info.kind) {
            (RetainOutcome::Some(left), BatchKind::Transactional) => left.without_transaction(),
            (RetainOutcome::Some(left), _) => left,
            (_, BatchKind::Transactional) => batch.without_transaction(),
            _ => return Ok(()),
        };
        self.replace(left, vec![info]);
        Ok(())
    }

    fn empty(&mut self, emptied: Option<MergedHeader>) {
        if let Some(MergedHeader { header, replaced }) = emptied {
            let header =
                Batch::header_only(header.into()).expect("the offsets come from the log, so they are valid");
            self.replace(header, replaced);
        }
    }

    fn replace(&mut self, left: Batch, replaced: Vec<BatchInfo>) {
        let batch = BatchToAppend {
            info: left.info(),
            bytes: left.into_bytes(),
        };
        let new = Replacement { batch, replaced };
        self.left.size_bytes = self.left.size_bytes.saturating_sub(removed_bytes(&new));
        self.batches.push(new);
    }

    pub(super) fn rewritten_bytes(&self) -> usize {
        let batches = self.batches.iter().map(|new| new.batch.bytes.len());
        batches.sum()
    }
}

/// Returns the number of bytes that a replacement saves.
pub(super) fn removed_bytes(new: &Replacement) -> u64 {
    let before = new
        .replaced
        .iter()
        .map(|old| u64::from(old.size_bytes))
        .sum::<u64>();
    before.saturating_sub(new.batch.info.size_bytes.into())
}
