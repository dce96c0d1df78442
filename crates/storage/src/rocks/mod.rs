//! The RocksDB implementation of [`LogStore`].
//!
//! ```text
//! 1. Callers put commands into the queue.
//! 2. The writer thread writes them and calls StoreListener::written.
//! 3. The sync thread syncs them and calls StoreListener::durable.
//! ```
//!
//! Reads are served from the tail cache, RocksDB and the log files. In the background, the upkeep
//! thread checks for errors and updates the sync marks, and the reclaim and cleaner threads free
//! disk space. The eraser thread removes deleted records from the files.
//!
//! A write goes to the log and is readable immediately. One sync makes everything durable that was
//! written since the previous sync, across all partitions. Writes continue while a sync runs.
//!
//! In format 1 the log is RocksDB's WAL, and each batch is written again when its memtable is
//! flushed. In format 2 the log is a series of Tidelog's own files (`journal.rs`). Most batches
//! stay in those files, and RocksDB holds references to them.

mod aborts;
mod background;
mod ballast;
mod blobs;
mod changes;
mod cleaner;
mod cleaner_signal;
mod codec;
mod compaction;
mod contents;
mod copying;
mod damage;
mod database_files;
mod db;
mod deleted_ranges;
mod directory;
mod disk_space;
mod emptying;
mod engine;
mod entries;
mod eraser;
mod erasures;
mod error_text;
mod freeing;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzz;
mod health;
mod index_thread;
mod integrity;
mod journal;
mod keys;
mod links;
mod log_files;
mod migration;
mod options;
mod queue;
mod read_only;
mod reader;
mod rebuild;
mod reclaim;
mod reclaim_queue;
mod recovery;
mod reference;
mod repair;
mod replay;
mod salvage;
mod shared;
mod spans;
mod stop_signal;
mod sync_mark;
mod sync_thread;
mod sync_times;
mod tails;
#[cfg(test)]
mod tests;
mod threads;
mod times;
mod upkeep;
mod waits;
mod writer;

use std::fs::File;
use std::path::Path;
use std::sync::Arc;

use parking_lot::Mutex;
use rocksdb::DB;
use tidelog_log::{
    Append, Damage, LogStore, PendingErasure, ReadBatches, Repair, Replace, ResetLog, StoreError,
    StoreListener, StoredPartition, Truncate, Verification,
};
use tidelog_types::Abort;
use tidelog_types::advice::Explanation;
use tidelog_types::{
    ClusterId, DirectoryId, LocalPartition, LogIntervals, Offset, PartitionLog, TopicIdPartition,
};

pub use self::ballast::release_ballast;
pub use background::BackgroundWatch;
pub use copying::FrozenFile;
pub use directory::{DirectoryMeta, OpenError, create_dir_durably};
pub use disk_space::Space;
pub use error_text::{READ_ONLY_REMEDY, is_over_quota};
pub use options::{
    MAX_OPEN_FILES, MIN_MEMORY_BUDGET_BYTES, RocksOptions, direct_io_works, open_unchanged, safe_options,
};
pub use read_only::{BatchIter, ReadOnlyStore, with_frozen};
pub use rebuild::NewIndex;
pub use salvage::Filler;
pub use sync_mark::SyncMark;
pub use waits::{DiskWaits, Wait, WaitGuard};

use self::ballast::Ballast;
use self::blobs::BlobGc;
use self::changes::Changes;
use self::cleaner_signal::CleanerSignal;
use self::codec::DirectoryIdentity;
use self::damage::DamageList;
use self::db::{Db, Family};
use self::directory::Layout;
use self::disk_space::{DataDisk, filesystem};
use self::engine::Engine;
use self::erasures::Erasures;
use self::freeing::GradualDeleter;
use self::health::Health;
use self::index_thread::IndexSignal;
use self::journal::{Journal, io_failed};
use self::keys::{FORMAT_LOG_FILES, MetaKind};
use self::log_files::FileReader;
use self::options::Budget;
use self::queue::{Command, Queue};
use self::reclaim_queue::ReclaimQueue;
use self::recovery::RecoveredLogs;
use self::shared::SharedState;
use self::stop_signal::StopSignal;
use self::sync_thread::Tickets;
use self::tails::Bounds;
use self::threads::{ReclaimGuard, Threads};
use self::writer::Writer;
use crate::cache::TailCache;

