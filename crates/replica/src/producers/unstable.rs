//! The transactions that hold a log's committed readers back (R22).

use std::collections::BTreeMap;

use tidelog_types::{Offset, ProducerId, ProducerState};

/// An index of the producers' states. It also outlives them: a producer may begin its next
/// transaction before this replica knows that the last marker is committed.
#[derive(Debug, Clone, Default)]
pub(super) struct UnstableTransactions {
    /// The producers of the open transactions, by first offset.
    open: BTreeMap<Offset, ProducerId>,
    /// The first offsets of the ended transactions, by their markers, until those are settled.
    ending: BTreeMap<Offset, Offset>,
}

impl UnstableTransactions {
    /// Indexes the producers of a log that was recovered, or truncated to `log_end`.
    pub(super) fn rebuild<'a>(&mut self, states: impl Iterator<Item = &'a ProducerState>, log_end: Offset) {
        self.open.clear();
        self.ending.split_off(&log_end);
        for state in states {
            let trace = state.transaction;
            if let Some(from) = trace.open_from() {
                self.open.insert(from, state.id);
            } else if let Some((marker, from)) = trace.marker.zip(trace.from) {
                self.ending.insert(marker, from);
            }
        }
    }

    pub(super) fn begin(&mut self, from: Offset, producer: ProducerId) {
        self.open.insert(from, producer);
    }

    pub(super) fn end(&mut self, from: Offset, marker: Offset) {
        self.open.remove(&from);
        self.ending.insert(marker, from);
    }

    /// Forgets the transactions whose markers are below `end`.
    pub(super) fn settle(&mut self, end: Offset) {
        while let Some(first) = self.ending.first_entry().filter(|first| *first.key() < end) {
            first.remove();
        }
    }

    /// Iterates over the open transactions, oldest first.
    pub(super) fn open(&self) -> impl Iterator<Item = (Offset, ProducerId)> {
        self.open.iter().map(|(from, id)| (*from, *id))
    }

    /// Returns the lowest first offset of a transaction whose marker is not settled.
    pub(super) fn first_ending(&self) -> Option<Offset> {
        self.ending.values().min().copied()
    }
}
