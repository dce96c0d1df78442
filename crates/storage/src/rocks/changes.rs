//! An atomic set of changes to the RocksDB index. The writer builds the set, stores it in a log
//! file frame, and then applies it to RocksDB.
//!
//! In a frame, each change is encoded as a kind byte, a column family byte and two strings. A
//! string is a big-endian u32 length followed by that many bytes.

use bytes::{Buf as _, Bytes};
use rocksdb::WriteBatch;
use smallvec::SmallVec;
use tidelog_log::BatchToAppend;
use tidelog_types::{LocalPartition, Offset};

use super::db::{Db, Family};
use super::keys;
use super::log_files::Position;
use super::reference::Reference;

/// Minimum size of a run for which RocksDB stores only references into the log file. A *run* is all
/// batches of one partition in one frame. The batches of a shorter run are also copied into
/// RocksDB, next to the partition's other batches, because reading them from the log file would
/// cost a disk request for very little data.
pub(crate) const LONG_RUN_BYTES: usize = 8 * 1024;

const PUT: u8 = 1;
const DELETE: u8 = 2;
const DELETE_RANGE: u8 = 3;
const COPY: u8 = 4;

/// Every key and reference fits into this, and then needs no allocation.
const SHORT_BYTES: usize = 24;
type Short = SmallVec<u8, SHORT_BYTES>;

/// Changes in the order in which they take effect.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Changes {
    list: Vec<Change>,
}

#[derive(Debug, PartialEq, Eq)]
struct Change {
    family: Family,
    key: Short,
    action: Action,
}

#[derive(Debug, PartialEq, Eq)]
enum Action {
    Put(Short),
    /// Like `Put`, but without a copy of the value.
    PutShared(Bytes),
    Delete,
    /// Deletes up to this key, exclusive.
    DeleteRange(Bytes),
    /// Puts a batch that has not been assigned a position in a log file frame yet.
    Append {
        batch: Bytes,
        last_delta: u32,
    },
    /// Puts a copy of a batch into RocksDB, because its run is shorter than `LONG_RUN_BYTES`. In
    /// the frame, this change holds only the reference, and the batch's bytes are stored with the
    /// other batches.
    Copy(Bytes, Reference),
}

/// The batches of one partition in one frame, if they total at least `LONG_RUN_BYTES`. Such batches
/// are stored only in the log file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Run {
    pub(crate) local: LocalPartition,
    pub(crate) offsets: std::ops::Range<Offset>,
    pub(crate) bytes: u64,
}

impl Changes {
    pub(crate) fn put(&mut self, family: Family, key: &[u8], value: &[u8]) {
        self.push(family, key, Action::Put(Short::from(value)));
    }

    pub(crate) fn delete(&mut self, family: Family, key: &[u8]) {
        self.push(family, key, Action::Delete);
    }

    pub(crate) fn delete_range(&mut self, family: Family, from: &[u8], until: &[u8]) {
        self.push(family, from, Action::DeleteRange(Bytes::copy_from_slice(until)));
    }

    /// Adds a batch at the end of a log.
    pub(crate) fn append(&mut self, local: LocalPartition, new: &BatchToAppend) {
        let action = Action::Append {
            batch: new.bytes.clone(),
            last_delta: new.info.last_offset.distance_from(new.info.base_offset) as u32,
        };
        let key = keys::record_key(local, new.info.base_offset);
        self.push(Family::Records, &key, action);
    }

    /// Stores a batch directly in RocksDB instead of as a reference into a log file, regardless of
    /// its size.
    pub(crate) fn put_batch(&mut self, local: LocalPartition, base: Offset, batch: Bytes) {
        self.push(
            Family::Records,
            &keys::record_key(local, base),
            Action::PutShared(batch),
        );
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.list.is_empty()
    }

