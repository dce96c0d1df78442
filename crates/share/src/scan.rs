//! The leader's part in a queue: it describes the records from an offset on. It keeps no state.
//!
//! 1. The driver waits until its metadata is as new as the request's, and checks that it leads in
//!    the request's epoch.
//! 2. A scan without an offset only looks up where the queue begins ([`ScanResult::empty`]).
//! 3. Otherwise [`plan`] says whether to wait, to read, or to respond at once.
//! 4. The records that were read go through [`Runs`].

use std::sync::Arc;
use std::time::Duration;

use tidelog_cluster::image::MetadataIndex;
use tidelog_cluster::queue::{Filter, Precedence, Tenant};
use tidelog_types::mutant::{self, Mutant};
use tidelog_types::{BrokerId, LeaderEpoch, Offset, TopicIdPartition};

use crate::arrivals::{MAX_MARKS, Mark};
use crate::ids::Span;
use crate::labels::{Labels, PRIORITY_HEADER, hash, significant};
use crate::limits::{CREDIT_TERM, STEP_ENTRIES};
use crate::record::SparedRecords;

/// The header with the time before which no worker gets the record, in milliseconds since 1970.
pub const DELIVER_AT_HEADER: &str = "tidelog.deliver-at";
/// The header with the end of the record's time to live, in milliseconds since 1970.
pub const EXPIRES_AT_HEADER: &str = "tidelog.expires-at";
/// Times are rounded up to this many milliseconds, so that neighbours share an entry.
pub(crate) const ROUNDING_MS: i64 = 100;
/// A shorter time to live counts as this one, so that a waiting worker still gets the record.
const MIN_LIFETIME_MS: i64 = 50;
/// The lowest priority that a quorum queue treats as high.
const URGENT: i64 = 5;

/// A coordinator's request to a leader.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Scan {
    pub partition: TopicIdPartition,
    pub leader: BrokerId,
    pub leader_epoch: LeaderEpoch,
    /// The coordinator's version of the metadata. A leader that has it knows the queue's hold.
    pub metadata_index: MetadataIndex,
    pub start: ScanStart,
    pub max_records: u32,
    pub max_runs: u32,
    /// The queue's delay and time to live. Both count from a record's append.
    pub delay: Duration,
    pub time_to_live: Option<Duration>,
    pub spared: Option<SparedRecords>,
    pub filter: Arc<Filter>,
    /// The offset at which another filter takes over.
    pub until: Option<Offset>,
    pub ranking: Precedence,
    /// True if the labels have the sizes of values.
    pub weighs: bool,
    /// True if the leader may keep the scan for a while as long as no record matches.
    pub is_lazy: bool,
    /// True if the leader also describes records that are still replicating (W13).
    pub is_eager: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ScanStart {
    /// The queue's end, with the epoch of the leader that reported it.
    Offset(Offset, Option<LeaderEpoch>),
    Earliest,
    /// The stable offset, so that a new queue gets the whole of an open transaction.
    Latest,
    HighWatermark,
    /// The first record with at least this timestamp, in milliseconds since 1970.
    Time(i64),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ScanResult {
    /// The offset that was asked for, or the one that was looked up.
    pub from: Offset,
    /// The queue's new end. It is below `from` only if the log has diverged (W1).
    pub next: Offset,
    pub log_start: Offset,
    pub high_watermark: Offset,
    pub leader_epoch: LeaderEpoch,
    /// The matching records between `from` and `next`. Offsets without a record are left out.
    pub runs: Vec<Run>,
    /// The times since which those records wait, in offset order.
    pub marks: Vec<Mark>,
}

/// Neighbouring records with the same times and labels.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Run {
    pub span: Span,
    /// Milliseconds since 1970, or 0 for at once.
    pub visible_at_ms: i64,
    pub expires_at_ms: Option<i64>,
    pub labels: Labels,
}

/// A leader's log at one moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LeaderLog {
    pub leader_epoch: LeaderEpoch,
    pub log_start: Offset,
    pub high_watermark: Offset,
    /// The offset at which the epoch of [`ScanStart::Offset`] ends in this log. Without an epoch,
    /// the log end.
    pub end_of_epoch: Offset,
    /// The limit of an eager scan. `None` until the in-sync replicas follow this leader.
    pub eager_end: Option<Offset>,
}

impl LeaderLog {
    /// Returns the offset up to which a scan describes records.
    pub fn scan_end(self, is_eager: bool) -> Offset {
        let ahead = self.eager_end.filter(|_| is_eager);
        ahead.map_or(self.high_watermark, |end| end.max(self.high_watermark))
    }

    /// Returns the offset up to which a read returns records. Those beyond the end of the scan's
    /// epoch are not the ones that the queue knows (W13).
    pub fn read_end(self) -> Offset {
        self.high_watermark.min(self.known_end())
    }

