//! P35: compaction removes a record from a replica only if that replica has committed a newer
//! record with the same key, or if the record is a tombstone (P36) or aborted. The newer record
//! must not be open or aborted. Offsets, epochs, producers and values of the remaining records do
//! not change. One header may replace several batches that have no records left.

use std::collections::BTreeMap;
use std::sync::Arc;

use tidelog_types::{BrokerId, Offset, TransactionOutcome};

use super::{Check, Moment, Verdict};
use crate::event::{Entry, EventKind, ReadRecord, Value};
use crate::world::{Partition, Replica, World};

#[derive(Default)]
pub(super) struct NewestOfKeyStays;

impl Check for NewestOfKeyStays {
    fn before(&mut self, moment: &Moment<'_>, world: &World) -> Verdict {
        let EventKind::Compacted {
            broker,
            partition,
            entry,
        } = moment.kind
        else {
            return Ok(());
        };
        let Some(known) = world.judged(*partition) else {
            return Ok(());
        };
        let Some((replica, replaced)) = replaced(known, *broker, entry) else {
            return Err(format!(
                "broker {broker} compacts {partition} to {entry}, and no such batch stood there"
            ));
        };
        let stood: BTreeMap<_, _> = replaced
            .iter()
            .flat_map(|old| old.records())
            .map(|record| (record.offset, record))
            .collect();
        if let Some(back) = entry.records().find(|left| !stood.contains_key(&left.offset)) {
            return Err(format!("{back} is back in {partition} on broker {broker}"));
        }
        let goes = |record: &&ReadRecord| {
            entry.values[record.offset.distance_from(entry.base_offset) as usize] == Value::GONE
        };
        let newest = stood
            .values()
            .filter(goes)
            .filter(|record| !record.value.deletes_key())
            .filter(|record| known.committed.outcome_at(record.offset) != Some(TransactionOutcome::Abort))
            .find(|record| !has_newer(known, record, replica.high_watermark));
        match newest {
            Some(record) => Err(format!(
                "broker {broker} removes {record} from {partition}, the newest of its key below its high \
                 watermark {}",
                replica.high_watermark
            )),
            None => Ok(()),
        }
    }
}

/// Returns the broker's replica and the batches that the compacted `entry` replaces. Returns `None`
/// unless `entry` covers exactly those batches' offsets and matches their contents.
fn replaced<'a>(
    known: &'a Partition,
    broker: BrokerId,
    entry: &Entry,
) -> Option<(&'a Replica, Vec<&'a Arc<Entry>>)> {
    let replica = known.replicas.get(&broker)?;
    let offsets = entry.base_offset..entry.end_offset();
    let replaced: Vec<_> = replica.entries_in(offsets.clone()).collect();
    let covered = replaced.first()?.base_offset..replaced.last()?.end_offset();
    let is_same = covered == offsets && replaced.iter().all(|old| old.agrees_with(entry));
    is_same.then_some((replica, replaced))
}

fn has_newer(known: &Partition, record: &ReadRecord, high_watermark: Offset) -> bool {
    let behind = known.committed.entries_from(record.offset.next()).iter();
    let mut committed = behind
        .flat_map(|entry| entry.records())
        .take_while(|other| other.offset < high_watermark);
    committed.any(|other| {
        other.offset > record.offset
            && other.value.key() == record.value.key()
            && known.committed.outcome_at(other.offset) == Some(TransactionOutcome::Commit)
    })
}
