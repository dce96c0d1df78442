//! Looking into a data directory, whether or not a broker has it open.

use std::fs::File;
use std::path::Path;

use bytes::Bytes;
use tidelog_log::{StoreError, StoredPartition};
use tidelog_types::{LocalPartition, Offset, PartitionLog};

use super::db::Db;
use super::directory::{DirectoryMeta, Layout, OpenError};
use super::freeing;
use super::links::Links;
use super::options::{Budget, MIN_MEMORY_BUDGET_BYTES};
use super::reader::{self, Batches};
use super::recovery;
use super::tails::{Bounds, Tails};

/// A data directory, opened to be looked into: nothing in it is changed. It shows what was there at
/// the opening.
pub struct ReadOnlyStore {
    db: Db,
    meta: DirectoryMeta,
    tails: Tails,
    /// Where the database's files lie for this look. Dropped after the database.
    _links: Option<Links>,
    /// Keeps the files that a broker deletes meanwhile whole.
    _held: Option<File>,
}

/// Calls `read` with a folder in which another database of the data directory `dir` stands still,
/// even while a broker writes to it.
pub fn with_frozen<T>(dir: &Path, database: &Path, read: impl FnOnce(&Path) -> T) -> Result<T, OpenError> {
    let links = link_files(&Layout::new(dir), database)?;
    Ok(read(links.as_ref().map_or(database, Links::folder)))
}

fn link_files(layout: &Layout, database: &Path) -> Result<Option<Links>, OpenError> {
    match Links::of(&layout.dir, database) {
        Ok(links) => Ok(Some(links)),
        // Such as a copy on a disk that cannot be written. No broker changes it.
        Err(_) if !layout.is_in_use() => Ok(None),
        Err(error) => Err(layout.io("giving the files a second name, beside the broker,", error)),
    }
}

impl ReadOnlyStore {
    pub(crate) fn open(dir: &Path) -> Result<Self, OpenError> {
        let layout = Layout::new(dir);
        let missing = || OpenError::Missing { dir: dir.to_owned() };
        if !layout.has_database() {
            return Err(missing());
        }
        let held = freeing::hold(&layout.deleted());
        let links = link_files(&layout, &layout.database())?;
        let database = match &links {
            Some(links) => links.folder().to_owned(),
            None => layout.database(),
        };
        let budget = Budget::of(MIN_MEMORY_BUDGET_BYTES);
        let db = recovery::open_files_read_only(&layout, &database, &budget)?;
        let (meta, _) = layout.read_meta(&db)?.ok_or_else(missing)?;
        let tails = recovery::list_partitions(&layout, &db)?;
        Ok(Self {
            db,
            meta,
            tails,
            _links: links,
            _held: held,
        })
    }

    /// Whose directory it is.
    pub fn directory(&self) -> DirectoryMeta {
        self.meta
    }

    /// Every partition in it.
    pub fn partitions(&self) -> Vec<StoredPartition> {
        self.tails.list()
    }

    /// What a partition's log remembers.
    pub fn load(&self, partition: LocalPartition) -> Result<PartitionLog, StoreError> {
        reader::load(&self.db, partition, self.bounds(partition)?)
    }

    /// The stored batches from the one that holds `from` on, or the first after it; those not
    /// reclaimed yet below the log start, too. An item is an error where a batch is damaged; the
    /// batches after it follow.
    pub fn batches(&self, partition: LocalPartition, from: Offset) -> Result<BatchIter<'_>, StoreError> {
        self.bounds(partition)?;
        Ok(BatchIter {
            batches: Batches::new(&self.db, partition, from, Offset::MAX),
        })
    }

    fn bounds(&self, partition: LocalPartition) -> Result<Bounds, StoreError> {
        Ok(self.tails.get(partition)?.bounds())
    }
}

/// Stored batches of one partition, in offset order, each verified.
pub struct BatchIter<'a> {
    batches: Batches<'a>,
}

impl Iterator for BatchIter<'_> {
    type Item = Result<Bytes, StoreError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.batches.next().map(|batch| batch.map(|batch| batch.bytes))
    }
}
