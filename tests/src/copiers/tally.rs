//! The checks of what a committed reader gets from a topic of copies.

use std::collections::BTreeSet;

use anyhow::{Context, Result, ensure};
use tidelog_client::ConsumedRecord;

use super::PARTITIONS;

/// Each number that was read, with its partition.
#[derive(Debug, Default)]
pub(super) struct Tally(BTreeSet<(u64, u32)>);

/// Returns the two partitions that a number is copied to.
pub(super) fn places(number: u64) -> [u32; 2] {
    [number, number + 1].map(|place| (place % u64::from(PARTITIONS)) as u32)
}

impl Tally {
    /// Checks a record, of which the numbers below `sent` can be the origin.
    pub(super) fn note(&mut self, record: &ConsumedRecord, sent: u64) -> Result<()> {
        let value = String::from_utf8_lossy(record.value.as_deref().unwrap_or_default());
        let at = || format!("{} at offset {}", record.topic_partition(), record.offset);
        let number = value
            .parse()
            .with_context(|| format!("T2: {value:?} was read in {}", at()))?;
        self.note_number(number, record.partition, sent).with_context(at)
    }

    fn note_number(&mut self, number: u64, partition: u32, sent: u64) -> Result<()> {
        ensure!(
            number < sent && places(number).contains(&partition),
            "{number} was not sent here"
        );
        ensure!(
            self.0.insert((number, partition)),
            "T4: {number} was copied twice"
        );
        Ok(())
    }

    /// Fails unless every number below `sent` was read in both its partitions.
    pub(super) fn check_complete(&self, sent: u64) -> Result<()> {
        let mut wanted = (0..sent).flat_map(|number| places(number).map(|place| (number, place)));
        let missing = wanted.find(|copy| !self.0.contains(copy));
        ensure!(
            missing.is_none(),
            "T1, T4: of {sent} numbers, this one lacks in this partition: {missing:?}"
        );
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn half_a_transaction_and_a_second_copy_are_noticed() {
        let mut tally = Tally::default();
        tally.note_number(0, 0, 1).unwrap();
        assert!(tally.check_complete(1).is_err());
        assert!(tally.note_number(0, 2, 1).is_err() && tally.note_number(1, 1, 1).is_err());
        tally.note_number(0, 1, 1).unwrap();
        tally.check_complete(1).unwrap();
        assert!(tally.note_number(0, 1, 1).is_err());
    }
}
