//! Tracks which records of a partition the application has marked as processed. Records can be
//! marked in any order, but a commit must stop at the first unmarked record.
//!
//! ```text
//! start .. frontier    all marked, so they can be committed
//! frontier .. handed   delivered to the application, and only partly marked
//! handed ..            not delivered yet
//! ```
//!
//! Marked offsets beyond the frontier are stored as ranges. Offsets without a record (gaps left by
//! compaction) count as marked once a later record has been delivered to the application.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use tidelog_types::mutant::{self, Mutant};
use tidelog_types::{LeaderEpoch, Offset};

use crate::ranges;

/// Maximum number of separate marked ranges per partition. At this limit the partition delivers no
/// more records until the application marks its oldest unmarked record.
pub const MAX_RANGES: usize = 100_000;

/// Tracks which records of one partition are marked as processed. The state is discarded when the
/// consumer gives up the partition, and on a seek unless [`Self::go_back`] keeps it.
#[derive(Debug, Clone)]
pub struct Marks {
    /// All records below this offset were processed.
    frontier: Offset,
    /// The offset after the last record that was delivered to the application.
    handed: Offset,
    /// Ranges of marked offsets beyond `frontier`, as a map from start offset to end offset. The
    /// ranges neither touch nor overlap.
    ahead: BTreeMap<Offset, Offset>,
    /// The leader epochs of the delivered records, each with the offset of its first record.
    epochs: VecDeque<(Offset, LeaderEpoch)>,
    /// True if the application has ever marked a record. If not, there is nothing to commit.
    any: bool,
    /// The offset that the coordinator last acknowledged. Initially the start offset.
    committed: Offset,
    /// True if reading began at the end of the log and that offset has not been committed yet.
    is_start_uncommitted: bool,
    /// Set by a seek backwards that waits for tasks: from its offset to the furthest `handed`.
    replay: Option<Range<Offset>>,
    /// The ranges that an earlier owner has finished, as far as they lie beyond `handed`.
    inherited: VecDeque<Range<Offset>>,
    /// The highest leader epoch of their records.
    inherited_epoch: LeaderEpoch,
}

/// An offset that may be committed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Committable {
    /// The offset to resume from.
    pub offset: Offset,
    /// Epoch of the last processed record.
    pub leader_epoch: Option<LeaderEpoch>,
}

impl Marks {
    /// Creates the marks of a partition that is read from `start`.
    pub fn from(start: Offset) -> Self {
        Self {
            frontier: start,
            handed: start,
            ahead: BTreeMap::new(),
            epochs: VecDeque::new(),
            any: false,
            committed: start,
            is_start_uncommitted: false,
            replay: None,
            inherited: VecDeque::new(),
            inherited_epoch: LeaderEpoch(0),
        }
    }

    /// Takes the ranges that an earlier owner has committed with the start offset. Each of their
    /// records counts as finished only once it is read, because the log may have lost it since.
    pub fn inherit(&mut self, metadata: &str) {
        if let Some((epoch, ranges)) = ranges::decode(self.frontier, metadata) {
            (self.inherited_epoch, self.inherited) = (epoch, ranges.into());
        }
    }

    /// Returns the offset of the first record that is not finished.
    pub const fn frontier(&self) -> Offset {
        self.frontier
    }

    /// Returns the metadata for a commit of `offset`, which lists the finished records behind it.
    pub fn metadata_at(&self, offset: Offset) -> String {
        let epoch = match self.epochs.back().filter(|_| self.inherited.is_empty()) {
            Some((_, epoch)) => *epoch,
            None => self.inherited_epoch,
        };
        let own = self.ahead.iter().map(|(start, end)| *start..*end);
        ranges::encode(offset, epoch, own.chain(self.inherited.iter().cloned()))
    }

    /// Returns the number of delivered records that are not marked.
    pub fn unmarked_count(&self) -> u64 {
        let below_handed =
            |(start, end): (&Offset, &Offset)| end.0.min(self.handed.0).saturating_sub(start.0);
        self.handed.0.saturating_sub(self.frontier.0) - self.ahead.iter().map(below_handed).sum::<u64>()
    }

    /// Makes the consumer's next commit include the start offset, even if no record is marked.
    /// Otherwise the partition's next owner would start at a later log end, and skip the records
    /// produced in between.
    pub fn require_start_commit(&mut self) {
        self.is_start_uncommitted = true;
    }

    /// Returns the offset to commit if the start offset has not been committed yet, and `None`
    /// otherwise.
    pub fn uncommitted_start(&self) -> Option<Committable> {
        self.is_start_uncommitted.then(|| self.at_frontier())
    }

    /// Counts the start offset as committed, because a transaction carries a later one.
    pub const fn leave_start_to_transaction(&mut self) {
        self.is_start_uncommitted = false;
    }

    /// Returns true if the application has ever marked a record.
    pub const fn any(&self) -> bool {
        self.any
    }

    /// Records that the record at `offset` was delivered to the application. Offsets must increase
    /// from call to call. Returns true if an earlier owner has finished it, so it must be left out.
    pub fn handed_out(&mut self, offset: Offset, epoch: LeaderEpoch) -> bool {
        debug_assert!(offset >= self.handed, "offsets must be delivered in order");
        if offset > self.handed {
            self.insert(self.handed, offset);
        }
        self.handed = offset.next();
        if self.epochs.back().is_none_or(|(_, known)| *known != epoch) {
            self.epochs.push_back((offset, epoch));
        }
        if self.inherited.is_empty() {
            return false;
        }
        if epoch > self.inherited_epoch {
            self.inherited.clear();
        }
        let is_finished = self.inherited.iter().find(|range| offset < range.end);
        let is_finished = is_finished.is_some_and(|range| range.start <= offset);
        if is_finished {
            self.mark(offset);
        }
        self.pass_inherited();
        is_finished
    }

