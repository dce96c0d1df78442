//! Reads batches, state and timestamps from an open database, writable or read-only.

use std::ops::Range;

use tidelog_log::{ReadBatches, StoreError};
use tidelog_types::{EpochEntry, LocalPartition, Offset, PartitionLog};

use super::db::{Db, Family, failed};
use super::entries::Entries;
use super::keys::{self, StateId, StateKind};
use super::tails::Bounds;
use super::{aborts, codec};
use crate::batch_header::BatchHeader;

/// The result of a read from the disk.
pub(crate) struct ReadResult {
    pub(crate) read: ReadBatches,
    /// The headers of the first and the last batch.
    pub(crate) first: Option<BatchHeader>,
    pub(crate) last: Option<BatchHeader>,
    /// True if the read stopped at its byte limit.
    pub(crate) is_full: bool,
}

/// Reads the batches within the bounds. A damaged or missing batch is never skipped: a read stops
/// before such a batch, and a read that starts at such a batch fails.
pub(crate) fn read(
    db: &Db,
    local: LocalPartition,
    bounds: Bounds,
    (from, until): (Offset, Offset),
    max_bytes: usize,
) -> Result<ReadResult, StoreError> {
    let (from, until) = bounds.clamp(from, until);
    let mut found = ReadResult {
        read: ReadBatches {
            next: from,
            ..ReadBatches::default()
        },
        first: None,
        last: None,
        is_full: false,
    };
    if from >= until {
        return Ok(found);
    }
    let mut entries = Entries::new(db, local, from, until);
    let (mut wanted, mut bytes, mut unreadable) = (Vec::new(), 0, None);
    while !found.is_full
        && let Some(entry) = entries.next()
    {
        let Ok(entry) = entry.map_err(|error| unreadable = Some(error)) else {
            break;
        };
        let size_bytes = entry.size_bytes();
        bytes += size_bytes;
        if bytes <= max_bytes || wanted.is_empty() {
            wanted.push(entry);
        }
        // Stop if another batch of this size would not fit. A partition's batches have similar
        // sizes, and reading a batch only to discard it costs as much as returning it.
        found.is_full = bytes + size_bytes > max_bytes;
    }
    for batch in entries.load(wanted).into_iter().chain(unreadable.map(Err)) {
        let next = batch.and_then(|batch| continues(local, &found.read, batch.header).map(|()| batch));
        let batch = match next {
            Ok(batch) => batch,
            Err(_) if found.last.is_some() => break,
            Err(error) => return Err(error),
        };
        found.read.next = batch.header.end_offset();
        found.read.batches.push(batch.bytes);
        found.first.get_or_insert(batch.header);
        found.last = Some(batch.header);
    }
    if found.last.is_none() {
        // The log's bounds include this offset, so finding no batch means corruption.
        let what = format!("the batches from there to offset {until} are missing");
        return Err(corrupt_at(local, from, what));
    }
    Ok(found)
}

/// Checks that a batch directly continues a read, so that a gap is never skipped.
fn continues(local: LocalPartition, read: &ReadBatches, header: BatchHeader) -> Result<(), StoreError> {
    let is_next = if read.batches.is_empty() {
        header.base_offset <= read.next
    } else {
        header.base_offset == read.next
    };
    if is_next {
        return Ok(());
    }
    let what = format!("the next stored batch begins at offset {}", header.base_offset);
    Err(corrupt_at(local, read.next, what))
}

pub(crate) fn corrupt_at(partition: LocalPartition, offset: Offset, what: String) -> StoreError {
    StoreError::Corrupt {
        partition,
        offset,
        what,
    }
}

/// Returns the offsets of the last batch that begins below `below`. Reads no log file.
pub(crate) fn last_batch(
    db: &Db,
    local: LocalPartition,
    below: Offset,
) -> Result<Option<Range<Offset>>, StoreError> {
    if below == Offset::ZERO {
        return Ok(None);
    }
    let last = Entries::last_below(db, local, below).next().transpose()?;
    Ok(last.map(|entry| entry.base..entry.end_offset()))
}

/// True if batches that end below the log start are still stored.
pub(crate) fn holds_batches_below(db: &Db, local: LocalPartition, start: Offset) -> bool {
    let first = Entries::new(db, local, Offset::ZERO, start).next();
    // An unreadable entry counts too, because a damaged batch below the log start may also be
    // deleted.
    first.is_some_and(|entry| entry.map_or(true, |entry| entry.end_offset() <= start))
}

