//! The leader-epoch cache, which records where each leader epoch begins in a log (KIP-101).

use tidelog_types::{BatchInfo, EpochEntry, LeaderEpoch, Offset};

/// The leader epochs of a log with their start offsets, ascending in both fields (P21).
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct EpochCache {
    entries: Vec<EpochEntry>,
}

impl EpochCache {
    /// Creates the cache of a recovered log. Entries below the log start are collapsed into one
    /// that begins there.
    pub fn new(entries: Vec<EpochEntry>, log_start: Offset) -> Self {
        assert!(
            entries.is_sorted_by(|a, b| a.epoch < b.epoch && a.start_offset <= b.start_offset),
            "the leader epochs of a stored log must increase: {entries:?}"
        );
        let mut cache = Self { entries };
        cache.trim(log_start);
        cache
    }

    /// Returns the entries in ascending order.
    pub fn entries(&self) -> &[EpochEntry] {
        &self.entries
    }

    /// Returns the epoch of the last batch, even if all batches have since been trimmed.
    pub fn latest(&self) -> Option<LeaderEpoch> {
        self.entries.last().map(|entry| entry.epoch)
    }

    /// Returns the epoch of the record at `offset`, which must lie within the log.
    pub fn at(&self, offset: Offset) -> Option<LeaderEpoch> {
        let later = self.entries.partition_point(|entry| entry.start_offset <= offset);
        Some(self.entries[later.checked_sub(1)?].epoch)
    }

    /// Records an appended batch. Returns the new entry if the batch starts an epoch.
    pub fn replay(&mut self, batch: &BatchInfo) -> Option<EpochEntry> {
        let latest = self.latest();
        assert!(
            latest <= Some(batch.leader_epoch),
            "P21: leader epoch {} cannot follow {latest:?}",
            batch.leader_epoch
        );
        if latest == Some(batch.leader_epoch) {
            return None;
        }
        let entry = EpochEntry {
            epoch: batch.leader_epoch,
            start_offset: batch.base_offset,
        };
        self.entries.push(entry);
        Some(entry)
    }

    /// Returns the largest epoch in this log that is at most `epoch`, and the offset after that
    /// epoch's last record (R5).
    ///
    /// If all epochs in the log are newer, returns `epoch` itself and the start offset of the log's
    /// first epoch. Kafka does the same. That way, if retention has removed the oldest epochs from
    /// this log, a follower whose log ends exactly where this log begins is not treated as
    /// diverging.
    pub fn end_of(&self, epoch: LeaderEpoch, log_end: Offset) -> (LeaderEpoch, Offset) {
        let later = self.entries.partition_point(|entry| entry.epoch <= epoch);
        let end = self.entries.get(later).map_or(log_end, |next| next.start_offset);
        let found = later.checked_sub(1).map_or(epoch, |at| self.entries[at].epoch);
        (found, end)
    }

    /// Drops the epochs that begin at or after the new log end.
    pub fn truncate(&mut self, to: Offset) {
        self.entries.retain(|entry| entry.start_offset < to);
    }

    /// Advances the log start. The epoch that contains the new log start now begins at that offset,
    /// and older epochs are dropped.
    pub fn trim(&mut self, log_start: Offset) {
        let later = self
            .entries
            .partition_point(|entry| entry.start_offset <= log_start);
        if later > 0 {
            self.entries.drain(..later - 1);
            self.entries[0].start_offset = log_start;
        }
    }

    /// Drops all epochs, for a log reset.
    pub fn clear(&mut self) {
        self.entries.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cache(entries: &[(u32, u64)]) -> EpochCache {
        let entries = entries
            .iter()
            .map(|&(epoch, start)| EpochEntry {
                epoch: LeaderEpoch(epoch),
                start_offset: Offset(start),
            })
            .collect();
        EpochCache::new(entries, Offset::ZERO)
    }

    #[test]
    fn r5_epoch_ends_where_next_begins() {
        let cache = cache(&[(1, 0), (3, 10), (7, 20)]);
        let end_of = |epoch| cache.end_of(LeaderEpoch(epoch), Offset(25));
        assert_eq!(end_of(1), (LeaderEpoch(1), Offset(10)));
        assert_eq!(end_of(3), (LeaderEpoch(3), Offset(20)));
        assert_eq!(end_of(7), (LeaderEpoch(7), Offset(25)));
    }

    #[test]
    fn r5_unknown_epoch_resolves_to_previous_one() {
        let cache = cache(&[(1, 0), (3, 10)]);
        assert_eq!(
            cache.end_of(LeaderEpoch(2), Offset(25)),
            (LeaderEpoch(1), Offset(10))
        );
        assert_eq!(
            cache.end_of(LeaderEpoch(9), Offset(25)),
            (LeaderEpoch(3), Offset(25))
        );
        assert_eq!(
            cache.end_of(LeaderEpoch(0), Offset(25)),
            (LeaderEpoch(0), Offset(0))
        );
    }

    #[test]
    fn p21_only_new_epoch_adds_entry() {
        let mut cache = cache(&[(1, 0)]);
        let mut batch = crate::log::tests::batch(5, 1, 1);
        assert_eq!(cache.replay(&batch), None);
        batch.leader_epoch = LeaderEpoch(4);
        let entry = EpochEntry {
            epoch: LeaderEpoch(4),
            start_offset: Offset(5),
        };
        assert_eq!(cache.replay(&batch), Some(entry));
        assert_eq!(cache.latest(), Some(LeaderEpoch(4)));
    }

    #[test]
    fn truncate_and_trim_keep_remaining_epochs() {
        let mut cache = cache(&[(1, 0), (3, 10), (7, 20)]);
        cache.truncate(Offset(20));
        assert_eq!(cache.latest(), Some(LeaderEpoch(3)));
        cache.trim(Offset(15));
        let left = EpochEntry {
            epoch: LeaderEpoch(3),
            start_offset: Offset(15),
        };
        assert_eq!(cache.entries(), &[left]);
    }
}