    /// Returns the partition of each batch that the changes store.
    pub(crate) fn stored_partitions(&self) -> impl Iterator<Item = LocalPartition> {
        let stores = |change: &&Change| {
            change.family == Family::Records
                && !matches!(change.action, Action::Delete | Action::DeleteRange(_))
        };
        let stored = self.list.iter().filter(stores);
        stored.filter_map(|change| Some(keys::parse_record_key(&change.key)?.0))
    }

    /// True if any key of `family` in `from..until` changes.
    pub(crate) fn touches(&self, family: Family, from: &[u8], until: &[u8]) -> bool {
        let of_family = self.list.iter().filter(|change| change.family == family);
        of_family
            .filter(|change| &change.key[..] < until)
            .any(|change| match &change.action {
                Action::DeleteRange(end) => &end[..] > from,
                _ => &change.key[..] >= from,
            })
    }

    /// Assigns each appended batch its position in the frame that starts at `frame`, grouping the
    /// batches by partition. Returns the batches in that order, and the runs that are long enough
    /// to be stored by reference.
    pub(crate) fn place(&mut self, frame: Position) -> (Vec<Bytes>, Vec<Run>) {
        let mut appends: Vec<_> = self.list.iter_mut().filter_map(Append::of).collect();
        appends.sort_by_key(|append| append.local);
        let (mut batches, mut runs) = (Vec::with_capacity(appends.len()), Vec::new());
        let mut offset = frame.batches_offset();
        for run in appends.chunk_by_mut(|a, b| a.local == b.local) {
            let bytes: usize = run.iter().map(|append| append.batch.len()).sum();
            let is_long = bytes >= LONG_RUN_BYTES;
            if is_long {
                let first = run
                    .iter()
                    .map(|append| append.base)
                    .fold(Offset::MAX, Offset::min);
                let end = run.iter().map(Append::end).fold(first, Offset::max);
                runs.push(Run {
                    local: run[0].local,
                    offsets: first..end,
                    bytes: bytes as u64,
                });
            }
            for append in run {
                let batch = std::mem::take(&mut append.batch);
                let reference = Reference::new(frame.file, offset, &batch, append.last_delta);
                // Wrapping is harmless here, because the appender refuses a frame that is too long.
                offset = offset.wrapping_add(reference.extent.bytes);
                *append.action = if is_long {
                    Action::Put(Short::from(&reference.encode()))
                } else {
                    Action::Copy(batch.clone(), reference)
                };
                batches.push(batch);
            }
        }
        (batches, runs)
    }

    /// Encodes the changes for a frame. Call [`Changes::place`] first.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(64 * self.list.len());
        for Change { family, key, action } in &self.list {
            let (kind, operand): (u8, &[u8]) = match action {
                Action::Put(value) => (PUT, value),
                Action::PutShared(value) => (PUT, value),
                Action::Delete => (DELETE, &[]),
                Action::DeleteRange(until) => (DELETE_RANGE, until),
                Action::Copy(_, reference) => (COPY, &reference.encode()),
                Action::Append { .. } => {
                    unreachable!("batches must have a log position before they are encoded")
                }
            };
            bytes.extend([kind, *family as u8]);
            for string in [&key[..], operand] {
                bytes.extend((string.len() as u32).to_be_bytes());
                bytes.extend_from_slice(string);
            }
        }
        bytes
    }

    /// Decodes the changes of a frame, or returns `None` if they are malformed. For each batch that
    /// must be copied into RocksDB, `copy` receives the batch's reference and returns the value to
    /// store.
    pub(crate) fn decode(mut bytes: Bytes, mut copy: impl FnMut(Reference) -> Bytes) -> Option<Self> {
        let mut changes = Self::default();
        while !bytes.is_empty() {
            let kind = bytes.try_get_u8().ok()?;
            let number = bytes.try_get_u8().ok()?;
            let family = Family::ALL.into_iter().find(|family| *family as u8 == number)?;
            let (key, operand) = (string(&mut bytes)?, string(&mut bytes)?);
            let action = match kind {
                PUT if operand.len() <= SHORT_BYTES => Action::Put(Short::from(&operand[..])),
                PUT => Action::PutShared(operand),
                DELETE => Action::Delete,
                DELETE_RANGE => Action::DeleteRange(operand),
                COPY => {
                    let reference = Reference::decode(&operand)?;
                    Action::Copy(copy(reference), reference)
                }
                _ => return None,
            };
            changes.push(family, &key, action);
        }
        Some(changes)
    }

    fn push(&mut self, family: Family, key: &[u8], action: Action) {
        let key = Short::from(key);
        self.list.push(Change { family, key, action });
    }
}

