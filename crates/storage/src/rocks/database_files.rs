//! Compares the files that RocksDB needs with those in its folder. RocksDB keeps its files open, so
//! it does not notice when another program deletes or cuts one.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use rocksdb::{DB, FlushOptions, Options};
use tidelog_types::advice::Explanation;

use super::db::Family;

/// A complete blob file ends in a footer of this size, which begins with `BLOB_MAGIC`.
const BLOB_FOOTER_BYTES: u64 = 32;
const BLOB_MAGIC: [u8; 4] = 2_395_959_u32.to_le_bytes();

/// The names of SST files and blob files, each with the size that it has at least.
pub(crate) type Sizes = BTreeMap<String, u64>;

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

/// Returns the SST files and blob files that RocksDB refers to.
fn live(db: &DB) -> io::Result<Sizes> {
    let tables = db.live_files().map_err(io::Error::other)?.into_iter();
    let tables = tables.map(|file| (file.name.trim_start_matches('/').to_owned(), file.size as u64));
    let blobs = blob_files(db).map_err(io::Error::other)?.into_iter();
    let blobs = blobs.map(|file| (format!("{:06}.blob", file.number), file.bytes));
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

/// Returns the first of `files` that is gone or too short, and which of the two.
pub(crate) fn first_harmed<'a>(db: &DB, files: &'a Sizes) -> Option<(&'a str, &'static str)> {
    files
        .iter()
        .find_map(|(name, bytes)| match db.path().join(name).metadata() {
            Ok(found) if found.len() < *bytes => Some((name.as_str(), "truncated")),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Some((name.as_str(), "deleted")),
            _ => None,
        })
}

/// Returns an SST file or blob file that RocksDB needs, and that was "deleted" or "truncated".
pub(crate) fn harmed(db: &DB) -> io::Result<Option<(String, &'static str)>> {
    let mut files = live(db)?;
    while let Some((name, how)) = first_harmed(db, &files) {
        // A compaction may have deleted the file since it was listed.
        let now = live(db)?;
        if now.contains_key(name) {
            return Ok(Some((name.to_owned(), how)));
        }
        files.retain(|name, _| now.contains_key(name));
    }
    Ok(None)
}

/// Deletes the blob files that an interrupted flush or compaction left. RocksDB keeps a file
/// without a footer for ever, and with it copies of records. The database must have no writer.
pub(crate) fn delete_unfinished_blobs(db: &DB) -> io::Result<()> {
    for name in obsolete(db)?.iter().filter(|name| has_extension(name, "blob")) {
        let path = db.path().join(name);
        let (file, mut magic) = (File::open(&path)?, [0; 4]);
        if let Some(footer) = file.metadata()?.len().checked_sub(BLOB_FOOTER_BYTES) {
            file.read_exact_at(&mut magic, footer)?;
        }
        if magic != BLOB_MAGIC {
            std::fs::remove_file(path)?;
        }
    }
    Ok(())
}

/// Returns the names of the SST files and blob files that RocksDB has not deleted yet, although it
/// does not refer to them. Files that are being written count too.
pub(crate) fn obsolete(db: &DB) -> io::Result<BTreeSet<String>> {
    let live = live(db)?;
    let is_data = |name: &String| has_extension(name, "sst") || has_extension(name, "blob");
    let data = present(db)?.into_iter().filter(is_data);
    Ok(data.filter(|name| !live.contains_key(name)).collect())
}

/// Fails if another program has deleted a file of a database that is open for writing, or has cut
/// an SST file or blob file. If the WAL is gone, the memtables are flushed first, because they hold
/// its only copy. Returns the files that were found whole.
pub(crate) fn check(db: &DB) -> Result<Sizes, Explanation> {
    // A listing may miss both files while RocksDB changes from one to the next.
    let lacks = |is_wanted: fn(&str) -> bool| {
        (0..2).all(|_| present(db).is_ok_and(|names| !names.iter().any(|name| is_wanted(name))))
    };
    let mut note = String::new();
    let (what, how) = if lacks(|name| has_extension(name, "log")) {
        note = match flush(db) {
            Ok(()) => ", but its content was saved".to_owned(),
            Err(error) => format!(", and its content could not be saved ({error})"),
        };
        ("the write-ahead log".to_owned(), "deleted")
    } else if lacks(|name| name.starts_with("MANIFEST-")) {
        ("the MANIFEST file".to_owned(), "deleted")
    } else if let Ok(Some((name, how))) = harmed(db) {
        (format!("the file {name}"), how)
    } else {
        return Ok(live(db).unwrap_or_default());
    };
    Err(Explanation::new(
        format!(
            "{what} in {} was {how} by another program{note}",
            db.path().display()
        ),
        "exclude the data directory from clean-up jobs, then restart the broker",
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
