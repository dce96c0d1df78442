//! One partition of a queue: what is stored about it, and what only the running coordinator knows.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tidelog_cluster::image::MetadataIndex;
use tidelog_cluster::queue::{Overflow, QueueSettings};
use tidelog_types::{BrokerId, LeaderEpoch, Offset};

use crate::arrivals::Arrivals;
use crate::audit::Audit;
use crate::filters::Filters;
use crate::ids::Span;
use crate::limits::CREDIT_TERM;
use crate::list::List;
use crate::record::{Bounds, Change, FinishedEntry, Key, State, TimeRule};
use crate::report::{Density, Hindrance};
use crate::retries::Retries;
use crate::weight::Scale;

const KEPT: &str =
    "no queue took them, or one was full; bind a queue with room, and run `tidelog queue redrive`";

#[derive(Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent facts")]
pub(crate) struct Partition {
    pub(crate) bounds: Option<Bounds>,
    pub(crate) filters: Filters,
    pub(crate) list: List,
    pub(crate) finished: BTreeMap<Offset, FinishedEntry>,
    pub(crate) source: Source,
    pub(crate) is_compacted: bool,
    pub(crate) audit: Audit,
    pub(crate) arrivals: Arrivals,
    pub(crate) scan: Job,
    /// True if the leader may hold back the running scan while no record matches.
    pub(crate) is_scan_lazy: bool,
    /// The end of the state log after the last scan's result.
    pub(crate) result_end: Offset,
    /// Its end after the result before, until the next scan starts. An eager one waits only for it.
    pub(crate) earlier_result_end: Option<Offset>,
    /// True if the last scan reached the log's end.
    pub(crate) is_caught_up: bool,
    /// True once a deleted queue keeps only its dead records (W18).
    pub(crate) is_closed: bool,
    pub(crate) copy: Job,
    pub(crate) retries: Retries,
    /// The time since which copies have been deferred, and none has succeeded.
    pub(crate) deferred_since: Option<Duration>,
    /// The end of the pause after a failed read (W10).
    pub(crate) unread_until: Option<Duration>,
    /// The new records below this offset do not expire until this time (W16).
    pub(crate) promised: Option<(Offset, Duration)>,
    /// True while new records expire later, because their consumers are on the way (W16).
    pub(crate) has_grace: bool,
    pub(crate) scale: Scale,
}

/// The partition according to the metadata.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum Source {
    /// The queue does not have the partition.
    #[default]
    Absent,
    /// The topic is deleted, and can be restored.
    Deleted,
    Present {
        leader: Option<(BrokerId, LeaderEpoch)>,
        /// True if the partition is newer than the queue, and so begins at its log start.
        is_added: bool,
    },
}

/// Work that the driver does for a partition, one job at a time.
#[derive(Debug, Default)]
pub(crate) struct Job {
    /// The number of the running job.
    pub(crate) running: Option<u64>,
    pub(crate) not_before: Duration,
    /// The error of the last job.
    pub(crate) error: Option<Arc<str>>,
}

impl Job {
    pub(crate) fn may_start(&self, now: Duration) -> bool {
        self.running.is_none() && self.not_before <= now
    }
}

/// True if a queue's limit needs all its records scanned. Publishers can count a length without.
pub(crate) fn scans_all(settings: &QueueSettings) -> bool {
    settings.max_bytes.is_some() || (settings.max_length.is_some() && settings.overflow == Overflow::DropHead)
}

impl Partition {
    /// Applies a change. The indexes follow only if `is_started`.
    pub(crate) fn change(&mut self, change: Change, is_started: bool) {
        match change {
            // No scan may overtake the `Effect::Forget` that follows.
            Change::Bounds(None) => (self.bounds, self.earlier_result_end) = (None, None),
            Change::Bounds(bounds) => self.bounds = bounds,
            Change::Filters(filters) => self.filters = filters.unwrap_or_default(),
            Change::Open(last, entry) if is_started => self.list.set(last, entry),
            Change::Open(last, entry) => drop(self.list.replay(last, entry)),
            Change::Finished(last, Some(finished)) => drop(self.finished.insert(last, finished)),
            Change::Finished(last, None) => drop(self.finished.remove(&last)),
        }
    }