    /// True if some of these granted records, which are in order, are still replicating.
    pub fn is_replicating(self, spans: &[Span]) -> bool {
        spans
            .last()
            .is_some_and(|span| self.high_watermark < span.last.next().min(self.known_end()))
    }

    fn known_end(self) -> Offset {
        if mutant::is_on(Mutant::ReadWithoutScanEpoch) {
            return Offset::MAX;
        }
        self.end_of_epoch
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Plan {
    /// Plan again when [`LeaderLog::scan_end`] or the log start has moved.
    Wait,
    /// Plan again in a moment. This log lacks scanned records, but a follower that has them may
    /// still become the leader, and deliver them.
    AwaitFollowers,
    /// Read from the offset that was asked for, up to [`LeaderLog::scan_end`].
    Read,
    Respond(ScanResult),
}

/// Decides how to serve a scan from an offset, which the leader of the epoch `since` reported. A
/// high watermark below it proves nothing (R4).
pub fn plan((from, since): (Offset, Option<LeaderEpoch>), is_eager: bool, log: LeaderLog) -> Plan {
    let moved_to = |next| {
        Plan::Respond(ScanResult {
            next,
            ..ScanResult::empty(from, log)
        })
    };
    if from > log.end_of_epoch.max(log.log_start) {
        if log.eager_end.is_none() && log.high_watermark <= log.end_of_epoch {
            return Plan::AwaitFollowers;
        }
        moved_to(log.end_of_epoch.max(log.log_start))
    } else if from > log.high_watermark && mutant::is_on(Mutant::RewindToHighWatermark) {
        moved_to(log.high_watermark)
    } else if from < log.log_start {
        moved_to(log.log_start)
    } else if from < log.scan_end(is_eager) {
        Plan::Read
    } else if since.is_none_or(|old| old >= log.leader_epoch) {
        Plan::Wait
    } else if from <= log.high_watermark {
        // A purge waits until a new leader has confirmed the queue's list.
        moved_to(from)
    } else {
        Plan::AwaitFollowers
    }
}

impl ScanResult {
    /// Leaves all but the first runs to the next scan. At least one stays.
    pub(crate) fn keep_runs(&mut self, count: usize) {
        if let Some(run) = self.runs.get(count.max(1)) {
            self.next = run.span.first;
            self.runs.truncate(count.max(1));
            self.marks.retain(|mark| mark.first < self.next);
        }
    }

    /// Returns the result of a scan that covers no offset.
    pub const fn empty(at: Offset, log: LeaderLog) -> Self {
        Self {
            from: at,
            next: at,
            log_start: log.log_start,
            high_watermark: log.high_watermark,
            leader_epoch: log.leader_epoch,
            runs: Vec::new(),
            marks: Vec::new(),
        }
    }
}

/// Builds a scan's result from records in offset order.
#[derive(Debug)]
pub struct Runs {
    scan: Scan,
    now_ms: i64,
    records: u32,
    result: ScanResult,
}

impl Runs {
    pub const fn new(scan: Scan, from: Offset, log: LeaderLog, now_ms: i64) -> Self {
        Self {
            scan,
            now_ms,
            records: 0,
            result: ScanResult::empty(from, log),
        }
    }

    /// True if no further record may be added.
    pub fn is_full(&self) -> bool {
        self.records >= self.scan.max_records
            || self.result.runs.len() > STEP_ENTRIES.min(self.scan.max_runs as usize)
            || self.scan.until.is_some_and(|until| self.result.next >= until)
    }

    /// Returns the lowest offset that has not been looked at.
    pub const fn next(&self) -> Offset {
        self.result.next
    }

    pub(crate) fn filter(&self) -> &Filter {
        &self.scan.filter
    }

    /// Takes the scan's position, which was the high watermark a moment ago, for the log's end.
    /// Returns false if a poll waits for the present one.
    pub const fn end_early(&mut self) -> bool {
        if self.scan.is_lazy {
            self.result.high_watermark = self.result.next;
        }
        self.scan.is_lazy
    }

    pub const fn run_count(&self) -> usize {
        self.result.runs.len()
    }

    /// Notes that every record below this offset was offered, or is known not to match.
    pub fn skip_to(&mut self, offset: Offset) {
        if !self.is_full() {
            let reached = offset.min(self.scan.until.unwrap_or(Offset::MAX));
            self.result.next = self.result.next.max(reached);
        }
    }

    /// Adds a record, unless it lies outside the scan or does not match. The time is that of its
    /// append, the size is that of its value, and `key` returns the [`hash`] of its key. A
    /// malformed header counts as absent. Of two headers with the same name, the last counts.
    pub fn add<'a>(
        &mut self,
        (offset, born_ms, size_bytes): (Offset, i64, u32),
        key: impl Fn() -> Option<u64>,
        headers: impl Iterator<Item = (&'a str, Option<&'a [u8]>)> + Clone,
    ) {
        self.skip_to(offset);
        if offset < self.result.next || self.is_full() {
            return;
        }
        if !self.scan.filter.matches(headers.clone()) {
            return self.skip_to(offset.next());
        }
        let ranking = &self.scan.ranking;
        let (mut deliver_at_ms, mut expires_at_ms, mut priority) = (None, None, None);
        let mut tenant = matches!(ranking.tenant, Some(Tenant::Key)).then(&key).flatten();
        for (name, value) in headers {
            let value = value.map(significant);
            let number = || {
                str::from_utf8(value?)
                    .ok()?
                    .parse::<i64>()
                    .ok()
                    .filter(|number| *number >= 0)
            };
            match name {
                DELIVER_AT_HEADER => deliver_at_ms = number(),
                EXPIRES_AT_HEADER => expires_at_ms = number(),
                PRIORITY_HEADER => priority = number(),
                _ => {}
            }
            if matches!(&ranking.tenant, Some(Tenant::Header(own)) if **own == *name) {
                tenant = value.map(hash);
            }
        }
        let labels = Labels {
            priority: match priority.unwrap_or(0) {
                own if ranking.is_quorum => (own >= URGENT).into(),
                own => own.min(ranking.max_priority.into()) as u8,
            },
            key: ranking.orders_by_key.then(key).flatten(),
            tenant: tenant.unwrap_or(0),
            size_bytes: if self.scan.weighs { size_bytes } else { 0 },
        };
        let after = |age: Duration| born_ms.saturating_add(age.as_millis() as i64);
        let delayed_ms = (!self.scan.delay.is_zero()).then(|| after(self.scan.delay));
        let due_ms = deliver_at_ms.or(delayed_ms);
        let visible_at_ms = due_ms.filter(|at_ms| *at_ms > self.now_ms);
        // The list has the end of a running delay, so that needs no mark.
        let past_ms = due_ms.filter(|at_ms| *at_ms <= self.now_ms);
        self.mark(Mark {
            first: offset,
            since_ms: born_ms.max(past_ms.unwrap_or(0)).min(self.now_ms),
        });
        let spared = self.scan.spared.filter(|spared| born_ms < spared.before_ms);
        let time_to_live = spared.map_or(self.scan.time_to_live, |spared| spared.time_to_live);
        let expires_at_ms = expires_at_ms.into_iter().chain(time_to_live.map(after)).min();
        self.push(Run {
            span: Span::of(offset),
            visible_at_ms: visible_at_ms.map_or(0, |at_ms| round_up(at_ms, ROUNDING_MS)),
            expires_at_ms: expires_at_ms.map(|at_ms| expiry(born_ms, at_ms, self.now_ms)),
            labels,
        });
    }

    fn mark(&mut self, mark: Mark) {
        let (marks, now_ms) = (&mut self.result.marks, self.now_ms);
        if marks.len() < MAX_MARKS && marks.last().is_none_or(|last| !last.covers(mark, now_ms)) {
            marks.push(mark);
        }
    }

    fn push(&mut self, run: Run) {
        (self.records, self.result.next) = (self.records + 1, run.span.last.next());
        match self.result.runs.last_mut() {
            Some(last)
                if last.span.last.next() == run.span.first
                    && *last
                        == Run {
                            span: last.span,
                            ..run
                        } =>
            {
                last.span.last = run.span.last;
            }
            _ => self.result.runs.push(run),
        }
    }

    /// Returns the result. `read_until` is the offset up to which every record was offered.
    pub fn finish(mut self, read_until: Offset) -> ScanResult {
        self.skip_to(read_until);
        // Only the beginning of a further run shows that the last one is whole.
        self.result
            .keep_runs(STEP_ENTRIES.min(self.scan.max_runs as usize));
        self.result
    }
}

/// Returns the end of a time to live, late by up to about a hundredth of it. Past times are 0,
/// unless a new coordinator may still spare them (W16).
fn expiry(born_ms: i64, mut at_ms: i64, now_ms: i64) -> i64 {
    let lifetime_ms = at_ms.saturating_sub(born_ms);
    if (0..MIN_LIFETIME_MS).contains(&lifetime_ms) {
        at_ms = born_ms.saturating_add(MIN_LIFETIME_MS);
    }
    if at_ms <= now_ms - CREDIT_TERM.as_millis() as i64 {
        return 0;
    }
    if at_ms <= now_ms {
        return at_ms - at_ms % ROUNDING_MS;
    }
    // The nearest step, so that lifetimes of 4,999 and 5,000 ms share an entry.
    round_up(
        at_ms,
        (lifetime_ms.saturating_add(50) / 100).clamp(1, ROUNDING_MS),
    )
}

const fn round_up(at_ms: i64, step_ms: i64) -> i64 {
    at_ms.saturating_add(step_ms - 1) / step_ms * step_ms
}
