//! Compares the files that RocksDB needs with those in its folder. RocksDB keeps its files open, so
//! it does not notice when another program deletes one.

use std::collections::{BTreeSet, HashSet};
use std::io;
use std::path::Path;

use rocksdb::{DB, FlushOptions, Options};

use super::db::Family;

/// A blob file that RocksDB refers to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct BlobFile {
    pub(crate) number: u64,
    pub(crate) bytes: u64,
    /// True if the file holds a value that was deleted or overwritten.
    pub(crate) has_garbage: bool,
}

impl BlobFile {
    /// Parses a line of the property `rocksdb.sstables`. RocksDB's C interface has no other list of
    /// blob files.
    fn parse(line: &str) -> Option<Self> {
        let field = |name| {
            let mut words = line.split(' ').skip_while(|word| *word != name);
            words.nth(1)?.parse::<u64>().ok()
        };
        Some(Self {
            number: field("blob_file_number:")?,
            bytes: field("total_blob_bytes:")?,
            has_garbage: field("garbage_blob_count:")? > 0,
        })
    }
}

/// Returns the blob files, oldest first. Only the family `records` has any.
pub(crate) fn blob_files(db: &DB) -> Result<Vec<BlobFile>, rocksdb::Error> {
    let Some(records) = db.cf_handle(Family::Records.name()) else {
        return Ok(Vec::new());
    };
    let text = db.property_value_cf(&records, "rocksdb.sstables")?;
    let lines = text.as_deref().unwrap_or_default().lines();
    Ok(lines.filter_map(BlobFile::parse).collect())
}

/// Returns the names of the SST files and blob files that RocksDB refers to.
fn live(db: &DB) -> io::Result<HashSet<String>> {
    let tables = db.live_files().map_err(io::Error::other)?.into_iter();
    let tables = tables.map(|file| file.name.trim_start_matches('/').to_owned());
    let blobs = blob_files(db).map_err(io::Error::other)?.into_iter();
    let blobs = blobs.map(|file| format!("{:06}.blob", file.number));
    Ok(tables.chain(blobs).collect())
}

/// Returns the names in RocksDB's folder. A missing folder counts as empty.
fn present(db: &DB) -> io::Result<HashSet<String>> {
    match std::fs::read_dir(db.path()) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(HashSet::new()),
        entries => entries?
            .map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()))
            .collect(),
    }
}

/// Returns the name of an SST file or blob file that RocksDB needs and its folder lacks.
pub(crate) fn missing(db: &DB) -> io::Result<Option<String>> {
    let mut missing = live(db)?;
    let present = present(db)?;
    missing.retain(|name| !present.contains(name));
    if missing.is_empty() {
        return Ok(None);
    }
    // A compaction may have deleted those files between the two lists.
    Ok(live(db)?.intersection(&missing).min().cloned())
}

/// Returns the names of the SST files and blob files that RocksDB has not deleted yet, although it
/// does not refer to them. Files that are being written count too.
pub(crate) fn obsolete(db: &DB) -> io::Result<BTreeSet<String>> {
    let live = live(db)?;
    let is_data = |name: &String| has_extension(name, "sst") || has_extension(name, "blob");
    let data = present(db)?.into_iter().filter(is_data);
    Ok(data.filter(|name| !live.contains(name)).collect())
}

/// Fails if another program has deleted a file of a database that is open for writing. If that file
/// is the WAL, the memtables are flushed first, because they hold its only copy.
pub(crate) fn check(db: &DB) -> Result<(), String> {
    let has_wal = || present(db).map_or(true, |names| names.iter().any(|name| has_extension(name, "log")));
    // A listing may miss both WALs while RocksDB changes from one to the next.
    let what = if !has_wal() && !has_wal() {
        match flush(db) {
            Ok(()) => "the write-ahead log (its content is saved)".to_owned(),
            Err(error) => format!("the write-ahead log (saving its content failed: {error})"),
        }
    } else if let Ok(Some(name)) = missing(db) {
        format!("the file {name}")
    } else {
        return Ok(());
    };
    Err(format!(
        "{what} in {} was deleted by another program: keep clean-up jobs out of the data directory",
        db.path().display()
    ))
}

fn has_extension(name: &str, extension: &str) -> bool {
    Path::new(name).extension() == Some(extension.as_ref())
}

fn flush(db: &DB) -> Result<(), rocksdb::Error> {
    let names = DB::list_cf(&Options::default(), db.path())?;
    let families: Vec<_> = names.iter().filter_map(|name| db.cf_handle(name)).collect();
    db.flush_cfs_opt(&families.iter().collect::<Vec<_>>(), &FlushOptions::default())
}
