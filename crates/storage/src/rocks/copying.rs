//! The files from which a read-only store can be copied.

use std::io;
use std::path::{Path, PathBuf};

use super::directory::{Layout, create_dir_durably};
use super::log_files::{self, Position};
use super::sync_mark::SyncMark;

/// A file of a data directory, as it was when a read-only store was opened.
#[derive(Debug, Clone)]
pub struct FrozenFile {
    /// Its path within a data directory.
    pub name: PathBuf,
    /// Where it can be read while the store is open.
    pub path: PathBuf,
    /// Only so many bytes belong to the copy, because a broker may go on writing. The file may
    /// become shorter, if it had space allocated ahead.
    pub bytes: u64,
}

/// Where a read-only store's files are, and how far they are valid.
pub(crate) struct Frozen {
    pub(crate) database: PathBuf,
    pub(crate) log_files: PathBuf,
    /// The sync marks of the WAL and of the log files, from before the files were linked.
    pub(crate) marks: (u64, u64),
    /// The end of the log files, in format 2.
    pub(crate) end: Option<Position>,
}

impl Frozen {
    pub(crate) fn files(&self) -> io::Result<Vec<FrozenFile>> {
        let (within, mut files) = (Layout::new(Path::new("")), Vec::new());
        for entry in std::fs::read_dir(&self.database)? {
            let path = entry?.path();
            let (name, found) = (path.file_name().unwrap_or_default(), std::fs::metadata(&path)?);
            if found.is_file() && !name.to_string_lossy().starts_with("LO") {
                let name = within.database().join(name);
                files.push(FrozenFile {
                    name,
                    path,
                    bytes: found.len(),
                });
            }
        }
        let Some(end) = self.end else {
            return Ok(files);
        };
        for file in log_files::list(&self.log_files)?
            .into_iter()
            .filter(|file| *file <= end.file)
        {
            let path = log_files::path(&self.log_files, file);
            let bytes = if file == end.file {
                end.offset.into()
            } else {
                std::fs::metadata(&path)?.len()
            };
            let name = log_files::path(&within.log_files(), file);
            files.push(FrozenFile { name, path, bytes });
        }
        Ok(files)
    }

    /// Creates the folders and the sync marks of a copy in `dir`.
    pub(crate) fn prepare(&self, dir: &Path) -> io::Result<()> {
        let layout = Layout::new(dir);
        create_dir_durably(&layout.database())?;
        SyncMark::open(&layout.mark())?.record(self.marks.0)?;
        if self.end.is_some() {
            create_dir_durably(&layout.log_files())?;
            SyncMark::open(&layout.log_mark())?.record(self.marks.1)?;
        }
        Ok(())
    }
}
