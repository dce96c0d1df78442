//! The records that a reader must find in a topic whose first records are deleted from time to
//! time.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use anyhow::{Result, ensure};

/// Partition and offset.
type Place = (u32, u64);

/// The numbered records of one topic.
#[derive(Debug, Default)]
pub struct ExpectedRecords {
    acknowledged: BTreeMap<Place, u64>,
    /// Numbers of records that may be stored.
    unknown: BTreeSet<u64>,
    /// Log start offsets of the partitions whose first records were deleted.
    starts: BTreeMap<u32, u64>,
}

impl ExpectedRecords {
    /// Notes that a record was acknowledged at `place`.
    pub fn acknowledged(&mut self, place: Place, number: u64) {
        self.acknowledged.insert(place, number);
    }

    /// Notes that a record may or may not be stored.
    pub fn unknown(&mut self, number: u64) {
        self.unknown.insert(number);
    }

    /// Returns the valid offsets for deleting records: from the partition's start to just after its
    /// last record.
    pub fn bounds(&self, partition: u32) -> RangeInclusive<u64> {
        let start = self.start(partition);
        let last = self
            .acknowledged
            .range((partition, start)..=(partition, u64::MAX))
            .next_back();
        start..=last.map_or(start, |((_, offset), _)| offset + 1)
    }

    /// Notes a deletion of the records below `to`, after which the partition starts at `start`.
    /// Fails unless the start is exact, even inside a batch.
    pub fn deleted(&mut self, partition: u32, start: u64, to: u64) -> Result<()> {
        let before = self.start(partition);
        ensure!(
            start == to.max(before),
            "partition {partition} began at {before}, and at {start} after records below {to} were deleted"
        );
        self.starts.insert(partition, start);
        Ok(())
    }

    /// Fails unless `found` holds exactly the expected records.
    pub fn check(&self, found: &BTreeMap<Place, u64>) -> Result<()> {
        for (place, number) in found {
            let (partition, offset) = place;
            ensure!(
                *offset >= self.start(*partition),
                "record {number} at {place:?} is back: it was deleted"
            );
            let is_expected = match self.acknowledged.get(place) {
                Some(expected) => expected == number,
                None => self.unknown.contains(number),
            };
            ensure!(
                is_expected,
                "record {number} stands at {place:?}, where it was not acknowledged"
            );
        }
        for (place, number) in &self.acknowledged {
            let is_deleted = place.1 < self.start(place.0);
            ensure!(
                is_deleted || found.contains_key(place),
                "record {number} at {place:?} is missing"
            );
        }
        Ok(())
    }

    fn start(&self, partition: u32) -> u64 {
        self.starts.get(&partition).copied().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn some() -> ExpectedRecords {
        let mut some = ExpectedRecords::default();
        (0..4).for_each(|number| some.acknowledged((0, number), 10 + number));
        some.unknown(14);
        some
    }

    fn found(offsets: std::ops::Range<u64>) -> BTreeMap<Place, u64> {
        offsets.map(|offset| ((0, offset), 10 + offset)).collect()
    }

    #[test]
    fn check_requires_acknowledged_and_allows_only_unknown_records() {
        let some = some();
        some.check(&found(0..4)).expect("all of it");
        some.check(&found(0..5)).expect("the last may be stored");
        some.check(&found(0..3)).expect_err("one is missing");
        some.check(&found(0..6)).expect_err("one was never sent");
        let mut other = found(0..4);
        other.insert((0, 2), 14);
        some.check(&other).expect_err("another record stands there");
    }

    #[test]
    fn deleted_records_stay_deleted() {
        let mut some = some();
        assert_eq!(some.bounds(0), 0..=4);
        assert_eq!(some.bounds(1), 0..=0);
        some.deleted(0, 2, 3).expect_err("less than was asked for");
        some.deleted(0, 2, 2).expect("what was asked for");
        assert_eq!(some.bounds(0), 2..=4);
        some.check(&found(2..4)).expect("the rest");
        some.check(&found(1..4)).expect_err("one is back");
        some.check(&found(3..4)).expect_err("one more is gone");
        some.deleted(0, 1, 1).expect_err("the start went back");
        some.deleted(0, 4, 3).expect_err("more than was asked for");
    }
}
