//! The log files that a running store owns, so that it notices when another program deletes,
//! replaces or cuts one. Reads and writes do not show that, because an open file outlives its name.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use parking_lot::Mutex;
use rustix::fs::{AtFlags, CWD, StatxFlags, statx};
use tidelog_types::advice::Explanation;

/// The expected state of every log file of a folder.
pub(crate) struct Ledger {
    folder: PathBuf,
    files: Mutex<BTreeMap<u32, FileState>>,
}

#[derive(Debug, Clone, Copy)]
struct FileState {
    inode: u64,
    /// A log file never shrinks below this length.
    bytes: u64,
}

impl Ledger {
    /// Records the folder's log files as they are now.
    pub(super) fn of(folder: &Path) -> io::Result<Self> {
        let ledger = Self {
            folder: folder.to_owned(),
            files: Mutex::default(),
        };
        for file in super::list(folder)? {
            ledger.add(file)?;
        }
        Ok(ledger)
    }

    pub(super) fn add(&self, file: u32) -> io::Result<()> {
        let state = FileState::of(&super::path(&self.folder, file))?;
        self.files.lock().insert(file, state);
        Ok(())
    }

    /// Records that a file has at least `bytes` from now on.
    pub(super) fn grow(&self, file: u32, bytes: u64) {
        if let Some(state) = self.files.lock().get_mut(&file) {
            state.bytes = state.bytes.max(bytes);
        }
    }

    /// Records that the store is about to delete a file.
    pub(crate) fn forget(&self, file: u32) {
        self.files.lock().remove(&file);
    }

    /// Fails if the file is no longer as the store left it.
    pub(crate) fn check(&self, file: u32) -> io::Result<()> {
        let Some(known) = self.files.lock().get(&file).copied() else {
            return Ok(());
        };
        let path = super::path(&self.folder, file);
        let what = match FileState::of(&path) {
            Ok(found) if found.inode != known.inode => "was replaced by another program".to_owned(),
            Ok(found) if found.bytes < known.bytes => format!(
                "was truncated from {} to {} bytes by another program",
                known.bytes, found.bytes
            ),
            Ok(_) => return Ok(()),
            Err(error) if error.kind() == ErrorKind::NotFound => "was deleted by another program".to_owned(),
            Err(error) if !super::is_damage(&error) => return Ok(()),
            Err(error) => format!("cannot be accessed: {error}"),
        };
        // The store itself may have deleted the file since the lookup above.
        if !self.files.lock().contains_key(&file) {
            return Ok(());
        }
        Err(io::Error::other(Explanation::new(
            format!(
                "log file {} {what}, so its records may be lost on this broker",
                path.display()
            ),
            "exclude the data directory from clean-up jobs, then restart the broker",
        )))
    }

    /// Checks at most `max` files, from the number `first` on. Returns the number at which to
    /// continue, which is 0 after the last file.
    pub(crate) fn check_from(&self, first: u32, max: usize) -> io::Result<u32> {
        let files: Vec<_> = {
            let files = self.files.lock();
            files.range(first..).map(|(file, _)| *file).collect()
        };
        files.iter().take(max).try_for_each(|file| self.check(*file))?;
        Ok(files.get(max).copied().unwrap_or(0))
    }
}

impl FileState {
    fn of(path: &Path) -> io::Result<Self> {
        // Do not ask for timestamps. After such a query, Linux updates the inode at the next write.
        match statx(CWD, path, AtFlags::empty(), StatxFlags::INO | StatxFlags::SIZE) {
            Ok(found) => Ok(Self {
                inode: found.stx_ino,
                bytes: found.stx_size,
            }),
            // Old kernels and some sandboxes have no `statx`.
            Err(_) => std::fs::metadata(path).map(|found| Self {
                inode: found.ino(),
                bytes: found.len(),
            }),
        }
    }
}
