//! Lists the partitions whose records are in each log file, so that an erasure rewrites only the
//! files that it must.
//!
//! Spans (`spans.rs`) cover only the batches that the index refers to. A file also holds those that
//! were copied into RocksDB, and the results of log compaction. So the first frame that brings a
//! partition's records into a file adds a key to the index. A file that an older Tidelog version
//! wrote has no such list, and is read once to make it.
//!
//! That frame also repeats the partition's topic id and index, for `rebuild.rs`.

use std::collections::BTreeSet;

use bytes::Bytes;
use rustc_hash::FxHashSet;
use tidelog_log::StoreError;
use tidelog_types::{DirectoryId, LocalPartition};

use super::changes::Changes;
use super::db::{Db, Family};
use super::keys::{self, MetaKind, StateKind};
use super::tails::Tails;
use super::{codec, log_files, spans};

/// The entry that marks a file's list as complete. No partition has this number.
const COMPLETE: LocalPartition = LocalPartition(u32::MAX);

/// The list of the log file that is being written.
#[derive(Default)]
pub(crate) struct OpenContents {
    file: u32,
    listed: FxHashSet<LocalPartition>,
}

impl OpenContents {
    /// Adds to a frame's `changes` the partitions that it is the first to bring into `file`.
    pub(crate) fn extend(&mut self, file: u32, changes: &mut Changes, tails: &Tails) {
        if std::mem::replace(&mut self.file, file) != file {
            self.listed.clear();
            list(changes, file, [COMPLETE]);
        }
        let new = changes
            .stored_partitions()
            .filter(|local| self.listed.insert(*local));
        let new: Vec<_> = new.collect();
        for (local, tail) in new
            .iter()
            .filter_map(|local| Some((*local, tails.get(*local).ok()?)))
        {
            let key = keys::state_key(local, StateKind::Partition);
            changes.put(Family::State, &key, &codec::encode_partition(tail.partition));
        }
        list(changes, file, new);
    }
}

/// Returns whether a file holds records of any of `partitions`, or `None` if it has no list.
pub(crate) fn holds_any(
    db: &Db,
    file: u32,
    partitions: &BTreeSet<LocalPartition>,
) -> Result<Option<bool>, StoreError> {
    let listed = spans::entries(db, MetaKind::Contents, file, |_| Ok(()))?;
    let is_complete = listed.last().is_some_and(|(local, ())| *local == COMPLETE);
    Ok(is_complete.then(|| listed.iter().any(|(local, ())| partitions.contains(local))))
}

/// Reads a closed file, and returns the changes that store its list. Returns `None` if any frame
/// cannot be read.
pub(crate) fn read(db: &Db, file: u32, directory: DirectoryId) -> Option<Changes> {
    let mut found = BTreeSet::from([COMPLETE]);
    for extent in log_files::changes_in(db.files.folder(), directory, file).ok()?? {
        let changes = Changes::decode(db.files.read(extent).ok()?, |_| Bytes::new())?;
        found.extend(changes.stored_partitions());
    }
    let mut changes = Changes::default();
    list(&mut changes, file, found);
    Some(changes)
}

fn list(changes: &mut Changes, file: u32, partitions: impl IntoIterator<Item = LocalPartition>) {
    for local in partitions {
        changes.put(
            Family::Meta,
            &keys::file_key(MetaKind::Contents, file, local),
            &[],
        );
    }
}
