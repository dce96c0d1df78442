//! The metadata database and its single writer thread.
//!
//! A dedicated thread performs all writes in queue order, so that Raft's threads never block on the
//! disk inside RocksDB. Writes that are queued together share one sync. The first failure poisons
//! the queue: after it, nothing is written or reported as written.
//!
//! The database has the same safeguards as the database that stores partition records: the same
//! options, a check for background errors before every write, and a sync mark. The sync mark is a
//! separate file that holds the last synced RocksDB sequence number. When the database is reopened,
//! it must contain all writes up to that number.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rocksdb::{
    BottommostLevelCompaction, BoundColumnFamily, ColumnFamilyDescriptor, CompactOptions, DB, Options,
    WriteBatch, WriteOptions,
};
use thiserror::Error;
use tidelog_storage::pinned::pin_folder;
use tidelog_storage::rocks::{BackgroundWatch, DiskWaits, SyncMark, open_unchanged, safe_options};
use tidelog_types::crash::point;
use tidelog_types::{BrokerId, DirectoryId};
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::keys::{RAFT, STATE};
use crate::codec::DecodeError;

pub(super) const DATABASE: &str = "db";
pub(super) const MARK: &str = "mark";
/// Maximum time between two updates of the sync mark under continuous writes. When the writer is
/// idle, the sync mark is up to date.
const MAX_MARK_AGE: Duration = Duration::from_secs(1);
/// Maximum number of queued writes.
const QUEUE_LENGTH: usize = 256;
/// Size of a memtable, in bytes. The metadata is small, and purged log entries should leave the
/// disk soon.
const WRITE_BUFFER_BYTES: usize = 1024 * 1024;
/// WAL size at which idle column families are flushed, in bytes.
const MAX_WAL_BYTES: u64 = 4 * 1024 * 1024;
/// Maximum number of files that RocksDB keeps open. The metadata database has only a few files, and
/// the broker needs the remaining file descriptors.
const MAX_OPEN_FILES: i32 = 64;

/// The remedy that error messages suggest for an unusable metadata folder.
pub(super) const REMEDY: &str = "replace the data directory (steps in docs/operating/troubleshooting.md)";

/// Returns the advice to append to `error`. The error for a newer format has its advice already.
fn decode_advice(error: &DecodeError) -> String {
    if matches!(error, DecodeError::Version(_)) {
        String::new()
    } else {
        format!("; {REMEDY}")
    }
}

