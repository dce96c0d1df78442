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
//!
//! A user's quota does not show in a filesystem's free space, so startup also tries to allocate the
//! space that it needs. Some filesystems report a quota only later; see [`release_ballast`].

use std::fs::OpenOptions;
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use rustix::fs::{FallocateFlags, fallocate};

const FILE: &str = "ballast";
const PROBE: &str = "ballast-probe";
const FOLDER: &str = "ballast-files";
/// Number of reserved inodes: the files that both databases create when opened, plus a margin.
const FILES: u64 = 64;

#[derive(Debug)]
pub(crate) struct Ballast {
    path: PathBuf,
    /// Folder of empty files that reserve inodes.
    folder: PathBuf,
    size_bytes: u64,
    /// True if the quota left no space for the ballast at startup. The running broker then needs
    /// all that is left.
    is_over_quota: bool,
}

impl Ballast {
    /// Creates the ballast for a data directory that needs at most `size_bytes` of free space at
    /// startup.
    pub(crate) fn new(dir: &Path, size_bytes: u64) -> Self {
        Self {
            path: dir.join(FILE),
            folder: dir.join(FOLDER),
            size_bytes,
            is_over_quota: false,
        }
    }

    /// Deletes the ballast if a quota denies the space that startup needs. `allocate` is
    /// [`allocate`], except in tests.
    pub(crate) fn release_for_quota(
        &mut self,
        free_bytes: u64,
        needed_bytes: u64,
        allocate: impl FnOnce(&Path, u64) -> io::Result<()>,
    ) {
        let missing_bytes = if self.path.exists() { 0 } else { self.size_bytes };
        // Never fill the disk itself, because other programs may be writing to it.
        let bytes = (needed_bytes + missing_bytes).min(free_bytes / 2);
        let probe = self.path.with_file_name(PROBE);
        let allocated = allocate(&probe, bytes);
        let is_created = std::fs::remove_file(probe).is_ok();
        self.is_over_quota = allocated.is_err_and(|error| error.kind() == io::ErrorKind::QuotaExceeded);
        if self.is_over_quota {
            tracing::warn!(
                "the disk quota of the broker's OS user is used up; raise the quota, or delete topics"
            );
            self.release(0, needed_bytes);
            self.release_files((!is_created).then_some(0));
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
                "the disk is full, so the broker deleted its placeholder file `ballast` to get room to \
                 start; delete topics, or free disk space"
            ),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => {
                tracing::error!(
                    %error,
                    "the disk is full, and the broker cannot delete its placeholder file `ballast` to get \
                     room; delete that file by hand"
                );
            }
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
                "the disk is almost out of inodes, so the broker deleted its placeholder files in \
                 `{FOLDER}` to be able to start; free more inodes (see `df -i`)"
            ),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => {
                tracing::error!(
                    %error,
                    "the disk is out of inodes, and the broker cannot delete its placeholder files in \
                     `{FOLDER}`; delete that folder by hand"
                );
            }
        }
    }

    /// Creates the empty files that reserve inodes, unless they already exist or inodes are scarce.
    pub(crate) fn reserve_files(&self, free_files: Option<u64>) -> io::Result<()> {
        if self.is_over_quota || self.folder.exists() || free_files.is_none_or(|free| free < 8 * FILES) {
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
        if self.is_over_quota || held_bytes == self.size_bytes || spare_bytes < self.size_bytes {
            return Ok(());
        }
        allocate(&self.path, self.size_bytes).inspect_err(|_| {
            // Remove a partly allocated file.
            let _ = std::fs::remove_file(&self.path);
        })
    }
}

/// Deletes a data directory's ballast, for a start that has met a quota. True if there was any.
pub fn release_ballast(dir: &Path) -> bool {
    let removed = [
        std::fs::remove_file(dir.join(FILE)),
        std::fs::remove_dir_all(dir.join(FOLDER)),
    ];
    removed.iter().any(Result::is_ok)
}

/// Creates a file and allocates its space, almost without writing data.
pub(crate) fn allocate(path: &Path, bytes: u64) -> io::Result<()> {
    let mut options = OpenOptions::new();
    options.write(true).create(true).truncate(true).mode(0o600);
    let mut file = options.open(path)?;
    let allocated = fallocate(&file, FallocateFlags::empty(), 0, bytes);
    // A write meets a quota even on a filesystem without `fallocate`.
    file.write_all(&[0])?;
    Ok(allocated?)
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
    fn used_up_quota_releases_ballast_although_disk_has_room() {
        let folder = tempfile::tempdir().unwrap();
        let mut ballast = Ballast::new(folder.path(), 10_000);
        let files = || std::fs::read_dir(folder.path()).unwrap().count();
        ballast.reserve(u64::MAX).unwrap();
        ballast.release_for_quota(u64::MAX, 500, allocate);
        assert_eq!(files(), 1, "the ballast stays, and the probe is gone");
        ballast.release_for_quota(u64::MAX, 500, |_, _| Err(rustix::io::Errno::DQUOT.into()));
        assert_eq!(files(), 0);
        ballast.reserve(u64::MAX).unwrap();
        assert_eq!(files(), 0, "the released space is left to the broker");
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
