//! The sparse timestamp index, which also tracks a partition's size.
//!
//! A batch gets an index entry once [`INTERVAL_BYTES`] have been appended since the previous entry,
//! or if the batch is appended at least [`INTERVAL_MS`] after the previous entry's batch. The
//! batches after the previous entry, up to and including the entry's own batch, form an *interval*.
//!
//! - The entry's key holds the largest timestamp from the log's start up to and including its
//!   batch, and that batch's base offset. Neither decreases from entry to entry, so the entries
//!   sort the same way by both, and a search by timestamp scans only one interval.
//! - The entry's value holds the interval's size and the batch's append time.
//!
//! A log's size is the sum of its entries' sizes plus the few batches after the last entry, so no
//! other batch must be read.
//!
//! Earlier Tidelog versions wrote empty values. Such an entry counts as [`INTERVAL_BYTES`], the
//! minimum size that an interval had. The append time is unknown for entries that do not store it,
//! and for the batches after the last entry when the store is opened.

use std::collections::HashSet;

use rocksdb::DBRawIterator;
use tidelog_log::{BatchToAppend, Replacement, StoreError};
use tidelog_types::{LocalPartition, LogInterval, LogIntervals, LogTail, Offset, UNKNOWN_APPEND_MS};

use super::changes::Changes;
use super::codec::{self, TimeEntry};
use super::db::{Db, Family, failed};
use super::entries::Entries;
use super::keys;
use super::reader;
use super::tails::IndexEnd;
use crate::batch_header::BatchHeader;

/// A timestamp index entry is created once this many bytes have been appended since the previous
/// entry.
pub(crate) const INTERVAL_BYTES: u64 = 256 * 1024;
/// An append creates a timestamp index entry, regardless of size, if this many milliseconds have
/// passed since the previous entry's batch was appended.
pub(crate) const INTERVAL_MS: u64 = 10 * 60 * 1000;

/// Number of distinct timestamps that `seek_from` skips one by one before it switches to binary
/// search.
const MAX_PASSED: usize = 8;

/// The state of a partition's timestamp index at its log end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct TimeCursor {
    largest_ms: i64,
    /// Size of the batches after the last entry's batch.
    bytes_since_entry: u64,
    /// Upper bound on the append time of the newest batch.
    append_ms: i64,
    /// Append time of the last entry's batch, or of the first batch if there is no entry.
    since_ms: Option<i64>,
    /// Total size of the intervals whose entries are at or above `counted_from`.
    indexed_bytes: u64,
    /// Entries below this offset belong to trimmed batches. They do not count towards the size, but
    /// stay stored until space is reclaimed.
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

    /// Rebuilds a log's cursor when the store is opened, from its entries and the batches after the
    /// last entry.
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

    /// Reloads the state that depends on the last entry and the batches after it. Also needed after
    /// a truncation.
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
                // A damaged batch must lie below the checkpointed high watermark, since all later
                // batches were verified. The damage is reported when that batch is read. Its size
                // is unknown but must count, because retention takes a size of 0 for an empty log,
                // and would delete the whole replicas' records too.
                Err(StoreError::Corrupt { .. }) => {
                    self.bytes_since_entry += 1;
                    continue;
                }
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

    /// Returns the log's size and the append time of its newest batch, without reading the index.
    /// After a trim, the size may be too large by less than one interval, because the first
    /// interval begins below the log start and is counted in full.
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

    /// Accounts for an appended batch, and writes an index entry for the batch if an entry is due.
    pub(crate) fn advance(
        &mut self,
        changes: &mut Changes,
        local: LocalPartition,
        batch: &BatchToAppend,
        append_ms: i64,
    ) {
        let found = (
            batch.info.base_offset,
            batch.info.max_timestamp_ms,
            batch.bytes.len(),
        );
        self.count(changes, local, found, append_ms);
    }

    /// Like `advance`, for a batch of which the base offset, largest timestamp and size are known.
    pub(crate) fn count(
        &mut self,
        changes: &mut Changes,
        local: LocalPartition,
        (base, max_timestamp_ms, bytes): (Offset, i64, usize),
        append_ms: i64,
    ) {
        self.largest_ms = self.largest_ms.max(max_timestamp_ms);
        self.bytes_since_entry += bytes as u64;
        self.append_ms = append_ms;
        let since_ms = *self.since_ms.get_or_insert(append_ms);
        // `abs_diff` also triggers an entry if the clock jumped far back. Otherwise the time limit
        // would not apply until the clock caught up.
        if self.bytes_since_entry >= INTERVAL_BYTES || append_ms.abs_diff(since_ms) >= INTERVAL_MS {
            let entry = TimeEntry {
                interval_bytes: self.bytes_since_entry,
                append_ms: Some(append_ms),
            };
            let key = keys::time_key(local, self.largest_ms, base);
            changes.put(Family::Times, &key, &codec::encode_time_entry(entry));
            self.indexed_bytes = self.indexed_bytes.saturating_add(self.bytes_since_entry);
            self.bytes_since_entry = 0;
            self.since_ms = Some(append_ms);
        }
    }

    /// Subtracts the trimmed data from the log's size. This covers the intervals whose last batch
    /// ends at or before `start`, or everything if the log is now empty.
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

    /// Updates the timestamp index for replaced batches. The entries of the old batches move to the
    /// batch that replaces them, and the size reflects the new batches.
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
            // Include the first entry after the range, because its interval may begin with replaced
            // batches.
            if entry.base_offset >= until {
                break;
            }
            iterator.next();
        }
        let MovedEntries { entries, tail_bytes } = moved(&found, batches);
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
        // The first batch may contain the log start, so a counted entry may have moved below it.
        self.counted_from = self.counted_from.min(first.batch.info.base_offset);
        Ok(())
    }

    /// Removes the entries of batches that begin at or after `end`. Once that is written, the
    /// caller must call [`TimeCursor::recover_end`].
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