/// Writes to RocksDB's WAL and memtables.
pub(crate) fn write_logged(db: &Db, changes: &Changes) -> Result<(), rocksdb::Error> {
    db.inner.write(write_batch(db, [changes]))
}

/// Writes all changes atomically to the memtables, bypassing the WAL.
pub(crate) fn write_unlogged<'a>(
    db: &Db,
    all: impl IntoIterator<Item = &'a Changes>,
) -> Result<(), rocksdb::Error> {
    db.inner.write_without_wal(write_batch(db, all))
}

fn write_batch<'a>(db: &Db, all: impl IntoIterator<Item = &'a Changes>) -> WriteBatch {
    let (families, mut write) = (Family::ALL.map(|family| db.family(family)), WriteBatch::default());
    for Change { family, key, action } in condensed(all) {
        let family = &families[*family as usize];
        match action {
            Action::Put(value) => write.put_cf(family, key, value),
            Action::PutShared(value) | Action::Append { batch: value, .. } | Action::Copy(value, _) => {
                write.put_cf(family, key, value);
            }
            Action::Delete => write.delete_cf(family, key),
            Action::DeleteRange(until) => write.delete_range_cf(family, &key[..], &until[..]),
        }
    }
    write
}

/// Returns changes with the same effect that RocksDB inserts faster. Between two deletions of
/// ranges, they are sorted by key, and only each key's last change is left.
fn condensed<'a>(all: impl IntoIterator<Item = &'a Changes>) -> Vec<&'a Change> {
    let is_range = |change: &Change| matches!(change.action, Action::DeleteRange(_));
    let place = |change: &'a Change| (change.family as u8, &change.key[..]);
    let mut list: Vec<_> = all.into_iter().flat_map(|changes| &changes.list).collect();
    for part in list.split_mut(|change| is_range(change)) {
        part.sort_by_key(|change| place(change));
    }
    list.dedup_by(|later, earlier| {
        let replaces = place(later) == place(earlier) && !is_range(later) && !is_range(earlier);
        if replaces {
            *earlier = later;
        }
        replaces
    });
    list
}

/// An appended batch, with a mutable reference to its action. `Changes::place` replaces the action
/// once the batch has a position.
struct Append<'a> {
    local: LocalPartition,
    base: Offset,
    last_delta: u32,
    batch: Bytes,
    action: &'a mut Action,
}

impl<'a> Append<'a> {
    fn of(change: &'a mut Change) -> Option<Self> {
        let Action::Append { batch, last_delta } = &mut change.action else {
            return None;
        };
        let (local, base) = keys::parse_record_key(&change.key)?;
        Some(Self {
            local,
            base,
            last_delta: *last_delta,
            batch: std::mem::take(batch),
            action: &mut change.action,
        })
    }

    fn end(&self) -> Offset {
        (self.base + u64::from(self.last_delta)).next()
    }
}

fn string(bytes: &mut Bytes) -> Option<Bytes> {
    let length = bytes.try_get_u32().ok()? as usize;
    (length <= bytes.len()).then(|| bytes.split_to(length))
}

#[cfg(test)]
mod tests {
    use tidelog_log::conformance::BatchSpec;

    use super::*;

    fn batch(base: u64, payload_bytes: usize) -> BatchToAppend {
        let spec = BatchSpec {
            count: 10,
            payload_bytes,
            ..BatchSpec::at(Offset(base))
        };
        spec.build()
    }

