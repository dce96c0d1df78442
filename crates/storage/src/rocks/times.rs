//! The sparse timestamp index, which also counts a partition's bytes.
//!
//! Every [`INTERVAL_BYTES`] of a partition's batches leave one entry: the largest timestamp from
//! the log's beginning up to and with a batch, and that batch's base offset. Both rise from entry
//! to entry, so the entries sort alike by either, and a search by timestamp scans the batches of
//! one interval. A batch that is appended [`INTERVAL_MS`] after the last entry's leaves one, too.
//!
//! The value of an entry is its interval: the bytes of the batches behind the entry before it, up
//! to and with its own batch, and when that was appended. A log's size is the sum of its entries
//! and of the few batches behind the last one, so no other batch is read for it. Earlier versions
//! wrote empty values: each counts as [`INTERVAL_BYTES`], the least that an interval had. Where no
//! time of append was written, and behind the last entry when the store is opened, nobody knows
//! when the batches were appended.

use std::collections::HashSet;

use rocksdb::DBRawIterator;
use tidelog_log::{BatchToAppend, Replacement, StoreError};
use tidelog_types::{LocalPartition, LogInterval, LogIntervals, LogTail, Offset, UNKNOWN_APPEND_MS};

use super::changes::Changes;
use super::codec::{self, TimeEntry};
use super::db::{Db, Family};
use super::engine::failed;
use super::entries::Entries;
use super::keys;
use super::reader;
use super::tails::IndexEnd;
use crate::batch_header::BatchHeader;

/// How much of a partition lies between two entries at most, bytes.
pub(crate) const INTERVAL_BYTES: u64 = 256 * 1024;
/// How long after an entry's batch the next one is appended that leaves an entry however little
/// lies between them, milliseconds.
pub(crate) const INTERVAL_MS: u64 = 10 * 60 * 1000;

/// How many timestamps are passed one by one on the way to a batch's entry.
const MAX_PASSED: usize = 8;

/// Where a partition's index stands at its log end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct TimeCursor {
    largest_ms: i64,
    /// Of the batches behind the last entry's.
    bytes_since_entry: u64,
    /// When the newest batch was appended, or later.
    append_ms: i64,
    /// When the last entry's batch was appended, or the first one if there is no entry.
    since_ms: Option<i64>,
    /// The bytes of all intervals whose entries lie at `counted_from` or above.
    indexed_bytes: u64,
    /// Entries of batches below it were trimmed; they are stored until space is reclaimed.
    counted_from: Offset,
}

impl TimeCursor {
    pub(crate) const EMPTY: Self = Self {
        largest_ms: i64::MIN,
        bytes_since_entry: 0,
        append_ms: i64::MAX,
        since_ms: None,
        indexed_bytes: 0,
        counted_from: Offset::ZERO,
    };

    /// Reads the cursor of a log, as it is when the store is opened: its entries, and the batches
    /// behind the last one.
    pub(crate) fn recover(
        db: &Db,
        local: LocalPartition,
        (start, end): (Offset, Offset),
    ) -> Result<Self, StoreError> {
        let mut cursor = Self {
            append_ms: UNKNOWN_APPEND_MS,
            ..Self::EMPTY
        };
        let mut iterator = entries(db, local);
        iterator.seek_to_first();
        while let Some(entry) = Entry::at(&iterator, local)? {
            cursor.indexed_bytes = cursor.indexed_bytes.saturating_add(entry.interval_bytes);
            iterator.next();
        }
        cursor.trim(db, local, start, end)?;
        cursor.recover_end(db, local, start, end)?;
        Ok(cursor)
    }

    /// Reads the last entry and the batches behind it: what a truncation changes beside the entries
    /// that it removes.
    pub(crate) fn recover_end(
        &mut self,
        db: &Db,
        local: LocalPartition,
        start: Offset,
        end: Offset,
    ) -> Result<(), StoreError> {
        let mut iterator = entries(db, local);
        iterator.seek_to_last();
        let last = Entry::at(&iterator, local)?;
        self.largest_ms = last.map_or(i64::MIN, |entry| entry.largest_ms);
        self.bytes_since_entry = 0;
        self.since_ms = last.and_then(|entry| entry.append_ms);
        let from = last.map_or(start, |entry| start.max(entry.base_offset));
        if from >= end {
            return Ok(());
        }
        for batch in Entries::new(db, local, from, end).batches() {
            let batch = match batch {
                // Below the checkpoint, as what is above was verified: for the one who reads it to
                // find out.
                Err(StoreError::Corrupt { .. }) => continue,
                other => other?,
            };
            self.largest_ms = self.largest_ms.max(batch.header.max_timestamp_ms);
            if last.is_none_or(|entry| batch.header.base_offset > entry.base_offset) {
                self.bytes_since_entry += batch.bytes.len() as u64;
                if self.append_ms < UNKNOWN_APPEND_MS {
                    self.since_ms.get_or_insert(self.append_ms);
                }
            }
        }
        Ok(())
    }

