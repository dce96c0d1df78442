//! Message ids (Q10): a leader leaves out a record whose id its log has stored within the topic's
//! window (`message.id.window.ms`).
//!
//! 1. [`Replica::check_ids`](crate::Replica::check_ids) gives each record of a request its offset.
//!    A duplicate gets that of the first record with its id.
//! 2. The driver appends the other records, as a batch that carries the expiry of their ids. Only
//!    then does it call [`Replica::remember_ids`](crate::Replica::remember_ids), so a refused
//!    record is never taken for stored.
//! 3. The driver responds once the high watermark reaches [`IdPlan::end`]. Until then, a
//!    duplicate's original may still be truncated.
//!
//! The ids belong to one leadership, during which the log is never truncated. A new leader
//! *recalls* them when the first record with an id arrives. It bisects the log by append times for
//! the start of the window, and reads the rest, including what is not committed yet.
//!
//! Records' timestamps play no part. An id expires by the monotonic clock. The wall clock only
//! carries its expiry to the next leader.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use tidelog_types::mutant::{self, Mutant};
use tidelog_types::{Offset, RecordOffset};

use crate::compaction::KeyHash;
use crate::fetch_result::LogRange;

/// Maximum number of ids that one call forgets, so that it holds up no request for long.
const MAX_FORGOTTEN: usize = 50_000;

/// A topic's `message.id.window.ms`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct IdWindow {
    /// Zero if the topic has no window.
    pub length: Duration,
    /// Index of the metadata image that shows this length. An older image changes nothing.
    pub metadata_index: u64,
}

/// The outcome for a request's records, if its new records are appended next.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IdPlan {
    /// One entry for each record, in order.
    pub records: Vec<RecordOffset>,
    /// The offset that the high watermark must reach before duplicates are reported.
    pub end: Offset,
    new: BTreeMap<KeyHash, Offset>,
}

impl IdPlan {
    /// Returns the number of records that are left out.
    pub fn duplicates(&self) -> usize {
        self.records.iter().filter(|record| record.is_duplicate).count()
    }

    /// Returns the number of ids that the leader has to remember in addition.
    pub fn new_ids(&self) -> usize {
        self.new.len()
    }
}

/// A read of the log that a leader needs in order to recall its ids.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct IdRead {
    /// The read returns consecutive batches, from the one that contains the first of these offsets.
    pub range: LogRange,
    /// True if only the append time of the first batch is needed.
    pub is_probe: bool,
}

/// The result of an [`IdRead`].
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct IdReadResult {
    /// The offset after the last batch that was read.
    pub next: Offset,
    /// Upper bound on that batch's append time, in milliseconds since 1970. `None` if the read
    /// found no batch.
    pub append_ms: Option<i64>,
    /// The ids of the batches that carry an expiry.
    pub ids: Vec<LoggedId>,
}

/// A message id in the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LoggedId {
    pub id: KeyHash,
    pub offset: Offset,
    /// Time until which the id counts, in milliseconds since 1970.
    pub expiry_ms: i64,
}

/// The ids that one leader remembers.
#[derive(Debug, Clone, Default)]
pub(crate) struct MessageIds {
    window: IdWindow,
    recall: Recall,
    /// Each id's offset and expiry.
    stored: BTreeMap<KeyHash, (Offset, Duration)>,
    /// The ids in offset order, each with its expiry.
    by_age: VecDeque<(KeyHash, Duration)>,
}

/// The progress in reading the ids that earlier leaders stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
enum Recall {
    #[default]
    NotBegun,
    /// The batches below `low` are older than the window. Reading begins at `high` at the latest.
    Bisecting {
        low: Offset,
        high: Offset,
        until: Offset,
    },
    Reading(LogRange),
    Done,
}

impl MessageIds {
    /// Returns the number of ids in memory, including expired ones.
    pub(crate) fn count(&self) -> usize {
        self.by_age.len()
    }

    pub(crate) const fn window(&self) -> Duration {
        self.window.length
    }

    /// Adopts the topic's window. A longer one applies to the records from now on. After a change
    /// to a shorter one, no id counts for longer than that.
    pub(crate) fn configure(&mut self, window: IdWindow, now: Duration) {
        if window.metadata_index < self.window.metadata_index {
            return;
        }
        if window.length.is_zero() {
            *self = Self::default();
        } else if window.length < self.window.length {
            let expiries = self.stored.values_mut().map(|(_, expiry)| expiry);
            for expiry in expiries.chain(self.by_age.iter_mut().map(|(_, expiry)| expiry)) {
                *expiry = (now + window.length).min(*expiry);
            }
        }
        self.window = window;
    }