/// Error from the metadata database.
#[derive(Debug, Error)]
pub enum DbError {
    /// RocksDB returned an error, now or earlier.
    #[error("metadata database: {0}")]
    Rocks(#[from] rocksdb::Error),
    /// A value that this build cannot read.
    #[error("metadata database: {0}{advice}", advice = decode_advice(.0))]
    Decode(#[from] DecodeError),
    /// A file system operation failed.
    #[error("{what} failed in the metadata database: {source}")]
    Io {
        /// The failed operation.
        what: &'static str,
        /// The underlying error.
        source: std::io::Error,
    },
    /// An earlier write failed.
    #[error("metadata database: {0}; check the disk and its free space, then restart the broker")]
    Poisoned(String),
    /// The metadata database belongs to a different broker or data directory than the record
    /// database next to it.
    #[error(
        "metadata database {path} does not match the rest of the data directory; restore both from one \
         backup, or {REMEDY}. Details: the database {found}, and the rest belongs to broker {broker} with \
         directory id {directory}"
    )]
    Foreign {
        /// The metadata folder.
        path: PathBuf,
        /// Message fragment: either "belongs to …" or "does not say whose it is".
        found: String,
        broker: BrokerId,
        /// The data directory's id, from the record database.
        directory: DirectoryId,
    },
    /// The database is empty, although there is evidence that it once held this node's vote and
    /// log.
    #[error("metadata database {path} is empty, but {why}; restore the folder, or {REMEDY}")]
    Lost {
        /// The metadata folder.
        path: PathBuf,
        /// The evidence that the database once held a vote and a log.
        why: String,
    },
    /// The disk lost writes that it had reported to be on stable storage.
    #[error(
        "metadata database {path} lost synced writes: it has {found} writes, but {marked} were synced to \
         disk; check the disk, then {REMEDY}"
    )]
    LostWrites {
        /// The metadata folder.
        path: PathBuf,
        /// The latest sequence number found in RocksDB.
        found: u64,
        /// The sequence number that the sync mark records as synced.
        marked: u64,
    },
    /// The sync mark file is missing.
    #[error(
        "metadata database {0} is missing its file `mark`, which is needed to detect lost writes; restore \
         the file, or {REMEDY}"
    )]
    NoMark(PathBuf),
    /// Raft log entries are missing, although later entries exist or the missing entries are
    /// recorded as committed.
    #[error(
        "metadata database {path} is damaged: log entries {from} to {to} are missing; check the disk, then \
         {REMEDY}"
    )]
    Gap {
        /// The metadata folder.
        path: PathBuf,
        /// First missing index.
        from: u64,
        /// Last missing index.
        to: u64,
    },
    /// The cluster's log has a different entry at an index that this node has applied.
    #[error(
        "metadata log diverged at index {index} (term {own} here, {other} on the leader), because most \
         voters were started from old backups; see \"Volumes were restored from snapshots\" in \
         docs/operating/troubleshooting.md"
    )]
    Contradicted {
        index: u64,
        /// Term of the local entry.
        own: u64,
        /// Term of the leader's entry.
        other: u64,
    },
    /// The snapshot is damaged.
    #[error("metadata snapshot {0}")]
    Snapshot(String),
}

impl From<DbError> for std::io::Error {
    fn from(error: DbError) -> Self {
        Self::other(error.to_string())
    }
}

impl DbError {
    /// True if the error will recur on every start, until the data directory is repaired or a
    /// different Tidelog version is run.
    pub fn is_lasting(&self) -> bool {
        match self {
            Self::Rocks(error) => error.kind() == rocksdb::ErrorKind::Corruption,
            Self::Io { source, .. } => source.kind() == ErrorKind::InvalidData,
            Self::Poisoned(_) => false,
            Self::Contradicted { .. }
            | Self::Gap { .. }
            | Self::Decode(_)
            | Self::Foreign { .. }
            | Self::Lost { .. }
            | Self::LostWrites { .. }
            | Self::NoMark(_)
            | Self::Snapshot(_) => true,
        }
    }
}

/// The database. Reads may come from any thread; writes go through the queue.
pub(crate) struct Db {
    rocks: Arc<DB>,
    queue: mpsc::Sender<Job>,
    writer: Mutex<Option<JoinHandle<()>>>,
    waits: Arc<DiskWaits>,
    /// Cancels the `closed` token when dropped. This is the last field, so RocksDB has closed by
    /// then and its folder may be reopened.
    _closed: DropGuard,
}

struct Job {
    batch: WriteBatch,
    sync: bool,
    done: oneshot::Sender<Result<(), DbError>>,
}

impl Db {
    /// True if the metadata folder contains a database.
    pub(super) fn is_in(folder: &Path) -> bool {
        folder.join(DATABASE).join("CURRENT").exists()
    }

