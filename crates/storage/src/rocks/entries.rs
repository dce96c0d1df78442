//! Iterates over a partition's entries in the `records` column family, and loads their batches.

use std::io::{self, ErrorKind};

use bytes::Bytes;
use rocksdb::DBRawIterator;
use tidelog_log::StoreError;
use tidelog_types::{LocalPartition, Offset};

use super::db::{Db, Family};
use super::error_text;
use super::keys;
use super::log_files::{self, Pin};
use super::reference::Reference;
use crate::batch_header::BatchHeader;

/// Iterates in offset order over a partition's entries that begin in a range. A damaged entry
/// yields an error, and iteration continues as far as RocksDB can find later entries.
pub(crate) struct Entries<'a> {
    db: &'a Db,
    local: LocalPartition,
    iterator: DBRawIterator<'a>,
    state: State,
    /// Expected base offset of the next batch. If RocksDB cannot read an entry's key, this offset
    /// is used to report and skip that entry.
    expected: Offset,
    /// Keeps the log files that the iterator's references point to from being deleted.
    _pin: Pin,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    /// The iterator is positioned at the next item.
    Placed,
    /// The iterator is positioned at the item that was returned last.
    Passed,
    /// RocksDB failed to read, and lost its position.
    Lost,
    Ended,
}

pub(crate) struct Entry {
    pub(crate) base: Offset,
    pub(crate) value: Value,
}

pub(crate) enum Value {
    /// The batch is stored directly in RocksDB, not in a log file.
    Batch(StoredBatch),
    Reference(Reference),
}

/// A stored batch that has been verified.
pub(crate) struct StoredBatch {
    pub(crate) header: BatchHeader,
    pub(crate) bytes: Bytes,
}

impl Entry {
    pub(crate) fn end_offset(&self) -> Offset {
        match &self.value {
            Value::Batch(batch) => batch.header.end_offset(),
            Value::Reference(reference) => {
                Offset(self.base.0.saturating_add(u64::from(reference.last_delta) + 1))
            }
        }
    }

    pub(crate) fn size_bytes(&self) -> usize {
        match &self.value {
            Value::Batch(batch) => batch.bytes.len(),
            Value::Reference(reference) => reference.extent.bytes as usize,
        }
    }
}

impl<'a> Entries<'a> {
    /// Iterates from the batch that contains `from`, or the first batch after it, up to but
    /// excluding `until`.
    pub(crate) fn new(db: &'a Db, local: LocalPartition, from: Offset, until: Offset) -> Self {
        let mut entries = Self::below(db, local, until, from);
        let target = keys::record_key(local, from);
        entries.iterator.seek_for_prev(target);
        let is_exact = entries.iterator.key() == Some(&target[..]);
        // Treat an unreadable entry as containing `from`, so that the caller sees the damage.
        let holds = |entry: Result<Entry, _>| entry.map_or(true, |entry| entry.end_offset() > from);
        if !is_exact && !entries.current().is_some_and(holds) {
            entries.iterator.seek(target);
        }
        entries
    }

    /// Yields only the last entry that begins below `below`.
    pub(crate) fn last_below(db: &'a Db, local: LocalPartition, below: Offset) -> Self {
        let mut entries = Self::below(db, local, below, below);
        entries.iterator.seek_to_last();
        entries
    }

    /// Returns the offset after the last entry that was read.
    pub(crate) fn position(&self) -> Offset {
        self.expected
    }

