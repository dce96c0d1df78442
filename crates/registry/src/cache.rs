//! A cache with a limit in bytes, which drops what was used longest ago.

use std::collections::{BTreeMap, HashMap};
use std::hash::Hash;

/// The memory that an entry takes besides its value's own, in bytes.
const ENTRY_BYTES: usize = 256;

pub(crate) struct Cache<K, V> {
    entries: HashMap<K, Entry<V>>,
    /// The keys by the time of their last use.
    order: BTreeMap<u64, K>,
    clock: u64,
    size_bytes: usize,
    max_bytes: usize,
}

struct Entry<V> {
    value: V,
    used: u64,
    size_bytes: usize,
}

impl<K: Copy + Eq + Hash, V: Clone> Cache<K, V> {
    pub(crate) fn new(max_bytes: usize) -> Self {
        Self {
            entries: HashMap::new(),
            order: BTreeMap::new(),
            clock: 0,
            size_bytes: 0,
            max_bytes,
        }
    }

    pub(crate) fn get(&mut self, key: K) -> Option<V> {
        let entry = self.entries.get_mut(&key)?;
        if entry.used != self.clock {
            self.clock += 1;
            self.order.remove(&std::mem::replace(&mut entry.used, self.clock));
            self.order.insert(self.clock, key);
        }
        Some(entry.value.clone())
    }

    pub(crate) fn insert(&mut self, key: K, value: V, size_bytes: usize) {
        self.remove(key);
        self.clock += 1;
        let (used, size_bytes) = (self.clock, size_bytes + ENTRY_BYTES);
        self.entries.insert(
            key,
            Entry {
                value,
                used,
                size_bytes,
            },
        );
        self.order.insert(used, key);
        self.size_bytes += size_bytes;
        while self.size_bytes > self.max_bytes
            && let Some((_, oldest)) = self.order.first_key_value()
        {
            self.remove(*oldest);
        }
    }

    fn remove(&mut self, key: K) {
        if let Some(entry) = self.entries.remove(&key) {
            self.order.remove(&entry.used);
            self.size_bytes -= entry.size_bytes;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_cache_drops_the_entry_used_longest_ago() {
        let mut cache = Cache::new(2 * (ENTRY_BYTES + 10));
        for key in ['a', 'b', 'b'] {
            cache.insert(key, key, 10);
        }
        assert_eq!(cache.get('a'), Some('a'));
        cache.insert('c', 'c', 10);
        assert_eq!(
            ['a', 'b', 'c'].map(|key| cache.get(key)),
            [Some('a'), None, Some('c')]
        );
    }
}
