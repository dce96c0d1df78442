//! Rebuilds producer state from a range of the log (P25). A driver makes the reads.

use std::ops::Range;
use std::time::Duration;

use tidelog_types::mutant::{self, Mutant};
use tidelog_types::{BatchInfo, Offset, ProducerState};

use crate::ProducerTable;

#[derive(Debug)]
pub struct ProducerScan {
    table: ProducerTable,
    rest: Range<Offset>,
}

impl ProducerScan {
    pub fn new(offsets: Range<Offset>) -> Self {
        Self {
            table: ProducerTable::default(),
            rest: offsets,
        }
    }

    /// Returns the offsets of the next read, unless the scan has ended.
    pub fn wanted(&self) -> Option<Range<Offset>> {
        Some(self.rest.clone()).filter(|rest| !rest.is_empty())
    }

    /// Takes the batches of that read, and the log's local start after it.
    pub fn took(&mut self, batches: &[BatchInfo], local_start: Offset) {
        if local_start > self.rest.start && !mutant::is_on(Mutant::ScanAcrossEviction) {
            // R33: the read may have skipped evicted batches, which outdate the states so far.
            *self = Self::new(local_start..self.rest.end);
            return;
        }
        for batch in batches {
            self.table.replay(batch, Duration::ZERO);
            self.table.committed(batch.end_offset());
        }
        self.rest.start = batches.last().map_or(self.rest.end, BatchInfo::end_offset);
    }

    pub fn states(&self) -> Vec<ProducerState> {
        self.table.states()
    }
}
