//! P36: compaction may remove a tombstone only if no replica still has an older record of that key
//! but lacks the tombstone. Such a replica could become leader, and the deleted key would reappear.

use std::collections::BTreeMap;

use tidelog_types::TopicIdPartition;

use super::{Check, Moment, Verdict};
use crate::event::{EventKind, ReadRecord};
use crate::world::{Partition, Replica, World};

#[derive(Default)]
pub(super) struct DeletedKeysStayDeleted;

impl Check for DeletedKeysStayDeleted {
    fn after(&mut self, moment: &Moment<'_>, world: &World) -> Verdict {
        match moment.kind {
            // Check after a recovery too, because a crash may bring back records that compaction
            // had removed.
            EventKind::Compacted { partition, .. } | EventKind::Recovered { partition, .. } => {
                check(world, *partition)
            }
            _ => Ok(()),
        }
    }
}

fn check(world: &World, partition: TopicIdPartition) -> Verdict {
    let Some(known) = world.judged(partition) else {
        return Ok(());
    };
    let deleted = deleted_keys(known);
    if deleted.is_empty() {
        return Ok(());
    }
    // A replica that a move has removed can no longer lead, and returns only empty (P40). Its log
    // stays on the disk if its broker is removed from the cluster first.
    let is_removed = |broker| {
        known
            .registration
            .as_ref()
            .is_some_and(|now| !now.replicas.contains(&broker))
    };
    for (broker, replica) in known.replicas.iter().filter(|(broker, _)| !is_removed(**broker)) {
        for record in newest(replica, &deleted)
            .values()
            .filter(|record| !record.value.deletes_key())
        {
            if let Some(deletion) = deleted.get(&record.value.key())
                && record.offset < deletion.offset
            {
                return Err(format!(
                    "broker {broker} is left with {record} in {partition}, and {deletion}, which deletes its key, was \
                     removed elsewhere"
                ));
            }
        }
    }
    Ok(())
}

/// Returns the keys whose newest committed record is a tombstone that some replica has removed.
fn deleted_keys(known: &Partition) -> BTreeMap<u64, ReadRecord> {
    let committed = known.committed.entries_from(known.log_start).iter();
    let mut deleted = BTreeMap::new();
    for record in committed.flat_map(|entry| entry.records()) {
        if record.value.deletes_key() && known.compacted.get(record.offset.0).is_some() {
            deleted.insert(record.value.key(), record);
        } else {
            deleted.remove(&record.value.key());
        }
    }
    deleted
}

/// Returns the newest record that a replica has of each deleted key.
fn newest(replica: &Replica, deleted: &BTreeMap<u64, ReadRecord>) -> BTreeMap<u64, ReadRecord> {
    let entries = replica.entries_from(replica.log_start);
    let records = entries.flat_map(|entry| entry.records());
    let records = records.filter(|record| deleted.contains_key(&record.value.key()));
    records.map(|record| (record.value.key(), record)).collect()
}
