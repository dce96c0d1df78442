//! Disk space reserved so that the broker can start on a full disk.
//!
//! After an unclean shutdown, opening the database writes the content of its WALs to new files, and
//! only then deletes the WALs. That fails if another program has filled the disk completely. The
//! broker could then not start, so it could not delete data to make space either.
//!
//! A ballast file therefore reserves the maximum space that startup needs. If startup finds too
//! little free space, it deletes the file. The reclaim thread recreates the file when there is
//! enough space again. Inodes are reserved in the same way, by a folder with as many empty files as
//! startup creates.

use std::fs::OpenOptions;
use std::io;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use rustix::fs::{FallocateFlags, fallocate};

const FILE: &str = "ballast";
const FOLDER: &str = "ballast-files";
/// Number of reserved inodes: the files that both databases create when opened, plus a margin.
const FILES: u64 = 64;

#[derive(Debug)]
pub(crate) struct Ballast {
    path: PathBuf,
    /// Folder of empty files that reserve inodes.
    folder: PathBuf,
    size_bytes: u64,
}

impl Ballast {
    /// Creates the ballast for a data directory that needs at most `size_bytes` of free space at
    /// startup.
    pub(crate) fn new(dir: &Path, size_bytes: u64) -> Self {
        Self {
            path: dir.join(FILE),
            folder: dir.join(FOLDER),
            size_bytes,
        }
    }

    /// Deletes the ballast file if startup needs more space than is free.
    pub(crate) fn release(&self, free_bytes: u64, needed_bytes: u64) {
        if free_bytes >= needed_bytes {
            return;
        }
        match std::fs::remove_file(&self.path) {
            Ok(()) => tracing::warn!(
                free_bytes,
                kept_bytes = self.size_bytes,
                "the disk is full: this start takes the room that was kept for it. \
                 Delete topics, or make room"
            ),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => tracing::error!(%error, "the disk is full, and `ballast` stays"),
        }
    }

    /// Deletes the empty files that reserve inodes, if there are fewer free inodes than startup
    /// needs.
    pub(crate) fn release_files(&self, free_files: Option<u64>) {
        let Some(free_files) = free_files.filter(|free| *free < FILES) else {
            return;
        };
        match std::fs::remove_dir_all(&self.folder) {
            Ok(()) => tracing::warn!(
                free_files,
                "the disk can hold hardly any more files (`df -i`): this start takes those that were kept \
                 for it. Delete files of other programs there"
            ),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => tracing::error!(%error, "the disk can hold no more files, and `{FOLDER}` stays"),
        }
    }

    /// Creates the empty files that reserve inodes, unless they already exist or inodes are scarce.
    pub(crate) fn reserve_files(&self, free_files: Option<u64>) -> io::Result<()> {
        if self.folder.exists() || free_files.is_none_or(|free| free < 8 * FILES) {
            return Ok(());
        }
        std::fs::create_dir(&self.folder)?;
        let made = (0..FILES)
            .try_for_each(|number| std::fs::File::create(self.folder.join(number.to_string())).map(drop));
        made.inspect_err(|_| {
            let _ = std::fs::remove_dir_all(&self.folder);
        })
    }

    /// Creates the ballast file, unless it exists with the right size or the space cannot be
    /// spared.
    pub(crate) fn reserve(&self, spare_bytes: u64) -> io::Result<()> {
        let held_bytes = std::fs::metadata(&self.path).map_or(0, |file| file.len());
        if held_bytes == self.size_bytes || spare_bytes < self.size_bytes {
            return Ok(());
        }
        self.make().inspect_err(|_| {
            // Remove a partly allocated file.
            let _ = std::fs::remove_file(&self.path);
        })
    }

    /// Allocates the file's space without writing data.
    fn make(&self) -> io::Result<()> {
        let mut options = OpenOptions::new();
        options.write(true).create(true).truncate(true).mode(0o600);
        let file = options.open(&self.path)?;
        Ok(fallocate(&file, FallocateFlags::empty(), 0, self.size_bytes)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn space_is_reserved_and_released_when_needed() {
        let folder = tempfile::tempdir().unwrap();
        let ballast = Ballast::new(folder.path(), 10_000);
        let kept = || std::fs::metadata(folder.path().join(FILE)).map_or(0, |file| file.len());
        ballast.reserve(9_999).unwrap();
        assert_eq!(kept(), 0);
        ballast.reserve(10_000).unwrap();
        assert_eq!(kept(), 10_000);
        ballast.release(500, 500);
        assert_eq!(kept(), 10_000, "the start has what it needs");
        ballast.release(499, 500);
        assert_eq!(kept(), 0);
        ballast.release(0, 500);
    }

    #[test]
    fn inodes_are_reserved_and_released_when_needed() {
        let folder = tempfile::tempdir().unwrap();
        let ballast = Ballast::new(folder.path(), 10_000);
        let kept = || std::fs::read_dir(folder.path().join(FOLDER)).map_or(0, Iterator::count);
        ballast.reserve_files(Some(8 * FILES - 1)).unwrap();
        ballast.reserve_files(None).unwrap();
        assert_eq!(kept(), 0, "others need them, or there is no end of them");
        ballast.reserve_files(Some(8 * FILES)).unwrap();
        assert_eq!(kept(), FILES as usize);
        ballast.release_files(Some(FILES));
        assert_eq!(kept(), FILES as usize);
        ballast.release_files(Some(FILES - 1));
        assert_eq!(kept(), 0);
    }

    #[test]
    fn ballast_of_other_size_is_recreated() {
        let folder = tempfile::tempdir().unwrap();
        Ballast::new(folder.path(), 10_000).reserve(u64::MAX).unwrap();
        Ballast::new(folder.path(), 4_000).reserve(u64::MAX).unwrap();
        let file = std::fs::metadata(folder.path().join(FILE)).unwrap();
        assert_eq!(file.len(), 4_000);
    }
}
