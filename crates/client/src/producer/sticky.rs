//! The sticky partition, which receives a topic's keyless records until its batch is closed
//! (KIP-480).
//!
//! Each change of the sticky partition starts a *turn*. Turns order records coarsely by enqueue
//! time: stalled keyless records may move only to a partition that has received no record since.

use std::sync::atomic::{AtomicU64, Ordering};

use tidelog_types::PartitionIndex;
use tidelog_types::limits::MAX_PARTITIONS_PER_TOPIC;

/// The bits of a turn that hold the partition. The others count turns.
const PARTITION_BITS: u32 = 16;
const _: () = assert!(MAX_PARTITIONS_PER_TOPIC <= 1 << PARTITION_BITS);

/// The sticky partition, combined with a count of its changes. Later turns compare as larger.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub(crate) struct Turn(u64);

impl Turn {
    pub(crate) fn partition(self) -> PartitionIndex {
        PartitionIndex((self.0 % (1 << PARTITION_BITS)) as u32)
    }

    fn next(self, partition: PartitionIndex) -> Self {
        Self((((self.0 >> PARTITION_BITS) + 1) << PARTITION_BITS) | u64::from(partition.0))
    }
}

/// The current turn of one topic.
#[derive(Debug)]
pub(crate) struct Sticky(AtomicU64);

impl Sticky {
    pub(crate) fn new(partition: PartitionIndex) -> Self {
        Self(AtomicU64::new(Turn::default().next(partition).0))
    }

    pub(crate) fn turn(&self) -> Turn {
        Turn(self.0.load(Ordering::Relaxed))
    }

    /// Starts the turn after `from`. If another caller has already done so, its choice stays.
    pub(crate) fn change(&self, from: Turn, to: PartitionIndex) {
        let _ = self
            .0
            .compare_exchange(from.0, from.next(to).0, Ordering::Relaxed, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn later_turn_is_larger_for_any_partition() {
        let sticky = Sticky::new(PartitionIndex(9_999));
        let first = sticky.turn();
        sticky.change(first, PartitionIndex(0));
        let second = sticky.turn();
        assert!(Turn::default() < first && first < second);
        assert_eq!([first, second].map(|turn| turn.partition().0), [9_999, 0]);
        // A caller that lost the race changes nothing.
        sticky.change(first, PartitionIndex(5));
        assert_eq!(sticky.turn(), second);
    }
}
