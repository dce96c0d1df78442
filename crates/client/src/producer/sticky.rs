//! The sticky partition, which receives all of a topic's keyless records until its current batch is
//! closed (KIP-480).
//!
//! Each change of the sticky partition starts a new *turn*. Comparing turns gives a coarse order of
//! enqueue times. The producer uses it to keep records in order: stalled keyless records may move
//! only to a partition that holds no newer record.

use std::sync::atomic::{AtomicU64, Ordering};

use tidelog_types::PartitionIndex;
use tidelog_types::limits::MAX_PARTITIONS_PER_TOPIC;

/// Number of low bits of a `Turn` that hold the partition index. The remaining bits count the
/// changes of the sticky partition.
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

/// A topic's current sticky partition, stored atomically as a `Turn`.
#[derive(Debug)]
pub(crate) struct Sticky(AtomicU64);

impl Sticky {
    pub(crate) fn new(partition: PartitionIndex) -> Self {
        Self(AtomicU64::new(Turn::default().next(partition).0))
    }

    pub(crate) fn turn(&self) -> Turn {
        Turn(self.0.load(Ordering::Relaxed))
    }

    /// Makes `to` the sticky partition if the current turn is still `from`. Otherwise another
    /// caller has already changed the partition, and that choice is kept.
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
        // A change based on an outdated turn has no effect.
        sticky.change(first, PartitionIndex(5));
        assert_eq!(sticky.turn(), second);
    }
}
