//! The arrival of a partition's records: how far they are counted, and since when they wait.
//!
//! The times are kept beside the list, so that a backlog stays one entry. They are not stored, so a
//! new coordinator measures only the records that it has scanned itself.

use std::collections::VecDeque;

use tidelog_types::Offset;

use crate::ids::Span;

/// Maximum number of marks of a scan. A partition keeps up to twice as many.
pub(crate) const MAX_MARKS: usize = 256;
/// Records share a mark if their times differ by at most this fraction of their age.
const PRECISION: u64 = 16;

/// The records from `first` up to the next mark have waited since about this time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Mark {
    pub first: Offset,
    /// Milliseconds since 1970.
    pub since_ms: i64,
}

impl Mark {
    /// True if this mark can stand for a later one too.
    pub(crate) const fn covers(self, later: Self, now_ms: i64) -> bool {
        self.since_ms.abs_diff(later.since_ms) <= now_ms.abs_diff(later.since_ms) / PRECISION
    }
}

#[derive(Debug, Default)]
pub(crate) struct Arrivals {
    /// The records below this offset are counted, or are older than the coordinator.
    pub(crate) counted_end: Option<Offset>,
    marks: VecDeque<Mark>,
}

impl Arrivals {
    /// Adds the marks of a scan that found records. An older leader sends none.
    pub(crate) fn add(&mut self, marks: Vec<Mark>, now_ms: i64) {
        let from = marks.first().map_or(Offset::ZERO, |mark| mark.first);
        self.marks
            .truncate(self.marks.partition_point(|mark| mark.first < from));
        self.marks.extend(marks);
        if self.marks.len() >= 2 * MAX_MARKS {
            let mut all = Vec::from(std::mem::take(&mut self.marks));
            all.dedup_by(|later, kept| kept.covers(*later, now_ms));
            let step = all.len().div_ceil(MAX_MARKS);
            self.marks = all.into_iter().step_by(step).collect();
        }
    }

    /// Stops measuring the records below this offset.
    pub(crate) fn forget_below(&mut self, offset: Offset) {
        self.marks.drain(..self.index_of(offset));
        if let Some(mark) = self.marks.front_mut() {
            mark.first = mark.first.max(offset);
        }
    }

    pub(crate) fn forget_all(&mut self) {
        self.marks = VecDeque::new();
    }

    /// Returns numbers of these records, each with the time since which they wait.
    pub(crate) fn times(&self, span: Span) -> impl Iterator<Item = (u64, i64)> {
        (self.index_of(span.first)..self.marks.len()).map_while(move |at| {
            let mark = self.marks[at];
            let end = self.marks.get(at + 1).map_or(Offset::MAX, |next| next.first);
            let (first, end) = (mark.first.max(span.first), end.min(span.last.next()));
            (first < end).then(|| (end.0 - first.0, mark.since_ms))
        })
    }

    /// Returns the index of the mark for an offset, or 0 if all begin later.
    fn index_of(&self, offset: Offset) -> usize {
        self.marks
            .partition_point(|mark| mark.first <= offset)
            .saturating_sub(1)
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn long_trickle_keeps_few_marks_and_close_times() {
        let mut arrivals = Arrivals::default();
        for number in 0..10_000 {
            let (first, since_ms) = (Offset(number), number as i64 * 100);
            arrivals.add(vec![Mark { first, since_ms }], since_ms);
            assert!(arrivals.marks.len() < 2 * MAX_MARKS);
        }
        let times: Vec<_> = arrivals.times(Span::of(Offset(9000))).collect();
        assert_matches!(times[..], [(1, 870_000..=900_000)], "{times:?}");
    }
}
