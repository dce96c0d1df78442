//! Read-only access to a data directory, whether or not a broker has it open.

use std::fs::File;
use std::ops::Range;
use std::path::Path;

use bytes::Bytes;
use tidelog_log::{StoreError, StoredPartition};
use tidelog_types::{Abort, LocalPartition, Offset, PartitionLog};

use super::copying::{Frozen, FrozenFile};
use super::db::Db;
use super::directory::{DirectoryMeta, Layout, OpenError};
use super::entries::Entries;
use super::freeing;
use super::keys::FORMAT_WAL;
use super::links::{self, Links};
use super::log_files::Scan;
use super::options::{self, Budget, MIN_MEMORY_BUDGET_BYTES};
use super::sync_mark::SyncMark;
use super::tails::{Bounds, Tails};
use super::{aborts, integrity, reader, recovery, replay};

/// A data directory opened read-only. It shows the state at the time of opening.
pub struct ReadOnlyStore {
    db: Db,
    meta: DirectoryMeta,
    tails: Tails,
    damage: Option<String>,
    frozen: Frozen,
    /// Folder in which the database was opened to replay frames. Dropped after the database.
    _scratch: Option<Links>,
    /// Folder of links to the database's files. Dropped after the database.
    _links: Option<Links>,
    /// Keeps files that a broker deletes meanwhile from being truncated.
    _held: Option<File>,
}

/// Calls `read` with the path of a point-in-time snapshot of `database`, which is another RocksDB
/// database in the data directory `dir`. Works even while a broker writes to that database.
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
        // Linking can fail, for example on a read-only disk. No broker is running, so read the
        // files in place.
        Err(_) if !layout.is_in_use() => Ok(None),
        Err(error) => Err(layout.io("reading the running broker's files", error)),
    }
}

impl ReadOnlyStore {
    pub(crate) fn open(dir: &Path) -> Result<Self, OpenError> {
        let layout = Layout::new(dir);
        let missing = || OpenError::Missing { dir: dir.to_owned() };
        if !layout.has_database() {
            return Err(missing());
        }
        links::remove_abandoned(dir);
        let held = freeing::hold(&layout.deleted());
        // Read the sync mark before linking, so that the linked files contain every frame up to the
        // sync mark.
        let marked = SyncMark::peek(&layout.log_mark());
        let wal_mark = SyncMark::peek(&layout.mark()).unwrap_or(0);
        let is_still = !layout.is_in_use();
        let links = link_files(&layout, &layout.database(), Some(&layout.log_files()))?;
        let (database, log_files) = match &links {
            Some(links) => (links.folder().to_owned(), links.log_files()),
            None => (layout.database(), layout.log_files()),
        };
        let mut frozen = Frozen {
            database: database.clone(),
            log_files: log_files.clone(),
            marks: (wal_mark, *marked.as_ref().unwrap_or(&0)),
            end: None,
        };
        let budget = Budget::of(MIN_MEMORY_BUDGET_BYTES);
        let mut db = recovery::open_files_read_only(&layout, &database, log_files, &budget)?;
        let read_meta = |db: &Db| Ok::<_, OpenError>(layout.read_meta(db)?.ok_or_else(missing)?.0);
        let (mut damage, mut scratch) = (None, None);
        let meta = read_meta(&db)?;
        if meta.format_version > FORMAT_WAL {
            let unread = |error| layout.store_error(error);
            let marked_frame = frozen.marks.1;
            let scan = replay::scan(&db, meta.directory, marked_frame).map_err(unread)?;
            frozen.end = Some(scan.end());
            // While a broker runs, the log grows during the scan, which may look like damage.
            let in_log = scan.damage().filter(|_| is_still || scan.lacks(marked_frame));
            let flaw = integrity::flaw(&db).unwrap_or_else(|error| Some(error.to_string()));
            let unmarked = marked.err().filter(|_| is_still);
            damage = flaw.or(in_log.map(str::to_owned)).or(unmarked.map(|error| {
                format!(
                    "the newest records may be missing, because the sync checkpoint file `batches/mark` \
                     cannot be read: {error}"
                )
            }));
            if scan.later_frames().next().is_some() {
                let parent = links.as_ref().map_or_else(std::env::temp_dir, |_| dir.to_owned());
                let folder = Links::scratch(&parent, &database)
                    .map_err(|error| layout.io("creating a temporary folder", error))?;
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
            frozen,
            _scratch: scratch,
            _links: links,
            _held: held,
        })
    }

    /// Returns the directory's identity.
    pub fn directory(&self) -> DirectoryMeta {
        self.meta
    }

    /// Describes any damage that affects the log files as a whole, rather than a single batch. A
    /// broker refuses to open such a directory, and this read-only store may lack the newest
    /// batches.
    pub fn damage(&self) -> Option<&str> {
        self.damage.as_deref()
    }

    /// Returns the files that a copy of this store needs.
    pub fn files(&self) -> std::io::Result<Vec<FrozenFile>> {
        self.frozen.files()
    }

    /// Durably creates `dir` with all that a copy needs besides those files.
    pub fn prepare_copy(&self, dir: &Path) -> std::io::Result<()> {
        self.frozen.prepare(dir)
    }

    /// Returns all partitions in the directory.
    pub fn partitions(&self) -> Vec<StoredPartition> {
        self.tails.list()
    }

    /// Returns the stored state of a partition's log.
    pub fn load(&self, partition: LocalPartition) -> Result<PartitionLog, StoreError> {
        reader::load(&self.db, partition, self.bounds(partition)?)
    }

    /// Iterates over the stored batches from the one that contains `from`, or the first after it.
    /// Includes batches below the log start that are not reclaimed yet. A damaged batch yields an
    /// error, and iteration continues after it.
    pub fn batches(&self, partition: LocalPartition, from: Offset) -> Result<BatchIter<'_>, StoreError> {
        self.bounds(partition)?;
        let entries = Entries::new(&self.db, partition, from, Offset::MAX);
        Ok(BatchIter { entries })
    }

    /// Returns the notes of the aborted transactions that overlap `offsets`.
    pub fn aborts(
        &self,
        partition: LocalPartition,
        offsets: Range<Offset>,
    ) -> Result<Vec<Abort>, StoreError> {
        self.bounds(partition)?;
        aborts::read(&self.db, partition, offsets)
    }

    fn bounds(&self, partition: LocalPartition) -> Result<Bounds, StoreError> {
        Ok(self.tails.get(partition)?.bounds())
    }
}

/// Reopens the database in a scratch folder, and applies the frames that it lacks.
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
