//! Ordered collections whose clones share all that has not changed. A clone takes constant time,
//! and a change copies one path of a tree.

use std::borrow::Borrow;

use imbl::ordmap::DiffItem;
pub use imbl::{OrdMap, OrdSet};

/// Returns the keys that were added, changed or removed, in order. Shared parts are skipped.
pub fn differing_keys<'a, K: Ord, V: PartialEq>(
    earlier: &'a OrdMap<K, V>,
    later: &'a OrdMap<K, V>,
) -> impl Iterator<Item = &'a K> {
    earlier.diff(later).map(|item| match item {
        DiffItem::Add(key, _) | DiffItem::Remove(key, _) | DiffItem::Update { new: (key, _), .. } => key,
    })
}

/// Adds or removes a member.
pub fn set_member<T: Ord + Clone>(set: &mut OrdSet<T>, member: T, is_present: bool) {
    if is_present {
        set.insert(member);
    } else {
        set.remove(&member);
    }
}

/// An index from each key to several values. `None` is never stored: it sorts before the values.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Relation<K: Ord, V: Ord>(OrdSet<(K, Option<V>)>);

impl<K: Ord, V: Ord> Default for Relation<K, V> {
    fn default() -> Self {
        Self(OrdSet::new())
    }
}

impl<K: Ord + Clone, V: Ord + Clone> Relation<K, V> {
    /// Adds or removes a pair.
    pub(crate) fn set(&mut self, key: K, value: V, is_present: bool) {
        set_member(&mut self.0, (key, Some(value)), is_present);
    }

    /// Returns a key's values in order.
    pub(crate) fn of(&self, key: K) -> impl Iterator<Item = &V> {
        let pairs = self.0.range::<_, (K, Option<V>)>((key.clone(), None)..);
        pairs
            .take_while(move |(other, _)| *other == key)
            .filter_map(|(_, value)| value.as_ref())
    }
}

/// Like [`Relation`], but it counts a key's values, and finds them by a borrowed key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Groups<K: Ord, V: Ord>(OrdMap<K, OrdSet<V>>);

impl<K: Ord, V: Ord> Default for Groups<K, V> {
    fn default() -> Self {
        Self(OrdMap::new())
    }
}

impl<K: Ord + Clone, V: Ord + Clone> Groups<K, V> {
    /// Adds or removes a pair.
    pub(crate) fn set(&mut self, key: K, value: V, is_present: bool) {
        let group = self.0.entry(key.clone()).or_default();
        set_member(group, value, is_present);
        if group.is_empty() {
            self.0.remove(&key);
        }
    }

    /// Returns a key's values in order.
    pub(crate) fn of<'a, Q: Ord + ?Sized>(&'a self, key: &Q) -> impl Iterator<Item = &'a V> + use<'a, K, V, Q>
    where
        K: Borrow<Q>,
    {
        self.0.get(key).into_iter().flatten()
    }

    pub(crate) fn count(&self, key: &K) -> usize {
        self.0.get(key).map_or(0, OrdSet::len)
    }

    pub(crate) fn keys_from(&self, first: K) -> impl Iterator<Item = &K> {
        self.0.range::<_, K>(first..).map(|(key, _)| key)
    }

    pub(crate) fn values_from(&self, first: K) -> impl Iterator<Item = &V> {
        self.0.range::<_, K>(first..).flat_map(|(_, group)| group)
    }

    pub(crate) fn of_from<'a>(&'a self, key: &K, first: V) -> impl Iterator<Item = &'a V> + use<'a, K, V> {
        self.0
            .get(key)
            .map(|group| group.range::<_, V>(first..))
            .into_iter()
            .flatten()
    }

    pub(crate) fn values(&self) -> impl Iterator<Item = &V> {
        self.0.values().flatten()
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    /// A value that counts its copies and comparisons.
    struct Probe<'a>(&'a Cell<u32>);

    impl Clone for Probe<'_> {
        fn clone(&self) -> Self {
            self.0.set(self.0.get() + 1);
            Self(self.0)
        }
    }

    impl PartialEq for Probe<'_> {
        fn eq(&self, _: &Self) -> bool {
            self.0.set(self.0.get() + 1);
            true
        }
    }

    #[test]
    fn change_and_diff_among_10_000_touch_few_entries() {
        let touches = Cell::new(0);
        let mut earlier = OrdMap::new();
        for key in 0..10_000_u32 {
            earlier.insert(2 * key, Probe(&touches));
        }
        touches.set(0);
        let mut later = earlier.clone();
        later.insert(7001, Probe(&touches));
        later.remove(&15_000_u32);
        let keys: Vec<u32> = differing_keys(&earlier, &later).copied().collect();
        assert_eq!(keys, [7001, 15_000]);
        assert!(touches.get() < 300, "{touches:?}");
    }
}