/// Maximum number of attempts of a read that races with a truncation or a trim. A few attempts are
/// enough, because truncations and trims of one partition are seconds apart.
const MAX_READ_ATTEMPTS: usize = 8;

/// All partitions of one data directory, on RocksDB.
///
/// Dropping the store writes and syncs the queued commands, but does not mark the directory as
/// cleanly closed. See [`RocksStore::close`].
pub struct RocksStore {
    shared: Arc<SharedState>,
    meta: DirectoryMeta,
    threads: Mutex<Option<Threads>>,
    /// Keeps other processes out of the directory. Dropped after the database.
    _lock: File,
}

impl RocksStore {
    /// Opens or creates a data directory. May block for seconds if there is a lot to recover.
    ///
    /// All recovered data is durable on return. A directory that lost synced writes, or whose logs
    /// have holes at their ends, is refused and left untouched.
    pub fn open(
        dir: &Path,
        options: RocksOptions,
        listener: Arc<dyn StoreListener>,
    ) -> Result<Arc<Self>, OpenError> {
        Self::open_if(dir, options, listener, |_| Ok(()))
    }

    /// Like `open`. Before anything is written, `check` gets the directory's id and its cluster,
    /// and may refuse it too.
    pub fn open_if<E: From<OpenError>>(
        dir: &Path,
        options: RocksOptions,
        listener: Arc<dyn StoreListener>,
        check: impl FnOnce((DirectoryId, Option<ClusterId>)) -> Result<(), E>,
    ) -> Result<Arc<Self>, E> {
        let mut layout = Layout::new(dir);
        let lock = layout.lock()?;
        if !layout.mark().exists() && layout.has_database_files() {
            let what = "the file `mark`, which is needed to detect lost writes, is missing".to_owned();
            return Err(OpenError::Incomplete {
                dir: dir.to_owned(),
                what,
            }
            .into());
        }
        let unread = |error| layout.io("reading the sync checkpoint file `mark`", error);
        let marked = layout.mark().exists().then(|| SyncMark::peek(&layout.mark()));
        let marked = marked.transpose().map_err(unread)?.unwrap_or(0);
        let (checked, found) = recovery::check_before_opening(&layout, marked, &options)?;
        let meta = found.as_ref().and_then(|(_, meta)| *meta);
        check(meta.map_or((options.fresh_directory, None), |meta| {
            (meta.directory, meta.cluster)
        }))?;

        if let Some((db, _)) = found {
            database_files::delete_unfinished_blobs(&db.inner)
                .map_err(|error| layout.io("deleting unfinished blob files", error))?;
        }
        let mut mark = SyncMark::open(&layout.mark()).map_err(unread)?;
        layout.make_folders()?;
        links::remove_abandoned(dir);
        let mut freeing = GradualDeleter::new(&layout);
        freeing.make_room();
        let room = DataDisk {
            layout: layout.clone(),
            reserve_bytes: options.reserve_bytes,
        };
        let (budget, ballast) = plan_space(&room, &options, checked.replay_bytes())
            .map_err(|error| layout.io("checking free disk space", error))?;
        let database = options::store_options(&budget, options.max_open_files, direct_io_works(dir));
        let inner = DB::open_cf_descriptors(&database, layout.database(), options::families(&budget))
            .map_err(|error| layout.database_error(&error))?;
        let max_open = options::open_log_files(options.max_open_files);
        let files = FileReader::new(layout.log_files(), max_open as usize);
        let engine = Engine::new(Db { inner, files });
        let RecoveredLogs { tails, logs } = checked.finish(&layout, &engine, &budget, mark.sequence())?;
        let (meta, next_local) = recovery::take_over(&layout, &engine, &options)?;
        let sequence = engine.sequence();
        engine.sync().map_err(|error| layout.store_error(error))?;
        mark.record(sequence)
            .map_err(|error| layout.io("writing the sync checkpoint file `mark`", error))?;

        let erasures = Erasures::load(&engine.db).map_err(|error| layout.store_error(error))?;
        let tickets = Arc::new(Tickets::default());
        tickets.set_synced_sequence(sequence);
        let identity = DirectoryIdentity {
            directory: meta.directory,
            broker: meta.broker,
            cluster: meta.cluster,
        };
        let shared = Arc::new(SharedState {
            layout: layout.clone(),
            budget,
            room,
            engine,
            health: Health::new(listener),
            damage: DamageList::default(),
            queue: Queue::default(),
            tickets,
            tails,
            cache: TailCache::new(budget.tail_cache),
            indexing: IndexSignal::default(),
            upkeep: StopSignal::default(),
            to_reclaim: ReclaimQueue::default(),
            cleaning: CleanerSignal::new(budget.wals),
            erasures,
            deleting: Mutex::default(),
            collecting: Mutex::default(),
            identity: Mutex::new(identity),
        });
        for (&local, log) in &logs {
            if reader::holds_batches_below(&shared.engine.db, local, log.start) {
                // The trimmed size is not known after a restart.
                shared.to_reclaim.trimmed(local, log.start, 0);
            }
        }
        let writer = Writer::new(Arc::clone(&shared), logs, next_local);
        let collection = BlobGc::new(budget.records_memtable as u64);
        let threads = threads::spawn(&shared, writer, mark, &options, (ballast, collection, freeing))
            .map_err(|error| layout.io("starting threads", error))?;
        Ok(Arc::new(Self {
            shared,
            meta,
            threads: Mutex::new(Some(threads)),
            _lock: lock,
        }))
    }

