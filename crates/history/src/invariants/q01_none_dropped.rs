//! Q1: once a queue has settled, each record that is still in the log was accepted, is listed as
//! dead, or has a dead letter. After a redrive, that must have happened again. Only the records
//! that match the queue's filter count, and no other is delivered.

use tidelog_types::{Offset, TopicIdPartition};

use super::{Check, Moment, Verdict};
use crate::event::{EventKind, Place, QueueEvent};
use crate::hash::Map;
use crate::world::{Record, World};

#[derive(Default)]
pub(super) struct NoneDropped {
    /// For each partition, the offsets found by the last read to the end.
    logs: Map<TopicIdPartition, Vec<Offset>>,
}

impl Check for NoneDropped {
    fn before(&mut self, moment: &Moment<'_>, world: &World) -> Verdict {
        if let EventKind::ReadToEnd {
            partition, records, ..
        } = moment.kind
        {
            let offsets = records.iter().map(|record| record.offset).collect();
            self.logs.insert(*partition, offsets);
        }
        if let Some((queue, _, messages)) = world.received(moment)
            && let Some(one) = messages
                .iter()
                .find(|one| !queue.rules.labels.matches(one.place.offset))
        {
            return Err(format!(
                "queue {} delivers {}, which its filter leaves out",
                queue.name, one.place
            ));
        }
        let Some((queue, QueueEvent::Settled { dead, unfinished })) = world.queue_event(moment) else {
            return Ok(());
        };
        // Unfinished records are the subject of Q11, and missing dead letters that of Q8.
        if queue.rules.drops_dead || !unfinished.is_empty() {
            return Ok(());
        }
        let lacks_dead_letter = |place: &Place| {
            let record = queue.records.get(place);
            queue.rules.has_dead_letter_topic && record.is_some_and(Record::lacks_dead_letter)
        };
        let places = self
            .logs
            .iter()
            .flat_map(|(&partition, offsets)| offsets.iter().map(move |&offset| Place { partition, offset }));
        let owed = places.filter(|place| queue.owes(*place) && !world.may_lack(*place));
        match owed
            .filter(|place| !dead.contains(place) && !lacks_dead_letter(place))
            .min()
        {
            Some(place) => Err(format!(
                "queue {} is done with {place}, which is neither accepted nor dead",
                queue.name
            )),
            None => Ok(()),
        }
    }
}
