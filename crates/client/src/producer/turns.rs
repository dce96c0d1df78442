//! Lets the batches of a flood with keys grow.
//!
//! Keys scatter records over all partitions. If each sent what it has at once, the buffer would be
//! in flight in tiny batches. So while a stream is *crowded*, partitions without a full batch take
//! turns as acknowledgements make room. No timer is involved, and a light load never waits.

use std::collections::{HashSet, VecDeque};

/// A stream is crowded once it has both this many batches and this many bytes in flight. Full
/// batches do not count: they take no turns, so hot keys could keep a stream crowded for ever.
const CROWD: Volume = Volume {
    batches: 32,
    bytes: 1024 * 1024,
};

#[derive(Debug, Default, Clone, Copy)]
pub(super) struct Volume {
    batches: usize,
    bytes: usize,
}

/// The partitions that wait for one stream, by their queue ids.
#[derive(Debug, Default)]
pub(super) struct Turns {
    in_flight: Volume,
    /// The part of `in_flight` that goes into the next request.
    outgoing: Volume,
    line: VecDeque<u64>,
    in_line: HashSet<u64>,
    current: Option<u64>,
}

impl Turns {
    /// Counts a batch that is not full.
    pub(super) fn add(&mut self, bytes: usize) {
        for volume in [&mut self.in_flight, &mut self.outgoing] {
            volume.batches += 1;
            volume.bytes += bytes;
        }
    }

    /// Returns the batches added since the last call. Remove them when their request has ended.
    pub(super) fn end_request(&mut self) -> Volume {
        std::mem::take(&mut self.outgoing)
    }

    pub(super) const fn remove(&mut self, request: Volume) {
        self.in_flight.batches -= request.batches;
        self.in_flight.bytes -= request.bytes;
    }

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

    /// Returns the partition whose turn has come. A stream that `is_overdue` holds none back,
    /// because its batches may wait for replicas that the others do not need.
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
        for (batches, bytes) in [(CROWD.batches - 1, CROWD.bytes), (CROWD.bytes - 1, 1)] {
            let mut turns = Turns::default();
            (0..batches).for_each(|_| turns.add(bytes));
            assert!(turns.admits(1));
        }
    }

    #[test]
    fn partitions_of_crowded_stream_take_turns_in_order() {
        let mut turns = Turns::default();
        (0..CROWD.batches).for_each(|_| turns.add(CROWD.bytes / CROWD.batches));
        let request = turns.end_request();
        assert_eq!([7, 3, 7].map(|queue| turns.admits(queue)), [false; 3]);
        assert_eq!(turns.next(false), None);
        assert_eq!(turns.next(true), Some(7));
        assert!(turns.admits(7));
        turns.remove(request);
        assert!(!turns.admits(7), "3 is ahead of it");
        assert_eq!([(); 3].map(|()| turns.next(false)), [Some(3), Some(7), None]);
    }
}
