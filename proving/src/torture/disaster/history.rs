//! The acknowledgements of the last load, and the checks of a restore against them. Brokers and
//! clients share one clock, and all times are milliseconds since 1970.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, ensure};

/// Number of records in one life of a key. The last is a tombstone.
pub(super) const KEY_LIFE: u64 = 5;

/// Partition and offset in the input.
pub(super) type Place = (u32, u64);

pub(super) fn now_ms() -> i64 {
    jiff::Timestamp::now().as_millisecond()
}

#[derive(Debug, Default)]
pub(super) struct History {
    /// Each input's place and time, by its number.
    pub(super) sends: BTreeMap<u64, (Place, i64)>,
    /// Time of the commit that copied a number.
    pub(super) copies: BTreeMap<u64, i64>,
    /// The numbers whose accept began, with the time of its confirmation.
    pub(super) accepts: BTreeMap<u64, Option<i64>>,
    /// Time of each record of the compacted topic. Keys live one after another.
    pub(super) keyed: Vec<i64>,
}

/// The findings of readers in the restored cluster.
#[derive(Debug, Default)]
pub(super) struct Findings {
    pub(super) input: BTreeMap<u64, Place>,
    /// The copier's committed offsets, by partition.
    pub(super) offsets: BTreeMap<u32, u64>,
    /// Each number's count in the output. A whole transaction has two.
    pub(super) copies: BTreeMap<u64, u32>,
    /// The end of each partition of the input. A recovery raises it past any reader's position.
    pub(super) ends: BTreeMap<u32, u64>,
    /// The numbers that the queue handed out.
    pub(super) deliveries: BTreeSet<u64>,
    /// The index of each key's last record, unless that is a tombstone.
    pub(super) live_keys: Vec<u64>,
    /// Number of records that the compacted topic has ever stored.
    pub(super) keyed_end: u64,
}

impl History {
    /// Fails unless every part of the load has had a success since then.
    pub(super) fn check_busy_since(&self, since_ms: i64) -> Result<()> {
        let last = [
            self.copies.values().max(),
            self.accepts.values().flatten().max(),
            self.keyed.last(),
        ];
        ensure!(last.iter().all(|ms| *ms > Some(&since_ms)), "{last:?}");
        Ok(())
    }

    pub(super) fn check(&self, cut_ms: i64, found: &Findings) -> Result<()> {
        self.check_input(cut_ms, found)?;
        for (number, ms) in &self.copies {
            ensure!(
                *ms >= cut_ms || found.copies.contains_key(number),
                "the copy of {number} is lost"
            );
        }
        for (number, count) in &found.copies {
            ensure!(*count == 2, "T1: the output has {number} {count} times");
            ensure!(
                found.input.contains_key(number),
                "T4: {number} has an output but no input"
            );
        }
        for (number, (partition, offset)) in &found.input {
            let is_passed = found.offsets.get(partition) > Some(offset);
            ensure!(
                is_passed == found.copies.contains_key(number),
                "T4: the offsets {:?} and the output disagree on {number}",
                found.offsets
            );
            match (self.accepts.get(number), found.deliveries.contains(number)) {
                (None, is_delivered) => ensure!(is_delivered, "Q1: the queue has lost {number}"),
                (Some(Some(ms)), true) => ensure!(*ms >= cut_ms, "Q2: {number} was accepted, and came again"),
                _ => {}
            }
        }
        let (end, due) = (found.keyed_end, self.keyed.partition_point(|ms| *ms < cut_ms));
        ensure!(
            end >= due as u64,
            "the compacted topic ends at {end}, before {due}"
        );
        let live = Vec::from_iter((!end.is_multiple_of(KEY_LIFE)).then(|| end - 1));
        ensure!(
            found.live_keys == live,
            "P36: the records {:?} live, in place of {live:?}",
            found.live_keys
        );
        Ok(())
    }

    fn check_input(&self, cut_ms: i64, found: &Findings) -> Result<()> {
        for (number, (place, ms)) in &self.sends {
            match found.input.get(number) {
                Some(at) => ensure!(at == place, "C2: {number} has moved from {place:?} to {at:?}"),
                None => ensure!(*ms >= cut_ms, "C1: {number} at {place:?} is lost"),
            }
        }
        for (partition, end) in &found.ends {
            let count = found.input.values().filter(|place| place.0 == *partition).count() as u64;
            let offset = found.offsets.get(partition);
            ensure!(
                count == *end && offset <= Some(end),
                "G15: partition {partition} has {count} records, ends at {end}, and is read up to {offset:?}"
            );
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The cut is at 10. Number 0 is done by then, 1 is only stored, and 2 comes later.
    fn verdict(spoil: fn(&mut Findings)) -> String {
        let history = History {
            sends: [(0, ((0, 0), 1)), (1, ((0, 1), 9)), (2, ((0, 2), 11))].into(),
            copies: [(0, 5), (1, 12)].into(),
            accepts: [(0, Some(5))].into(),
            keyed: vec![1; 6],
        };
        let mut found = Findings {
            input: [(0, (0, 0)), (1, (0, 1))].into(),
            offsets: [(0, 1)].into(),
            copies: [(0, 2)].into(),
            ends: [(0, 2)].into(),
            deliveries: [1].into(),
            live_keys: vec![5],
            keyed_end: 6,
        };
        spoil(&mut found);
        history
            .check(10, &found)
            .err()
            .map_or_default(|error| error.to_string())
    }

    #[test]
    fn each_broken_promise_of_a_restore_is_named() {
        assert_eq!(verdict(|_| ()), "");
        assert!(verdict(|found| found.input.clear()).starts_with("C1"));
        assert!(verdict(|found| found.ends.extend([(0, 3)])).starts_with("G15"));
        assert!(verdict(|found| found.copies.clear()).contains("is lost"));
        assert!(verdict(|found| found.copies.extend([(0, 1)])).starts_with("T1"));
        assert!(verdict(|found| found.copies.extend([(1, 2)])).starts_with("T4"));
        assert!(verdict(|found| found.offsets.extend([(0, 2)])).starts_with("T4"));
        assert!(verdict(|found| found.deliveries.clear()).starts_with("Q1"));
        assert!(verdict(|found| found.deliveries.extend([0])).starts_with("Q2"));
        assert!(verdict(|found| found.live_keys.push(3)).starts_with("P36"));
    }
}