    /// Returns the current value of each key after `after`.
    pub(crate) fn stored(&self, after: Option<Key>) -> impl Iterator<Item = Change> {
        let (open_from, finished_from) = match after {
            None | Some(Key::Bounds | Key::Filters) => (Offset::ZERO, Offset::ZERO),
            Some(Key::Open(last)) => (last.next(), Offset::ZERO),
            Some(Key::Finished(last)) => (Offset::MAX, last.next()),
        };
        let bounds = self.bounds.filter(|_| after.is_none());
        let bounds = bounds.map(|bounds| Change::Bounds(Some(bounds)));
        let has_filters = after < Some(Key::Filters) && self.has_stored_filters();
        let filters = has_filters.then(|| Change::Filters(Some(self.filters.clone())));
        let open = self.list.entries().range(open_from..);
        let finished = self.finished.range(finished_from..);
        bounds
            .into_iter()
            .chain(filters)
            .chain(open.map(|(last, entry)| Change::Open(*last, Some(entry.clone()))))
            .chain(finished.map(|(last, entry)| Change::Finished(*last, Some(entry.clone()))))
    }

    pub(crate) fn scan_epoch(&self) -> Option<LeaderEpoch> {
        self.bounds?.leader_epoch
    }

    /// Returns the end of the records that the queue knows of, also behind its list. Closing has
    /// counted those already.
    pub(crate) fn known_end(&self) -> Option<Offset> {
        let seen = self.arrivals.counted_end.filter(|_| !self.is_closed);
        Some(self.bounds?.end.max(seen.unwrap_or_default()))
    }

    pub(crate) fn timing(&self) -> Option<TimeRule> {
        self.bounds?.timing
    }

    /// Returns the offset from which the entries must be scanned again (W20).
    pub(crate) fn stale_from(&self) -> Option<Offset> {
        self.timing()?.stale_from
    }

    /// True if the leader has not confirmed the list yet, and so may lack its last records.
    pub(crate) fn has_new_leader(&self) -> bool {
        matches!(
            (self.source, self.scan_epoch()),
            (Source::Present { leader: Some((_, current)), .. }, Some(scanned)) if scanned < current
        )
    }

    pub(crate) fn has_stored_filters(&self) -> bool {
        self.filters.known_at != MetadataIndex::default()
    }

    /// True if the log's end must be looked up, because a new filter begins there.
    pub(crate) fn must_change_filter(&self, settings: &QueueSettings, metadata: MetadataIndex) -> bool {
        self.filters.is_outdated(&settings.filter, metadata)
            && self
                .bounds
                .is_some_and(|bounds| self.filters.has_room(bounds.end))
    }

    /// Returns the share of the offsets from the queue's end on that it is expected to take.
    pub(crate) fn density(&self) -> Density {
        let Some(bounds) = self.bounds.filter(|bounds| self.filters.leaves_out(bounds.end)) else {
            return Density::ALL;
        };
        // A running scan returns as soon as it finds a record.
        if self.is_caught_up && self.scan.running.is_some() {
            return Density::NONE;
        }
        let (counts, first) = (self.list.index().counts, self.list.first_alive());
        Density {
            records: (counts.available + counts.acquired + counts.delayed).max(1),
            offsets: bounds
                .end
                .0
                .saturating_sub(first.unwrap_or(bounds.start).0)
                .max(1),
        }
    }

    /// Returns the endings of a record that are remembered. A redriven one may have several.
    pub(crate) fn endings(&self, offset: Offset) -> impl Iterator<Item = &FinishedEntry> {
        let later = self.finished.range(offset..).map(|(_, finished)| finished);
        later.filter(move |finished| finished.first <= offset)
    }

    pub(crate) fn entry_count(&self) -> usize {
        self.list.entries().len() + self.finished.len()
    }

    /// True if entries lie outside the bounds. Finished entries may lie below them.
    pub(crate) fn has_void_entries(&self) -> bool {
        let Some(bounds) = self.bounds else {
            return self.entry_count() > 0;
        };
        let entries = self.list.entries();
        entries
            .first_key_value()
            .is_some_and(|(_, entry)| entry.first < bounds.start)
            || entries
                .last_key_value()
                .is_some_and(|(last, _)| *last >= bounds.end)
            || self
                .finished
                .last_key_value()
                .is_some_and(|(last, _)| *last >= bounds.end)
    }