    /// What is told of the log without reading its entries. After a trim its size may be too large
    /// by less than one interval: the first one begins below the log start and is counted whole.
    pub(crate) fn end(&self) -> IndexEnd {
        IndexEnd {
            size_bytes: self.indexed_bytes.saturating_add(self.bytes_since_entry),
            counted_from: self.counted_from,
            tail: LogTail {
                append_ms: self.append_ms,
                max_timestamp_ms: self.largest_ms,
                size_bytes: self.bytes_since_entry,
            },
        }
    }

    /// Goes past a batch, and writes an entry for it if one is due.
    pub(crate) fn advance(
        &mut self,
        changes: &mut Changes,
        local: LocalPartition,
        batch: &BatchToAppend,
        append_ms: i64,
    ) {
        self.largest_ms = self.largest_ms.max(batch.info.max_timestamp_ms);
        self.bytes_since_entry += batch.bytes.len() as u64;
        self.append_ms = append_ms;
        let since_ms = *self.since_ms.get_or_insert(append_ms);
        // A clock that was set back far is a reason, too: or there would be no entry for as long.
        if self.bytes_since_entry >= INTERVAL_BYTES || append_ms.abs_diff(since_ms) >= INTERVAL_MS {
            let entry = TimeEntry {
                interval_bytes: self.bytes_since_entry,
                append_ms: Some(append_ms),
            };
            let key = keys::time_key(local, self.largest_ms, batch.info.base_offset);
            changes.put(Family::Times, &key, &codec::encode_time_entry(entry));
            self.indexed_bytes = self.indexed_bytes.saturating_add(self.bytes_since_entry);
            self.bytes_since_entry = 0;
            self.since_ms = Some(append_ms);
        }
    }

    /// Takes what lies below a log start off the size: the entries of all batches that end there or
    /// before, or everything if the log ends there.
    pub(crate) fn trim(
        &mut self,
        db: &Db,
        local: LocalPartition,
        start: Offset,
        end: Offset,
    ) -> Result<(), StoreError> {
        if start >= end {
            self.indexed_bytes = 0;
            self.bytes_since_entry = 0;
            self.counted_from = start;
            return Ok(());
        }
        let mut iterator = entries(db, local);
        iterator.seek_to_first();
        let (mut passed_bytes, mut last) = (0_u64, None);
        while let Some(entry) = Entry::at(&iterator, local)?.filter(|entry| entry.base_offset < start) {
            if entry.base_offset >= self.counted_from {
                passed_bytes = passed_bytes.saturating_add(entry.interval_bytes);
                last = Some(entry);
            }
            iterator.next();
        }
        let Some(last) = last else {
            return Ok(());
        };
        if spans(db, local, last.base_offset, start)? {
            passed_bytes = passed_bytes.saturating_sub(last.interval_bytes);
            self.counted_from = last.base_offset;
        } else {
            self.counted_from = start;
        }
        self.indexed_bytes = self.indexed_bytes.saturating_sub(passed_bytes);
        Ok(())
    }

    /// Takes note of batches that take the place of others: entries of those that go become entries
    /// of the batch that stands for them, and the size is that of the new ones.
    pub(crate) fn replace(
        &mut self,
        db: &Db,
        changes: &mut Changes,
        local: LocalPartition,
        batches: &[Replacement],
    ) -> Result<(), StoreError> {
        let (Some(first), Some(last)) = (batches.first(), batches.last()) else {
            return Ok(());
        };
        let until = last.batch.info.end_offset();
        let mut found = Vec::new();
        let mut iterator = entries(db, local);
        let begins = &first.replaced[0];
        seek_from(
            &mut iterator,
            local,
            (begins.base_offset, begins.max_timestamp_ms),
        )?;
        while let Some(entry) = Entry::at(&iterator, local)? {
            found.push(entry);
            // The interval that ends behind the last batch may begin with some that go.
            if entry.base_offset >= until {
                break;
            }
            iterator.next();
        }
        let Moved { entries, tail_bytes } = moved(&found, batches);
        let (before, after): (HashSet<_>, HashSet<_>) = (found.iter().collect(), entries.iter().collect());
        for entry in before.difference(&after) {
            changes.delete(Family::Times, &entry.key(local));
            self.indexed_bytes = self.indexed_bytes.saturating_sub(entry.interval_bytes);
        }
        for entry in after.difference(&before) {
            changes.put(Family::Times, &entry.key(local), &entry.value());
            self.indexed_bytes = self.indexed_bytes.saturating_add(entry.interval_bytes);
        }
        self.bytes_since_entry = self.bytes_since_entry.saturating_add_signed(tail_bytes);
        Ok(())
    }

