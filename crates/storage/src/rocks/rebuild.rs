//! Builds a new index from the log files, for a directory whose `db` is lost or refused.
//!
//! 1. Every frame of every file is replayed into the folder `db.new`.
//! 2. The broker has deleted the files that the old index no longer needed, so changes may be
//!    missing. Each log is therefore made whole again (`salvage.rs`).
//! 3. The new folder takes the place of the old one, which is kept as `db.replaced`.
//!
//! Nothing else changes before step 3, and an interrupted rebuild can be repeated.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::path::{Path, PathBuf};

use rocksdb::DB;
use tidelog_log::StoreError;
use tidelog_types::{BrokerId, ClusterId, DirectoryId, Offset, TopicIdPartition};

use super::changes::Changes;
use super::codec::{self, DirectoryIdentity};
use super::db::{Db, Family};
use super::directory::{Layout, OpenError};
use super::engine::Engine;
use super::keys::{self, FORMAT_LOG_FILES, MetaKind};
use super::log_files::{self, FileReader, Scan, file_name};
use super::options::{self, Budget, RocksOptions};
use super::salvage::{self, Filler};
use super::sync_mark::SyncMark;
use super::{journal, recovery, replay, spans};

/// A new index that is not in use yet. Dropping it leaves the directory as it was.
#[derive(Debug)]
pub struct NewIndex {
    pub broker: BrokerId,
    /// The number of log files that no longer exist. Records that only the old index held are lost
    /// with them, also where no gap shows it.
    pub deleted_files: usize,
    /// The logs that were found, each with the offsets that it is known to lack.
    pub logs: BTreeMap<TopicIdPartition, Vec<Range<Offset>>>,
    layout: Layout,
    scan: Scan,
    _lock: File,
}

impl NewIndex {
    /// Returns `None` if the directory opens, and its index can be read. `owners` are the data
    /// directories of the cluster's brokers. Blocks while it reads all batches.
    pub fn build(
        dir: &Path,
        (cluster, owners): (Option<ClusterId>, &BTreeMap<DirectoryId, BrokerId>),
        filler: Filler,
    ) -> Result<Option<Self>, OpenError> {
        let layout = Layout::new(dir);
        let lock = layout.lock()?;
        let (files, directory, scan) = scan(&layout)?;
        let unknown = || incomplete(&layout, "its metadata does not know its log files".to_owned());
        let broker = *owners.get(&directory).ok_or_else(unknown)?;
        let options = RocksOptions::new(broker, None, directory);
        let marked = SyncMark::peek(&layout.mark()).unwrap_or(0);
        match recovery::check_before_opening(&layout, marked, &options) {
            Ok((_, Some((db, _)))) if is_readable(&db) => return Ok(None),
            Err(error @ (OpenError::Format { .. } | OpenError::ForeignBroker { .. })) => return Err(error),
            Err(error @ OpenError::Io { .. }) if !error.is_lasting() => return Err(error),
            _ => {}
        }
        let mut new = Self {
            broker,
            deleted_files: (scan.end().file as usize).saturating_sub(files.len()),
            logs: BTreeMap::new(),
            layout,
            scan,
            _lock: lock,
        };
        let engine = new.create(&options)?;
        let identity = DirectoryIdentity {
            directory,
            broker,
            cluster,
        };
        let filled = new.fill(&engine, &files, &identity, filler);
        new.logs = filled.map_err(|error| new.layout.store_error(error))?;
        Ok(Some(new))
    }

    /// Durably puts the new index in the place of the old one.
    pub fn install(self) -> Result<(), OpenError> {
        let dir = &self.layout.dir;
        let installed = || {
            // The index must not have frames that are not durable.
            self.scan.repair()?;
            let mut kept = dir.join("db.replaced");
            while kept.exists() {
                kept.add_extension("later");
            }
            unless_missing(std::fs::rename(self.layout.database(), kept))?;
            unless_missing(std::fs::remove_file(self.layout.mark()))?;
            SyncMark::open(&self.layout.mark())?;
            std::fs::rename(self.folder(), self.layout.database())?;
            File::open(dir)?.sync_all()
        };
        installed().map_err(|error| {
            self.layout
                .io("replacing `db`, which is kept as `db.replaced`", error)
        })
    }

    fn folder(&self) -> PathBuf {
        self.layout.dir.join("db.new")
    }