/// Loads a partition's stored state, without its batches.
pub(crate) fn load(db: &Db, local: LocalPartition, bounds: Bounds) -> Result<PartitionLog, StoreError> {
    let mut log = PartitionLog {
        log_start: bounds.start,
        log_end: bounds.end,
        ..PartitionLog::default()
    };
    let corrupt = |what: String| StoreError::Corrupt {
        partition: local,
        offset: bounds.start,
        what,
    };
    let mut iterator = db.range(
        Family::State,
        &keys::partition_start(local),
        &keys::state_key(local, StateKind::Abort),
    );
    iterator.seek_to_first();
    while let Some((key, value)) = iterator.item() {
        let (_, id) = keys::parse_state_key(key).ok_or_else(|| corrupt(keys::unknown(key)))?;
        let bad = |error: codec::DecodeError| corrupt(error.to_string());
        match id {
            StateId::Partition | StateId::LogStart | StateId::Abort(_) => {}
            StateId::HighWatermark => {
                log.high_watermark = codec::decode_offset("high watermark", value).map_err(bad)?;
            }
            StateId::Epoch(epoch) => {
                let start_offset = codec::decode_epoch_start(value).map_err(bad)?;
                log.epochs.push(EpochEntry { epoch, start_offset });
            }
            StateId::Producer(id) => log
                .producers
                .push(codec::decode_producer(id, value).map_err(bad)?),
        }
        iterator.next();
    }
    iterator
        .status()
        .map_err(|error| failed("reading the database", &error))?;
    let last = aborts::last(db, local, bounds.start..bounds.end)?;
    log.aborts_end = last.map_or(Offset::ZERO, |note| note.marker.next());
    log.normalize();
    Ok(log)
}

/// Loads the stored leader epoch cache.
pub(crate) fn epochs(db: &Db, local: LocalPartition) -> Result<Vec<EpochEntry>, StoreError> {
    let (from, until) = (
        keys::state_key(local, StateKind::Epoch),
        keys::state_kind_end(local, StateKind::Epoch),
    );
    let mut iterator = db.range(Family::State, &from, &until);
    iterator.seek_to_first();
    let mut epochs = Vec::new();
    while let Some((key, value)) = iterator.item() {
        let Some((_, StateId::Epoch(epoch))) = keys::parse_state_key(key) else {
            return Err(corrupt_state(local, keys::unknown(key)));
        };
        let start_offset =
            codec::decode_epoch_start(value).map_err(|error| corrupt_state(local, error.to_string()))?;
        epochs.push(EpochEntry { epoch, start_offset });
        iterator.next();
    }
    iterator
        .status()
        .map_err(|error| failed("reading leader epochs", &error))?;
    Ok(epochs)
}

/// Returns the stored log start or high watermark, or 0 if none was stored yet.
pub(crate) fn offset_of(db: &Db, local: LocalPartition, kind: StateKind) -> Result<Offset, StoreError> {
    let value = db
        .get(Family::State, &keys::state_key(local, kind))
        .map_err(|error| failed("reading a partition's state", &error))?;
    let Some(value) = value else {
        return Ok(Offset::ZERO);
    };
    let what = if kind == StateKind::LogStart {
        "log start"
    } else {
        "high watermark"
    };
    codec::decode_offset(what, &value).map_err(|error| corrupt_state(local, error.to_string()))
}

/// Returns the error for damage in a partition's stored state.
pub(crate) fn corrupt_state(local: LocalPartition, what: String) -> StoreError {
    corrupt_at(local, Offset::ZERO, what)
}

/// See [`tidelog_log::LogStore::offset_for_timestamp`].
pub(crate) fn offset_for_timestamp(
    db: &Db,
    local: LocalPartition,
    bounds: Bounds,
    timestamp_ms: i64,
) -> Result<Option<Offset>, StoreError> {
    let mut from = bounds.start;
    let mut iterator = db.range(
        Family::Times,
        &keys::partition_start(local),
        &keys::partition_end(local),
    );
    // Each entry of the timestamp index holds the largest timestamp in the log up to and including
    // its batch. So the search starts at the last entry whose timestamp is smaller than
    // `timestamp_ms`.
    iterator.seek_for_prev(keys::time_key(local, timestamp_ms, Offset::ZERO));
    if let Some((smaller, base)) = iterator.key().and_then(keys::parse_time_key) {
        // The seek key has offset 0, so the seek may land on an entry for offset 0 whose timestamp
        // equals `timestamp_ms`. Ignore that entry.
        if smaller < timestamp_ms {
            from = from.max(base);
        }
    }
    if from >= bounds.end {
        return Ok(None);
    }
    for batch in Entries::new(db, local, from, bounds.end).batches() {
        let header = batch?.header;
        if header.max_timestamp_ms >= timestamp_ms {
            return Ok(Some(header.base_offset));
        }
    }
    Ok(None)
}