    /// Opens a data directory read-only, even while a broker has it open.
    pub fn open_read_only(dir: &Path) -> Result<ReadOnlyStore, OpenError> {
        ReadOnlyStore::open(dir)
    }

    /// True if a process has the directory open, or if that cannot be determined.
    pub fn is_in_use(dir: &Path) -> bool {
        Layout::new(dir).is_in_use()
    }

    /// Returns the directory's identity. This includes a cluster id that was recorded after the
    /// store was opened.
    pub fn directory(&self) -> DirectoryMeta {
        let journal = self.shared.engine.journal();
        DirectoryMeta {
            format_version: journal.map_or(self.meta.format_version, |_| FORMAT_LOG_FILES),
            cluster: self.shared.identity.lock().cluster,
            ..self.meta
        }
    }

    /// Durably records the cluster that the broker has joined. Blocks for a sync. A directory never
    /// changes its cluster: if it has a different cluster, this returns an error and changes
    /// nothing.
    pub fn adopt_cluster(&self, cluster: ClusterId) -> Result<(), OpenError> {
        match self.shared.identity.lock().cluster {
            Some(found) if found == cluster => return Ok(()),
            Some(found) => {
                let dir = self.shared.layout.dir.clone();
                return Err(OpenError::ForeignCluster {
                    dir,
                    found,
                    expected: cluster,
                });
            }
            None => {}
        }
        self.change_cluster(cluster)
    }

    /// Like `adopt_cluster`, but replaces another cluster. Only a recovery may do that.
    pub fn change_cluster(&self, cluster: ClusterId) -> Result<(), OpenError> {
        self.shared
            .call(|reply| Command::AdoptCluster(cluster, reply))
            .map_err(|error| self.shared.layout.store_error(error))
    }

    /// True if the directory is in storage format 2, which keeps batches in log files.
    pub fn uses_log_files(&self) -> bool {
        self.shared.engine.journal().is_some()
    }

    /// Permanently converts the directory to format 2 (log files). Blocks for a few syncs. From
    /// then on most batches are written to disk once instead of twice, and Tidelog versions without
    /// feature level 3 refuse to open the directory.
    ///
    /// After [`OpenError::Io`] the store continues in format 1, and this method may be called
    /// again.
    pub fn use_log_files(&self) -> Result<(), OpenError> {
        let layout = &self.shared.layout;
        let begun = self.shared.call(Command::UseLogFiles);
        begun
            .map_err(|error| layout.store_error(error))?
            .map_err(|error| layout.io("creating the log files", error))
    }

    /// Returns the size and usage of the directory's filesystem. May block for a long time on a
    /// remote filesystem.
    pub fn space(&self) -> std::io::Result<Space> {
        let db = &self.shared.engine.db;
        // Read the queue size before the memtable size, so that data that moves between them
        // meanwhile is counted twice rather than missed.
        let queued = self.shared.queue.bytes() as u64;
        let pending = self.shared.engine.journal().map_or(0, Journal::pending_bytes);
        let memtables = db.memtable_bytes();
        let disk = self.shared.room.disk()?;
        Ok(Space {
            owed_bytes: memtables + pending + 2 * queued + self.shared.budget.wal_ahead(),
            ..disk
        })
    }

