//! In-memory cache of recent batches, for tailing consumers and followers.

use std::collections::VecDeque;

use bytes::Bytes;
use parking_lot::Mutex;
use rustc_hash::FxHashMap;
use tidelog_log::{BatchToAppend, ReadBatches};
use tidelog_types::{LocalPartition, Offset};

/// Approximate memory overhead of an entry, in bytes.
const ENTRY_OVERHEAD_BYTES: usize = 96;

/// The newest batches of all partitions, within one shared memory budget. The oldest batch overall
/// is evicted first.
///
/// For each partition, the cache holds a *run*: a sequence of batches without gaps that ends at the
/// last inserted batch.
pub(crate) struct TailCache {
    budget_bytes: usize,
    inner: Mutex<Inner>,
}

#[derive(Default)]
struct Inner {
    partitions: FxHashMap<LocalPartition, VecDeque<Entry>>,
    /// The eviction order: a (partition, entry number) pair for each inserted batch, oldest first.
    /// Eviction skips pairs whose entry has already been removed.
    order: VecDeque<(LocalPartition, u64)>,
    next_number: u64,
    entries: usize,
    bytes: usize,
}

struct Entry {
    number: u64,
    base: Offset,
    end: Offset,
    bytes: Bytes,
    append_ms: i64,
}

impl Entry {
    fn cost(&self) -> usize {
        self.bytes.len() + ENTRY_OVERHEAD_BYTES
    }
}

impl TailCache {
    pub(crate) fn new(budget_bytes: usize) -> Self {
        Self {
            budget_bytes,
            inner: Mutex::default(),
        }
    }

    /// Adds a written batch after the cached batches of its partition. If the batch does not
    /// directly follow them, they are dropped first. `append_ms` is the batch's append time.
    pub(crate) fn insert(&self, local: LocalPartition, batch: BatchToAppend, append_ms: i64) {
        let mut inner = self.inner.lock();
        let continues = inner
            .partitions
            .get(&local)
            .and_then(VecDeque::back)
            .is_none_or(|last| last.end == batch.info.base_offset);
        if !continues {
            inner.remove(local);
        }
        inner.push(local, batch, append_ms);
        while inner.bytes > self.budget_bytes {
            inner.evict_oldest();
        }
    }

    /// Removes the batches that begin at or after `end`.
    pub(crate) fn truncate(&self, local: LocalPartition, end: Offset) {
        let mut guard = self.inner.lock();
        let inner = &mut *guard;
        let Some(run) = inner.partitions.get_mut(&local) else {
            return;
        };
        while let Some(last) = run.pop_back_if(|entry| entry.base >= end) {
            inner.entries -= 1;
            inner.bytes -= last.cost();
        }
        if run.is_empty() {
            inner.partitions.remove(&local);
        }
        inner.shed_marks();
    }

    /// Removes the batches that begin below `until`. Called after log compaction has replaced them.
    pub(crate) fn forget_below(&self, local: LocalPartition, until: Offset) {
        let mut guard = self.inner.lock();
        let inner = &mut *guard;
        let Some(run) = inner.partitions.get_mut(&local) else {
            return;
        };
        while let Some(first) = run.pop_front_if(|entry| entry.base < until) {
            inner.entries -= 1;
            inner.bytes -= first.cost();
        }
        if run.is_empty() {
            inner.partitions.remove(&local);
        }
        inner.shed_marks();
    }

    /// Removes all batches of a partition.
    pub(crate) fn remove(&self, local: LocalPartition) {
        let mut inner = self.inner.lock();
        inner.remove(local);
        inner.shed_marks();
    }

    /// Returns the batches from the one that contains `from`, up to but excluding `until`. Returns
    /// `None` if the first batch is not cached.
    pub(crate) fn read(
        &self,
        local: LocalPartition,
        from: Offset,
        until: Offset,
        max_bytes: usize,
    ) -> Option<ReadBatches> {
        let inner = self.inner.lock();
        let run = inner.partitions.get(&local)?;
        if run.front()?.base > from {
            return None;
        }
        let first = run.partition_point(|entry| entry.end <= from);
        let mut read = ReadBatches {
            next: from,
            ..ReadBatches::default()
        };
        let mut bytes = 0;
        for entry in run.range(first..).take_while(|entry| entry.base < until) {
            bytes += entry.bytes.len();
            if bytes > max_bytes && !read.batches.is_empty() {
                break;
            }
            read.batches.push(entry.bytes.clone());
            read.next = entry.end;
            read.append_ms = Some(entry.append_ms);
            read.since_ms.get_or_insert(entry.append_ms);
        }
        if read.batches.is_empty() { None } else { Some(read) }
    }

    #[cfg(test)]
    fn held_bytes(&self) -> usize {
        self.inner.lock().bytes
    }
}

impl Inner {
    fn push(&mut self, local: LocalPartition, batch: BatchToAppend, append_ms: i64) {
        let BatchToAppend { info, bytes } = batch;
        let number = self.next_number;
        self.next_number += 1;
        let entry = Entry {
            number,
            base: info.base_offset,
            end: info.end_offset(),
            bytes,
            append_ms,
        };
        self.bytes += entry.cost();
        self.entries += 1;
        self.order.push_back((local, number));
        self.partitions.entry(local).or_default().push_back(entry);
    }

    fn evict_oldest(&mut self) {
        let (local, number) = self
            .order
            .pop_front()
            .expect("every cache entry is in the eviction order");
        let Some(run) = self.partitions.get_mut(&local) else {
            return;
        };
        if let Some(entry) = run.pop_front_if(|entry| entry.number == number) {
            self.bytes -= entry.cost();
            self.entries -= 1;
        }
        if run.is_empty() {
            self.partitions.remove(&local);
        }
    }

