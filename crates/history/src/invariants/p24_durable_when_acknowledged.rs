//! P24: when a produce request is acknowledged, its records are on at least min.insync.replicas
//! disks, according to the simulated disks. The check looks for the records as the sender sent
//! them, starting at the base offset that the leader reports. For a duplicate batch it does not
//! rely on the leader's idea of the batch's length.
//!
//! A disk that held the records and was lost since still counts, because the leader cannot know of
//! the loss.
//!
//! min.insync.replicas can change, so the check uses its lowest value between the epoch of the
//! append and the epoch of the acknowledgement. There are two reasons. A leader applies a new value
//! only once it has received it. And a leader immediately acknowledges a duplicate of a batch that
//! was committed under a lower value. If the batch has been trimmed, its epoch is unknown, so all
//! epochs up to the leader's current epoch are considered.

use std::collections::BTreeSet;

use tidelog_types::{BrokerId, LeaderEpoch, Offset};

use super::{Check, Moment, Verdict};
use crate::event::{EventKind, Value};
use crate::world::{Partition, Replica, World};

#[derive(Default)]
pub(super) struct DurableWhenAcknowledged;

impl Check for DurableWhenAcknowledged {
    fn before(&mut self, moment: &Moment<'_>, world: &World) -> Verdict {
        let EventKind::Acknowledges {
            broker,
            partition,
            base_offset,
            values,
        } = moment.kind
        else {
            return Ok(());
        };
        let Some(known) = world.judged(*partition) else {
            return Ok(());
        };
        let (Some(leader), Some(minimum)) =
            (known.replicas.get(broker), minimum(known, *broker, *base_offset))
        else {
            return Ok(());
        };
        let end = *base_offset + values.len() as u64;
        let keeps = |(broker, replica): (&BrokerId, &Replica)| {
            let there = replica.durable_end >= end
                && same(leader, replica, *base_offset, end)
                && holds(replica, *base_offset, values);
            there.then_some(*broker)
        };
        let lost = known.lost.iter().map(|(broker, replica)| (broker, replica));
        let keeping: BTreeSet<_> = known.replicas.iter().chain(lost).filter_map(keeps).collect();
        if keeping.len() >= minimum {
            return Ok(());
        }
        let keeping: Vec<_> = keeping.iter().map(ToString::to_string).collect();
        Err(format!(
            "broker {broker} acknowledges {partition} from {base_offset} up to {end}, which is on the disks of brokers [{}], and {minimum} are needed",
            keeping.join(", ")
        ))
    }
}

fn minimum(known: &Partition, leader: BrokerId, base_offset: Offset) -> Option<usize> {
    let replica = known.replicas.get(&leader)?;
    let newest = || known.registration.as_ref();
    let in_epochs = replica.leads.and_then(|epoch| {
        let appended = replica.entries_from(base_offset).next();
        let first = if base_offset < replica.log_start {
            LeaderEpoch(0)
        } else {
            appended.map_or(epoch, |entry| entry.leader_epoch.min(epoch))
        };
        known
            .minimums
            .range(first..=epoch)
            .map(|(_, minimum)| *minimum)
            .min()
    });
    in_epochs.or_else(|| Some(newest()?.effective_min_insync_replicas()))
}

/// True if the log holds these values from `base_offset` on, ignoring records that it has trimmed
/// or compacted.
fn holds(replica: &Replica, base_offset: Offset, values: &[Value]) -> bool {
    let gone = replica.log_start.distance_from(base_offset) as usize;
    let mut left = values.get(gone..).unwrap_or_default();
    let mut from = base_offset + gone as u64;
    for entry in replica.entries_from(from) {
        if left.is_empty() || entry.base_offset > from {
            break;
        }
        let inside = &entry.values[from.distance_from(entry.base_offset) as usize..];
        let shared = inside.len().min(left.len());
        let mut both = inside[..shared].iter().zip(&left[..shared]);
        if !both.all(|(here, there)| here.agrees_with(*there)) {
            return false;
        }
        left = &left[shared..];
        from = entry.end_offset();
    }
    left.is_empty()
}

/// True if both logs have the same records and epochs in this range, ignoring records that either
/// has trimmed or compacted.
fn same(leader: &Replica, other: &Replica, from: Offset, until: Offset) -> bool {
    let from = from.max(leader.log_start).max(other.log_start);
    let mut there = slots(other, from, until);
    let mut here = slots(leader, from, until);
    here.all(|(epoch, value)| {
        let other = there.next();
        other.is_some_and(|(other_epoch, other)| epoch == other_epoch && value.agrees_with(other))
    }) && there.next().is_none()
}

/// Returns the epoch and value at each offset of the range.
fn slots(replica: &Replica, from: Offset, until: Offset) -> impl Iterator<Item = (LeaderEpoch, Value)> {
    let batches = replica
        .entries_from(from)
        .take_while(move |entry| entry.base_offset < until);
    let slots = batches.flat_map(|entry| {
        let offsets = (entry.base_offset.0..).map(Offset);
        offsets.zip(entry.values.iter().map(|value| (entry.leader_epoch, *value)))
    });
    let inside = slots.filter(move |(offset, _)| (from..until).contains(offset));
    inside.map(|(_, slot)| slot)
}