    /// Yields the batches of the entries, reading them one by one.
    pub(crate) fn batches(mut self) -> impl Iterator<Item = Result<StoredBatch, StoreError>> + 'a {
        std::iter::from_fn(move || self.next_batch())
    }

    pub(crate) fn next_batch(&mut self) -> Option<Result<StoredBatch, StoreError>> {
        let entry = self.next()?;
        Some(entry.and_then(|entry| self.load(vec![entry]).remove(0)))
    }

    /// Loads the batches of `entries` together. The entries must come from this iterator.
    pub(crate) fn load(&self, entries: Vec<Entry>) -> Vec<Result<StoredBatch, StoreError>> {
        let extents = entries.iter().filter_map(|entry| match &entry.value {
            Value::Batch(_) => None,
            Value::Reference(reference) => Some(reference.extent),
        });
        let mut read = self.db.files.read_all(&extents.collect::<Vec<_>>()).into_iter();
        let load = |entry: Entry| match entry.value {
            Value::Batch(batch) => Ok(batch),
            Value::Reference(reference) => {
                let read = read.next().expect("each reference was read");
                self.referenced(entry.base, &reference, read)
            }
        };
        entries.into_iter().map(load).collect()
    }

    fn below(db: &'a Db, local: LocalPartition, until: Offset, expected: Offset) -> Self {
        let pin = db.files.pin();
        let lower = keys::record_key(local, Offset::ZERO);
        Self {
            db,
            local,
            iterator: db.range(Family::Records, &lower, &keys::record_key(local, until)),
            state: State::Placed,
            expected,
            _pin: pin,
        }
    }

    fn current(&self) -> Option<Result<Entry, StoreError>> {
        let Some((key, value)) = self.iterator.item() else {
            return self.iterator.status().err().map(|error| Err(self.failed(&error)));
        };
        let Some((_, base)) = keys::parse_record_key(key) else {
            let what = format!("a record key has an invalid length of {} bytes", key.len());
            return Some(Err(self.corrupt(self.expected, what)));
        };
        let value = match Reference::decode(value) {
            Some(reference) => Ok(Value::Reference(reference)),
            None => self
                .verified(base, Bytes::copy_from_slice(value))
                .map(Value::Batch),
        };
        Some(value.map(|value| Entry { base, value }))
    }

    fn referenced(
        &self,
        base: Offset,
        reference: &Reference,
        read: io::Result<Bytes>,
    ) -> Result<StoredBatch, StoreError> {
        let name = || log_files::file_name(reference.extent.file);
        let bytes = read.map_err(|error| match error.kind() {
            ErrorKind::NotFound => self.corrupt(base, format!("{} is missing", name())),
            ErrorKind::UnexpectedEof => self.corrupt(
                base,
                format!("the file {} is truncated, so this batch is incomplete", name()),
            ),
            _ if log_files::is_damage(&error) => {
                self.corrupt(base, format!("{} cannot be read: {error}", name()))
            }
            _ => StoreError::Failed(format!("reading {} failed: {error}", name()).into()),
        })?;
        if !reference.matches(&bytes) {
            return Err(self.corrupt(base, format!("the batch header in {} is damaged", name())));
        }
        self.verified(base, bytes)
    }

    fn verified(&self, base: Offset, bytes: Bytes) -> Result<StoredBatch, StoreError> {
        let header = BatchHeader::verify(&bytes, base).map_err(|what| self.corrupt(base, what))?;
        Ok(StoredBatch { header, bytes })
    }

    fn failed(&self, error: &rocksdb::Error) -> StoreError {
        let is_shortage = error_text::is_shortage(error.as_ref());
        match error.kind() {
            rocksdb::ErrorKind::Corruption | rocksdb::ErrorKind::IOError if !is_shortage => {
                self.corrupt(self.expected, error.to_string())
            }
            _ => StoreError::Failed(format!("reading the database failed: {error}").into()),
        }
    }

    fn corrupt(&self, offset: Offset, what: String) -> StoreError {
        StoreError::Corrupt {
            partition: self.local,
            offset,
            what,
        }
    }
}

impl Iterator for Entries<'_> {
    type Item = Result<Entry, StoreError>;

    fn next(&mut self) -> Option<Self::Item> {
        let was = std::mem::replace(&mut self.state, State::Passed);
        match was {
            State::Placed => {}
            State::Passed => self.iterator.next(),
            // The unreadable entry is most likely the expected batch, so seek past it.
            State::Lost => self
                .iterator
                .seek(keys::record_key(self.local, self.expected.next())),
            State::Ended => {
                self.state = State::Ended;
                return None;
            }
        }
        let current = self.current();
        if let Some(Ok(entry)) = &current {
            self.expected = entry.end_offset();
        }
        if !self.iterator.valid() {
            let is_lost = current.is_some() && was != State::Lost;
            self.state = if is_lost { State::Lost } else { State::Ended };
        }
        current
    }
}
