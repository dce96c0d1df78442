//! T7: a leader appends neither a marker nor a permitted batch whose number has ended in its log.

use tidelog_types::BatchKind;

use super::{Check, Moment, Verdict};
use crate::event::{EventKind, TransactionEvent};
use crate::world::World;

#[derive(Default)]
pub(super) struct OneMarker;

impl Check for OneMarker {
    fn before(&mut self, moment: &Moment<'_>, world: &World) -> Verdict {
        let (broker, partition, producer, number) = match (moment.kind, moment.transaction()) {
            (
                EventKind::Appended {
                    broker,
                    partition,
                    entry,
                    leading: true,
                },
                _,
            ) => match entry.kind {
                BatchKind::Marker(marker) => (broker, partition, marker.producer.id, marker.number),
                _ => return Ok(()),
            },
            (
                _,
                Some(TransactionEvent::Admitted {
                    broker,
                    partition,
                    producer,
                    number,
                }),
            ) => (broker, partition, *producer, *number),
            _ => return Ok(()),
        };
        let entries = world
            .partition(*partition)
            .zip(world.replica(*partition, *broker))
            .into_iter()
            .flat_map(|(known, replica)| known.log_of(replica));
        let last = entries.rev().find_map(|entry| match entry.kind {
            BatchKind::Marker(marker) if marker.producer.id == producer => Some(marker.number),
            _ => None,
        });
        match last.filter(|last| *last >= number) {
            Some(last) => Err(format!(
                "broker {broker} appends to transaction {} of producer {producer} in {partition}, behind the marker of {}",
                number.0, last.0
            )),
            None => Ok(()),
        }
    }
}
