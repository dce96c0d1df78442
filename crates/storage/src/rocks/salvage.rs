//! Makes whole logs of an index that was replayed from log files of which some are gone. Those may
//! have held appends, which leaves gaps, or truncations, which leaves batches that were replaced.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use tidelog_log::{BatchToAppend, StoreError};
use tidelog_types::{LeaderEpoch, LocalPartition, Offset, TopicIdPartition};

use super::changes::{Changes, write_unlogged};
use super::db::{Db, Family, failed};
use super::entries::Entries;
use super::keys::{self, MetaKind, StateKind};
use super::times::TimeCursor;
use super::{aborts, codec, reader};
use crate::batch_header::BatchHeader;

/// The caller's means to fill gaps.
#[derive(Debug, Clone, Copy)]
pub struct Filler {
    /// Returns batches without records that cover these offsets.
    pub empty_batches: fn(Range<Offset>, LeaderEpoch) -> Result<Vec<BatchToAppend>, StoreError>,
    /// The append time of the batches whose own is lost.
    pub now_ms: i64,
}

type Gaps = Vec<Range<Offset>>;

/// Returns each log's gaps, and the next unused local number.
pub(super) fn mend_logs(
    db: &Db,
    lacks_files: bool,
    filler: Filler,
) -> Result<(BTreeMap<TopicIdPartition, Gaps>, u32), StoreError> {
    let get = |family, key: &[u8]| {
        db.get(family, key)
            .map_err(|error| failed("reading the index", &error))
    };
    let (locals, mut logs) = (locals(db)?, BTreeMap::new());
    // A partition that has left this broker and returned has a higher number now.
    for &local in locals.iter().rev() {
        let named = get(Family::State, &keys::state_key(local, StateKind::Partition))?;
        let named = named.map(|value| codec::decode_partition(&value)).transpose();
        let Some(partition) = named
            .map_err(codec::unreadable)?
            .filter(|id| !logs.contains_key(id))
        else {
            let mut changes = Changes::default();
            for family in [Family::Records, Family::Times, Family::State] {
                changes.delete_range(family, &keys::partition_start(local), &keys::partition_end(local));
            }
            write(db, &mut changes)?;
            continue;
        };
        let gaps = close_gaps(db, local, filler)?;
        if lacks_files || !gaps.is_empty() {
            derive_state(db, local, filler.now_ms)?;
        }
        logs.insert(partition, gaps);
    }
    let stored = get(Family::Meta, &keys::meta_key(MetaKind::NextLocalPartition))?;
    let stored = stored.map(|value| codec::decode_next_local(&value)).transpose();
    let next = stored
        .map_err(codec::unreadable)?
        .max(locals.last().map(|local| local.0 + 1));
    Ok((logs, next.unwrap_or(0)))
}

pub(super) fn write(db: &Db, changes: &mut Changes) -> Result<(), StoreError> {
    if changes.is_empty() {
        return Ok(());
    }
    write_unlogged(db, [&std::mem::take(changes)]).map_err(|error| failed("a write", &error))
}

fn locals(db: &Db) -> Result<BTreeSet<LocalPartition>, StoreError> {
    let mut found = BTreeSet::new();
    for family in [Family::Records, Family::State] {
        let mut iterator = db.inner.raw_iterator_cf(&db.family(family));
        iterator.seek_to_first();
        while let Some(local) = iterator.key().and_then(keys::local_of) {
            found.insert(local);
            iterator.seek(keys::partition_end(local));
        }
        iterator
            .status()
            .map_err(|error| failed("reading the index", &error))?;
    }
    Ok(found)
}

/// Deletes the batches that are damaged or were replaced, and fills each gap with empty ones. A gap
/// before the first batch raises the log start instead.
fn close_gaps(db: &Db, local: LocalPartition, filler: Filler) -> Result<Gaps, StoreError> {
    let start = reader::offset_of(db, local, StateKind::LogStart)?;
    let (mut changes, mut gaps) = (Changes::default(), Gaps::new());
    let delete =
        |changes: &mut Changes, base| changes.delete(Family::Records, &keys::record_key(local, base));
    let mut close = |changes: &mut Changes, gap: Range<Offset>, last: Option<BatchHeader>| {
        match last {
            _ if gap.is_empty() => return Ok(()),
            Some(last) => {
                for empty in (filler.empty_batches)(gap.clone(), last.leader_epoch)? {
                    changes.put_batch(local, empty.info.base_offset, empty.bytes);
                }
            }
            None => {
                let key = keys::state_key(local, StateKind::LogStart);
                changes.put(Family::State, &key, &codec::encode_offset(gap.end));
            }
        }
        gaps.push(gap);
        Ok::<_, StoreError>(())
    };
    let (mut last, mut end) = (None::<BatchHeader>, start);
    for batch in Entries::new(db, local, start, Offset::MAX).batches() {
        write(db, &mut changes)?;
        let header = match batch {
            Ok(batch) => batch.header,
            Err(StoreError::Corrupt { offset, .. }) => {
                delete(&mut changes, offset);
                continue;
            }
            Err(error) => return Err(error),
        };
        if let Some(last) =
            last.filter(|last| header.base_offset < end || header.leader_epoch < last.leader_epoch)
        {
            // The later leader's batch counts if two cannot both be in the log.
            if header.leader_epoch <= last.leader_epoch {
                delete(&mut changes, header.base_offset);
                continue;
            }
            delete(&mut changes, last.base_offset);
            end = last.base_offset;
        }
        close(&mut changes, end..header.base_offset, last)?;
        (last, end) = (Some(header), header.end_offset());
    }
    let committed = reader::offset_of(db, local, StateKind::HighWatermark)?;
    close(&mut changes, end..committed, last)?;
    aborts::remove(db, &mut changes, local, end.max(committed)..Offset::MAX)?;
    write(db, &mut changes)?;
    Ok(gaps)
}

/// Writes a log's epochs and its time index again, from its batches.
fn derive_state(db: &Db, local: LocalPartition, now_ms: i64) -> Result<(), StoreError> {
    let mut changes = Changes::default();
    changes.delete_range(
        Family::Times,
        &keys::partition_start(local),
        &keys::partition_end(local),
    );
    let (from, until) = (
        keys::state_key(local, StateKind::Epoch),
        keys::state_kind_end(local, StateKind::Epoch),
    );
    changes.delete_range(Family::State, &from, &until);
    let (mut times, mut epoch) = (TimeCursor::EMPTY, None);
    let start = reader::offset_of(db, local, StateKind::LogStart)?;
    for batch in Entries::new(db, local, start, Offset::MAX).batches() {
        let batch = batch?;
        let BatchHeader {
            base_offset,
            leader_epoch,
            max_timestamp_ms,
            ..
        } = batch.header;
        if epoch.replace(leader_epoch) != Some(leader_epoch) {
            let value = codec::encode_epoch_start(base_offset);
            changes.put(Family::State, &keys::epoch_key(local, leader_epoch), &value);
        }
        times.count(
            &mut changes,
            local,
            (base_offset, max_timestamp_ms, batch.bytes.len()),
            now_ms,
        );
        write(db, &mut changes)?;
    }
    write(db, &mut changes)
}
