//! A hard-linked snapshot of a database's files, for reading while a broker changes the database.
//!
//! RocksDB does not let a second process open a folder that another process is writing to: files
//! can vanish between being listed and being opened. So each reader gets its own folder with a hard
//! link to every file. RocksDB never modifies a data file. The manifest, which lists the files,
//! does grow, so it is copied.
//!
//! ```text
//! 1. Copy the manifest.
//! 2. Link every file.
//! 3. If the manifest changed meanwhile, start again.
//! ```
//!
//! While the manifest is unchanged, no data file or write-ahead log has been added or removed, so
//! the links form a consistent database. No log file that this database needs was deleted either,
//! because deleting a log file requires a flush, which changes the manifest.

use std::fs::{DirBuilder, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};

use rustix::fs::{FlockOperation, flock};

use super::log_files;

const PREFIX: &str = "look-";
/// Maximum number of attempts to link the files. A broker under load changes its manifest every few
/// seconds, and linking takes milliseconds.
const MAX_ATTEMPTS: u32 = 200;

/// A reader's folder of links. It is removed on drop.
pub(crate) struct Links {
    folder: PathBuf,
    /// Locked for as long as the folder is in use.
    _in_use: File,
}

impl Links {
    /// Hard-links every file of a directory's database, and its log files if it has any.
    pub(crate) fn of(dir: &Path, database: &Path, log_files: Option<&Path>) -> io::Result<Self> {
        for _ in 0..MAX_ATTEMPTS {
            let links = Self::make(dir)?;
            match links.fill(database, log_files) {
                Ok(true) => return Ok(links),
                Ok(false) => {}
                // A file was deleted between being listed and being linked.
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                Err(error) => return Err(error),
            }
        }
        Err(io::Error::other(
            "the files changed too often to be read; try again when the broker is less busy",
        ))
    }

    pub(crate) fn folder(&self) -> &Path {
        &self.folder
    }

    /// Returns the folder with the links to the log files.
    pub(crate) fn log_files(&self) -> PathBuf {
        self.folder.join("batches")
    }

    /// Creates a folder in `parent` in which RocksDB can open the database for writing without
    /// changing the original. It has symbolic links to the data files, and copies of the other
    /// files.
    pub(crate) fn scratch(parent: &Path, database: &Path) -> io::Result<Self> {
        let links = Self::make(parent)?;
        for entry in std::fs::read_dir(std::path::absolute(database)?)? {
            let entry = entry?;
            let (path, name) = (entry.path(), entry.file_name());
            let text = name.to_string_lossy();
            let ends_with = |end: &str| path.extension() == Some(end.as_ref());
            if ends_with("sst") || ends_with("blob") {
                std::os::unix::fs::symlink(&path, links.folder.join(&name))?;
            } else if ends_with("log") || text == "CURRENT" || text.starts_with("MANIFEST-") {
                std::fs::copy(&path, links.folder.join(&name))?;
            }
        }
        Ok(links)
    }

    fn make(dir: &Path) -> io::Result<Self> {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        loop {
            let number = NEXT.fetch_add(1, Ordering::Relaxed);
            let folder = dir.join(format!("{PREFIX}{}-{number}", std::process::id()));
            match DirBuilder::new().mode(0o700).create(&folder) {
                Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
                Err(error) => return Err(error),
                Ok(()) => {
                    if let Some(in_use) = lock(&folder)? {
                        return Ok(Self {
                            folder,
                            _in_use: in_use,
                        });
                    }
                }
            }
        }
    }

    /// Links the files. Returns true if they form a consistent database.
    fn fill(&self, database: &Path, log_files: Option<&Path>) -> io::Result<bool> {
        let current = std::fs::read(database.join("CURRENT"))?;
        let manifest = String::from_utf8_lossy(&current).trim().to_owned();
        let copied = std::fs::copy(database.join(&manifest), self.folder.join(&manifest))?;
        std::fs::write(self.folder.join("CURRENT"), &current)?;
        for entry in std::fs::read_dir(database)? {
            let name = entry?.file_name();
            let text = name.to_string_lossy();
            let is_own = ["CURRENT", "LOCK", "LOG"].contains(&text.as_ref())
                || ["MANIFEST-", "LOG.old", "."]
                    .iter()
                    .any(|start| text.starts_with(start));
            if !is_own {
                link(&database.join(&name), &self.folder.join(&name))?;
            }
        }
        if let Some(folder) = log_files {
            std::fs::create_dir(self.log_files())?;
            for file in log_files::list(folder)? {
                link(
                    &log_files::path(folder, file),
                    &log_files::path(&self.log_files(), file),
                )?;
            }
        }
        let is_same = std::fs::read(database.join("CURRENT"))? == current
            && std::fs::metadata(database.join(&manifest))?.len() == copied;
        Ok(is_same)
    }
}

impl Drop for Links {
    fn drop(&mut self) {
        // The broker or the next reader removes any leftovers.
        let _ = std::fs::remove_dir_all(&self.folder);
    }
}

/// Locks a new folder. Returns `None` if another process has removed it as abandoned meanwhile.
fn lock(folder: &Path) -> io::Result<Option<File>> {
    let opened = match File::open(folder) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        opened => opened?,
    };
    flock(&opened, FlockOperation::LockExclusive)?;
    let inode = opened.metadata()?.ino();
    let is_there = std::fs::metadata(folder).is_ok_and(|found| found.ino() == inode);
    Ok(is_there.then_some(opened))
}

/// Hard-links the file that `from` names or points to. A file on another filesystem gets a symbolic
/// link, which does not keep a broker from deleting it.
fn link(from: &Path, to: &Path) -> io::Result<()> {
    let file = std::fs::canonicalize(from)?;
    match std::fs::hard_link(&file, to) {
        Err(error) if error.kind() == ErrorKind::CrossesDevices => std::os::unix::fs::symlink(file, to),
        linked => linked,
    }
}

/// Removes link folders that killed readers left behind. Their links would keep deleted files on
/// the disk.
pub(crate) fn remove_abandoned(dir: &Path) {
    let Ok(entries) = std::fs::read_dir(dir) else {
        return;
    };
    let folders = entries
        .filter_map(Result::ok)
        .filter(|entry| entry.file_name().to_string_lossy().starts_with(PREFIX));
    for folder in folders {
        if let Ok(opened) = File::open(folder.path())
            && flock(&opened, FlockOperation::NonBlockingLockExclusive).is_ok()
            && let Err(error) = std::fs::remove_dir_all(folder.path())
            && error.kind() != ErrorKind::NotFound
        {
            tracing::warn!(
                path = %folder.path().display(),
                error = error.to_string(),
                "cannot remove a leftover temporary folder, so its obsolete files still use disk space; \
                 check the disk and the permissions"
            );
        }
    }
}
