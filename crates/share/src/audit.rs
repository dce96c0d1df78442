//! Finds the open records that a trim, retention or compaction has deleted (W12).
//!
//! A hand-out notices a missing record, and a scan notices a new log start. Delayed and dead
//! records get no hand-out, nor does a queue without workers. An idle or full partition gets no
//! scan. So the coordinator asks.

use std::time::Duration;

use tidelog_types::Offset;

use crate::list::List;

/// Interval between audits while a deleted record could hold up others, and otherwise.
const URGENT_INTERVAL: Duration = Duration::from_secs(3);
const INTERVAL: Duration = Duration::from_mins(1);
/// Maximum number of offsets that one audit asks for, and of entries that it looks at.
const MAX_OFFSETS: usize = 200;
const MAX_ENTRIES: usize = 10_000;

/// The progress of a partition's audits.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Audit {
    /// The number of the running job.
    pub(crate) running: Option<u64>,
    /// The end of the last audit. `None` if the next one need not wait.
    pub(crate) ended: Option<Duration>,
    /// The offset at which the next audit goes on.
    pub(crate) next: Offset,
}

impl Audit {
    /// Returns the time of the next audit, if the list needs one.
    pub(crate) fn due(self, list: &List, is_full: bool) -> Option<Duration> {
        let counts = list.index().counts;
        if counts.delayed + counts.dead == 0 {
            let is_unattended = counts.available > 0 && counts.acquired == 0 && self.running.is_none();
            return is_unattended.then(|| self.ended.unwrap_or_default() + INTERVAL);
        }
        let interval = if is_full || has_blocked_key(list) {
            URGENT_INTERVAL
        } else {
            INTERVAL
        };
        let due = self.ended.map_or(Duration::ZERO, |ended| ended + interval);
        self.running.is_none().then_some(due)
    }

    /// Returns the next offsets to ask a compacted topic for, and the offset after them. While keys
    /// wait, only the records that they wait for are read.
    pub(crate) fn choose(self, list: &List, is_full: bool) -> (Vec<Offset>, Offset) {
        let (index, only_blockers) = (list.index(), !is_full && has_blocked_key(list));
        let mut offsets = Vec::new();
        for (seen, (last, entry)) in list.entries().range(self.next..).enumerate() {
            if seen == MAX_ENTRIES {
                return (offsets, entry.first);
            }
            let state = &entry.state;
            let rests = index.attempt(state).is_none() && !state.is_acquired(index.now);
            let blocks = || state.dead.is_none() && index.has_newer_of_key(*last, state);
            if !rests || (only_blockers && !blocks()) {
                continue;
            }
            for offset in (entry.first.max(self.next).0..=last.0).map(Offset) {
                if offsets.len() == MAX_OFFSETS {
                    return (offsets, offset);
                }
                offsets.push(offset);
            }
        }
        (offsets, Offset::ZERO)
    }
}

fn has_blocked_key(list: &List) -> bool {
    let index = list.index();
    index.counts.delayed > 0 && index.unblocked() < index.counts.available
}
