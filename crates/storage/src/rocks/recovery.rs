//! Opening a directory: all checks before the first write, and recovery of the in-memory state.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rocksdb::DB;
use tidelog_log::StoreError;
use tidelog_types::{DirectoryId, LocalPartition, Offset, TopicIdPartition};

use super::changes::Changes;
use super::db::{Db, Family};
use super::directory::{DirectoryMeta, Layout, OpenError};
use super::engine::Engine;
use super::entries::Entries;
use super::journal::Journal;
use super::keys::{self, FORMAT_WAL, MetaKind, StateKind};
use super::log_files::{Appender, FileReader, Scan};
use super::options::{self, Budget, MAX_OPEN_FILES, RocksOptions};
use super::sync_mark::SyncMark;
use super::tails::{Tail, Tails};
use super::times::TimeCursor;
use super::writer::LogTail;
use super::{codec, database_files, integrity, reader, replay};

/// Opens a directory's database read-only, without even writing to RocksDB's info log.
pub(crate) fn open_read_only(layout: &Layout, budget: &Budget) -> Result<Db, OpenError> {
    open_files_read_only(layout, &layout.database(), layout.log_files(), budget)
}

/// Like `open_read_only`, but with the files at other paths, as [`super::links`] creates them.
pub(crate) fn open_files_read_only(
    layout: &Layout,
    database: &Path,
    log_files: PathBuf,
    budget: &Budget,
) -> Result<Db, OpenError> {
    let inner = options::open_unchanged(database, options::families(budget))
        .map_err(|error| layout.database_error(&error))?;
    let files = FileReader::new(log_files, options::open_log_files(MAX_OPEN_FILES) as usize);
    Ok(Db { inner, files })
}

/// A database that is open read-only, and its identity if its creation was completed.
pub(crate) type UnchangedDb = (Db, Option<DirectoryMeta>);

/// Result of the checks before opening.
pub(crate) enum CheckResult {
    /// The directory is in format 1 (RocksDB's WAL), or is new.
    Wal(RecoveredLogs),
    /// The directory is in format 2 (log files). Its partitions are known only after the log files
    /// are replayed.
    LogFiles(Box<Replay>),
}

/// An intact log whose last frames may be missing from the index.
pub(crate) struct Replay {
    scan: Scan,
    directory: DirectoryId,
    mark: SyncMark,
}

impl CheckResult {
    /// Returns the size of the frames that the index lacks, in bytes.
    pub(crate) fn replay_bytes(&self) -> u64 {
        match self {
            Self::Wal(_) => 0,
            Self::LogFiles(replay) => replay.scan.later_bytes(),
        }
    }

    /// Replays the log into the opened database, and returns its partitions. `wal_sequence` is the
    /// value of the WAL's sync mark.
    pub(crate) fn finish(
        self,
        layout: &Layout,
        engine: &Engine,
        budget: &Budget,
        wal_sequence: u64,
    ) -> Result<RecoveredLogs, OpenError> {
        let Replay {
            scan,
            directory,
            mark,
        } = match self {
            Self::Wal(found) => return Ok(found),
            Self::LogFiles(replay) => *replay,
        };
        integrity::remove_copies(&layout.log_files(), &layout.deleted(), directory, scan.end().file)
            .map_err(|error| layout.io("removing a copy of a log file from `deleted`", error))?;
        // Repair and sync the log files first, because the RocksDB index must never contain frames
        // that are not durable.
        let next = scan
            .repair()
            .map_err(|error| layout.io("syncing the log", error))?;
        replay::apply(&engine.db, &scan).map_err(|error| layout.store_error(error))?;
        let found = find_partitions(layout, &engine.db)?;
        let waits = Arc::clone(&engine.waits);
        let appender = Appender::create(&layout.log_files(), directory, next, budget.data_file, waits)
            .map_err(|error| layout.io("creating a log file", error))?;
        engine.set_journal(Journal::new(appender, scan.end(), mark), wal_sequence);
        Ok(found)
    }
}

/// All partitions of a directory, with the bounds of their logs.
#[derive(Default)]
pub(crate) struct RecoveredLogs {
    pub(crate) tails: Tails,
    pub(crate) logs: HashMap<LocalPartition, LogTail>,
}

