//! The rule by which holders, such as users or queues, divide a limited capacity.
//!
//! A holder may have four times as much as it leaves free. So one alone gets most of the capacity,
//! and several that keep taking and returning end up with equal parts. This is the dynamic
//! threshold of Choudhury and Hahne (1998), which needs no list of who might come.
//!
//! A few holders that return nothing would leave almost nothing by that rule. So the last eighth is
//! kept for holders that have very little.

use std::collections::BTreeMap;

use crate::names::UserName;

/// A holder may have this many times what stays free.
const FACTOR: usize = 4;

/// Returns how much more a holder may take. It has `held`, and all together have `used`.
pub fn room(capacity: usize, used: usize, held: usize) -> usize {
    let free = (capacity - capacity / 8).saturating_sub(used);
    let by_threshold = free.saturating_mul(FACTOR).saturating_sub(held) / (FACTOR + 1);
    by_threshold.max(reserved_room(capacity, used, held))
}

/// Returns the part of [`room`] that a holder gets even from the last eighth: up to a 1,024th of
/// the capacity, and at least one.
pub fn reserved_room(capacity: usize, used: usize, held: usize) -> usize {
    let little = (capacity / 1024).max(1);
    little.saturating_sub(held).min(capacity.saturating_sub(used))
}

/// Returns what one holder gets while it is alone: about 70 % of the capacity.
pub fn most(capacity: usize) -> usize {
    room(capacity, 0, 0)
}

/// A stored count, by holder. The holder `None` has what was stored without one. Only the capacity
/// limits it, and the others divide what it leaves.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Holdings<K = UserName> {
    known: BTreeMap<K, usize>,
    unknown: usize,
    total: usize,
}

impl<K> Default for Holdings<K> {
    fn default() -> Self {
        Self {
            known: BTreeMap::new(),
            unknown: 0,
            total: 0,
        }
    }
}

impl<K: Ord + Clone> Holdings<K> {
    /// Records that something of this holder has changed its size from `before` to `after`.
    pub fn change(&mut self, holder: Option<&K>, before: usize, after: usize) {
        let held = self.held(holder) + after - before;
        self.total = self.total + after - before;
        match holder {
            None => self.unknown = held,
            Some(holder) if held == 0 => {
                self.known.remove(holder);
            }
            Some(holder) => {
                self.known.insert(holder.clone(), held);
            }
        }
    }

    pub fn held(&self, holder: Option<&K>) -> usize {
        holder.map_or(self.unknown, |holder| {
            self.known.get(holder).copied().unwrap_or(0)
        })
    }

    pub const fn total(&self) -> usize {
        self.total
    }

    /// Returns how much more a holder may take.
    pub fn room(&self, capacity: usize, holder: Option<&K>) -> usize {
        if holder.is_none() {
            return capacity.saturating_sub(self.total);
        }
        room(
            capacity.saturating_sub(self.unknown),
            self.total - self.unknown,
            self.held(holder),
        )
    }

    /// Iterates over the known holders, each with its amount.
    pub fn holders(&self) -> impl Iterator<Item = (&K, usize)> {
        self.known.iter().map(|(holder, held)| (holder, *held))
    }

    /// Finds the known holder that has the most, by looking at each.
    pub fn largest(&self) -> Option<(&K, usize)> {
        self.holders().max_by_key(|(_, held)| *held)
    }
}

impl Holdings {
    /// Says why a user has no room within `limit`, such as "the registry's 20,000 schemas".
    pub fn shortage(&self, user: &UserName, limit: &str) -> String {
        let most = match self.largest().filter(|(_, held)| *held >= self.unknown) {
            Some((largest, held)) if largest == user => format!("it holds {held}"),
            Some((largest, held)) => format!("user {largest} holds {held}"),
            None => format!("{} have no known user", self.unknown),
        };
        format!("user {user} has reached its share of {limit}: {most}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn holders_that_return_nothing_leave_room_for_a_hundred_more() {
        let (mut used, mut parts) = (0, Vec::new());
        while used < 10_000 {
            let part = room(10_000, used, 0);
            used += part;
            assert_eq!(room(10_000, used, part), 0);
            parts.push(part);
        }
        assert_eq!(parts[..3], [7_000, 1_400, 280]);
        assert!(used == 10_000 && parts.len() > 128, "{parts:?}");
    }

    #[test]
    fn holders_that_take_and_return_get_equal_parts() {
        let mut held = [most(10_000), 0, 0];
        for turn in 0..900 {
            held[turn % 3] -= held[turn % 3] / 10;
            held[turn % 3] += room(10_000, held.iter().sum(), held[turn % 3]);
        }
        assert!(held.iter().all(|part| part.abs_diff(2_692) < 10), "{held:?}");
    }

    #[test]
    fn users_divide_what_unknown_holders_leave() {
        let [ada, bob] = ["ada", "bob"].map(|name| name.parse::<UserName>().unwrap());
        let mut all = Holdings::<UserName>::default();
        all.change(None, 0, 2_000);
        all.change(Some(&ada), 0, 7_000);
        assert_eq!(
            [Some(&ada), Some(&bob), None].map(|user| all.room(12_000, user)),
            [0, 1_400, 3_000]
        );
        assert_eq!(
            all.shortage(&bob, "ids"),
            "user bob has reached its share of ids: user ada holds 7000"
        );
        all.change(Some(&ada), 7_000, 0);
        assert_eq!((all.total(), all.largest()), (2_000, None));
    }

    #[test]
    fn one_holder_leaves_a_part_of_any_capacity_above_one() {
        assert_eq!([0, 1].map(most), [0, 1]);
        for capacity in (2..100).chain([usize::MAX]) {
            assert!(room(capacity, most(capacity), 0) > 0, "{capacity}");
        }
    }
}
