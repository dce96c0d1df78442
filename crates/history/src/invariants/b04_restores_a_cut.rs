//! B4: each restored log is a part of the committed log. Unless it is behind, it reaches its cut
//! and every reader's position, and has the last state of each key. Transactions are whole or
//! absent, together with their offsets.

use std::collections::{BTreeMap, BTreeSet};

use tidelog_types::{Offset, TopicIdPartition, TransactionOutcome};

use super::{Check, Moment, Verdict};
use crate::bucket_event::{BucketEvent, LogCopy, Restore, RestoredTransactions};
use crate::event::{Entry, ReadRecord, TransactionId, Value};
use crate::world::{Partition, World};

#[derive(Default)]
pub(super) struct RestoresACut {
    /// The last cut of each round.
    cuts: BTreeMap<u64, Cut>,
}

/// All that was committed when a cut began.
#[derive(Default)]
struct Cut {
    ends: BTreeMap<TopicIdPartition, Offset>,
    transactions: Vec<TransactionId>,
}

impl Check for RestoresACut {
    fn after(&mut self, moment: &Moment<'_>, world: &World) -> Verdict {
        match moment.bucket() {
            Some(BucketEvent::Cut(round)) => {
                let committed =
                    world.transactions.all.iter().filter(|(_, known)| {
                        known.was_read || known.outcome == Some(TransactionOutcome::Commit)
                    });
                let cut = Cut {
                    ends: world
                        .partitions()
                        .map(|(id, known)| (*id, known.committed.end()))
                        .collect(),
                    transactions: committed.map(|(id, _)| *id).collect(),
                };
                self.cuts.insert(*round, cut);
                Ok(())
            }
            Some(BucketEvent::Restored(restore)) => {
                let cut = self.cuts.remove(&restore.round).unwrap_or_default();
                check(restore, &cut, world)
                    .map_err(|why| format!("the restore of round {} has {why}", restore.round))
            }
            _ => Ok(()),
        }
    }
}

fn check(restore: &Restore, cut: &Cut, world: &World) -> Verdict {
    for log in restore.logs.iter().chain(&restore.behind) {
        let Some(known) = world.partition(log.partition) else {
            continue;
        };
        known.check_copy(log).map_err(|why| format!("{log}, and {why}"))?;
        if log.offsets.start > known.log_start {
            return Err(format!("{log}, which starts at {}", known.log_start));
        }
    }
    for log in &restore.logs {
        let Some(known) = world.judged(log.partition) else {
            continue;
        };
        if let Some(end) = cut.ends.get(&log.partition).filter(|end| **end > log.offsets.end) {
            return Err(format!("{log}, which was committed up to {end} before the cut"));
        }
        if let Some((_, position)) = restore
            .positions
            .iter()
            .find(|(id, position)| *id == log.partition && *position > log.offsets.end)
        {
            return Err(format!("{log}, and a reader at {position}"));
        }
        check_keys(known, log).map_err(|why| format!("{log}, and {why}"))?;
    }
    restore
        .transactions
        .as_ref()
        .map_or(Ok(()), |found| check_transactions(found, cut, world))
}

fn check_keys(known: &Partition, log: &LogCopy) -> Verdict {
    let found = newest(known, log, log.entries.iter().map(AsRef::as_ref));
    let committed = known.committed.entries_from(log.offsets.start);
    for (key, last) in newest(known, log, committed.iter().map(AsRef::as_ref)) {
        match found.get(&key) {
            Some(kept) if *kept == last => {}
            kept if last.value.deletes_key() && kept.is_none_or(|kept| kept.value.deletes_key()) => {}
            Some(kept) => return Err(format!("{kept} in place of {last}")),
            None => return Err(format!("nothing in place of {last}")),
        }
    }
    Ok(())
}

/// Returns each key's last record that is committed within the offsets of `log`.
fn newest<'a>(
    known: &Partition,
    log: &LogCopy,
    entries: impl DoubleEndedIterator<Item = &'a Entry>,
) -> BTreeMap<u64, ReadRecord> {
    let mut newest = BTreeMap::new();
    for entry in entries.rev() {
        if newest.len() as u64 == Value::KEYS {
            break;
        }
        if known.committed.outcome_below(entry.base_offset, log.offsets.end)
            != Some(TransactionOutcome::Commit)
        {
            continue;
        }
        for record in entry
            .records()
            .filter(|record| log.offsets.contains(&record.offset))
        {
            let last = newest.entry(record.value.key()).or_insert(record);
            if last.offset < record.offset {
                *last = record;
            }
        }
    }
    newest
}

fn check_transactions(found: &RestoredTransactions, cut: &Cut, world: &World) -> Verdict {
    if let Some(partition) = found.strays.first() {
        return Err(format!(
            "an open transaction in {partition} that its coordinator does not know"
        ));
    }
    let values: BTreeSet<_> = found.values.iter().collect();
    let present: BTreeMap<_, _> = values
        .iter()
        .filter_map(|value| world.transactions.of(**value))
        .collect();
    if let Some(id) = cut.transactions.iter().find(|id| !present.contains_key(id)) {
        return Err(format!(
            "nothing of transaction {}, which committed before the cut",
            id.0
        ));
    }
    for (id, known) in &present {
        if !known.is_commit_begun || known.outcome == Some(TransactionOutcome::Abort) {
            return Err(format!(
                "records of transaction {}, which is open or aborted",
                id.0
            ));
        }
        if !known.lasting.iter().all(|value| values.contains(value)) {
            return Err(format!("a part of transaction {}", id.0));
        }
    }
    for (owner, position) in &found.positions {
        let mut inputs: Vec<_> = present
            .values()
            .filter(|known| known.owner == *owner)
            .map(|known| &known.inputs)
            .collect();
        inputs.sort_by_key(|inputs| inputs.start);
        if inputs
            .iter()
            .try_fold(0, |next, inputs| (inputs.start == next).then_some(inputs.end))
            != Some(*position)
        {
            return Err(format!(
                "offset {position} of owner {}, and outputs of {inputs:?}",
                owner.0
            ));
        }
    }
    Ok(())
}
