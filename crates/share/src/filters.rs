//! The filters of one partition. A changed filter applies to the records that are produced after
//! the change, however far the queue is behind.

use std::sync::Arc;

use tidelog_cluster::image::MetadataIndex;
use tidelog_cluster::queue::Filter;
use tidelog_types::Offset;

/// Number of earlier filters at which a further change waits for the scan.
const MAX_EARLIER: usize = 16;

/// The default, which is not stored, takes every record.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Filters {
    /// Oldest first, each with the offset at which the next takes over.
    pub earlier: Vec<(Arc<Filter>, Offset)>,
    pub current: Arc<Filter>,
    /// A version of the metadata that has `current`. A coordinator whose metadata is older must not
    /// go back to an earlier filter.
    pub known_at: MetadataIndex,
}

impl Filters {
    /// Returns the filter for the records from an offset on, and the offset at which it ends.
    pub(crate) fn at(&self, offset: Offset) -> (&Arc<Filter>, Option<Offset>) {
        let earlier = self.earlier.iter().find(|(_, until)| offset < *until);
        earlier.map_or((&self.current, None), |(filter, until)| (filter, Some(*until)))
    }

    /// True if records from this offset on may be left out.
    pub(crate) fn leaves_out(&self, offset: Offset) -> bool {
        let mut earlier = self.earlier.iter();
        !self.current.is_empty() || earlier.any(|(filter, until)| offset < *until && !filter.is_empty())
    }

    /// True if the metadata has a newer filter.
    pub(crate) fn is_outdated(&self, wanted: &Arc<Filter>, metadata: MetadataIndex) -> bool {
        metadata > self.known_at && *wanted != self.current
    }

    /// True if another filter can be stored while the queue's end is at this offset.
    pub(crate) fn has_room(&self, end: Offset) -> bool {
        self.earlier.iter().filter(|(_, until)| end < *until).count() < MAX_EARLIER
    }

    /// Returns the filters with a new one, which applies from `log_end` on. Those that the queue's
    /// `end` has passed are left out.
    pub(crate) fn changed(&self, new: (&Arc<Filter>, MetadataIndex), end: Offset, log_end: Offset) -> Self {
        let all = self.earlier.iter().cloned();
        let mut reached = end;
        let earlier = all
            .chain([(Arc::clone(&self.current), log_end)])
            .filter(|(_, until)| {
                let is_needed = reached < *until;
                reached = reached.max(*until);
                is_needed
            });
        Self {
            earlier: earlier.collect(),
            current: Arc::clone(new.0),
            known_at: new.1,
        }
    }
}
