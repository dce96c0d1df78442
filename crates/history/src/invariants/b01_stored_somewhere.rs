//! B1: no replica drops records that are neither deleted nor archived, and an archive's segments
//! exist and cover it. P18 covers the records after a member's local start.

use std::ops::Range;

use tidelog_types::archive::Archive;
use tidelog_types::{Offset, TopicIdPartition};

use super::{Check, Moment, Verdict};
use crate::bucket_event::{BucketEvent, ObjectId};
use crate::event::EventKind;
use crate::hash::Map;
use crate::world::World;

#[derive(Default)]
pub(super) struct StoredSomewhere {
    listed: Map<TopicIdPartition, Vec<(ObjectId, Range<Offset>)>>,
}

impl Check for StoredSomewhere {
    fn after(&mut self, moment: &Moment<'_>, world: &World) -> Verdict {
        if let EventKind::Trimmed { partition, .. } | EventKind::LogReset { partition, .. } = moment.kind {
            return check_starts(*partition, world);
        }
        match moment.bucket() {
            Some(BucketEvent::Archived {
                partition,
                archive,
                segments,
                ..
            }) => {
                self.listed.insert(*partition, segments.clone());
                check_starts(*partition, world)?;
                check_list(archive, segments, world)
                    .map_err(|why| format!("the archive of {partition} {why}"))?;
            }
            Some(BucketEvent::Dropped(partition)) => drop(self.listed.remove(partition)),
            Some(BucketEvent::Deleted { objects, .. }) => {
                for (partition, segments) in &self.listed {
                    if let Some((_, offsets)) = segments.iter().find(|(object, _)| objects.contains(object)) {
                        return Err(format!(
                            "the listed segment with {offsets:?} of {partition} is deleted"
                        ));
                    }
                }
            }
            _ => {}
        }
        Ok(())
    }
}

fn check_starts(partition: TopicIdPartition, world: &World) -> Verdict {
    let Some(known) = world.partition(partition) else {
        return Ok(());
    };
    if known.archive.start > known.log_start {
        return Err(format!(
            "the archive of {partition} lacks offset {}, which is not deleted",
            known.log_start
        ));
    }
    let limit = known.log_start.max(known.archive.end);
    match known
        .replicas
        .iter()
        .find(|(_, replica)| replica.log_start > limit)
    {
        Some((broker, _)) => Err(format!(
            "offset {limit} of {partition} is neither archived nor on broker {broker}"
        )),
        None => Ok(()),
    }
}

fn check_list(archive: &Archive, segments: &[(ObjectId, Range<Offset>)], world: &World) -> Verdict {
    let mut next = archive.start;
    for (object, offsets) in segments {
        if offsets.start > next || !world.objects.contains_key(object) {
            return Err(format!("has no segment with offset {next}"));
        }
        next = offsets.end;
    }
    if next != archive.end {
        return Err(format!("ends at {}, and its segments at {next}", archive.end));
    }
    Ok(())
}