    /// Returns the tracker of this database's pending disk operations.
    pub fn waits(&self) -> Arc<DiskWaits> {
        Arc::clone(&self.shared.engine.waits)
    }

    /// Returns the number of writes that this directory has ever synced: when it was opened, and
    /// now. Only writes to log files count.
    pub fn synced_writes(&self) -> (u64, u64) {
        let journal = self.shared.engine.journal();
        journal.map_or((0, 0), |journal| (journal.found_frames, journal.syncer.synced()))
    }

    /// Deletes the data trimmed before this call and compacts, without waiting for the reclaim
    /// interval. Blocks until done.
    pub fn reclaim(&self) -> Result<(), StoreError> {
        self.shared.call(Command::Barrier)?;
        // Returns when the reclaim thread drops the sender, because it is done or stopped.
        let _ = self.shared.to_reclaim.reclaim_now().recv();
        self.shared.health.check()
    }

    /// Closes the store cleanly: writes and syncs the queued commands, flushes the memtables, and
    /// marks the directory as clean. A running compaction is aborted. Later calls to other methods
    /// fail, and a second `close` does nothing.
    pub fn close(&self) -> Result<(), StoreError> {
        let Some((mark, _reclaiming)) = self.stop() else {
            return Ok(());
        };
        self.shared.health.check()?;
        let mut mark = mark.ok_or_else(|| {
            StoreError::Failed("cannot record a clean shutdown after an earlier failure".into())
        })?;
        self.shared.health.retire();
        let engine = &self.shared.engine;
        engine.flush()?;
        let mut changes = Changes::default();
        let clean = codec::encode_clean_shutdown(engine.sequence());
        changes.put(Family::Meta, &keys::meta_key(MetaKind::CleanShutdown), &clean);
        engine.write(changes, true)?;
        engine.flush()?;
        let marked = match engine.journal() {
            Some(journal) => journal.keep_mark(&engine.waits),
            None => mark.record(engine.sequence()),
        };
        marked.map_err(|error| io_failed("writing the sync checkpoint file `mark`", &error))
    }

    fn stop(&self) -> Option<(Option<SyncMark>, ReclaimGuard<'_>)> {
        let threads = self.threads.lock().take()?;
        Some(threads.stop(&self.shared))
    }

    /// Reads batches from the disk. The RocksDB index may lack the newest batches, and is brought
    /// up to date only if the read needs those batches.
    fn read_stored(
        &self,
        partition: LocalPartition,
        bounds: Bounds,
        (from, until): (Offset, Offset),
        max_bytes: usize,
    ) -> Result<reader::ReadResult, StoreError> {
        let (from, until) = bounds.clamp(from, until);
        let read = || {
            reader::read(
                &self.shared.engine.db,
                partition,
                bounds,
                (from, until),
                max_bytes,
            )
        };
        self.catch_up_below(partition, from.next())?;
        let found = read()?;
        if found.is_full || found.read.next >= until {
            return Ok(found);
        }
        // Read again even if this call applied no frames, because another thread may have applied
        // them since the first read.
        self.catch_up_below(partition, until)?;
        read()
    }

    /// Applies a partition's pending batches that begin below `below` to the index.
    fn catch_up_below(&self, partition: LocalPartition, below: Offset) -> Result<bool, StoreError> {
        let (from, until) = (
            keys::partition_start(partition),
            keys::record_key(partition, below),
        );
        let is_needed = |changes: &Changes| changes.touches(Family::Records, &from, &until);
        self.shared.engine.catch_up(is_needed)
    }

    /// Adds the append times to a result read from the disk.
    fn with_append_time(
        &self,
        partition: LocalPartition,
        reader::ReadResult {
            mut read,
            first,
            last,
            ..
        }: reader::ReadResult,
    ) -> Result<ReadBatches, StoreError> {
        if let Some((first, last)) = first.zip(last) {
            // Read the newest append time before looking in the timestamp index. If the batch is
            // not in that index yet, this time is an upper bound on its append time.
            let newest_ms = self.shared.tails.get(partition)?.index().tail.append_ms;
            let db = &self.shared.engine.db;
            let (since_ms, until_ms) = times::append_times(db, partition, &first, &last)?;
            (read.since_ms, read.append_ms) = (since_ms, Some(until_ms.unwrap_or(newest_ms)));
        }
        Ok(read)
    }