    /// Removes the entries of batches that begin at or after `end`. After that is written, the
    /// caller reads what lies behind the entry that is now the last one:
    /// [`TimeCursor::recover_end`].
    pub(crate) fn truncate(
        &mut self,
        db: &Db,
        changes: &mut Changes,
        local: LocalPartition,
        end: Offset,
    ) -> Result<(), StoreError> {
        let mut iterator = entries(db, local);
        iterator.seek_to_last();
        while let Some(entry) = Entry::at(&iterator, local)?.filter(|entry| entry.base_offset >= end) {
            changes.delete(Family::Times, &entry.key(local));
            if entry.base_offset >= self.counted_from {
                self.indexed_bytes = self.indexed_bytes.saturating_sub(entry.interval_bytes);
            }
            iterator.prev();
        }
        Ok(())
    }
}

/// An entry, read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Entry {
    largest_ms: i64,
    base_offset: Offset,
    interval_bytes: u64,
    append_ms: Option<i64>,
}

impl Entry {
    fn key(&self, local: LocalPartition) -> keys::TimeKey {
        keys::time_key(local, self.largest_ms, self.base_offset)
    }

    fn value(&self) -> Vec<u8> {
        codec::encode_time_entry(TimeEntry {
            interval_bytes: self.interval_bytes,
            append_ms: self.append_ms,
        })
    }

    /// The entry at which an iterator stands; `None` past the last one.
    fn at(iterator: &DBRawIterator<'_>, local: LocalPartition) -> Result<Option<Self>, StoreError> {
        let Some((key, value)) = iterator.item() else {
            return iterator
                .status()
                .map(|()| None)
                .map_err(|error| failed("reading the timestamp index", &error));
        };
        let corrupt = |what| reader::corrupt_state(local, what);
        let (largest_ms, base_offset) =
            keys::parse_time_key(key).ok_or_else(|| corrupt(format!("an unknown time key {key:?}")))?;
        let TimeEntry {
            interval_bytes,
            append_ms,
        } = match value {
            [] => TimeEntry {
                interval_bytes: INTERVAL_BYTES,
                append_ms: None,
            },
            value => codec::decode_time_entry(value).map_err(|error| corrupt(error.to_string()))?,
        };
        Ok(Some(Self {
            largest_ms,
            base_offset,
            interval_bytes,
            append_ms,
        }))
    }
}

/// The oldest `most` intervals of a log whose index ended so before its entries are read: what is
/// appended meanwhile may be told twice, and never not at all. See
/// [`tidelog_log::LogStore::intervals`].
pub(crate) fn intervals(
    db: &Db,
    local: LocalPartition,
    end: IndexEnd,
    most: usize,
) -> Result<LogIntervals, StoreError> {
    let mut told = LogIntervals {
        size_bytes: end.size_bytes,
        intervals: Vec::new(),
        tail: Some(end.tail),
    };
    let mut iterator = entries(db, local);
    iterator.seek_to_first();
    while let Some(entry) = Entry::at(&iterator, local)? {
        if entry.base_offset >= end.counted_from {
            if told.intervals.len() == most {
                told.tail = None;
                break;
            }
            told.intervals.push(LogInterval {
                last_batch: entry.base_offset,
                append_ms: entry.append_ms.unwrap_or(UNKNOWN_APPEND_MS),
                max_timestamp_ms: entry.largest_ms,
                size_bytes: entry.interval_bytes,
            });
        }
        iterator.next();
    }
    Ok(told)
}

/// When a batch was appended, or later: as the interval says that holds it. `None` if none does.
pub(crate) fn append_ms(
    db: &Db,
    local: LocalPartition,
    batch: &BatchHeader,
) -> Result<Option<i64>, StoreError> {
    let mut iterator = entries(db, local);
    seek_from(&mut iterator, local, (batch.base_offset, batch.max_timestamp_ms))?;
    let entry = Entry::at(&iterator, local)?;
    Ok(entry.map(|entry| entry.append_ms.unwrap_or(UNKNOWN_APPEND_MS)))
}

