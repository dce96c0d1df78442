//! Q10: two committed records of a partition with the same message id were appended at least the
//! window apart, unless the first was deleted. Each offset that a sender receives holds a committed
//! record with its id. That is its own record, or else one whose window had not ended before the
//! send began.

use std::time::Duration;

use tidelog_types::{LeaderEpoch, Offset, RecordOffset, TopicIdPartition};

use super::{Check, Moment, Verdict};
use crate::event::{Entry, EventKind, SendId, Value};
use crate::hash::Map;
use crate::world::World;

/// Maximum skew between the clocks of two leaders.
const MAX_CLOCK_SKEW: Duration = Duration::from_millis(500);

#[derive(Default)]
pub(super) struct IdsStoredOnce {
    sent: Map<Value, SentRecord>,
    /// The time at which a leader appended each batch with ids.
    appended: Map<(TopicIdPartition, LeaderEpoch, Offset), Duration>,
    /// The committed records with ids, each with its append time.
    committed: Map<(TopicIdPartition, Offset), (Value, Duration)>,
    /// The offset and append time of each id's newest committed record.
    newest: Map<(TopicIdPartition, u64), (Offset, Duration)>,
}

#[derive(Clone, Copy)]
struct SentRecord {
    id: u64,
    window: Duration,
    at: Duration,
}

impl SentRecord {
    /// Returns how far the end of the window may be off. A clock may also run 2 % wrong.
    fn tolerance(self) -> Duration {
        MAX_CLOCK_SKEW + self.window / 50
    }
}

impl Check for IdsStoredOnce {
    fn after(&mut self, moment: &Moment<'_>, world: &World) -> Verdict {
        match moment.kind {
            EventKind::IdsSent { send, ids, window } => {
                let values = world.send(*send).into_iter().flat_map(|send| &send.values);
                let (window, at) = (*window, moment.at);
                self.sent.extend(
                    values
                        .zip(ids)
                        .map(|(value, id)| (*value, SentRecord { id: *id, window, at })),
                );
                Ok(())
            }
            _ if self.sent.is_empty() => Ok(()),
            EventKind::Appended {
                partition,
                entry,
                leading: true,
                ..
            } => {
                if entry.values.iter().any(|value| self.sent.contains_key(value)) {
                    self.appended
                        .insert((*partition, entry.leader_epoch, entry.base_offset), moment.at);
                }
                Ok(())
            }
            EventKind::HighWatermark { partition, .. } => {
                let log_start = world
                    .judged(*partition)
                    .map_or(Offset::MAX, |known| known.log_start);
                let mut entries = world.compared().committed.iter();
                entries.try_for_each(|entry| self.commit(*partition, entry, log_start))
            }
            EventKind::IdsAcknowledged { send, records } => self.check_places(*send, records, world),
            _ => Ok(()),
        }
    }
}

impl IdsStoredOnce {
    fn commit(&mut self, partition: TopicIdPartition, entry: &Entry, log_start: Offset) -> Verdict {
        let Some(at) = self
            .appended
            .remove(&(partition, entry.leader_epoch, entry.base_offset))
        else {
            return Ok(());
        };
        for record in entry.records() {
            let Some(sent) = self.sent.get(&record.value) else {
                continue;
            };
            self.committed
                .insert((partition, record.offset), (record.value, at));
            if let Some((first, first_at)) = self.newest.insert((partition, sent.id), (record.offset, at))
                && first >= log_start
                && at + sent.tolerance() < first_at + sent.window
            {
                return Err(format!(
                    "id {} is stored in {partition} at offset {first} at {first_at:?}, and again at offset {} at {at:?}, within {:?}",
                    sent.id, record.offset, sent.window
                ));
            }
        }
        Ok(())
    }

    fn check_places(&self, id: SendId, places: &[RecordOffset], world: &World) -> Verdict {
        let Some(send) = world.send(id).filter(|send| !world.is_unclean(send.partition)) else {
            return Ok(());
        };
        for (value, place) in send.values.iter().zip(places) {
            let Some(sent) = self.sent.get(value) else {
                continue;
            };
            let found = self.committed.get(&(send.partition, place.offset));
            let found = found.filter(|(there, _)| self.sent[there].id == sent.id);
            let fault = match found {
                None => "no record with that id is committed there",
                Some((there, _)) if !place.is_duplicate && there != value => "another record is there",
                Some((_, at)) if *at + sent.window + sent.tolerance() < sent.at => {
                    "that record's window had ended"
                }
                Some(_) => continue,
            };
            return Err(format!(
                "id {} of send {} is acknowledged at offset {} of {}, and {fault}",
                sent.id, id.0, place.offset, send.partition
            ));
        }
        Ok(())
    }
}