    fn note_damage(&self, error: &StoreError, from: Offset) {
        self.shared.damage.note(&self.shared.tails, error, from);
    }

    fn push(&self, command: Command) {
        // After a store failure the command is dropped. The listener has been notified of the
        // failure, so nothing waits for the command's report.
        if self.shared.health.check().is_ok() {
            self.shared.queue.push(command);
        }
    }
}

impl Drop for RocksStore {
    fn drop(&mut self) {
        self.stop();
    }
}

/// Fits the budget to the disk, and releases the ballast if startup needs its space.
fn plan_space(
    room: &DataDisk,
    options: &RocksOptions,
    replay_bytes: u64,
) -> std::io::Result<(Budget, Ballast)> {
    let layout = &room.layout;
    let mut budget = Budget::of(options.memory_budget).on_disk(room.disk()?.total_bytes);
    budget.data_file = budget.data_file.min(options.max_data_file_bytes);
    let mut ballast = Ballast::new(&layout.dir, budget.start());
    let disk = filesystem(&layout.dir)?;
    let needed_bytes = layout.wal_bytes() + replay_bytes + budget.wal_ahead();
    if options.keeps_ballast && layout.has_database() {
        ballast.release_for_quota(disk.free_bytes, needed_bytes, ballast::allocate);
    }
    ballast.release(disk.free_bytes, needed_bytes);
    ballast.release_files(disk.free_files);
    Ok((budget, ballast))
}

impl LogStore for RocksStore {
    fn partitions(&self) -> Result<Vec<StoredPartition>, StoreError> {
        self.shared.health.check()?;
        Ok(self.shared.tails.list())
    }

    fn create(&self, partition: TopicIdPartition) -> Result<LocalPartition, StoreError> {
        Ok(self.create_all(&[partition])?[0])
    }

    fn create_all(&self, partitions: &[TopicIdPartition]) -> Result<Vec<LocalPartition>, StoreError> {
        self.shared
            .call(|reply| Command::Create(partitions.to_vec(), reply))
    }

    fn delete(&self, partition: LocalPartition) -> Result<(), StoreError> {
        self.shared.call(|reply| Command::Delete(partition, reply))
    }

    fn discard(&self, partition: LocalPartition) -> Result<(), StoreError> {
        self.shared.call(|reply| Command::Discard(partition, reply))
    }

    fn load(&self, partition: LocalPartition) -> Result<PartitionLog, StoreError> {
        self.shared.call(Command::Barrier)?;
        let bounds = self.shared.tails.get(partition)?.bounds();
        for family in [Family::Records, Family::State] {
            self.shared.engine.catch_up_on(family, partition)?;
        }
        reader::load(&self.shared.engine.db, partition, bounds)
    }

    fn append(&self, append: Append) {
        self.push(Command::Append(append));
    }

    fn truncate(&self, truncate: Truncate) {
        self.push(Command::Truncate(truncate));
    }

    fn trim(&self, partition: LocalPartition, log_start: Offset) {
        if let Ok(tail) = self.shared.tails.get(partition) {
            tail.raise_start(log_start);
        }
        self.push(Command::Trim(partition, log_start));
    }

    fn reset_log(&self, reset: ResetLog) {
        self.push(Command::ResetLog(reset));
    }

    fn replace(&self, replace: Replace) {
        self.push(Command::Replace(replace));
    }

    fn sync(&self) -> Result<(), StoreError> {
        self.shared.call(Command::Barrier)?;
        // Sync on the caller's thread, so that the write thread is not blocked.
        let synced = self.shared.engine.settle();
        if let Err(error) = &synced {
            self.shared.health.poison(error.clone());
        }
        synced
    }

    fn checkpoint(&self, partition: LocalPartition, high_watermark: Offset) {
        self.push(Command::Checkpoint(partition, high_watermark));
    }

    fn batch_bytes(&self, partition: LocalPartition, offset: Offset) -> Option<usize> {
        let mut entries = entries::Entries::new(&self.shared.engine.db, partition, offset, Offset::MAX);
        Some(entries.next()?.ok()?.size_bytes())
    }