    /// True if the partition has a leader, and its list may be used.
    pub(crate) fn is_usable(&self) -> bool {
        matches!(self.source, Source::Present { leader: Some(_), .. }) && !self.has_void_entries()
    }

    /// True if no scan would report new records, because the queue has enough for now.
    pub(crate) fn is_unwatched(&self) -> bool {
        self.scan.running.is_none() && self.bounds.is_some() && self.is_usable()
    }

    /// Returns the records whose time to live has ended, unless they are on their way (W16).
    pub(crate) fn expired(&self, now_ms: i64) -> impl Iterator<Item = Span> {
        let due = self.list.index().expiries.range(..=(now_ms, Offset::MAX));
        let is_current = self.stale_from().is_none();
        due.take_while(move |_| is_current)
            .filter_map(move |&(at_ms, last)| {
                let (span, state) = self.list.get(last);
                match self.promised {
                    _ if state.deliveries > 0 || state.visible.at_ms != 0 => Some(span),
                    _ if self.has_grace && at_ms > now_ms - CREDIT_TERM.as_millis() as i64 => None,
                    Some((end, _)) => span.overlap(Span::new(end, Offset::MAX)),
                    None => Some(span),
                }
            })
    }

    /// Returns the dead records, except those that were refused and wait for their turn.
    pub(crate) fn uncopied(&self) -> impl Iterator<Item = (Offset, &State)> {
        self.retries.due(&self.list)
    }

    /// Ends the pauses after failed copies.
    pub(crate) fn retry_copies(&mut self) {
        self.copy.not_before = Duration::ZERO;
        self.retries.hurry();
    }

    /// True if first deliveries must wait, because they could split runs into more than
    /// `max_resting` delayed or dead entries (W19).
    pub(crate) fn would_outgrow(&self, max_resting: usize) -> bool {
        let index = self.list.index();
        let resting = (index.dead.len() + index.timers.len()).saturating_sub(index.counts.acquired as usize);
        resting >= max_resting && index.counts.available > 2 * index.undelivered_entries as u64
    }

    /// Returns what holds up the partition. `max_entries` is the size of a full list.
    pub(crate) fn hindrance(
        &self,
        settings: &QueueSettings,
        max_entries: usize,
        max_resting: usize,
    ) -> Option<Hindrance> {
        let (counts, ranking) = (self.list.index().counts, &settings.ranking);
        // These split a backlog into many entries. That holds up no record that is due.
        let is_split = ranking.orders_by_key
            || !settings.filter.is_empty()
            || (settings.time_to_live.is_some() && !scans_all(settings));
        let is_backlog = is_split && !ranking.lets_overtake() && self.list.index().unblocked() > 0;
        let is_full =
            (self.list.entries().len() >= max_entries && !is_backlog) || self.would_outgrow(max_resting);
        match self.source {
            Source::Absent => None,
            Source::Deleted => Some(Hindrance::TopicDeleted),
            Source::Present { leader: None, .. } => Some(Hindrance::NoLeader),
            Source::Present { .. } if self.scan.error.is_some() => {
                self.scan.error.clone().map(Hindrance::Unreadable)
            }
            Source::Present { .. } if self.unread_until.is_some() => Some(Hindrance::Unreadable(
                "the partition's leader did not return the records; retrying".into(),
            )),
            Source::Present { .. } if counts.acquired >= settings.max_locks.into() => {
                Some(Hindrance::LockLimit(settings.max_locks))
            }
            Source::Present { .. } if is_full => Some(Hindrance::ListFull(counts)),
            Source::Present { .. } if counts.dead == 0 => None,
            Source::Present { .. } if !settings.forwards_dead() && self.list.index().owed > 0 => {
                Some(Hindrance::DeadLettersStuck("the queue no longer has one".into()))
            }
            Source::Present { .. } => {
                let index = self.list.index();
                let kept = (index.dead.len() > index.unsent.len()).then(|| KEPT.into());
                self.copy.error.clone().or(kept).map(Hindrance::DeadLettersStuck)
            }
        }
    }
}
