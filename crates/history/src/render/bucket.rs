//! Formats the events of the bucket, without their batches.

use std::fmt::{self, Display, Formatter};

use crate::bucket_event::{BucketEvent, LogCopy};

impl Display for BucketEvent {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tiered(partition) => write!(f, "{partition} may evict"),
            Self::StartRaised(partition, start) => write!(f, "{partition} is deleted below {start}"),
            Self::Dropped(partition) => write!(f, "{partition} has no archive"),
            Self::Archived {
                partition, archive, ..
            } => write!(
                f,
                "{partition} has {}..{} in generation {}, next {:?}, clean to {}, evictable: {}",
                archive.start,
                archive.end,
                archive.generation,
                archive.next_generation,
                archive.clean_end,
                archive.is_evictable
            ),
            Self::Listed { log, aborts } => write!(f, "a segment has {log}, and {aborts:?}"),
            Self::Point(objects) => write!(f, "the newest point needs {} objects", objects.len()),
            Self::Foreign(objects) => write!(f, "another cluster needs {} objects", objects.len()),
            Self::Restored(restore) => {
                write!(f, "round {} is restored", restore.round)?;
                restore.logs.iter().try_for_each(|log| write!(f, ", {log}"))?;
                restore
                    .behind
                    .iter()
                    .try_for_each(|log| write!(f, ", {log} (behind)"))
            }
            other => write!(f, "{other:?}"),
        }
    }
}

impl Display for LogCopy {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{}..{} of {}",
            self.offsets.start, self.offsets.end, self.partition
        )
    }
}