    fn read_cached(
        &self,
        partition: LocalPartition,
        from: Offset,
        until: Offset,
        max_bytes: usize,
    ) -> Option<ReadBatches> {
        self.shared.health.check().ok()?;
        let tail = self.shared.tails.get(partition).ok()?;
        let bounds = tail.bounds();
        let (from, until) = bounds.clamp(from, until);
        if from >= until {
            return Some(ReadBatches {
                next: from,
                ..ReadBatches::default()
            });
        }
        let read = self.shared.cache.read(partition, from, until, max_bytes)?;
        (tail.bounds().generation == bounds.generation).then_some(read)
    }

    fn read(
        &self,
        partition: LocalPartition,
        from: Offset,
        until: Offset,
        max_bytes: usize,
    ) -> Result<ReadBatches, StoreError> {
        self.shared.health.check()?;
        if let Some(read) = self.read_cached(partition, from, until, max_bytes) {
            return Ok(read);
        }
        let tail = self.shared.tails.get(partition)?;
        for _ in 0..MAX_READ_ATTEMPTS {
            let bounds = tail.bounds();
            let read = self.read_stored(partition, bounds, (from, until), max_bytes);
            let now = self.shared.tails.get(partition)?.bounds();
            // If the read failed and the log was trimmed meanwhile, the trim may explain the
            // missing data, so retry.
            let is_missing = read.is_err() && now.start == bounds.start;
            if now.generation == bounds.generation && (read.is_ok() || is_missing) {
                let read = read.inspect_err(|error| self.note_damage(error, from.max(bounds.start)))?;
                return self.with_append_time(partition, read);
            }
        }
        Err(StoreError::Failed(Explanation::new(
            "the partition was truncated repeatedly during the read",
            "try again",
        )))
    }

    fn aborts(
        &self,
        partition: LocalPartition,
        from: Offset,
        until: Offset,
    ) -> Result<Vec<Abort>, StoreError> {
        self.shared.health.check()?;
        let from = from.max(self.shared.tails.get(partition)?.bounds().start);
        let engine = &self.shared.engine;
        engine.catch_up(|pending| aborts::are_touched(pending, partition))?;
        aborts::read(&engine.db, partition, from..until)
    }

    fn offset_for_timestamp(
        &self,
        partition: LocalPartition,
        timestamp_ms: i64,
    ) -> Result<Option<Offset>, StoreError> {
        self.shared.health.check()?;
        let bounds = self.shared.tails.get(partition)?.bounds();
        let search = || {
            reader::offset_for_timestamp(&self.shared.engine.db, partition, bounds, timestamp_ms)
                .inspect_err(|error| self.note_damage(error, bounds.start))
        };
        self.catch_up_below(partition, bounds.start.next())?;
        match search()? {
            None if self.shared.engine.journal().is_some() => {
                self.catch_up_below(partition, bounds.end)?;
                search()
            }
            found => Ok(found),
        }
    }

    fn size_bytes(&self, partition: LocalPartition) -> Result<u64, StoreError> {
        self.shared.health.check()?;
        Ok(self.shared.tails.get(partition)?.index().size_bytes)
    }

    fn intervals(&self, partition: LocalPartition, max: usize) -> Result<LogIntervals, StoreError> {
        self.shared.call(Command::Barrier)?;
        let end = self.shared.tails.get(partition)?.index();
        self.shared.engine.catch_up_on(Family::Times, partition)?;
        times::intervals(&self.shared.engine.db, partition, end, max)
    }

    fn bytes_from(&self, partition: LocalPartition, from: Offset) -> Result<u64, StoreError> {
        self.shared.health.check()?;
        let end = self.shared.tails.get(partition)?.index();
        self.shared.engine.catch_up_on(Family::Times, partition)?;
        times::bytes_from(&self.shared.engine.db, partition, end, from)
    }

    fn queued_bytes(&self) -> usize {
        self.shared.queue.bytes()
    }

    fn damage(&self) -> Vec<Damage> {
        self.shared.damage.current(&self.shared.tails)
    }

    fn verify(
        &self,
        partition: LocalPartition,
        from: Offset,
        max_bytes: usize,
    ) -> Result<Verification, StoreError> {
        self.shared.health.check()?;
        repair::verify(&self.shared, partition, from, max_bytes)
    }

    fn repair(&self, repair: Repair) {
        self.push(Command::Repair(repair));
    }

    fn expect_deletions(&self, partitions: &[LocalPartition]) {
        self.shared.cleaning.set_leaving(partitions);
    }

    fn pending_erasure(&self) -> PendingErasure {
        self.shared.erasures.pending()
    }
}
