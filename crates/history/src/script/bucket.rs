//! Events of the bucket for test histories.

use std::sync::Arc;

use tidelog_types::Offset;
use tidelog_types::archive::Archive;

pub(crate) use super::*;
pub(crate) use crate::bucket_event::{BucketEvent, LogCopy, ObjectId, Restore};
use crate::event::{Entry, Event, EventKind};

pub(crate) const OBJECT: ObjectId = ObjectId(1);

pub(crate) fn bucket(event: BucketEvent) -> EventKind {
    EventKind::Bucket(Box::new(event))
}

/// Returns a history in which the values 10 and 11 are committed and [`OBJECT`] is stored.
pub(crate) fn after_upload(events: impl IntoIterator<Item = EventKind>) -> Vec<Event> {
    let first = vec![
        bucket(BucketEvent::Tiered(p0())),
        copies(1, entry(0, 1, &[10, 11])),
        durable(1, 2),
        learns(1, 1, 2),
        bucket(BucketEvent::Stored(OBJECT, vec![p0().topic_id])),
    ];
    history(then(first, events))
}

/// Commits an archive that lists only [`OBJECT`].
pub(crate) fn archived(start: u64, end: u64) -> EventKind {
    bucket(BucketEvent::Archived {
        partition: p0(),
        archive: Archive {
            start: Offset(start),
            end: Offset(end),
            is_evictable: true,
            ..Archive::default()
        },
        is_replaceable: false,
        segments: vec![(OBJECT, Offset(0)..Offset(2))],
    })
}

pub(crate) fn swept() -> EventKind {
    bucket(BucketEvent::Deleted {
        objects: vec![OBJECT],
    })
}

pub(crate) fn copy_of(entry: Arc<Entry>) -> LogCopy {
    LogCopy {
        partition: p0(),
        offsets: entry.base_offset..entry.end_offset(),
        entries: vec![entry],
    }
}