    #[test]
    fn only_changes_between_range_deletions_are_sorted_and_merged() {
        let (mut first, mut second, mut expected) = <(Changes, Changes, Changes)>::default();
        first.put(Family::State, b"b", b"old");
        first.put(Family::State, b"a", b"old");
        first.put(Family::Times, b"c", b"other family");
        second.delete(Family::State, b"a");
        second.put(Family::State, b"b", b"new");
        expected.delete(Family::State, b"a");
        expected.put(Family::State, b"b", b"new");
        expected.put(Family::Times, b"c", b"other family");
        expected.list.sort_by_key(|change| change.family as u8);
        for changes in [&mut second, &mut expected] {
            changes.delete_range(Family::State, b"b", b"z");
            changes.delete_range(Family::State, b"b", b"c");
            changes.put(Family::State, b"b", b"last");
        }
        assert_eq!(condensed([&first, &second]), Vec::from_iter(&expected.list));
    }

    #[test]
    fn long_runs_are_referenced_and_short_runs_copied() {
        let (busy, quiet) = (LocalPartition(2), LocalPartition(1));
        let half = LONG_RUN_BYTES / 2;
        let appended = [
            (busy, batch(0, half)),
            (quiet, batch(0, half)),
            (busy, batch(10, half)),
        ];
        let mut changes = Changes::default();
        for (local, batch) in &appended {
            changes.append(*local, batch);
        }
        let frame = Position::first_in(3, 1);
        let (batches, runs) = changes.place(frame);
        assert_eq!(batches, [1, 0, 2].map(|at| appended[at].1.bytes.clone()));
        let size = batches[0].len() as u32;
        let run = Run {
            local: busy,
            offsets: Offset(0)..Offset(20),
            bytes: 2 * u64::from(size),
        };
        assert_eq!(runs, [run]);
        let reference = |nth: u32| {
            let offset = frame.batches_offset() + nth * size;
            Reference::new(3, offset, &batches[nth as usize], 9)
        };
        let refers = |nth| Action::Put(Short::from(&reference(nth).encode()));
        let actions: Vec<_> = changes.list.iter().map(|change| &change.action).collect();
        let copy = Action::Copy(batches[0].clone(), reference(0));
        assert_eq!(actions, [&refers(1), &copy, &refers(2)]);
        let decoded = Changes::decode(changes.encode().into(), |_| batches[0].clone());
        assert_eq!(decoded, Some(changes));
    }

    #[test]
    fn change_bytes_are_as_released() {
        let mut changes = Changes::default();
        changes.put(Family::State, b"k", b"v");
        changes.delete(Family::Meta, b"k");
        changes.delete_range(Family::Times, b"a", b"b");
        let bytes =
            b"\x01\x02\0\0\0\x01k\0\0\0\x01v\x02\x03\0\0\0\x01k\0\0\0\0\x03\x01\0\0\0\x01a\0\0\0\x01b";
        assert_eq!(changes.encode(), bytes);
        let decode = |bytes: &'static [u8]| Changes::decode(bytes.into(), |_| Bytes::new());
        assert_eq!(decode(bytes), Some(changes));
        assert_eq!(decode(&bytes[..bytes.len() - 1]), None);
        let reference = Reference::new(1, 2, b"123456789", 4).encode();
        assert_eq!(
            reference,
            *b"\x01\0\0\0\x01\0\0\0\x02\0\0\0\x09\0\0\0\x04\xe3\x06\x92\x83"
        );
    }

    #[test]
    fn touches_matches_keys_and_ranges_within_bounds() {
        let mut changes = Changes::default();
        changes.put(Family::State, b"c", b"");
        changes.delete_range(Family::Times, b"b", b"d");
        let touches = |family, from: &[u8], until: &[u8]| changes.touches(family, from, until);
        assert!(touches(Family::State, b"c", b"d") && !touches(Family::State, b"a", b"c"));
        assert!(touches(Family::Times, b"c", b"e") && !touches(Family::Times, b"d", b"e"));
        assert!(!touches(Family::Records, b"a", b"z"));
    }
}
