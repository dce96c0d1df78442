//! One replica's log, reconstructed from its broker's events.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use tidelog_types::{LeaderEpoch, Offset};

use crate::event::Entry;

/// The epoch of the records just below the log start.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Floor {
    /// There were no such records, or they were truncated.
    Nothing,
    /// Records of this epoch were trimmed.
    Epoch(LeaderEpoch),
    /// The log was empty when it was recovered, so the epoch cannot be derived from its batches.
    Unknown,
}

/// One replica of one partition, on one disk.
#[derive(Debug, Clone)]
pub(crate) struct Replica {
    pub(crate) log_start: Offset,
    /// The log end offset.
    pub(crate) end: Offset,
    /// The log's batches, oldest first. The first batch may begin below the log start.
    pub(crate) entries: VecDeque<Arc<Entry>>,
    /// End of the durable part of the log.
    pub(crate) durable_end: Offset,
    /// The replica's high watermark since its broker last started. The value from before a restart
    /// is not carried over, except as far as the replica reports it from its checkpoint. The reason
    /// is that a recovered log may contain records whose truncation never reached the disk.
    pub(crate) high_watermark: Offset,
    /// Offset up to which the log was verified against the committed log.
    pub(crate) agreed: Offset,
    pub(crate) floor: Floor,
    /// The last epoch in which this replica was the leader, since its broker last started.
    pub(crate) leads: Option<LeaderEpoch>,
}

impl Default for Replica {
    fn default() -> Self {
        Self {
            log_start: Offset::ZERO,
            end: Offset::ZERO,
            entries: VecDeque::new(),
            durable_end: Offset::ZERO,
            high_watermark: Offset::ZERO,
            agreed: Offset::ZERO,
            floor: Floor::Nothing,
            leads: None,
        }
    }
}

impl Replica {
    /// Returns the batches, starting with the one that contains `offset`.
    pub(crate) fn entries_from(&self, offset: Offset) -> impl Iterator<Item = &Arc<Entry>> {
        let first = self.entries.partition_point(|entry| entry.end_offset() <= offset);
        self.entries.range(first..)
    }

    /// The epoch of the last batch.
    pub(crate) fn last_epoch(&self) -> Option<LeaderEpoch> {
        self.entries.back().map(|entry| entry.leader_epoch)
    }

    pub(super) fn recover(&mut self, log_start: Offset, log: &[Arc<Entry>]) {
        self.entries = log.iter().cloned().collect();
        self.log_start = log_start;
        self.end = log
            .last()
            .map_or(log_start, |entry| entry.end_offset().max(log_start));
        self.durable_end = self.end;
        self.high_watermark = log_start;
        self.agreed = log_start;
        // After a restart the broker is not the leader of any epoch until it is elected again.
        self.leads = None;
        self.floor = match self.entries.front() {
            Some(first) if first.base_offset < log_start => Floor::Epoch(first.leader_epoch),
            Some(_) => Floor::Nothing,
            None => Floor::Unknown,
        };
    }

    pub(super) fn append(&mut self, entry: &Arc<Entry>) {
        self.end = entry.end_offset();
        self.entries.push_back(Arc::clone(entry));
    }

    /// Returns the batches whose base offset lies in the range.
    pub(crate) fn entries_in(&self, offsets: Range<Offset>) -> impl Iterator<Item = &Arc<Entry>> {
        self.entries.range(self.places(offsets))
    }

    /// Replaces batches with their compacted form, and returns the replaced batches.
    pub(super) fn replace(&mut self, left: &Arc<Entry>) -> Vec<Arc<Entry>> {
        let places = self.places(left.base_offset..left.end_offset());
        let first = places.start;
        let replaced: Vec<_> = self.entries.drain(places).collect();
        if !replaced.is_empty() {
            self.entries.insert(first, Arc::clone(left));
        }
        replaced
    }

    fn places(&self, offsets: Range<Offset>) -> Range<usize> {
        let place = |offset| self.entries.partition_point(|entry| entry.base_offset < offset);
        place(offsets.start)..place(offsets.end)
    }

    pub(super) fn sync(&mut self, end: Offset) {
        self.durable_end = self.durable_end.max(end);
    }

    pub(super) fn truncate(&mut self, to: Offset) {
        while self
            .entries
            .pop_back_if(|entry| entry.base_offset >= to)
            .is_some()
        {}
        if to <= self.log_start {
            // The truncation leaves no readable record. Also drop the batch that straddles the log
            // start, and its epoch.
            self.entries.clear();
            self.floor = Floor::Nothing;
        }
        self.end = self.end.min(to);
        self.durable_end = self.durable_end.min(to);
        self.high_watermark = self.high_watermark.min(to);
        self.agreed = self.agreed.min(to);
    }

    /// Empties the log and restarts it at `start`. A follower does this when the leader no longer
    /// has the records that follow the follower's log end.
    pub(super) fn reset_log(&mut self, start: Offset) {
        self.entries.clear();
        self.floor = Floor::Nothing;
        self.log_start = start;
        self.end = start;
        self.durable_end = start;
        self.high_watermark = start;
        self.agreed = start;
    }

    pub(super) fn trim(&mut self, log_start: Offset) {
        if log_start > self.end || log_start < self.log_start {
            self.reset_log(log_start);
        }
        self.log_start = log_start;
        while let Some(entry) = self.entries.pop_front_if(|entry| entry.end_offset() <= log_start) {
            self.floor = Floor::Epoch(entry.leader_epoch);
        }
        if let Some(first) = self.entries.front()
            && first.base_offset < log_start
        {
            self.floor = Floor::Epoch(first.leader_epoch);
        }
        self.high_watermark = self.high_watermark.max(log_start);
        self.agreed = self.agreed.max(log_start);
    }
}
