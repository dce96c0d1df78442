//! Decides which inputs a transaction commits.
//!
//! A transaction *covers* the inputs whose outputs it holds. An offset commits all records below
//! it, so the covered inputs must continue the committed run. A mark would not do, since it does
//! not show that the outputs are in this transaction.

use std::collections::BTreeSet;

use tidelog_types::Offset;

use crate::marks::Marks;

/// The reason why a transaction must abort.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Objection {
    /// The record at this offset is not covered, but a later one is. The consumer must rewind.
    Gap(Offset),
    /// An earlier transaction has committed the record at this offset.
    Committed(Offset),
    /// An input was delivered before a rewind, or its partition was taken away. The consumer must
    /// not rewind for that, or a program with a full buffer would never get a current one.
    Stale,
    /// The transaction names no input, and could mean any of several. The consumer must end.
    Ambiguous,
}

/// Returns the offset to commit in one partition, for a transaction that covers these records.
/// `marks` has the records that were committed or skipped.
pub fn end_of(marks: &Marks, covered: &BTreeSet<Offset>) -> Result<Offset, Objection> {
    if let Some(first) = covered.first().filter(|first| **first < marks.last_committed()) {
        return Err(Objection::Committed(*first));
    }
    let mut marks = marks.clone();
    for offset in covered {
        marks.mark(*offset);
    }
    let end = marks.at_frontier().offset;
    match covered.last() {
        Some(last) if *last >= end => Err(Objection::Gap(end)),
        _ => Ok(end),
    }
}

/// The inputs that a transaction without named ones could mean.
#[derive(Debug, Default)]
pub struct Inputs {
    /// The number of uncommitted records of the partitions that were taken away.
    orphans: u64,
    /// False if the last record came from a stream, or with others.
    came_alone: bool,
    /// True from a rewind until the next poll.
    is_rewound: bool,
}

impl Inputs {
    pub const fn polled(&mut self) {
        self.is_rewound = false;
    }

    pub const fn delivered(&mut self, is_alone: bool) {
        self.came_alone = is_alone;
    }

    /// Notes that a partition was taken away with these marks.
    pub fn lost(&mut self, marks: &Marks) {
        self.orphans += marks.unmarked_count();
    }

    /// Notes that the consumer has gone back, when `open` records were uncommitted.
    pub const fn rewound(&mut self, open: u64) {
        self.is_rewound |= open + self.orphans > 0;
        self.orphans = 0;
    }

    /// Notes that a transaction has named its inputs, which accounts for those that were lost.
    pub const fn named(&mut self) {
        self.orphans = 0;
    }

    /// Checks that a transaction without named inputs may cover all `open` records: those that are
    /// delivered, but neither committed nor skipped.
    pub const fn check_unnamed(&self, open: u64) -> Result<(), Objection> {
        match open + self.orphans {
            0 if self.is_rewound => Err(Objection::Stale),
            0 => Ok(()),
            1 if self.came_alone && open == 1 => Ok(()),
            1 if self.came_alone => Err(Objection::Stale),
            _ => Err(Objection::Ambiguous),
        }
    }
}

#[cfg(test)]
mod tests {
    use tidelog_types::LeaderEpoch;

    use super::*;

    fn delivered(offsets: &[u64]) -> Marks {
        let mut marks = Marks::from(Offset(10));
        for offset in offsets {
            marks.handed_out(Offset(*offset), LeaderEpoch(0));
        }
        marks
    }

    #[test]
    fn covered_records_must_continue_the_committed_run() {
        let mut marks = delivered(&[10, 11, 13, 14, 15]);
        marks.mark(Offset(14));
        let end = |covered: &[u64]| end_of(&marks, &covered.iter().copied().map(Offset).collect());
        assert_eq!(end(&[]), Ok(Offset(10)));
        assert_eq!(end(&[10, 11]), Ok(Offset(13)), "12 has no record");
        assert_eq!(end(&[10, 11, 13]), Ok(Offset(15)), "14 is skipped");
        assert_eq!(end(&[10, 13]), Err(Objection::Gap(Offset(11))));
        assert_eq!(end(&[9, 10]), Err(Objection::Committed(Offset(9))));
    }

    #[test]
    fn only_one_record_that_came_alone_is_covered_without_a_name() {
        let mut inputs = Inputs::default();
        inputs.delivered(true);
        let results = [0, 1, 2].map(|open| inputs.check_unnamed(open));
        assert_eq!(results, [Ok(()), Ok(()), Err(Objection::Ambiguous)]);
        inputs.delivered(false);
        assert_eq!(inputs.check_unnamed(1), Err(Objection::Ambiguous));
    }

    #[test]
    fn lost_or_rewound_input_is_stale() {
        let mut inputs = Inputs::default();
        inputs.delivered(true);
        inputs.lost(&delivered(&[10]));
        assert_eq!(inputs.check_unnamed(0), Err(Objection::Stale));
        assert_eq!(inputs.check_unnamed(1), Err(Objection::Ambiguous));
        inputs.rewound(0);
        assert_eq!(inputs.check_unnamed(0), Err(Objection::Stale));
        inputs.polled();
        assert_eq!(inputs.check_unnamed(1), Ok(()));
    }
}