    /// Frees the memory of expired ids.
    pub(crate) fn expire(&mut self, now: Duration) {
        for _ in 0..MAX_FORGOTTEN {
            let Some((id, _)) = self.by_age.pop_front_if(|(_, expiry)| *expiry <= now) else {
                break;
            };
            // The id may have been stored again since.
            if self.offset_of(id, now).is_none() {
                self.stored.remove(&id);
            }
        }
        if self.by_age.len() < self.by_age.capacity() / 4 {
            self.by_age.shrink_to(self.by_age.len() * 2);
        }
    }

    /// Gives records with these ids their offsets in `log`. Returns `None` until the earlier ids
    /// are recalled.
    pub(crate) fn plan(&mut self, ids: &[Option<KeyHash>], log: LogRange, now: Duration) -> Option<IdPlan> {
        if self.recall == Recall::NotBegun {
            self.recall = Recall::bisecting(log.from, log.until, log.until);
        }
        if self.recall != Recall::Done {
            return None;
        }
        let mut plan = IdPlan {
            records: Vec::with_capacity(ids.len()),
            end: Offset::ZERO,
            new: BTreeMap::new(),
        };
        let mut next = log.until;
        for id in ids {
            let original = id.and_then(|id| self.offset_of(id, now).or_else(|| plan.new.get(&id).copied()));
            let (offset, is_duplicate) = (original.unwrap_or(next), original.is_some());
            if !is_duplicate {
                plan.new.extend(id.map(|id| (id, offset)));
                next = next.next();
            }
            if !(is_duplicate && mutant::is_on(Mutant::AnswerDuplicatesEarly)) {
                plan.end = plan.end.max(offset.next());
            }
            plan.records.push(RecordOffset { offset, is_duplicate });
        }
        Some(plan)
    }

    pub(crate) fn remember(&mut self, plan: &IdPlan, now: Duration) {
        for (id, offset) in &plan.new {
            self.insert(*id, *offset, now + self.window.length);
        }
    }

    pub(crate) const fn next_read(&self) -> Option<IdRead> {
        let (range, is_probe) = match self.recall {
            Recall::NotBegun | Recall::Done => return None,
            Recall::Bisecting { low, high, until } => {
                let from = Offset(u64::midpoint(low.0, high.0));
                (LogRange { from, until }, true)
            }
            Recall::Reading(range) => (range, false),
        };
        Some(IdRead { range, is_probe })
    }

    /// Takes the result of [`Self::next_read`]. `now_ms` is the wall clock at `now`.
    pub(crate) fn read(&mut self, read: IdRead, result: &IdReadResult, now_ms: i64, now: Duration) {
        if self.next_read() != Some(read) {
            return;
        }
        let window_ms = self.window.length.as_millis() as i64;
        let LogRange { from, until } = read.range;
        if let Recall::Bisecting { low, high, .. } = self.recall {
            let is_old = result.append_ms.is_some_and(|at| at <= now_ms - window_ms);
            self.recall = if is_old {
                Recall::bisecting(result.next.max(from.next()), high, until)
            } else {
                Recall::bisecting(low, from, until)
            };
            return;
        }
        for logged in &result.ids {
            let left_ms = logged.expiry_ms.saturating_sub(now_ms).min(window_ms);
            if left_ms > 0 {
                let left = Duration::from_millis(left_ms.unsigned_abs());
                self.insert(logged.id, logged.offset, now + left);
            }
        }
        // A read finds no batch only if the rest has been deleted.
        let next = result.append_ms.map_or(until, |_| result.next);
        self.recall = Recall::reading(next, until);
    }

    fn insert(&mut self, id: KeyHash, offset: Offset, expiry: Duration) {
        self.stored.insert(id, (offset, expiry));
        self.by_age.push_back((id, expiry));
    }

    fn offset_of(&self, id: KeyHash, now: Duration) -> Option<Offset> {
        let (offset, expiry) = self.stored.get(&id)?;
        (now < *expiry).then_some(*offset)
    }
}

impl Recall {
    fn bisecting(low: Offset, high: Offset, until: Offset) -> Self {
        if low < high {
            Self::Bisecting { low, high, until }
        } else {
            Self::reading(low, until)
        }
    }

    fn reading(from: Offset, until: Offset) -> Self {
        if from < until {
            Self::Reading(LogRange { from, until })
        } else {
            Self::Done
        }
    }
}
