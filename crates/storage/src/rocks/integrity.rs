//! Checks at the start that the log files which the index needs are there, readable and not cut.
//!
//! When a log file is closed, the next frame records its length in the index. Files that an older
//! Tidelog version closed have no such entry, and must be at least as long as their spans together.

use std::collections::HashSet;
use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::unix::fs::DirEntryExt as _;
use std::path::{Path, PathBuf};

use tidelog_log::StoreError;
use tidelog_types::DirectoryId;

use super::db::Db;
use super::journal::{self, io_failed};
use super::log_files::{self, file_name};
use super::spans;

/// Describes a needed log file that is missing or cut, if there is one. Fails if such a file cannot
/// be opened.
pub(crate) fn flaw(db: &Db) -> Result<Option<String>, StoreError> {
    for file in spans::files(db)? {
        let name = format!("`batches/{}`", file_name(file));
        let opened = File::open(log_files::path(db.files.folder(), file));
        let found = match opened.and_then(|file| file.metadata()) {
            Ok(found) => found.len(),
            Err(error) if error.kind() == ErrorKind::NotFound => {
                return Ok(Some(format!("the file {name} is missing")));
            }
            Err(error) => return Err(io_failed(&format!("opening {name}"), &error)),
        };
        let needed = spans::min_length(db, file)?;
        if found < needed {
            return Ok(Some(format!(
                "the file {name} was truncated to {found} bytes; expected at least {needed}"
            )));
        }
    }
    Ok(None)
}

/// Puts back the needed log files that another program deleted or replaced, from their hard links
/// in the folder `spares` (`freeing.rs`).
pub(crate) fn restore(db: &Db, spares: &Path, directory: DirectoryId) -> Result<(), StoreError> {
    let folder = db.files.folder();
    let (referenced, replayed_from) = (spans::files(db)?, journal::applied_position(db)?.file);
    for (spare, file) in unlinked(folder, spares, directory) {
        if file >= replayed_from || referenced.binary_search(&file).is_ok() {
            put_back(&spare, folder, file, directory)
                .map_err(|error| io_failed(&format!("restoring `batches/{}`", file_name(file)), &error))?;
        }
    }
    Ok(())
}

/// Durably removes the copies of a log file that the start is about to cut. A data directory has
/// them if it was copied without its hard links. The next start would put the longer copy back.
pub(crate) fn remove_copies(
    folder: &Path,
    spares: &Path,
    directory: DirectoryId,
    cut: u32,
) -> io::Result<()> {
    for (spare, _) in unlinked(folder, spares, directory).filter(|(_, file)| *file == cut) {
        std::fs::remove_file(spare)?;
        File::open(spares)?.sync_all()?;
    }
    Ok(())
}

/// Returns the log files in `spares` that have no link in `folder`, each with its number.
fn unlinked(folder: &Path, spares: &Path, directory: DirectoryId) -> impl Iterator<Item = (PathBuf, u32)> {
    let entries = |folder: &Path| std::fs::read_dir(folder).into_iter().flatten().flatten();
    let in_place: HashSet<_> = entries(folder)
        .filter(|entry| entry.path().extension() == Some("log".as_ref()))
        .map(|entry| entry.ino())
        .collect();
    entries(spares)
        .filter(move |spare| {
            !in_place.contains(&spare.ino()) && spare.file_type().is_ok_and(|kind| kind.is_file())
        })
        .filter_map(move |spare| Some((spare.path(), log_files::number_of(&spare.path(), directory)?)))
}

fn put_back(spare: &Path, folder: &Path, file: u32, directory: DirectoryId) -> io::Result<()> {
    let path = log_files::path(folder, file);
    match std::fs::metadata(&path) {
        Ok(found) => {
            // A copy of the data directory without its hard links has every file twice.
            let is_copy = log_files::number_of(&path, directory) == Some(file);
            if is_copy && found.len() >= std::fs::metadata(spare)?.len() {
                return Ok(());
            }
            std::fs::rename(&path, path.with_extension("replaced"))?;
        }
        Err(error) if error.kind() == ErrorKind::NotFound => {}
        Err(error) => return Err(error),
    }
    std::fs::hard_link(spare, &path)?;
    File::open(folder)?.sync_all()?;
    tracing::warn!(
        path = %path.display(),
        "restored a log file that another program had deleted or replaced; exclude the data directory from \
         clean-up jobs"
    );
    Ok(())
}