    fn pass_inherited(&mut self) {
        while self
            .inherited
            .pop_front_if(|range| range.end <= self.handed)
            .is_some()
        {}
        if let Some(first) = self.inherited.front_mut() {
            first.start = first.start.max(self.handed);
        }
    }

    /// Records that there is no record between the last delivered record and `offset`.
    pub fn skip_to(&mut self, offset: Offset) {
        if offset > self.handed {
            self.insert(self.handed, offset);
            self.handed = offset;
            self.pass_inherited();
        }
    }

    /// Marks a record as processed. Has no effect if the record was delivered before the last seek.
    pub fn mark(&mut self, offset: Offset) {
        if offset < self.handed && offset >= self.frontier {
            self.any = true;
            self.insert(offset, offset.next());
        }
    }

    /// Keeps the marks for a seek among the delivered, uncommitted records, and otherwise returns
    /// false. The application gives up the unmarked records below `offset`. With `waits_for_tasks`,
    /// a seek backwards gives up none, and a later seek within its replay none before that replay.
    pub fn go_back(&mut self, offset: Offset, waits_for_tasks: bool) -> bool {
        let replay = self.replay.take().filter(|replay| replay.end >= self.handed);
        let furthest = replay.as_ref().map_or(self.handed, |replay| replay.end);
        if offset <= self.committed || offset > furthest {
            return false;
        }
        if waits_for_tasks && offset < self.handed {
            self.replay = Some(offset..furthest);
        } else {
            let from = replay.as_ref().map_or(self.frontier, |replay| replay.start);
            if from < offset {
                self.insert(from, offset);
            }
            self.replay = replay;
        }
        (self.frontier, self.handed) = (self.frontier.min(offset), offset);
        self.ahead.retain(|start, end| {
            *end = offset.min(*end);
            *start < offset
        });
        self.epochs.retain(|(from, _)| *from < offset);
        self.inherited.clear();
        true
    }

    /// Marks everything below an offset, because the application committed that offset itself.
    pub fn mark_below(&mut self, offset: Offset) {
        let offset = offset.min(self.handed);
        if offset > self.frontier {
            self.insert(self.frontier, offset);
        }
    }

    /// Returns the offset to commit, if it is beyond the last committed offset.
    pub fn committable(&self) -> Option<Committable> {
        let has_advanced = self.any && self.committed < self.frontier;
        has_advanced.then(|| self.at_frontier())
    }

    /// Returns the offset that may be committed, even if it has been.
    pub fn at_frontier(&self) -> Committable {
        let last = self
            .ahead
            .last_key_value()
            .filter(|_| mutant::is_on(Mutant::CommitPastGap));
        let offset = last.map_or(self.frontier, |(_, end)| *end);
        Committable {
            offset,
            leader_epoch: self.epoch_below(offset),
        }
    }

    /// Returns the leader epoch of the last record below `offset`, if it is still known.
    pub fn epoch_below(&self, offset: Offset) -> Option<LeaderEpoch> {
        let entry = self.epochs.iter().rev().find(|(from, _)| *from < offset);
        entry.map(|(_, epoch)| *epoch)
    }

    /// Returns the offset that the coordinator last acknowledged, or else the start offset.
    pub const fn last_committed(&self) -> Offset {
        self.committed
    }

    /// Notes the offset that the coordinator acknowledged.
    pub fn committed(&mut self, offset: Offset) {
        self.committed = self.committed.max(offset);
        self.is_start_uncommitted = false;
    }

    /// Returns true if no record at or beyond `offset` was delivered to the application.
    pub fn begins_at_most(&self, offset: Offset) -> bool {
        self.handed <= offset
    }

    /// Returns true if a delivered record is not committed.
    pub fn has_uncommitted(&self) -> bool {
        self.committed < self.handed
    }

    /// Returns true if every delivered record has been marked as processed.
    pub fn is_settled(&self) -> bool {
        self.frontier >= self.handed
    }

    /// Returns true if there are too many separate marked ranges. No more records may be delivered
    /// until `frontier` advances.
    pub fn is_full(&self) -> bool {
        self.any && self.ahead.len() >= MAX_RANGES
    }

    fn insert(&mut self, mut start: Offset, mut end: Offset) {
        if start <= self.frontier {
            self.frontier = self.frontier.max(end);
            while let Some(first) = self.ahead.first_entry()
                && *first.key() <= self.frontier
            {
                self.frontier = self.frontier.max(first.remove());
            }
            self.forget_epochs();
            return;
        }
        if let Some((before, its_end)) = self.ahead.range(..=start).next_back()
            && *its_end >= start
        {
            (start, end) = (*before, end.max(*its_end));
        }
        while let Some((next, its_end)) = self.ahead.range(start..=end).next() {
            let next = *next;
            end = end.max(*its_end);
            self.ahead.remove(&next);
        }
        self.ahead.insert(start, end);
        if !self.any && self.ahead.len() >= MAX_RANGES {
            // The application has never marked a record, so it commits only explicit offsets or
            // none at all. The ranges are then just offset gaps, which need not be tracked.
            self.ahead.clear();
        }
    }

    fn forget_epochs(&mut self) {
        while self
            .epochs
            .get(1)
            .is_some_and(|(from, _)| from.0 < self.frontier.0)
        {
            self.epochs.pop_front();
        }
    }
}

#[cfg(test)]
mod tests;
