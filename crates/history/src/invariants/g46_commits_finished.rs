//! G46: no commit, and none of its ranges, passes a record that no handler has finished.
//!
//! The records are those of the committed log, so one that a member never took counts too.

use std::ops::Range;

use tidelog_types::{Offset, TopicIdPartition};

use super::{Check, Moment, Verdict};
use crate::event::Place;
use crate::handler_event::HandlerEvent;
use crate::hash::Map;
use crate::paged::PagedMap;
use crate::world::World;

#[derive(Default)]
pub(super) struct CommitsFinished {
    partitions: Map<TopicIdPartition, Progress>,
}

#[derive(Default)]
struct Progress {
    finished: PagedMap<()>,
    /// The highest offset that was committed, and so checked.
    checked: Offset,
}

impl Check for CommitsFinished {
    fn before(&mut self, moment: &Moment<'_>, world: &World) -> Verdict {
        match moment.handler() {
            Some(HandlerEvent::Ended {
                lane,
                offsets,
                is_finished: true,
            }) => {
                let progress = self.partitions.entry(lane.partition).or_default();
                for offset in offsets {
                    progress.finished.insert(offset.0, ());
                }
            }
            Some(HandlerEvent::Committing(partition, offset, ranges)) => {
                let progress = self.partitions.entry(*partition).or_default();
                let mut passed = std::iter::once(progress.checked..*offset).chain(ranges.iter().cloned());
                if let Some(open) = passed.find_map(|range| progress.unfinished(*partition, &range, world)) {
                    return Err(format!(
                        "a commit of {partition} at {offset} with the ranges {ranges:?} passes the \
                         unfinished offset {open}"
                    ));
                }
                progress.checked = progress.checked.max(*offset);
            }
            _ => {}
        }
        Ok(())
    }
}

impl Progress {
    fn unfinished(
        &self,
        partition: TopicIdPartition,
        range: &Range<Offset>,
        world: &World,
    ) -> Option<Offset> {
        let entries = world.judged(partition)?.committed.entries_from(range.start);
        let entries = entries.iter().take_while(|entry| entry.base_offset < range.end);
        let records = entries.flat_map(|entry| entry.records());
        records.map(|record| record.offset).find(|&offset| {
            range.contains(&offset)
                && self.finished.get(offset.0).is_none()
                && !world.may_lack(Place { partition, offset })
        })
    }
}