/// Checks, before any write, that a directory is complete, contains everything that was synced, has
/// the right owner, and has no holes at its log ends. Returns what the checks found.
///
/// The checks open the database read-only. Opening it for writing would replay and delete the WAL,
/// which destroys the evidence of how a log was damaged. The only change is that deleted log files
/// are put back from their spare links. `marked` is the sequence number in the WAL's sync mark.
pub(crate) fn check_before_opening(
    layout: &Layout,
    marked: u64,
    options: &RocksOptions,
) -> Result<(CheckResult, Option<UnchangedDb>), OpenError> {
    let log_mark = layout
        .log_mark()
        .exists()
        .then(|| SyncMark::open(&layout.log_mark()));
    let log_mark = log_mark
        .transpose()
        .map_err(|error| layout.io("reading the sync checkpoint file `batches/mark`", error))?;
    let marked_frame = log_mark.as_ref().map_or(0, SyncMark::sequence);
    // If nothing was ever synced, missing database files only mean that the directory's creation
    // was interrupted.
    let was_synced = marked > 0 || marked_frame > 0;
    let incomplete = |what: &str| OpenError::Incomplete {
        dir: layout.dir.clone(),
        what: what.to_owned(),
    };
    if !layout.has_database() {
        return if was_synced {
            Err(incomplete(
                "RocksDB's CURRENT file is missing from the folder `db`",
            ))
        } else {
            Ok((CheckResult::Wal(RecoveredLogs::default()), None))
        };
    }
    let known = DB::list_cf(&options::safe_options(), layout.database())
        .map_err(|error| layout.database_error(&error))?;
    let whole = Family::ALL
        .iter()
        .all(|family| known.iter().any(|name| name == family.name()));
    if !whole {
        return if was_synced {
            Err(incomplete(
                "part of the database in its folder `db` is missing (a RocksDB column family)",
            ))
        } else {
            Ok((CheckResult::Wal(RecoveredLogs::default()), None))
        };
    }
    let db = open_read_only(layout, &Budget::of(options.memory_budget))?;
    let found = db.inner.latest_sequence_number();
    if found < marked {
        return Err(OpenError::LostWrites {
            dir: layout.dir.clone(),
            found,
            marked,
        });
    }
    let meta = layout.read_meta(&db)?.map(|(meta, _)| meta);
    if let Some(meta) = &meta {
        layout.check_owner(meta, options)?;
    }
    let unlisted = |error| layout.io("listing `db`", error);
    if let Some((name, how)) = database_files::harmed(&db.inner).map_err(unlisted)? {
        return Err(incomplete(&format!("the file `db/{name}` was {how}")));
    }
    let lost = |what: &str| OpenError::LostFrames {
        dir: layout.dir.clone(),
        what: what.to_owned(),
    };
    let Some(DirectoryMeta { directory, .. }) = meta.filter(|meta| meta.format_version > FORMAT_WAL) else {
        if marked_frame > 0 {
            return Err(lost(
                "its database (folder `db`) is older than its log files (folder `batches`)",
            ));
        }
        return Ok((CheckResult::Wal(find_partitions(layout, &db)?), Some((db, meta))));
    };
    let mark = log_mark.ok_or_else(|| {
        incomplete("the file `batches/mark` is missing, so the broker cannot check for lost writes")
    })?;
    integrity::restore(&db, &layout.deleted(), directory).map_err(|error| layout.store_error(error))?;
    if let Some(what) = integrity::flaw(&db).map_err(|error| layout.store_error(error))? {
        return Err(incomplete(&what));
    }
    let scan = replay::scan(&db, directory, marked_frame).map_err(|error| layout.store_error(error))?;
    if let Some(what) = scan.damage() {
        return Err(lost(what));
    }
    let replay = Box::new(Replay {
        scan,
        directory,
        mark,
    });
    Ok((CheckResult::LogFiles(replay), Some((db, meta))))
}

/// Reads the directory's identity, or assigns a fresh directory to this broker. Also returns the
/// next local partition number.
pub(crate) fn take_over(
    layout: &Layout,
    engine: &Engine,
    options: &RocksOptions,
) -> Result<(DirectoryMeta, u32), OpenError> {
    if let Some((meta, next)) = layout.read_meta(&engine.db)? {
        // Check the owner again, because the replay may have set the directory's cluster id.
        layout.check_owner(&meta, options)?;
        let mut changes = Changes::default();
        changes.delete(Family::Meta, &keys::meta_key(MetaKind::CleanShutdown));
        engine
            .write(changes, true)
            .map_err(|error| layout.store_error(error))?;
        return Ok((meta, next));
    }
    let identity = codec::DirectoryIdentity {
        directory: options.fresh_directory,
        broker: options.broker,
        cluster: options.cluster,
    };
    let mut changes = Changes::default();
    let mut put = |kind, value: &[u8]| changes.put(Family::Meta, &keys::meta_key(kind), value);
    put(MetaKind::FormatVersion, &FORMAT_WAL.to_be_bytes());
    put(MetaKind::Directory, &codec::encode_directory(&identity));
    put(MetaKind::NextLocalPartition, &codec::encode_next_local(0));
    engine
        .write(changes, true)
        .map_err(|error| layout.store_error(error))?;
    let codec::DirectoryIdentity {
        directory,
        broker,
        cluster,
    } = identity;
    Ok((
        DirectoryMeta {
            format_version: FORMAT_WAL,
            directory,
            broker,
            cluster,
            was_clean: true,
        },
        0,
    ))
}