    /// Opens or creates the database in a metadata folder. A database that lost synced writes is
    /// refused and left untouched. `closed` is cancelled when the database has closed.
    pub(crate) fn open(folder: &Path, closed: CancellationToken) -> Result<Self, DbError> {
        look(folder)?;
        let path = folder.join(DATABASE);
        let path = std::fs::create_dir_all(&path).and_then(|()| pin_folder(path));
        let path = path.map_err(io("creating its folder"))?;
        let mark = SyncMark::open(&folder.join(MARK)).map_err(io("reading the file `metadata/mark`"))?;
        let rocks = Arc::new(DB::open_cf_descriptors(&database_options(), &path, families())?);
        let (queue, jobs) = mpsc::channel(QUEUE_LENGTH);
        let waits: Arc<DiskWaits> = Arc::default();
        let writer = std::thread::Builder::new()
            .name("tidelog-meta-wal".to_owned())
            .spawn({
                let writer = Writer {
                    rocks: Arc::clone(&rocks),
                    background: BackgroundWatch::default(),
                    synced: mark.sequence(),
                    mark,
                    marked_at: Instant::now(),
                    waits: Arc::clone(&waits),
                };
                move || writer.run(jobs)
            })
            .map_err(io("starting its writer thread"))?;
        Ok(Self {
            rocks,
            queue,
            writer: Mutex::new(Some(writer)),
            waits,
            _closed: closed.drop_guard(),
        })
    }

    pub(crate) fn rocks(&self) -> &DB {
        &self.rocks
    }

    /// Returns the tracker of pending disk operations.
    pub(crate) fn waits(&self) -> Arc<DiskWaits> {
        Arc::clone(&self.waits)
    }

    pub(crate) fn family(&self, name: &str) -> Arc<BoundColumnFamily<'_>> {
        family(&self.rocks, name)
    }

    /// Rewrites the files, so that deleted values leave the disk. Blocks.
    pub(crate) fn compact(&self) {
        let mut options = CompactOptions::default();
        options.set_bottommost_level_compaction(BottommostLevelCompaction::Force);
        for name in [RAFT, STATE] {
            let (family, all) = (self.family(name), None::<&[u8]>);
            self.rocks.compact_range_cf_opt(&family, all, all, &options);
        }
    }

    /// Writes a batch after all earlier queued writes. Returns when the batch is readable or, if
    /// `sync` is set, when it is durable.
    pub(crate) async fn write(&self, batch: WriteBatch, sync: bool) -> Result<(), DbError> {
        let (done, written) = oneshot::channel();
        let gone = || DbError::Poisoned("its writer thread has exited".to_owned());
        self.queue
            .send(Job { batch, sync, done })
            .await
            .map_err(|_| gone())?;
        written.await.map_err(|_| gone())?
    }
}

impl Drop for Db {
    fn drop(&mut self) {
        // Dropping the last sender closes the queue. Join the writer thread, so that RocksDB's lock
        // file is released before the database is opened again.
        let (closed, _) = mpsc::channel(1);
        self.queue = closed;
        if let Some(writer) = self.writer.lock().take() {
            let _ = writer.join();
        }
    }
}

/// State of the writer thread, which also maintains the sync mark.
struct Writer {
    rocks: Arc<DB>,
    background: BackgroundWatch,
    mark: SyncMark,
    /// Time when the sync mark was last written.
    marked_at: Instant,
    /// The sequence number that the last sync covered.
    synced: u64,
    waits: Arc<DiskWaits>,
}

impl Writer {
    /// Runs until the queue is closed and empty.
    fn run(mut self, mut jobs: mpsc::Receiver<Job>) {
        let mut poisoned: Option<String> = None;
        let mut group = Vec::new();
        while jobs.blocking_recv_many(&mut group, QUEUE_LENGTH) > 0 {
            let result = match &poisoned {
                Some(reason) => Err(reason.clone()),
                None => self.write(&mut group),
            };
            poison(&mut poisoned, &result);
            for job in group.drain(..) {
                // The caller may have dropped its receiver.
                let _ = job.done.send(result.clone().map_err(DbError::Poisoned));
            }
            // Write the sync mark after the responses, so that no caller waits for it. While more
            // writes are queued, skip the sync mark until it is `MAX_MARK_AGE` old.
            if poisoned.is_none() && (jobs.is_empty() || self.marked_at.elapsed() >= MAX_MARK_AGE) {
                poison(&mut poisoned, &self.keep_mark());
            }
        }
        if poisoned.is_none() {
            // The check saves the memtables if another program has deleted the WAL.
            let checked = self.background.check(&self.rocks).map_err(String::from);
            let closed = checked.and_then(|()| self.sync()).and_then(|()| self.keep_mark());
            poison(&mut poisoned, &closed);
        }
    }

