//! Decides which batches of another replica may replace damaged ones (R18).
//!
//! A damaged batch leaves a *hole* in a log. Only the hole is filled, and nothing else is removed,
//! so replicas with different damage can repair each other.
//!
//! 1. The hole must be committed, and the log must not have been cut since the hole was found.
//! 2. A batch must have the leader epoch that this log has at its offset. It then holds the same
//!    records (P20), apart from those that compaction removed.
//! 3. The other replica may have compacted less, so compaction starts over after a repair. It may
//!    have compacted more, so its emptied batches are cut to the hole.

use std::ops::Range;

use tidelog_types::{BatchInfo, Offset};

use crate::compaction::CleanableRange;
use crate::log::ReplicaLog;

/// A batch that another replica has read for a hole.
#[derive(Debug, Clone, Copy)]
pub struct Offer {
    pub info: BatchInfo,
    /// True if compaction has removed all its records.
    pub is_emptied: bool,
}

/// Returns the headers with which the first of `offers` fill the start of `hole`. `before` is the
/// log's cleanable range from before the hole was found.
pub fn fitting(
    log: &ReplicaLog,
    before: &CleanableRange,
    hole: &Range<Offset>,
    offers: impl IntoIterator<Item = Offer>,
) -> Vec<BatchInfo> {
    let now = log.cleanable_range();
    // A higher horizon may have removed a tombstone whose key the offers still have.
    if (now.cuts, now.delete_horizon) != (before.cuts, before.delete_horizon) {
        return Vec::new();
    }
    let (mut next, until) = (hole.start.max(now.log_start), hole.end.min(now.until));
    let mut taken = Vec::new();
    for Offer { mut info, is_emptied } in offers {
        let continues = info.base_offset == next || (taken.is_empty() && info.base_offset < next);
        if next >= until || !continues || info.end_offset() <= next {
            break;
        }
        if is_emptied && info.producer.is_none() {
            info.base_offset = info.base_offset.max(hole.start);
            info.last_offset = info.last_offset.min(Offset(hole.end.0 - 1));
        }
        let epochs = log.epochs();
        let is_of_epoch = |offset| epochs.at(offset) == Some(info.leader_epoch);
        if info.end_offset() > until || !is_of_epoch(next) || !is_of_epoch(info.last_offset) {
            break;
        }
        next = info.end_offset();
        taken.push(info);
    }
    taken
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tidelog_types::{EpochEntry, LeaderEpoch, PartitionLog};

    use super::*;
    use crate::log::tests::batch;

    /// Offsets 3 to 39, of which 30 on are uncommitted. Epoch 2 begins at 20.
    fn log() -> ReplicaLog {
        let epochs = [(1, 0), (2, 20)].map(|(epoch, start)| EpochEntry {
            epoch: LeaderEpoch(epoch),
            start_offset: Offset(start),
        });
        let stored = PartitionLog {
            log_start: Offset(3),
            high_watermark: Offset(30),
            log_end: Offset(40),
            epochs: epochs.to_vec(),
            ..PartitionLog::default()
        };
        ReplicaLog::recovered(stored, Duration::ZERO)
    }

    /// Each offer is its base, count, epoch and whether it is emptied.
    fn taken(log: &ReplicaLog, hole: Range<u64>, offers: &[(u64, u64, u32, bool)]) -> Vec<(u64, u64)> {
        let offers = offers.iter().map(|&(base, count, epoch, is_emptied)| Offer {
            info: batch(base, count, epoch),
            is_emptied,
        });
        let before = self::log().cleanable_range();
        let infos = fitting(log, &before, &(Offset(hole.start)..Offset(hole.end)), offers);
        let bounds = |info: &BatchInfo| (info.base_offset.0, info.end_offset().0);
        infos.iter().map(bounds).collect()
    }

    #[test]
    fn r18_only_the_hole_is_filled() {
        let offers = [(10, 2, 1, false), (12, 3, 1, false), (15, 5, 1, false)];
        assert_eq!(taken(&log(), 10..15, &offers), [(10, 12), (12, 15)]);
        assert_eq!(taken(&log(), 10..14, &offers), [(10, 12)]);
        assert_eq!(taken(&log(), 8..15, &offers), []);
        assert_eq!(taken(&log(), 10..20, &[offers[0], offers[2]]), [(10, 12)]);
        assert_eq!(taken(&log(), 0..5, &[(0, 5, 1, false)]), [(0, 5)]);
        assert_eq!(taken(&log(), 10..15, &[(5, 15, 1, true)]), [(10, 15)]);
    }

    #[test]
    fn r18_batch_of_another_history_is_refused() {
        assert_eq!(taken(&log(), 20..25, &[(20, 5, 2, false)]), [(20, 25)]);
        assert_eq!(taken(&log(), 20..25, &[(20, 5, 1, false)]), []);
        assert_eq!(taken(&log(), 15..25, &[(15, 10, 1, true)]), []);
        assert_eq!(taken(&log(), 30..35, &[(30, 5, 2, false)]), []);
        let mut changed = log();
        changed.lose_compaction();
        assert_eq!(taken(&changed, 20..25, &[(20, 5, 2, false)]), []);
    }
}