    fn remove(&mut self, local: LocalPartition) {
        for entry in self.partitions.remove(&local).unwrap_or_default() {
            self.bytes -= entry.cost();
            self.entries -= 1;
        }
    }

    /// Removes stale pairs from `order` once they outnumber the live entries.
    fn shed_marks(&mut self) {
        const SLACK: usize = 1024;
        if self.order.len() <= 2 * self.entries + SLACK {
            return;
        }
        let live: std::collections::HashSet<u64> = self
            .partitions
            .values()
            .flatten()
            .map(|entry| entry.number)
            .collect();
        self.order.retain(|(_, number)| live.contains(number));
    }
}

#[cfg(test)]
mod tests {
    use tidelog_types::{BatchInfo, BatchKind, LeaderEpoch};

    use super::*;

    const BATCH_BYTES: usize = 1000;
    const COST: usize = BATCH_BYTES + ENTRY_OVERHEAD_BYTES;
    const A: LocalPartition = LocalPartition(1);
    const B: LocalPartition = LocalPartition(2);

    fn put(cache: &TailCache, local: LocalPartition, base: u64, count: u64) {
        let info = BatchInfo {
            base_offset: Offset(base),
            last_offset: Offset(base + count - 1),
            leader_epoch: LeaderEpoch(0),
            max_timestamp_ms: 0,
            size_bytes: BATCH_BYTES as u32,
            producer: None,
            kind: BatchKind::Plain,
        };
        let bytes = Bytes::from(vec![base as u8; BATCH_BYTES]);
        cache.insert(local, BatchToAppend { info, bytes }, 0);
    }

    fn firsts(
        cache: &TailCache,
        local: LocalPartition,
        from: u64,
        until: u64,
        max: usize,
    ) -> Option<(Vec<u8>, u64)> {
        let read = cache.read(local, Offset(from), Offset(until), max)?;
        Some((read.batches.iter().map(|batch| batch[0]).collect(), read.next.0))
    }

    #[test]
    fn read_starts_at_batch_containing_offset() {
        let cache = TailCache::new(10 * COST);
        for base in [10, 20, 30] {
            put(&cache, A, base, 10);
        }
        assert_eq!(
            firsts(&cache, A, 15, 40, usize::MAX),
            Some((vec![10, 20, 30], 40))
        );
        assert_eq!(firsts(&cache, A, 20, 30, usize::MAX), Some((vec![20], 30)));
        assert_eq!(
            firsts(&cache, A, 20, 21, 1),
            Some((vec![20], 30)),
            "at least one, whatever it weighs"
        );
        assert_eq!(
            firsts(&cache, A, 10, 40, 2 * BATCH_BYTES),
            Some((vec![10, 20], 30))
        );
        assert_eq!(
            firsts(&cache, A, 9, 40, usize::MAX),
            None,
            "what comes before is on disk"
        );
        assert_eq!(firsts(&cache, B, 0, 40, usize::MAX), None);
    }

    #[test]
    fn oldest_batch_overall_is_evicted() {
        let cache = TailCache::new(3 * COST);
        put(&cache, A, 0, 1);
        put(&cache, B, 0, 1);
        put(&cache, A, 1, 1);
        put(&cache, B, 1, 1);
        assert_eq!(firsts(&cache, A, 0, 9, usize::MAX), None);
        assert_eq!(firsts(&cache, A, 1, 9, usize::MAX), Some((vec![1], 2)));
        assert_eq!(firsts(&cache, B, 0, 9, usize::MAX), Some((vec![0, 1], 2)));
        assert_eq!(cache.held_bytes(), 3 * COST);
    }

    #[test]
    fn truncation_removes_batches_and_stale_marks_are_harmless() {
        let cache = TailCache::new(3 * COST);
        put(&cache, A, 0, 10);
        put(&cache, A, 10, 10);
        cache.truncate(A, Offset(10));
        assert_eq!(firsts(&cache, A, 10, 99, usize::MAX), None);
        put(&cache, A, 10, 5);
        assert_eq!(firsts(&cache, A, 0, 99, usize::MAX), Some((vec![0, 10], 15)));
        put(&cache, B, 0, 1);
        put(&cache, B, 1, 1);
        assert_eq!(
            firsts(&cache, A, 10, 99, usize::MAX),
            Some((vec![10], 15)),
            "only the oldest went"
        );
        cache.remove(B);
        assert_eq!(cache.held_bytes(), COST);
    }

    #[test]
    fn replaced_batches_are_dropped_and_run_continues() {
        let cache = TailCache::new(9 * COST);
        for base in [0, 10, 20] {
            put(&cache, A, base, 10);
        }
        cache.forget_below(A, Offset(20));
        assert_eq!(firsts(&cache, A, 10, 99, usize::MAX), None);
        put(&cache, A, 30, 10);
        assert_eq!(firsts(&cache, A, 20, 99, usize::MAX), Some((vec![20, 30], 40)));
        cache.forget_below(A, Offset(99));
        assert_eq!(cache.held_bytes(), 0);
    }

    #[test]
    fn gap_starts_new_run() {
        let cache = TailCache::new(9 * COST);
        put(&cache, A, 0, 1);
        put(&cache, A, 7, 1);
        assert_eq!(firsts(&cache, A, 0, 99, usize::MAX), None);
        assert_eq!(firsts(&cache, A, 7, 99, usize::MAX), Some((vec![7], 8)));
    }

    #[test]
    fn marks_stay_bounded_without_eviction() {
        let cache = TailCache::new(9 * COST);
        for _ in 0..10_000 {
            put(&cache, A, 0, 1);
            cache.truncate(A, Offset(0));
        }
        assert!(cache.inner.lock().order.len() < 1100);
    }
}
