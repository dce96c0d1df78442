//! Lists a queue's unfinished records without locking them.
//!
//! The coordinator lists those that it has scanned. For the others, the caller's broker makes the
//! scan that the coordinator would make, so both apply the same filter and delays.

use std::sync::Arc;

use tidelog_cluster::image::ClusterImage;
use tidelog_cluster::queue::{Filter, Precedence, QueueSettings};
use tidelog_types::{Offset, TopicIdPartition};

use crate::record::SparedRecords;
use crate::report::{Counts, Phase, RecordReport};
use crate::scan::{Scan, ScanResult, ScanStart};

/// Number of records that a scan describes. It is more than a page, because some may be left out.
const SCAN_RECORDS: u32 = 200;

/// The states that a peek selects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct States {
    /// Includes the records that wait for another of their key.
    pub available: bool,
    pub delayed: bool,
    pub acquired: bool,
}

impl States {
    /// True if any of the counted records is selected.
    pub const fn any_of(self, counts: Counts) -> bool {
        (self.available && counts.available > 0)
            || (self.delayed && counts.delayed > 0)
            || (self.acquired && counts.acquired > 0)
    }
}

/// A request for up to `limit` records of one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Peek {
    pub partition: TopicIdPartition,
    pub from: Offset,
    pub states: States,
    pub limit: u32,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeekPage {
    pub records: Vec<RecordReport>,
    /// The lowest offset that was not looked at.
    pub next: Offset,
    /// Set if the queue has not scanned `next`: the filter there, and the offset at which it ends.
    pub unscanned: Option<(Arc<Filter>, Option<Offset>)>,
    pub spared: Option<SparedRecords>,
}

impl Peek {
    /// Returns the scan that continues a page, unless the page is complete or there is no leader.
    pub fn scan(self, page: &PeekPage, image: &ClusterImage, settings: &QueueSettings) -> Option<Scan> {
        let has_room = page.records.len() < self.limit as usize;
        let (filter, until) = page.unscanned.clone().filter(|_| has_room)?;
        let registration = image.partition(self.partition)?;
        Some(Scan {
            partition: self.partition,
            leader: registration.leader?,
            leader_epoch: registration.leader_epoch,
            metadata_index: image.index,
            start: ScanStart::Offset(page.next, None),
            max_records: SCAN_RECORDS,
            max_runs: SCAN_RECORDS,
            delay: settings.delay,
            time_to_live: settings.time_to_live,
            filter,
            until,
            ranking: Precedence::default(),
            spared: page.spared,
            weighs: false,
            is_lazy: false,
            is_eager: false,
        })
    }

    /// Fills a page with the result of its scan. Expired records are left out.
    pub fn extend(self, page: &mut PeekPage, found: &ScanResult) {
        for run in found.runs.iter().filter(|run| run.expires_at_ms != Some(0)) {
            let phase = match run.visible_at_ms {
                0 if self.states.available => Phase::Available,
                1.. if self.states.delayed => Phase::Delayed,
                _ => continue,
            };
            for offset in run.span.offsets() {
                if page.records.len() >= self.limit as usize {
                    page.next = offset;
                    return;
                }
                page.records.push(RecordReport {
                    time_ms: run.visible_at_ms,
                    ..RecordReport::bare(self.partition, offset, phase)
                });
            }
        }
        page.next = page.next.max(found.next);
    }
}
