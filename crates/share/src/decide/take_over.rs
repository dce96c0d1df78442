//! Starts scans, and takes over what they found.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use tidelog_cluster::queue::QueueStart;
use tidelog_types::mutant::{self, Mutant};
use tidelog_types::{Offset, Refusal, TopicIdPartition};

use super::decision::{Builder, PartitionNote};
use crate::command::Effect;
use crate::labels::Labels;
use crate::limits::CREDIT_TERM;
use crate::partition::{Job, Partition, Source};
use crate::record::{Bounds, Change, State, TimeRule, Visibility};
use crate::scan::{Scan, ScanResult, ScanStart};
use crate::weight::Scale;

/// Pause after a failed scan. A new leader ends it.
const RETRY: Duration = Duration::from_millis(200);
/// Pause between a deleted queue's scans, which only look for a log that has diverged.
const CLOSED_RETRY: Duration = Duration::from_mins(1);

impl Builder<'_> {
    pub(super) fn start_scan(&mut self, id: TopicIdPartition) {
        let (Some(partition), Some(settings)) = (self.partition(id), self.settings()) else {
            return;
        };
        let Source::Present {
            leader: Some((leader, leader_epoch)),
            is_added,
        } = partition.source
        else {
            return;
        };
        let at = self.context.at;
        let start = match (partition.bounds, settings.start) {
            _ if partition.must_change_filter(settings, at.metadata_index) => ScanStart::HighWatermark,
            (Some(bounds), _) => ScanStart::Offset(bounds.end, bounds.leader_epoch),
            (None, _) if is_added => ScanStart::Earliest,
            (None, QueueStart::Earliest) => ScanStart::Earliest,
            (None, QueueStart::Latest) => ScanStart::Latest,
            (None, QueueStart::Ago(age)) => {
                ScanStart::Time(at.now.wall_ms.saturating_sub(age.as_millis() as i64).max(0))
            }
        };
        let (lookahead, available) = (
            at.limits.lookahead_records,
            partition.list.index().counts.available,
        );
        let wanted = if available <= lookahead / 2 {
            lookahead - available
        } else {
            lookahead
        };
        let (filter, until) = partition
            .filters
            .at(partition.bounds.map_or(Offset::ZERO, |own| own.end));
        let is_lazy = !filter.is_empty()
            && matches!(start, ScanStart::Offset(..))
            && partition.is_caught_up
            && !self.context.queue.is_awaited(id, partition);
        // Workers can split a run into as many entries as it has records.
        let room = at
            .ahead
            .max_entries()
            .saturating_sub(partition.list.entries().len());
        let runs = at.ahead.step(partition, settings);
        // A list that has enough only asks a new leader for its log.
        let has_enough = !at.ahead.wants_records(partition, settings);
        let timing = partition
            .timing()
            .unwrap_or(TimeRule::of(settings, at.metadata_index));
        let mut scan = Scan {
            partition: id,
            leader,
            leader_epoch,
            metadata_index: at.metadata_index,
            start,
            max_records: if has_enough {
                1
            } else {
                wanted.min(room as u64).max(1) as u32
            },
            max_runs: runs.max(1) as u32,
            delay: timing.delay,
            time_to_live: timing.time_to_live,
            spared: timing.spared,
            filter: Arc::clone(filter),
            until,
            ranking: settings.ranking.clone(),
            weighs: settings.max_bytes.is_some(),
            is_lazy,
            is_eager: at.may_scan_ahead
                && available == 0
                && filter.is_empty()
                && matches!(start, ScanStart::Offset(..)),
        };
        if timing.stale_from.is_some() {
            let Some(again) = self.rescan(id, &scan) else {
                return;
            };
            scan = again;
        }
        self.note_partition(id, PartitionNote::ScanIsLazy(scan.is_lazy));
        let (place, job) = (self.place(id), self.context.next_job);
        self.effect(Effect::Scan { place, job, scan });
        // The scan of an idle partition never returns, so an old error must not outlast its start.
        let running = Job {
            running: Some(job),
            ..Job::default()
        };
        self.note_partition(id, PartitionNote::Scan(running));
    }

    /// Stores that the queue's filter applies from `from` on. `end` is the queue's end.
    pub(super) fn set_filter(&mut self, id: TopicIdPartition, end: Offset, from: Offset) {
        let (Some(partition), Some(settings)) = (self.partition(id), self.settings()) else {
            return;
        };
        let (old, index) = (&partition.filters, self.context.at.metadata_index);
        let new = if old.is_outdated(&settings.filter, index) {
            (&settings.filter, index)
        } else {
            (&old.current, old.known_at)
        };
        let filters = old.changed(new, end, from);
        if filters != *old {
            self.record(id, Change::Filters(Some(filters)));
        }
    }

    /// Spares the arriving records from expiry, as far as AMQP's consumers have room (W16).
    fn promise(&mut self, id: TopicIdPartition, found: &ScanResult) {
        let (queue, now) = (self.context.queue, self.context.at.now);
        let oldest_ms = now.wall_ms - CREDIT_TERM.as_millis() as i64;
        if !found.runs.iter().any(|run| run.expires_at_ms.is_some())
            || found.marks.iter().any(|mark| mark.since_ms < oldest_ms)
        {
            return;
        }
        let room = queue.amqp_room();
        let arrivals = found.runs.iter().flat_map(|run| run.span.offsets());
        if let Some(last) = arrivals
            .take(room.saturating_sub(queue.available()) as usize)
            .last()
        {
            self.note_partition(
                id,
                PartitionNote::Promise(last.next(), now.monotonic + CREDIT_TERM),
            );
        }
    }

    pub(super) fn take_over(&mut self, id: TopicIdPartition, job: u64, result: &Result<ScanResult, Refusal>) {
        let Some(partition) = self.partition(id) else {
            return;
        };
        let is_anywhere = mutant::is_on(Mutant::TakeOverAnywhere);
        if partition.scan.running != Some(job) && !is_anywhere {
            return;
        }
        let at = self.context.at;
        // The records may be those of the queue's next life, which this metadata does not show yet.
        if partition.is_closed && result.as_ref().is_ok_and(|found| found.next > found.from) {
            let not_before = at.now.monotonic + CLOSED_RETRY;
            return self.note_partition(
                id,
                PartitionNote::Scan(Job {
                    not_before,
                    ..Job::default()
                }),
            );
        }
        let ended = Job {
            running: None,
            not_before: result
                .as_ref()
                .map_or(at.now.monotonic + RETRY, |_| Duration::ZERO),
            error: result.as_ref().err().map(|error| error.message.as_str().into()),
        };
        self.note_partition(id, PartitionNote::Scan(ended));
        let (Ok(found), Some(settings)) = (result, self.settings()) else {
            return;
        };
        match partition.bounds {
            Some(_) if partition.stale_from().is_some() => return self.retime(id, found),
            Some(bounds) if partition.must_change_filter(settings, at.metadata_index) => {
                return self.set_filter(id, bounds.end, found.from);
            }
            Some(_) => {}
            None => self.set_filter(id, Offset::MAX, Offset::ZERO),
        }
        // Other scans may have used up the queue's share meanwhile.
        let (mut found, room) = (Cow::Borrowed(found), at.ahead.room(partition));
        if found.runs.len() > room {
            found.to_mut().keep_runs(room);
        }
        let found = &*found;
        self.note_partition(id, PartitionNote::CaughtUp(found.next >= found.high_watermark));
        let old = partition.bounds.unwrap_or(Bounds {
            start: found.from,
            end: found.from,
            leader_epoch: None,
            known_at: at.metadata_index,
            timing: at.is_level_six.then(|| TimeRule::of(settings, at.metadata_index)),
        });
        // W1: the end has moved since the scan began.
        if (found.from != old.end && !is_anywhere) || partition.has_void_entries() {
            return;
        }
        if found.next < found.from {
            self.void_copies(id);
        }
        let start = old.start.max(found.log_start).min(found.next);
        self.count_lost(id, old, start);
        self.note_partition(id, PartitionNote::TookOver);
        // Records that an earlier leader described keep its epoch until they are committed.
        let is_unconfirmed = found.high_watermark < found.next && found.next <= found.from;
        let kept_epoch = old.leader_epoch.filter(|_| is_unconfirmed);
        let bounds = Bounds {
            start,
            end: found.next,
            leader_epoch: kept_epoch.or(Some(found.leader_epoch)),
            timing: old.timing.map(|timing| TimeRule {
                spared: timing.spared.filter(|_| found.next < found.high_watermark),
                ..timing
            }),
            ..old
        };
        if partition.bounds != Some(bounds) {
            self.set_bounds(id, bounds);
        }
        self.count_scanned(id, partition, found);
        if partition.is_caught_up || partition.promised.is_some_and(|(end, _)| end == found.from) {
            self.promise(id, found);
        }
        self.add_runs(id, partition, found, settings.max_bytes);
    }

    fn add_runs(
        &mut self,
        id: TopicIdPartition,
        partition: &Partition,
        found: &ScanResult,
        max_bytes: Option<u64>,
    ) {
        let (mut scale, at) = (partition.scale, self.context.at);
        let entries = partition.list.entries().len() + found.runs.len();
        let tolerance_bytes = Scale::tolerance(max_bytes.unwrap_or(0), entries);
        for run in &found.runs {
            let size_bytes = scale.label(run.labels.size_bytes, run.span.count(), tolerance_bytes);
            let state = State {
                visible: Visibility::at(run.visible_at_ms, at.now),
                expires_at_ms: run.expires_at_ms,
                labels: Labels {
                    size_bytes,
                    ..run.labels
                },
                ..State::default()
            };
            self.list(id).set(run.span, Some(state));
        }
        if scale != partition.scale {
            self.note_partition(id, PartitionNote::Scale(scale));
        }
    }
}
