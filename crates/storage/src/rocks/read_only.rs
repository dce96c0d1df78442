//! Looking into a data directory, whether or not a broker has it open.

use std::fs::File;
use std::path::Path;

use bytes::Bytes;
use tidelog_log::{StoreError, StoredPartition};
use tidelog_types::{LocalPartition, Offset, PartitionLog};

use super::db::Db;
use super::directory::{DirectoryMeta, Layout, OpenError};
use super::entries::Entries;
use super::freeing;
use super::keys::FORMAT_WAL;
use super::links::Links;
use super::log_files::Scan;
use super::options::{self, Budget, MIN_MEMORY_BUDGET_BYTES};
use super::sync_mark::SyncMark;
use super::tails::{Bounds, Tails};
use super::{reader, recovery, replay};

/// A data directory, opened to be looked into: nothing in it is changed. It shows what was there at
/// the opening.
pub struct ReadOnlyStore {
    db: Db,
    meta: DirectoryMeta,
    tails: Tails,
    damage: Option<String>,
    /// Where the database was opened to replay frames. Dropped after the database.
    _scratch: Option<Links>,
    /// Where the database's files lie for this look. Dropped after the database.
    _links: Option<Links>,
    /// Keeps the files that a broker deletes meanwhile whole.
    _held: Option<File>,
}

/// Calls `read` with a folder in which another database of the data directory `dir` stands still,
/// even while a broker writes to it.
pub fn with_frozen<T>(dir: &Path, database: &Path, read: impl FnOnce(&Path) -> T) -> Result<T, OpenError> {
    let links = link_files(&Layout::new(dir), database, None)?;
    Ok(read(links.as_ref().map_or(database, Links::folder)))
}

fn link_files(
    layout: &Layout,
    database: &Path,
    log_files: Option<&Path>,
) -> Result<Option<Links>, OpenError> {
    match Links::of(&layout.dir, database, log_files) {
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
        // Before the files are linked, so that they have every frame that it names.
        let marked = SyncMark::peek(&layout.log_mark());
        let is_still = !layout.is_in_use();
        let links = link_files(&layout, &layout.database(), Some(&layout.log_files()))?;
        let (database, log_files) = match &links {
            Some(links) => (links.folder().to_owned(), links.log_files()),
            None => (layout.database(), layout.log_files()),
        };
        let budget = Budget::of(MIN_MEMORY_BUDGET_BYTES);
        let mut db = recovery::open_files_read_only(&layout, &database, log_files, &budget)?;
        let read_meta = |db: &Db| Ok::<_, OpenError>(layout.read_meta(db)?.ok_or_else(missing)?.0);
        let (mut damage, mut scratch) = (None, None);
        let meta = read_meta(&db)?;
        if meta.format_version > FORMAT_WAL {
            let unread = |error| layout.store_error(error);
            let marked_frame = *marked.as_ref().unwrap_or(&0);
            let scan = replay::scan(&db, meta.directory, marked_frame).map_err(unread)?;
            // Beside a broker the log grows while it is scanned, which may look like damage.
            let in_log = scan.damage().filter(|_| is_still || scan.lacks(marked_frame));
            let gone = replay::missing_file(&db).map_err(unread)?;
            let unmarked = marked.err().filter(|_| is_still);
            damage = gone
                .map(|name| format!("the file `batches/{name}` is gone"))
                .or(in_log.map(str::to_owned))
                .or(unmarked.map(|error| format!("the file `batches/mark` cannot be read: {error}")));
            if scan.later_frames().next().is_some() {
                let parent = links.as_ref().map_or_else(std::env::temp_dir, |_| dir.to_owned());
                let folder = Links::scratch(&parent, &database)
                    .map_err(|error| layout.io("making a folder to replay the log in", error))?;
                replay_in(&layout, &mut db, scratch.insert(folder), &scan)?;
            }
        }
        let meta = read_meta(&db)?;
        let tails = recovery::list_partitions(&layout, &db)?;
        Ok(Self {
            db,
            meta,
            tails,
            damage,
            _scratch: scratch,
            _links: links,
            _held: held,
        })
    }

    /// Whose directory it is.
    pub fn directory(&self) -> DirectoryMeta {
        self.meta
    }

    /// What is wrong with the log files as a whole, if anything is. A broker refuses such a
    /// directory, and this look may lack its newest batches.
    pub fn damage(&self) -> Option<&str> {
        self.damage.as_deref()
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
        let entries = Entries::new(&self.db, partition, from, Offset::MAX);
        Ok(BatchIter { entries })
    }

    fn bounds(&self, partition: LocalPartition) -> Result<Bounds, StoreError> {
        Ok(self.tails.get(partition)?.bounds())
    }
}

/// Opens the database anew in a scratch folder, and applies the frames that it lacks.
fn replay_in(layout: &Layout, db: &mut Db, scratch: &Links, scan: &Scan) -> Result<(), OpenError> {
    db.inner = options::open_scratch(scratch.folder()).map_err(|error| layout.database_error(&error))?;
    replay::apply(db, scan).map_err(|error| layout.store_error(error))
}

/// Stored batches of one partition, in offset order, each verified.
pub struct BatchIter<'a> {
    entries: Entries<'a>,
}

impl Iterator for BatchIter<'_> {
    type Item = Result<Bytes, StoreError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.entries
            .next_batch()
            .map(|batch| batch.map(|batch| batch.bytes))
    }
}