    fn write(&mut self, group: &mut [Job]) -> Result<(), String> {
        self.background.check(&self.rocks)?;
        let mut unsynced = WriteOptions::default();
        unsynced.set_sync(false);
        for job in group.iter_mut() {
            let batch = std::mem::take(&mut job.batch);
            point("crash:metadata/write/begun");
            let waiting = self.waits.write();
            let written = self.rocks.write_opt(batch, &unsynced);
            drop(waiting);
            written.map_err(|error| error.to_string())?;
            point("crash:metadata/write/written");
        }
        if group.iter().any(|job| job.sync) {
            self.sync()?;
        }
        Ok(())
    }

    fn sync(&mut self) -> Result<(), String> {
        let sequence = self.rocks.latest_sequence_number();
        let waiting = self.waits.sync();
        let synced = self.rocks.flush_wal(true);
        drop(waiting);
        synced.map_err(|error| error.to_string())?;
        self.synced = sequence;
        point("crash:metadata/write/synced");
        Ok(())
    }

    fn keep_mark(&mut self) -> Result<(), String> {
        if self.synced > self.mark.sequence() {
            let waiting = self.waits.write();
            let marked = self.mark.record(self.synced);
            drop(waiting);
            marked.map_err(|error| {
                format!("writing the sync checkpoint file `metadata/mark` failed: {error}")
            })?;
            self.marked_at = Instant::now();
            point("crash:metadata/mark/recorded");
        }
        Ok(())
    }
}

fn poison(poisoned: &mut Option<String>, result: &Result<(), String>) {
    if let (Err(reason), None) = (result, &poisoned) {
        tracing::error!(
            reason = reason.as_str(),
            "this broker's metadata database failed and rejects all further writes; check the disk, then \
             restart the broker"
        );
        *poisoned = Some(reason.clone());
    }
}

/// Opens the database read-only, and checks that it has everything that was ever synced. Returns
/// `None` if nothing was: the database is new, or its creation was interrupted.
pub(super) fn look(folder: &Path) -> Result<Option<DB>, DbError> {
    let marked = match SyncMark::peek(&folder.join(MARK)) {
        Err(error) if error.kind() != ErrorKind::NotFound => {
            return Err(io("reading the file `metadata/mark`")(error));
        }
        Err(_) if Db::is_in(folder) => return Err(DbError::NoMark(folder.to_owned())),
        Err(_) | Ok(0) => return Ok(None),
        Ok(marked) => marked,
    };
    let path = folder.to_owned();
    if !Db::is_in(folder) {
        let why = "it held data before, according to its file `mark`".to_owned();
        return Err(DbError::Lost { path, why });
    }
    let db = open_unchanged(&folder.join(DATABASE), families())?;
    let found = db.latest_sequence_number();
    if found < marked {
        return Err(DbError::LostWrites { path, found, marked });
    }
    Ok(Some(db))
}

pub(super) fn family<'a>(db: &'a DB, name: &str) -> Arc<BoundColumnFamily<'a>> {
    db.cf_handle(name)
        .expect("both column families are created when the database is opened")
}

pub(super) fn io(what: &'static str) -> impl Fn(std::io::Error) -> DbError {
    move |source| DbError::Io { what, source }
}

fn database_options() -> Options {
    let mut options = safe_options();
    options.set_max_total_wal_size(MAX_WAL_BYTES);
    options.set_max_open_files(MAX_OPEN_FILES);
    options
}

pub(super) fn families() -> Vec<ColumnFamilyDescriptor> {
    let family = |name| {
        let mut options = Options::default();
        options.set_write_buffer_size(WRITE_BUFFER_BYTES);
        ColumnFamilyDescriptor::new(name, options)
    };
    [RAFT, STATE].map(family).into()
}
