//! P25: a replica's producer state equals the state that a replay of its log would produce.
//!
//! For each producer, only the last few batches of its newest producer epoch are compared. A
//! replica may still remember batches that were trimmed, so batches below the log start are
//! ignored. Timestamps are not compared, because a history does not record them.
//!
//! Evicted batches count, except those that a truncation's scan of the disk could not find. Such
//! batches may be forgotten, but only together with all earlier ones of their producer.

use std::collections::{BTreeMap, VecDeque};

use tidelog_types::{BatchKind, Offset, ProducerEpoch, ProducerId, ProducerState, Sequence};

use super::{Check, Moment, Verdict};
use crate::event::EventKind;
use crate::world::{Partition, Replica, World};

#[derive(Default)]
pub(super) struct ProducersReplayed;

/// A producer's epoch, and each batch's base sequence, first offset and last offset.
type ProducerSummary = (ProducerEpoch, VecDeque<(Sequence, Offset, Offset)>);

impl Check for ProducersReplayed {
    fn before(&mut self, moment: &Moment<'_>, world: &World) -> Verdict {
        let EventKind::Derived {
            broker,
            partition,
            producers,
            ..
        } = moment.kind
        else {
            return Ok(());
        };
        let Some((known, replica)) = world
            .partition(*partition)
            .zip(world.replica(*partition, *broker))
        else {
            return Ok(());
        };
        let start = known.start_of(replica).min(replica.log_start);
        let scanned_from = known.scanned_from.min(replica.log_start);
        let remembered = in_log(producers, start);
        let replayed = replay(known, replica, start);
        let mut ids = remembered.keys().chain(replayed.keys());
        match ids.find(|id| !agrees(remembered.get(id), replayed.get(id), scanned_from)) {
            Some(id) => Err(format!(
                "broker {broker} remembers of producer {id} in {partition} {}, and its log has {}",
                describe(remembered.get(id)),
                describe(replayed.get(id))
            )),
            None => Ok(()),
        }
    }
}

/// True if `remembered` is the end of `replayed`, and lacks only batches below `scanned_from`.
fn agrees(
    remembered: Option<&ProducerSummary>,
    replayed: Option<&ProducerSummary>,
    scanned_from: Offset,
) -> bool {
    let [remembered, mut replayed] = [remembered, replayed].map(|summary| {
        summary
            .into_iter()
            .flat_map(|(epoch, batches)| batches.iter().rev().map(move |batch| (epoch, batch)))
    });
    remembered.into_iter().all(|batch| replayed.next() == Some(batch))
        && replayed.all(|(_, (_, base_offset, _))| *base_offset < scanned_from)
}

/// Returns the replica's producer state, without batches that are no longer in the log.
fn in_log(producers: &[ProducerState], start: Offset) -> BTreeMap<ProducerId, ProducerSummary> {
    producers
        .iter()
        .filter_map(|state| {
            let batches: VecDeque<_> = state
                .batches
                .iter()
                .filter(|batch| batch.base_offset >= start)
                .map(|batch| (batch.base_sequence, batch.base_offset, batch.last_offset))
                .collect();
            (!batches.is_empty()).then_some((state.id, (state.epoch, batches)))
        })
        .collect()
}

fn replay(known: &Partition, replica: &Replica, start: Offset) -> BTreeMap<ProducerId, ProducerSummary> {
    let mut producers = BTreeMap::<ProducerId, ProducerSummary>::new();
    for entry in known.log_of(replica) {
        if let BatchKind::Marker(marker) = entry.kind {
            producers.retain(|id, (epoch, _)| *id != marker.producer.id || *epoch >= marker.producer.epoch);
        }
        let Some(stamp) = entry.producer else { continue };
        let (epoch, batches) = producers
            .entry(stamp.id)
            .or_insert_with(|| (stamp.epoch, VecDeque::new()));
        if *epoch != stamp.epoch {
            *epoch = stamp.epoch;
            batches.clear();
        }
        batches.push_back((stamp.base_sequence, entry.base_offset, entry.end_offset() - 1));
        if batches.len() > ProducerState::REMEMBERED_BATCHES {
            batches.pop_front();
        }
    }
    for (_, batches) in producers.values_mut() {
        batches.retain(|(_, base_offset, _)| *base_offset >= start);
    }
    producers.retain(|_, (_, batches)| !batches.is_empty());
    producers
}

fn describe(remembered: Option<&ProducerSummary>) -> String {
    let Some((epoch, batches)) = remembered else {
        return "nothing".to_owned();
    };
    let batches: Vec<_> = batches
        .iter()
        .map(|(sequence, first, last)| format!("sequence {sequence} at {first} to {last}"))
        .collect();
    format!("epoch {epoch} with [{}]", batches.join(", "))
}
