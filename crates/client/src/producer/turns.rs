//! Lets the batches of a flood with keys grow.
//!
//! Keys scatter records over all partitions. If each sent what it has at once, the buffer would be
//! in flight in tiny batches. So while a stream is *crowded*, partitions without a full batch take
//! turns as acknowledgements make room. No timer is involved, and a light load never waits.

use std::collections::{HashSet, VecDeque};
use std::ops::{AddAssign, SubAssign};

/// A stream is crowded once it has both this many batches and this many bytes in flight.
const CROWD: Volume = Volume {
    batches: 32,
    bytes: 1024 * 1024,
};

#[derive(Debug, Default, Clone, Copy)]
pub(super) struct Volume {
    pub(super) batches: usize,
    pub(super) bytes: usize,
}

impl AddAssign for Volume {
    fn add_assign(&mut self, other: Self) {
        self.batches += other.batches;
        self.bytes += other.bytes;
    }
}

impl SubAssign for Volume {
    fn sub_assign(&mut self, other: Self) {
        self.batches -= other.batches;
        self.bytes -= other.bytes;
    }
}

/// The partitions that wait for one stream, by their queue ids.
#[derive(Debug, Default)]
pub(super) struct Turns {
    pub(super) in_flight: Volume,
    line: VecDeque<u64>,
    in_line: HashSet<u64>,
    current: Option<u64>,
}

impl Turns {
    const fn is_crowded(&self) -> bool {
        self.in_flight.batches >= CROWD.batches && self.in_flight.bytes >= CROWD.bytes
    }

    /// True if a partition may send a batch that is not full. Otherwise it gets in line.
    pub(super) fn admits(&mut self, queue: u64) -> bool {
        let is_admitted = self.current.take() == Some(queue) || (self.line.is_empty() && !self.is_crowded());
        if !is_admitted && self.in_line.insert(queue) {
            self.line.push_back(queue);
        }
        is_admitted
    }

    /// Returns the partition whose turn has come. A stream that `is_overdue` holds none back, because
    /// its batches may wait for replicas that the others do not need.
    pub(super) fn next(&mut self, is_overdue: bool) -> Option<u64> {
        let has_room = is_overdue || !self.is_crowded();
        self.current = self.line.pop_front_if(|_| has_room);
        self.in_line.take(&self.current?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn few_large_or_many_tiny_batches_hold_nothing_back() {
        for (batches, bytes) in [(CROWD.batches - 1, usize::MAX), (usize::MAX, CROWD.bytes - 1)] {
            let mut turns = Turns::default();
            turns.in_flight += Volume { batches, bytes };
            assert!(turns.admits(1));
        }
    }

    #[test]
    fn partitions_of_crowded_stream_take_turns_in_order() {
        let mut turns = Turns::default();
        turns.in_flight += CROWD;
        assert_eq!([7, 3, 7].map(|queue| turns.admits(queue)), [false; 3]);
        assert_eq!(turns.next(false), None);
        assert_eq!(turns.next(true), Some(7));
        assert!(turns.admits(7));
        turns.in_flight -= CROWD;
        assert!(!turns.admits(7), "3 is ahead of it");
        assert_eq!([(); 3].map(|()| turns.next(false)), [Some(3), Some(7), None]);
    }
}
