//! Finds damaged batches, and replaces them with another replica's.

use tidelog_log::{Repair, StoreError, Verification};
use tidelog_types::{LocalPartition, Offset};

use super::changes::Changes;
use super::db::{Db, Family};
use super::entries::{Entries, Entry, Value};
use super::shared::SharedState;
use super::tails::Bounds;
use super::{keys, reader, spans};

/// See [`tidelog_log::LogStore::verify`].
pub(crate) fn verify(
    shared: &SharedState,
    local: LocalPartition,
    from: Offset,
    max_bytes: usize,
) -> Result<Verification, StoreError> {
    let bounds = shared.tails.get(local)?.bounds();
    let from = from.max(bounds.start);
    shared.engine.catch_up_on(Family::Records, local)?;
    let (found, damage) = scan(&shared.engine.db, local, bounds, from, max_bytes)?;
    let now = shared.tails.get(local)?.bounds();
    if now.generation != bounds.generation || (damage.is_some() && now.start != bounds.start) {
        // A truncation or a trim may explain what is missing.
        return Ok(Verification::at(from));
    }
    let whole_end = found.hole.as_ref().map_or(found.next, |hole| hole.start);
    shared.damage.forget(local, &(from..whole_end));
    if let Some(error) = damage {
        shared.damage.note(&shared.tails, &error, from);
    }
    Ok(found)
}

fn scan(
    db: &Db,
    local: LocalPartition,
    bounds: Bounds,
    from: Offset,
    max_bytes: usize,
) -> Result<(Verification, Option<StoreError>), StoreError> {
    let mut found = Verification::at(from);
    let mut entries = Entries::new(db, local, from, bounds.end);
    while found.next < bounds.end && found.bytes < max_bytes {
        let next = found.next;
        let missing = |until: Offset| {
            let what = format!("the batches from there to offset {until} are missing");
            (next..until, reader::corrupt_at(local, next, what))
        };
        let (hole, error) = match entries.next_batch() {
            Some(Ok(batch)) if batch.header.base_offset <= next => {
                found.next = batch.header.end_offset();
                found.bytes += batch.bytes.len();
                continue;
            }
            Some(Ok(batch)) => missing(batch.header.base_offset),
            Some(Err(StoreError::Corrupt { offset, .. })) if offset > next => missing(offset),
            Some(Err(error @ StoreError::Corrupt { offset, .. })) => {
                let mut later = entries.filter_map(|entry| base_of(&entry));
                let end = later.find(|base| *base > next).unwrap_or(bounds.end);
                (offset..end, error)
            }
            Some(Err(error)) => return Err(error),
            None => missing(bounds.end),
        };
        found.next = hole.end;
        found.hole = Some(hole);
        return Ok((found, Some(error)));
    }
    Ok((found, None))
}

fn base_of(entry: &Result<Entry, StoreError>) -> Option<Offset> {
    match entry {
        Ok(entry) => Some(entry.base),
        Err(StoreError::Corrupt { offset, .. }) => Some(*offset),
        Err(_) => None,
    }
}

/// Returns the changes of a repair, or none if the log no longer has the hole. Only the writer may
/// call this. It reads no log file, because a bad sector can hold a read up for seconds.
pub(crate) fn changes(shared: &SharedState, repair: &Repair, end: Offset) -> Result<Changes, StoreError> {
    let (local, db) = (repair.partition, &shared.engine.db);
    let mut changes = Changes::default();
    let offsets = repair.offsets();
    if offsets.is_empty() || offsets.end > end {
        return Ok(changes);
    }
    shared.engine.catch_up(|_| true)?;
    for entry in Entries::new(db, local, offsets.start, offsets.end) {
        // Compaction has replaced the batch with one that it read from the cache.
        if let Ok(Entry {
            value: Value::Batch(_),
            ..
        }) = entry
        {
            return Ok(Changes::default());
        }
        if let Some(base) = base_of(&entry).filter(|base| offsets.contains(base)) {
            changes.delete(Family::Records, &keys::record_key(local, base));
        }
    }
    spans::count_replaced(db, &mut changes, local, [offsets])?;
    for new in &repair.batches {
        changes.put_batch(local, new.info.base_offset, new.bytes.clone());
    }
    Ok(changes)
}
