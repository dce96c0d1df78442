//! The event queue of virtual time.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::time::Duration;

/// Future events in time order. Events with the same time keep their insertion order.
///
/// The events are stored in `places`, and the heap holds only their indices, because events are
/// large and a heap moves its entries often.
#[derive(Debug)]
pub(crate) struct Schedule<T> {
    heap: BinaryHeap<Reverse<HeapEntry>>,
    next_sequence: u64,
    places: Vec<Option<T>>,
    free: Vec<usize>,
}

/// A heap entry, ordered by time and then by sequence number.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct HeapEntry {
    at: Duration,
    sequence: u64,
    place: usize,
}

impl<T> Schedule<T> {
    /// Creates an empty schedule.
    pub(crate) fn new() -> Self {
        Self {
            heap: BinaryHeap::new(),
            next_sequence: 0,
            places: Vec::new(),
            free: Vec::new(),
        }
    }

    /// Schedules `what` for the time `at`.
    pub(crate) fn plan(&mut self, at: Duration, what: T) {
        let place = if let Some(place) = self.free.pop() {
            self.places[place] = Some(what);
            place
        } else {
            self.places.push(Some(what));
            self.places.len() - 1
        };
        self.heap.push(Reverse(HeapEntry {
            at,
            sequence: self.next_sequence,
            place,
        }));
        self.next_sequence += 1;
    }

    /// Removes and returns the next event, unless it is later than `until`.
    pub(crate) fn pop(&mut self, until: Duration) -> Option<(Duration, T)> {
        if self.heap.peek()?.0.at > until {
            return None;
        }
        let Reverse(HeapEntry { at, place, .. }) = self.heap.pop()?;
        self.free.push(place);
        self.places[place].take().map(|what| (at, what))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn simultaneous_events_keep_insertion_order() {
        let mut schedule = Schedule::new();
        let at = Duration::from_millis;
        for (when, what) in [(5, 'c'), (1, 'a'), (5, 'd'), (2, 'b')] {
            schedule.plan(at(when), what);
        }
        let order: String = std::iter::from_fn(|| schedule.pop(at(5)).map(|(_, what)| what)).collect();
        assert_eq!(order, "abcd");
        schedule.plan(at(9), 'e');
        assert!(schedule.pop(at(8)).is_none());
    }
}