    fn create(&self, options: &RocksOptions) -> Result<Engine, OpenError> {
        unless_missing(std::fs::remove_dir_all(self.folder()))
            .map_err(|error| self.layout.io("removing `db.new`", error))?;
        let budget = Budget::of(options.memory_budget);
        let database = options::store_options(&budget, options.max_open_files, false);
        let inner = DB::open_cf_descriptors(&database, self.folder(), options::families(&budget))
            .map_err(|error| self.layout.database_error(&error))?;
        let max_open = options::open_log_files(options.max_open_files);
        let files = FileReader::new(self.layout.log_files(), max_open as usize);
        Ok(Engine::new(Db { inner, files }))
    }

    fn fill(
        &self,
        engine: &Engine,
        files: &[u32],
        identity: &DirectoryIdentity,
        filler: Filler,
    ) -> Result<BTreeMap<TopicIdPartition, Vec<Range<Offset>>>, StoreError> {
        let (db, folder) = (&engine.db, self.layout.log_files());
        let newest = self.scan.frames().next().map_or(0, |(at, _)| at.file);
        for file in files.iter().take_while(|file| **file < newest) {
            let found = log_files::changes_in(&folder, identity.directory, *file);
            let found = found.map_err(|error| journal::io_failed("reading the log", &error))?;
            let damaged = || {
                let text = format!("`batches/{}` is damaged", file_name(*file));
                let advice = "move it out of the directory to rebuild the index without its records";
                StoreError::Failed(tidelog_types::advice::Explanation::new(text, advice))
            };
            for extent in found.ok_or_else(damaged)? {
                replay::apply_frame(db, extent, &Changes::default())?;
            }
        }
        for (at, extent) in self.scan.frames() {
            replay::apply_frame(db, extent, &journal::applied(at))?;
        }
        let mut changes = Changes::default();
        for gone in files
            .iter()
            .map(|file| file - 1)
            .filter(|file| files.binary_search(file).is_err())
        {
            spans::forget(&mut changes, gone);
        }
        let (logs, next_local) = salvage::mend_logs(db, self.deleted_files > 0, filler)?;
        let mut put = |kind, value: &[u8]| changes.put(Family::Meta, &keys::meta_key(kind), value);
        put(MetaKind::FormatVersion, &FORMAT_LOG_FILES.to_be_bytes());
        put(MetaKind::Directory, &codec::encode_directory(identity));
        put(
            MetaKind::NextLocalPartition,
            &codec::encode_next_local(next_local),
        );
        salvage::write(db, &mut changes)?;
        engine.flush()?;
        Ok(logs)
    }
}

impl Drop for NewIndex {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(self.folder());
    }
}

/// Reads the whole database, which verifies its checksums.
fn is_readable(db: &Db) -> bool {
    Family::ALL.into_iter().all(|family| {
        let mut iterator = db.inner.raw_iterator_cf(&db.family(family));
        iterator.seek_to_first();
        while iterator.valid() {
            iterator.next();
        }
        iterator.status().is_ok()
    })
}

/// Returns the log files, their directory's id, and a scan from the newest file that has a frame.
fn scan(layout: &Layout) -> Result<(Vec<u32>, DirectoryId, Scan), OpenError> {
    let (folder, unread) = (layout.log_files(), |error| {
        layout.io("reading the log files", error)
    });
    let files = log_files::list(&folder).map_err(unread)?;
    let marked = SyncMark::peek(&layout.log_mark()).map_err(unread)?;
    let heads = files
        .iter()
        .rev()
        .filter_map(|file| log_files::identify(&log_files::path(&folder, *file)));
    for (directory, first) in heads {
        let scan = Scan::of(&folder, directory, first, marked).map_err(unread)?;
        if scan.lacks(first.frame) {
            continue;
        }
        return match scan.damage() {
            Some(what) => Err(incomplete(layout, what.to_owned())),
            None => Ok((files, directory, scan)),
        };
    }
    Err(incomplete(
        layout,
        "the folder `batches` has no log file".to_owned(),
    ))
}

fn incomplete(layout: &Layout, what: String) -> OpenError {
    let dir = layout.dir.clone();
    OpenError::Incomplete { dir, what }
}

fn unless_missing(done: io::Result<()>) -> io::Result<()> {
    match done {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        done => done,
    }
}
