//! Handles batches from which compaction has removed all records. Each such batch keeps its header,
//! so that the log has no offset gaps, and adjacent emptied batches are merged into one.
//!
//! Replicas compact independently, so a follower's log may end in the middle of a batch that the
//! leader has merged. The follower is then [sent only the remainder](rest) of that batch.

use tidelog_types::mutant::{self, Mutant};
use tidelog_types::{BatchInfo, BatchKind, Offset};

use crate::producers::NeededStamps;

/// Maximum last offset delta of one header. The field has 31 bits.
const MAX_OFFSET_DELTA: u64 = i32::MAX as u64;

/// A header-only batch that replaces one or more emptied batches.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MergedHeader {
    /// The new header. Its size field still holds the size of the first replaced batch, until the
    /// header is written.
    pub header: BatchInfo,
    /// The stored headers of the replaced batches.
    pub replaced: Vec<BatchInfo>,
}

/// Finds runs of adjacent emptied batches in a range of a log.
#[derive(Debug)]
pub struct RunMerger<'a> {
    log_start: Offset,
    needed: &'a NeededStamps,
    run: Vec<BatchInfo>,
    /// True if a batch in the current run had records before this pass.
    is_new: bool,
}

impl<'a> RunMerger<'a> {
    /// Creates a merger with an empty run. Two kinds of batch are never merged: those in `needed`,
    /// and a batch that begins before the log start.
    pub fn new(log_start: Offset, needed: &'a NeededStamps) -> Self {
        Self {
            log_start,
            needed,
            run: Vec::new(),
            is_new: false,
        }
    }

    /// Adds the next batch, which has no records left. `had_records` is true if this pass emptied
    /// it. If the batch cannot extend the current run, ends that run and returns its merged header,
    /// if one must be written.
    pub fn emptied(&mut self, batch: &BatchInfo, had_records: bool) -> Option<MergedHeader> {
        let before = if self.can_extend(batch) { None } else { self.end() };
        self.run.push(*batch);
        self.is_new |= had_records;
        before
    }

    /// Ends the current run, because the next batch has records or there is no next batch. Returns
    /// the run's merged header, or `None` if nothing needs to be rewritten.
    pub fn end(&mut self) -> Option<MergedHeader> {
        let replaced = std::mem::take(&mut self.run);
        let is_new = std::mem::take(&mut self.is_new);
        let (first, last) = (*replaced.first()?, replaced.last()?);
        if !is_new && replaced.len() == 1 {
            return None;
        }
        let header = BatchInfo {
            last_offset: last.last_offset,
            max_timestamp_ms: replaced.iter().map(|old| old.max_timestamp_ms).max()?,
            producer: first.producer.filter(|_| replaced.len() == 1),
            kind: BatchKind::Plain,
            ..first
        };
        Some(MergedHeader { header, replaced })
    }

    /// True if `next` can extend the run. A run must not cross a leader epoch boundary, because a
    /// follower may truncate there. Merging also drops the producer ids and sequence numbers, so a
    /// run must not include batches that a follower needs to rebuild producer state.
    fn can_extend(&self, next: &BatchInfo) -> bool {
        let (Some(first), Some(last)) = (self.run.first(), self.run.last()) else {
            return false;
        };
        let is_needed = self.needed.has(last) || self.needed.has(next);
        let is_readable = first.base_offset >= self.log_start;
        let is_of_epoch = first.leader_epoch == next.leader_epoch;
        is_readable
            && (is_of_epoch || mutant::is_on(Mutant::MergeAcrossEpochs))
            && (!is_needed || mutant::is_on(Mutant::MergeNeededStamps))
            && next.last_offset.distance_from(first.base_offset) <= MAX_OFFSET_DELTA
    }
}