/// A decoded index entry.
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

    /// Returns the entry at the iterator's position, or `None` past the last entry.
    fn at(iterator: &DBRawIterator<'_>, local: LocalPartition) -> Result<Option<Self>, StoreError> {
        let Some((key, value)) = iterator.item() else {
            return iterator
                .status()
                .map(|()| None)
                .map_err(|error| failed("reading the timestamp index", &error));
        };
        let corrupt = |what| reader::corrupt_state(local, what);
        let (largest_ms, base_offset) = keys::parse_time_key(key)
            .ok_or_else(|| corrupt(format!("{} (timestamp index)", keys::unknown(key))))?;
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

/// Returns the oldest `max` intervals of a log. The caller must obtain `end` before this function
/// reads the entries, so that concurrent appends may be counted twice but are never missed. See
/// [`tidelog_log::LogStore::intervals`].
pub(crate) fn intervals(
    db: &Db,
    local: LocalPartition,
    end: IndexEnd,
    max: usize,
) -> Result<LogIntervals, StoreError> {
    let mut result = LogIntervals {
        size_bytes: end.size_bytes,
        intervals: Vec::new(),
        tail: Some(end.tail),
    };
    let mut iterator = entries(db, local);
    iterator.seek_to_first();
    while let Some(entry) = Entry::at(&iterator, local)? {
        if entry.base_offset >= end.counted_from {
            if result.intervals.len() == max {
                result.tail = None;
                break;
            }
            result.intervals.push(LogInterval {
                last_batch: entry.base_offset,
                append_ms: entry.append_ms.unwrap_or(UNKNOWN_APPEND_MS),
                max_timestamp_ms: entry.largest_ms,
                size_bytes: entry.interval_bytes,
            });
        }
        iterator.next();
    }
    Ok(result)
}

/// See [`tidelog_log::LogStore::bytes_from`]. Reads only the entries from `from` on.
pub(crate) fn bytes_from(
    db: &Db,
    local: LocalPartition,
    end: IndexEnd,
    from: Offset,
) -> Result<u64, StoreError> {
    if from <= end.counted_from {
        return Ok(end.size_bytes);
    }
    let (mut iterator, mut size_bytes) = (entries(db, local), end.tail.size_bytes);
    iterator.seek_to_last();
    while let Some(entry) = Entry::at(&iterator, local)?.filter(|entry| entry.base_offset >= from) {
        size_bytes = size_bytes.saturating_add(entry.interval_bytes);
        iterator.prev();
    }
    Ok(size_bytes)
}

/// Returns a lower bound on the append time of `first`, and an upper bound on that of `last`. The
/// latter is `None` if that batch is not in any interval yet.
pub(crate) fn append_times(
    db: &Db,
    local: LocalPartition,
    first: &BatchHeader,
    last: &BatchHeader,
) -> Result<(Option<i64>, Option<i64>), StoreError> {
    let mut iterator = entries(db, local);
    seek_from(&mut iterator, local, (first.base_offset, first.max_timestamp_ms))?;
    let mut closing = Entry::at(&iterator, local)?;
    match closing {
        Some(entry) if entry.base_offset == first.base_offset => {}
        Some(_) => iterator.prev(),
        None => iterator.seek_to_last(),
    }
    let since_ms = Entry::at(&iterator, local)?.and_then(|entry| entry.append_ms);
    if closing.is_some_and(|entry| entry.base_offset < last.base_offset) {
        seek_from(&mut iterator, local, (last.base_offset, last.max_timestamp_ms))?;
        closing = Entry::at(&iterator, local)?;
    }
    let until_ms = closing.map(|entry| entry.append_ms.unwrap_or(UNKNOWN_APPEND_MS));
    Ok((since_ms, until_ms))
}

/// Seeks to the first index entry that belongs to the batch at offset `base` or to a later batch.
///
/// Usually that is the first entry with at least the batch's timestamp. But if earlier records have
/// later timestamps, the entries after those records inherit their timestamps. The seek then skips
/// one timestamp at a time, and switches to binary search if there are many.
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

/// The new timestamp index entries for the intervals in which batches were replaced.
#[derive(Debug, PartialEq, Eq)]
struct MovedEntries {
    entries: Vec<Entry>,
    /// Change in the size of the batches after the last entry, in bytes.
    tail_bytes: i64,
}

/// Computes the timestamp index entries that result when `batches` replace older batches. `found`
/// holds the current entries, from the first replaced batch up to the first entry after the last
/// replaced batch.
///
/// When several entries are merged, the result keeps the append time of the first. That time also
/// applies to the earlier records in the interval. With a later time, those records would never age
/// while neighbouring keys are constantly updated.
fn moved(found: &[Entry], batches: &[Replacement]) -> MovedEntries {
    let mut entries: Vec<Entry> = Vec::new();
    // Change in the size of the interval that ends with the next entry.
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
    MovedEntries {
        entries,
        tail_bytes: more_bytes,
    }
}

/// Returns an unpositioned iterator over all entries of a partition.
fn entries(db: &Db, local: LocalPartition) -> DBRawIterator<'_> {
    let (from, until) = (keys::partition_start(local), keys::partition_end(local));
    db.range(Family::Times, &from, &until)
}

/// True if the batch that begins at `base` extends beyond `start`. Returns true for a damaged
/// batch.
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
    // Start at the first remaining entry, so that earlier ranges are not deleted again.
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