/// Finds every partition and the bounds of its log, and checks the end of each log.
fn find_partitions(layout: &Layout, db: &Db) -> Result<RecoveredLogs, OpenError> {
    let RecoveredLogs { tails, mut logs } = RecoveredLogs::default();
    for (local, partition) in registered(layout, db)? {
        let log = recover_log(db, local).map_err(|error| layout.store_error_in(partition, error))?;
        let tail = Tail::new(partition, log.start, log.end, log.times.end());
        tails.insert(local, tail);
        logs.insert(local, log);
    }
    Ok(RecoveredLogs { tails, logs })
}

/// Finds every partition, whatever state its log is in.
pub(crate) fn list_partitions(layout: &Layout, db: &Db) -> Result<Tails, OpenError> {
    let tails = Tails::default();
    for (local, partition) in registered(layout, db)? {
        let start = reader::offset_of(db, local, StateKind::LogStart)
            .map_err(|error| layout.store_error_in(partition, error))?;
        // If the last batch is damaged, end the log before it, so that the rest stays readable.
        let end = match log_end(db, local, start) {
            Ok(end) => end,
            Err(StoreError::Corrupt { offset, .. }) => offset,
            Err(error) => return Err(layout.store_error_in(partition, error)),
        };
        tails.insert(
            local,
            Tail::new(partition, start, end.max(start), TimeCursor::EMPTY.end()),
        );
    }
    Ok(tails)
}

fn registered(layout: &Layout, db: &Db) -> Result<Vec<(LocalPartition, TopicIdPartition)>, OpenError> {
    let mut found = Vec::new();
    let mut iterator = db.inner.raw_iterator_cf(&db.family(Family::State));
    iterator.seek_to_first();
    while let Some((key, value)) = iterator.item() {
        let incomplete = |what: String| OpenError::Incomplete {
            dir: layout.dir.clone(),
            what,
        };
        let (local, partition) = match keys::parse_state_key(key) {
            Some((local, keys::StateId::Partition)) => (local, codec::decode_partition(value)),
            Some(_) => {
                return Err(incomplete(
                    "the database has leftover state of an unknown partition".to_owned(),
                ));
            }
            None => {
                return Err(incomplete(keys::unknown(key)));
            }
        };
        found.push((local, partition.map_err(|error| incomplete(error.to_string()))?));
        iterator.seek(keys::partition_end(local));
    }
    iterator.status().map_err(|error| layout.database_error(&error))?;
    Ok(found)
}

/// Returns the offset after the last stored batch. If that batch is damaged but below the
/// checkpoint, it ends there, and can be repaired like any other.
fn log_end(db: &Db, local: LocalPartition, start: Offset) -> Result<Offset, StoreError> {
    match reader::last_batch(db, local, Offset::MAX) {
        Err(StoreError::Corrupt { offset, what, .. }) => {
            let checkpoint = reader::offset_of(db, local, StateKind::HighWatermark)?;
            let from = keys::record_key(local, checkpoint);
            let mut later = db.range(Family::Records, &from, &keys::partition_end(local));
            later.seek_to_first();
            if checkpoint > start && !later.valid() && later.status().is_ok() {
                return Ok(checkpoint);
            }
            // RocksDB does not give the key of a value that it cannot read.
            let offset = if offset == Offset::MAX { checkpoint } else { offset };
            Err(reader::corrupt_at(local, offset, what))
        }
        last => Ok(last?.map_or(start, |batch| batch.end.max(start))),
    }
}

fn recover_log(db: &Db, local: LocalPartition) -> Result<LogTail, StoreError> {
    let start = reader::offset_of(db, local, StateKind::LogStart)?;
    let checkpoint = reader::offset_of(db, local, StateKind::HighWatermark)?;
    let end = log_end(db, local, start)?;
    if checkpoint > end {
        let what = format!("the log ends at this offset, but the high watermark is {checkpoint}");
        return Err(StoreError::Corrupt {
            partition: local,
            offset: end,
            what,
        });
    }
    check_contiguity(db, local, checkpoint.max(start), end)?;
    let times = TimeCursor::recover(db, local, (start, end))?;
    Ok(LogTail::new(start, end, times))
}

/// Checks that there are no gaps between the batches in the offset range `from..end`.
fn check_contiguity(db: &Db, local: LocalPartition, from: Offset, end: Offset) -> Result<(), StoreError> {
    if from >= end {
        return Ok(());
    }
    let mut expected = None;
    for batch in Entries::new(db, local, from, end).batches() {
        let header = batch?.header;
        let gap = expected.map_or(header.base_offset > from, |expected| {
            header.base_offset != expected
        });
        if gap {
            let offset = expected.unwrap_or(from);
            let what = format!("the next stored batch begins at offset {}", header.base_offset);
            return Err(StoreError::Corrupt {
                partition: local,
                offset,
                what,
            });
        }
        expected = Some(header.end_offset());
    }
    Ok(())
}
