//! Applies a changed delay or time to live to the records that are scanned already (W20). The list
//! has neither their append times nor their headers, so their leader describes them again.

use std::sync::Arc;
use std::time::Duration;

use tidelog_cluster::queue::Precedence;
use tidelog_coordinator::Now;
use tidelog_types::{Offset, TopicIdPartition};

use super::decision::{Builder, PartitionNote};
use crate::ids::Span;
use crate::limits::STEP_ENTRIES;
use crate::partition::{Job, Partition};
use crate::record::{Bounds, SparedRecords, State, TimeRule, Visibility};
use crate::scan::{ROUNDING_MS, Run, Scan, ScanResult, ScanStart};

/// The longest delay of SQS, whose messages keep the delay with which they were sent.
const KEPT_DELAY_MS: i64 = 15 * 60 * 1000 + ROUNDING_MS;
/// The entries that one step changes, and those that it may add.
const STEP: usize = STEP_ENTRIES / 2;

fn alive_from(partition: &Partition, from: Offset) -> impl Iterator<Item = (Span, &State)> {
    let open = partition.list.within(Span::new(from, Offset::MAX));
    open.filter(|(_, state)| state.dead.is_none())
}

impl Builder<'_> {
    /// Stores the queue's configs. A list of an earlier version counts as having them.
    pub(super) fn change_timing(&mut self, id: TopicIdPartition) {
        let bounds = self.partition(id).and_then(|own| own.bounds);
        let Some((bounds, settings)) = bounds.zip(self.settings()) else {
            return;
        };
        let mut new = TimeRule::of(settings, self.context.at.metadata_index);
        if let Some(old) = bounds.timing {
            let lifetime = |own: Option<Duration>| own.unwrap_or(Duration::MAX);
            let (at, image) = (self.context.at, self.context.queue.image.as_ref());
            let is_by_policy = at.is_level_seven && image.is_some_and(|own| own.has_ttl_of_policy());
            let longest = old.spared.map_or(old.time_to_live, |spared| spared.time_to_live);
            new.shortens = old.shortens;
            if lifetime(new.time_to_live) >= lifetime(old.time_to_live) {
                new.spared = old
                    .spared
                    .filter(|_| lifetime(longest) > lifetime(new.time_to_live));
            } else if is_by_policy {
                new.spared = Some(SparedRecords {
                    before_ms: at.now.wall_ms,
                    time_to_live: longest,
                });
            } else {
                new.shortens = true;
            }
            new.stale_from = Some(bounds.start);
            self.note_partition(id, PartitionNote::Scan(Job::default()));
        }
        let timing = Some(new);
        self.set_bounds(id, Bounds { timing, ..bounds });
    }

    /// Returns the scan of the next stale entries, or stores that none is left.
    pub(super) fn rescan(&mut self, id: TopicIdPartition, usual: &Scan) -> Option<Scan> {
        let partition = self.partition(id)?;
        let Some((next, _)) = alive_from(partition, partition.stale_from()?).next() else {
            self.set_stale_from(id, None);
            return None;
        };
        Some(Scan {
            start: ScanStart::Offset(next.first, None),
            until: Some(partition.bounds?.end),
            max_records: self.context.at.limits.lookahead_records as u32,
            // Many queues may change at once, so a result is about as large as its list.
            max_runs: (usual.max_runs as usize + partition.list.entries().len()).min(STEP) as u32,
            filter: Arc::default(),
            ranking: Precedence::default(),
            is_lazy: false,
            is_eager: false,
            ..*usual
        })
    }

    /// Gives entries the times that such a scan has found.
    pub(super) fn retime(&mut self, id: TopicIdPartition, found: &ScanResult) {
        // The log has diverged, which the next usual scan shows.
        if found.next <= found.from {
            return self.set_stale_from(id, None);
        }
        let (partition, at) = (&self.context.queue.partitions[&id], self.context.at);
        let shortens = partition.timing().is_some_and(|own| own.shortens);
        let covered = Span::new(found.from, found.next - 1);
        // A full list would take no new records.
        let mut room = at
            .ahead
            .room(partition)
            .saturating_sub(at.ahead.max_entries() / 2);
        let mut entries = alive_from(partition, found.from)
            .map_while(|(span, state)| Some((span.overlap(covered)?, state)));
        for (span, state) in entries.by_ref().take(STEP) {
            let later = &found.runs[found.runs.partition_point(|run| run.span.last < span.first)..];
            let runs = &later[..later.partition_point(|run| run.span.first <= span.last)];
            // Without room to split an entry, all its records get the times of the latest.
            let per_entry = if runs.len() <= room { 1 } else { runs.len() };
            room -= (runs.len() / per_entry).saturating_sub(1);
            for run in runs.chunks(per_entry).filter_map(latest) {
                if let Some(span) = run.span.overlap(span) {
                    self.list(id)
                        .set(span, Some(retimed(state, run, shortens, at.now)));
                }
            }
        }
        self.set_stale_from(
            id,
            Some(entries.next().map_or(found.next, |(span, _)| span.first)),
        );
    }

    fn set_stale_from(&mut self, id: TopicIdPartition, from: Option<Offset>) {
        if let Some(mut bounds) = self.partition(id).and_then(|own| own.bounds)
            && let Some(timing) = &mut bounds.timing
        {
            (timing.stale_from, timing.shortens) = (from, timing.shortens && from.is_some());
            self.set_bounds(id, bounds);
        }
    }
}

fn latest(runs: &[Run]) -> Option<Run> {
    runs.iter().copied().reduce(|one, next| Run {
        span: Span::new(one.span.first, next.span.last),
        visible_at_ms: one.visible_at_ms.max(next.visible_at_ms),
        expires_at_ms: later_expiry(one.expires_at_ms, next.expires_at_ms),
        ..one
    })
}

fn later_expiry(one_ms: Option<i64>, other_ms: Option<i64>) -> Option<i64> {
    Some(one_ms?.max(other_ms?))
}

fn retimed(old: &State, run: Run, shortens: bool, now: Now) -> State {
    let mut state = old.clone();
    // A redrive has given a record more time than its append does.
    state.expires_at_ms = if shortens {
        run.expires_at_ms
    } else {
        later_expiry(run.expires_at_ms, old.expires_at_ms)
    };
    let (due_ms, is_first_delay) = (old.visible.at_ms, old.grant.is_none());
    let stays =
        due_ms <= now.wall_ms + KEPT_DELAY_MS && state.expires_at_ms.is_none_or(|at_ms| at_ms > due_ms);
    if is_first_delay && !stays && run.visible_at_ms < due_ms {
        state.visible = Visibility::at(run.visible_at_ms, now);
    }
    state
}
