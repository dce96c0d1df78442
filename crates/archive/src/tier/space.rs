//! Evicts a broker's oldest archived records when its disk fills, in any role.
//!
//! The store frees space seconds after an eviction. Evicting until the disk shows room would empty
//! it. So a shortage sets a *budget* for the sum of the logs' sizes, and rounds keep to that.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::join_all;
use tidelog_replica::Replica;
use tidelog_types::{Offset, TopicIdPartition};

use super::evict::{self, Eviction};
use super::host::{DiskState, Host};
use super::view::{Fault, View};

/// A small disk keeps this much free, or half of itself, since a flood fills a fifth at once.
const HEADROOM_BYTES: u64 = 1024 * 1024 * 1024;
/// A budget holds for this many pauses. The store reclaims space at least once in that time.
const BUDGET_PAUSES: u32 = 90;
/// A budget may be lowered after this many pauses if produces are about to be refused.
const URGENT_PAUSES: u32 = 4;
const MAX_PARALLEL_EVICTIONS: u64 = 8;

#[derive(Debug, Default)]
pub(super) struct Space {
    /// The budget in bytes, and when it was set.
    budget: Option<(u64, Duration)>,
    /// Each log's local start, and the append time there.
    ages: BTreeMap<TopicIdPartition, (Offset, i64)>,
}

/// The result of a round.
#[derive(Debug, Default)]
pub(super) struct Shortage {
    /// Set if too little was archived: the size at which tails fit into an eighth of the disk.
    pub(super) urgent_bytes: Option<u64>,
    /// The failed evictions, each with its generation.
    pub(super) faults: BTreeMap<TopicIdPartition, (u64, Fault)>,
}

/// Returns the free space below which a disk evicts: by default a fifth of it.
pub fn eviction_mark(disk: DiskState) -> u64 {
    let headroom = (disk.total_bytes / 2).min(HEADROOM_BYTES);
    disk.keep_free_bytes
        .unwrap_or((disk.total_bytes / 5).max(headroom))
        .max(disk.reserve_bytes.saturating_mul(2))
}

/// Returns the bytes that a disk must free: none until its mark, and then 2 % more.
fn excess_bytes(disk: DiskState) -> u64 {
    match eviction_mark(disk).saturating_sub(disk.free_bytes) {
        0 => 0,
        lacking => lacking.saturating_add(disk.total_bytes / 50),
    }
}

impl Space {
    pub(super) async fn round(&mut self, host: &impl Host) -> Shortage {
        let (mut shortage, now, settings) = (Shortage::default(), host.now(), host.settings());
        let Some(disk) = host.disk() else { return shortage };
        let is_urgent = disk.free_bytes / 2 < disk.reserve_bytes;
        let lifetime = settings.pause() * if is_urgent { URGENT_PAUSES } else { BUDGET_PAUSES };
        self.budget.take_if(|(_, since)| *since + lifetime <= now);
        if self.budget.is_none() && excess_bytes(disk) == 0 {
            return shortage;
        }
        let (mut logs, mut total_bytes, mut large_logs) = (Vec::new(), 0, 0);
        for id in host.partitions() {
            let size_bytes = host.size_bytes(id);
            total_bytes += size_bytes;
            large_logs += u64::from(size_bytes >= settings.block_bytes);
            logs.extend((size_bytes > 0 && is_evictable(host, id)).then_some(id));
        }
        let (budget, _) = *self
            .budget
            .get_or_insert((total_bytes.saturating_sub(excess_bytes(disk)), now));
        if total_bytes > budget && !self.evict(host, logs, total_bytes - budget, &mut shortage).await {
            let usable_bytes = total_bytes + disk.free_bytes.saturating_sub(disk.reserve_bytes);
            let share = (usable_bytes / 8 / large_logs.max(1)).max(settings.block_bytes);
            shortage.urgent_bytes = Some(share).filter(|share| *share < settings.segment_bytes);
        }
        shortage
    }

    /// Evicts segments, oldest first. Returns true if they had `wanted_bytes`.
    async fn evict(
        &mut self,
        host: &impl Host,
        logs: Vec<TopicIdPartition>,
        mut wanted_bytes: u64,
        shortage: &mut Shortage,
    ) -> bool {
        let mut line = self.by_age(host, logs).await;
        while wanted_bytes > 0 && !line.is_empty() {
            let mut steps = Vec::new();
            for _ in 0..(wanted_bytes / host.settings().segment_bytes).clamp(1, MAX_PARALLEL_EVICTIONS) {
                let view = line.pop_first().and_then(|(_, id)| View::of(host, id));
                steps.extend(view.map(step));
            }
            for (id, generation, result) in join_all(steps).await {
                match result {
                    Ok(done) => {
                        wanted_bytes = wanted_bytes.saturating_sub(done.size_bytes);
                        self.ages.insert(id, (done.local_start, done.append_ms));
                        line.extend(is_evictable(host, id).then_some((done.append_ms, id)));
                    }
                    Err(fault) => {
                        if matches!(fault, Fault::Bucket(_) | Fault::NoBucket | Fault::Paused) {
                            line.clear();
                        }
                        shortage.faults.insert(id, (generation, fault));
                    }
                }
            }
        }
        wanted_bytes == 0
    }

    async fn by_age(
        &mut self,
        host: &impl Host,
        logs: Vec<TopicIdPartition>,
    ) -> BTreeSet<(i64, TopicIdPartition)> {
        let known = std::mem::take(&mut self.ages);
        for id in logs {
            // The archive of a deleted topic cannot be changed.
            let view =
                View::of(host, id).filter(|view| view.archive.is_evictable || view.topic.deletion.is_none());
            let Some(view) = view else { continue };
            let append_ms = match known.get(&id) {
                Some(&(start, append_ms)) if start == view.local_start => append_ms,
                // A damaged batch goes first.
                _ => view
                    .batch_at(view.local_start)
                    .await
                    .map_or(i64::MIN, |(append_ms, _)| append_ms),
            };
            self.ages.insert(id, (view.local_start, append_ms));
        }
        self.ages
            .iter()
            .map(|(id, (_, append_ms))| (*append_ms, *id))
            .collect()
    }
}

fn is_evictable(host: &impl Host, id: TopicIdPartition) -> bool {
    host.inspect(id, Replica::evictable_end).flatten().is_some()
}

async fn step(view: View<'_, impl Host>) -> (TopicIdPartition, u64, Result<Eviction, Fault>) {
    let result = evict::oldest_segment(&view, Offset::MAX).await;
    (view.id, view.archive.generation, result)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chosen_free_space_replaces_the_default_down_to_twice_the_reserve() {
        let excess = |free_bytes, keep_free_bytes| {
            excess_bytes(DiskState {
                total_bytes: 1000,
                free_bytes,
                reserve_bytes: 50,
                keep_free_bytes,
            })
        };
        assert_eq!(
            [excess(150, None), excess(150, Some(0)), excess(90, Some(0))],
            [370, 0, 30]
        );
    }
}
