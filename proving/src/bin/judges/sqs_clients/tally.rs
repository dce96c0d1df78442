//! Counts the orders of one queue, and checks their sequence.

use std::collections::BTreeSet;

use anyhow::{Context, Result, ensure};

/// Number of orders in one line of a program's input. It is the most that a batch takes.
const BATCH: u64 = 10;

/// An order is written `GROUP-STEP`. The groups take turns.
#[derive(Debug)]
pub(super) struct Tally {
    groups: u64,
    pub(super) is_fifo: bool,
    pub(super) sent: u64,
    /// The groups and steps of the orders that a worker has had.
    seen: BTreeSet<(u64, u64)>,
    /// Deliveries of orders that a worker has had before.
    pub(super) repeats: u64,
}

impl Tally {
    pub(super) const fn new(groups: u64, is_fifo: bool) -> Self {
        Self {
            groups,
            is_fifo,
            sent: 0,
            seen: BTreeSet::new(),
            repeats: 0,
        }
    }

    pub(super) fn done(&self) -> u64 {
        self.seen.len() as u64
    }

    /// Returns new orders, separated by spaces.
    pub(super) fn next_batch(&mut self) -> String {
        let numbers = self.sent..self.sent + BATCH;
        self.sent = numbers.end;
        let orders = numbers.map(|number| format!("{}-{}", number % self.groups, number / self.groups));
        orders.collect::<Vec<_>>().join(" ")
    }

    /// Notes a delivery. An order may come again, as at AWS, but in a FIFO queue it must not
    /// overtake an earlier one of its group.
    pub(super) fn note(&mut self, order: &str) -> Result<()> {
        let (group, step) = order.split_once('-').context("this is no order")?;
        let (group, step): (u64, u64) = (group.parse()?, step.parse()?);
        let was_sent = group < self.groups && step * self.groups + group < self.sent;
        ensure!(was_sent, "this order was never sent");
        let is_due = step == 0 || self.seen.contains(&(group, step - 1));
        ensure!(is_due || !self.is_fifo, "this order overtook an earlier one");
        self.repeats += u64::from(!self.seen.insert((group, step)));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fifo_order_may_repeat_but_not_overtake() {
        let mut tally = Tally::new(4, true);
        assert_eq!(tally.next_batch(), "0-0 1-0 2-0 3-0 0-1 1-1 2-1 3-1 0-2 1-2");
        for order in ["1-0", "0-0", "1-1", "1-0"] {
            tally.note(order).unwrap();
        }
        assert_eq!((tally.done(), tally.repeats), (3, 1));
        for wrong in ["0-2", "4-0", "Traceback"] {
            assert!(tally.note(wrong).is_err(), "{wrong}");
        }
    }
}