/// If a follower's log ends at `from`, in the middle of an emptied batch, returns the part of the
/// batch from that offset on. Returns `None` if the batch can be sent unchanged.
pub fn rest(emptied: &BatchInfo, from: Offset) -> Option<BatchInfo> {
    let is_cut = emptied.base_offset < from && emptied.producer.is_none();
    (is_cut && !mutant::is_on(Mutant::SendWholeRuns)).then_some(BatchInfo {
        base_offset: from,
        ..*emptied
    })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tidelog_types::{ProducerEpoch, ProducerId, ProducerStamp, Sequence};

    use super::*;
    use crate::ProducerTable;
    use crate::log::tests::batch;

    fn stamped(base: u64, sequence: u64) -> BatchInfo {
        let stamp = ProducerStamp {
            id: ProducerId(7),
            epoch: ProducerEpoch(0),
            base_sequence: Sequence::ZERO.advanced_by(sequence),
        };
        BatchInfo {
            producer: Some(stamp),
            ..batch(base, 2, 1)
        }
    }

    /// Returns the offset range of each header that is written if all these batches lose their
    /// records.
    fn headers(batches: &[BatchInfo], needed: &NeededStamps) -> Vec<(u64, u64)> {
        let mut merger = RunMerger::new(Offset(2), needed);
        let mut found: Vec<_> = batches
            .iter()
            .filter_map(|batch| merger.emptied(batch, true))
            .collect();
        found.extend(merger.end());
        assert_eq!(
            found.iter().flat_map(|one| &one.replaced).collect::<Vec<_>>(),
            batches.iter().collect::<Vec<_>>(),
            "each once"
        );
        let bounds = |one: &MergedHeader| (one.header.base_offset.0, one.header.last_offset.0);
        found.iter().map(bounds).collect()
    }

    #[test]
    fn same_epoch_neighbours_merge_with_largest_timestamp() {
        let none = NeededStamps::default();
        let late = BatchInfo {
            max_timestamp_ms: 9,
            ..batch(5, 5, 1)
        };
        let batches = [
            batch(0, 3, 1),
            batch(3, 2, 1),
            late,
            batch(10, 1, 1),
            batch(11, 1, 2),
        ];
        assert_eq!(headers(&batches, &none), [(0, 2), (3, 10), (11, 11)]);
        let mut merger = RunMerger::new(Offset::ZERO, &none);
        assert!(
            batches[..4]
                .iter()
                .all(|batch| merger.emptied(batch, false).is_none())
        );
        assert_eq!(merger.end().unwrap().header.max_timestamp_ms, 9);
    }

    #[test]
    fn lone_header_is_not_rewritten() {
        let none = NeededStamps::default();
        let mut merger = RunMerger::new(Offset::ZERO, &none);
        assert_eq!(merger.end(), None);
        assert_eq!(merger.emptied(&batch(0, 5, 1), false), None);
        assert_eq!(merger.end(), None);
        assert_eq!(merger.emptied(&batch(0, 5, 1), true), None);
        assert_eq!(merger.end().unwrap().replaced, [batch(0, 5, 1)]);
    }

    #[test]
    fn header_is_limited_by_max_offset_delta() {
        let max = 1 << 31;
        let batches = [batch(2, max - 1, 1), batch(max + 1, 1, 1), batch(max + 2, 1, 1)];
        let headers = headers(&batches, &NeededStamps::default());
        assert_eq!(headers, [(2, max + 1), (max + 2, max + 2)]);
    }

    #[test]
    fn stamps_needed_for_replay_are_kept() {
        let batches: Vec<_> = (1..9).map(|n| stamped(2 * n, 2 * n)).collect();
        let mut table = ProducerTable::default();
        for batch in &batches {
            table.replay(batch, Duration::ZERO);
        }
        // The last five batches below offset 16 start at offset 6.
        let needed = table.needed_stamps(Offset(16));
        let headers = headers(&batches[..7], &needed);
        assert_eq!(headers, [(2, 5), (6, 7), (8, 9), (10, 11), (12, 13), (14, 15)]);
    }

    #[test]
    fn follower_gets_remainder_of_merged_batch() {
        let run = batch(10, 10, 3);
        assert_eq!(rest(&run, Offset(10)), None);
        assert_eq!(rest(&run, Offset(15)), Some(batch(15, 5, 3)));
        assert_eq!(rest(&stamped(10, 0), Offset(11)), None, "that would be damage");
    }
}