/// Goes to the first entry of this batch or of a later one.
///
/// Mostly that is the first one with at least the batch's timestamp. Where earlier records have
/// later timestamps, the entries behind those have them too: they are passed timestamp by
/// timestamp, and where that is many, the place is found by halves.
fn seek_from(
    iterator: &mut DBRawIterator<'_>,
    local: LocalPartition,
    (base, timestamp_ms): (Offset, i64),
) -> Result<(), StoreError> {
    let (mut low, mut high) = (timestamp_ms, i64::MAX);
    let (mut probe, mut passed) = (low, 0);
    loop {
        iterator.seek(keys::time_key(local, probe, base));
        match Entry::at(iterator, local)?.filter(|entry| entry.base_offset < base) {
            Some(earlier) => {
                low = earlier.largest_ms;
                passed += 1;
            }
            None if probe == low => return Ok(()),
            None => high = probe,
        }
        probe = if passed < MAX_PASSED {
            low
        } else {
            low + (high.abs_diff(low) / 2) as i64
        };
    }
}

/// The entries of some intervals once batches in them are replaced.
#[derive(Debug, PartialEq, Eq)]
struct Moved {
    entries: Vec<Entry>,
    /// By how much the batches behind the last entry become larger, bytes.
    tail_bytes: i64,
}

/// Moves entries as the batches ask that replace others. `found` are the entries from the first
/// replaced batch on, up to the first behind the last one.
///
/// Of several that become one the first entry tells the time: it also tells that of the records
/// before them, which would never grow old beside keys that are written all the time.
fn moved(found: &[Entry], batches: &[Replacement]) -> Moved {
    let mut entries: Vec<Entry> = Vec::new();
    // By how much the interval becomes larger that ends with the next entry.
    let mut more_bytes = 0_i64;
    let mut rest = found.iter().copied().peekable();
    let mut pass = |entry: Entry, more_bytes: &mut i64| {
        let interval_bytes = entry
            .interval_bytes
            .saturating_add_signed(std::mem::take(more_bytes));
        entries.push(Entry {
            interval_bytes,
            ..entry
        });
    };
    for Replacement { batch, replaced } in batches {
        while let Some(before) = rest.next_if(|entry| entry.base_offset < batch.info.base_offset) {
            pass(before, &mut more_bytes);
        }
        let bytes_until = |last: Offset| -> i64 {
            let counted = replaced.iter().filter(|old| old.base_offset <= last);
            counted.map(|old| i64::from(old.size_bytes)).sum()
        };
        let (old_bytes, new_bytes) = (bytes_until(Offset::MAX), i64::from(batch.info.size_bytes));
        let first = rest.next_if(|entry| entry.base_offset < batch.info.end_offset());
        let Some(first) = first else {
            more_bytes += new_bytes - old_bytes;
            continue;
        };
        let (mut interval_bytes, mut last) = (first.interval_bytes, first);
        while let Some(entry) = rest.next_if(|entry| entry.base_offset < batch.info.end_offset()) {
            interval_bytes = interval_bytes.saturating_add(entry.interval_bytes);
            last = entry;
        }
        let counted_bytes = bytes_until(last.base_offset);
        more_bytes += new_bytes - counted_bytes;
        let entry = Entry {
            largest_ms: last.largest_ms.max(batch.info.max_timestamp_ms),
            base_offset: batch.info.base_offset,
            interval_bytes,
            append_ms: first.append_ms,
        };
        pass(entry, &mut more_bytes);
        more_bytes = counted_bytes - old_bytes;
    }
    if let Some(behind) = rest.next() {
        pass(behind, &mut more_bytes);
    }
    Moved {
        entries,
        tail_bytes: more_bytes,
    }
}

/// All entries of a partition, not positioned yet.
fn entries(db: &Db, local: LocalPartition) -> DBRawIterator<'_> {
    let (from, until) = (keys::partition_start(local), keys::partition_end(local));
    db.range(Family::Times, &from, &until)
}

/// Whether the batch that begins at `base` ends behind `start`. A damaged one may do so, and counts
/// as doing so.
fn spans(db: &Db, local: LocalPartition, base: Offset, start: Offset) -> Result<bool, StoreError> {
    match reader::last_batch(db, local, base.next()) {
        Ok(batch) => Ok(batch.is_some_and(|batch| batch.start == base && batch.end > start)),
        Err(StoreError::Corrupt { .. }) => Ok(true),
        Err(error) => Err(error),
    }
}

/// Removes the entries of batches that begin below `below`.
pub(crate) fn trim(db: &Db, changes: &mut Changes, local: LocalPartition, below: Offset) {
    let mut iterator = entries(db, local);
    iterator.seek_to_first();
    // From the first entry that is left: ranges that were deleted before are not deleted again.
    let Some(from) = iterator.key().map(<[u8]>::to_vec) else {
        return;
    };
    while let Some(key) = iterator.key() {
        if keys::parse_time_key(key).is_some_and(|(_, base)| base >= below) {
            break;
        }
        iterator.next();
    }
    let until = iterator
        .key()
        .map_or_else(|| keys::partition_end(local).to_vec(), <[u8]>::to_vec);
    if from < until {
        changes.delete_range(Family::Times, &from, &until);
    }
}
