//! The folder that holds one broker's backup.
//!
//! ```text
//! tidelog-backup.lock   marks the folder, and is locked by a running backup
//! backup-7/             a whole backup
//! latest                a symbolic link to it
//! backup-8/             the next one, which shares unchanged files by hard links
//! ```
//!
//! Renaming the link completes a backup. Only then is the older one removed.

use std::fs::{File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use tidelog_storage::create_dir_durably;

use crate::commands::durable::sync_folder_of;
use crate::exit::Failure;

const LOCK: &str = "tidelog-backup.lock";
const LATEST: &str = "latest";
const PREFIX: &str = "backup-";

pub(super) struct Destination {
    folder: PathBuf,
    /// The number of the latest backup, or 0.
    number: u64,
    _lock: File,
}

/// True if `dir` is a destination, or a backup in one.
pub(in crate::commands) fn is_in_destination(dir: &Path) -> bool {
    let found = dir.canonicalize().unwrap_or_default();
    found.ancestors().take(2).any(|folder| folder.join(LOCK).exists())
}

impl Destination {
    pub(super) fn open(folder: &Path) -> Result<Self> {
        let what = || format!("opening {}", folder.display());
        create_dir_durably(folder).with_context(what)?;
        let mut others = std::fs::read_dir(folder).with_context(what)?.flatten();
        if !folder.join(LOCK).exists() && others.any(|entry| entry.file_name() != "lost+found") {
            let text = format!(
                "{} is neither empty nor an earlier backup; name a new folder",
                folder.display()
            );
            return Err(Failure::usage(text).into());
        }
        let lock = File::create(folder.join(LOCK)).with_context(what)?;
        match lock.try_lock() {
            Err(TryLockError::WouldBlock) => {
                bail!("another backup is writing to {}; wait for it", folder.display())
            }
            locked => locked.with_context(what)?,
        }
        let number = match std::fs::read_link(folder.join(LATEST)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Some(0),
            Err(error) if error.kind() == io::ErrorKind::InvalidInput => None,
            name => number_of(&name.with_context(what)?),
        };
        let moved = || {
            format!(
                "{} is not a symbolic link to a backup; name a new folder",
                folder.join(LATEST).display()
            )
        };
        Ok(Self {
            folder: folder.to_owned(),
            number: number.with_context(moved)?,
            _lock: lock,
        })
    }

    pub(super) fn latest(&self) -> PathBuf {
        self.folder.join(LATEST)
    }

    /// Removes what interrupted backups have left, and returns the folder for the next one.
    pub(super) fn next(&self) -> Result<PathBuf> {
        self.keep_only(self.number)?;
        Ok(self.folder.join(self.next_name()))
    }

    /// Makes the next backup the latest.
    pub(super) fn complete(&self) -> Result<()> {
        let aside = self.latest().with_extension("new");
        let link = || {
            let _ = std::fs::remove_file(&aside);
            std::os::unix::fs::symlink(self.next_name(), &aside)?;
            std::fs::rename(&aside, self.latest())?;
            sync_folder_of(&aside)
        };
        link().with_context(|| format!("creating the symbolic link {}", self.latest().display()))?;
        self.keep_only(self.number + 1)
    }

    fn next_name(&self) -> String {
        format!("{PREFIX}{}", self.number + 1)
    }

    fn keep_only(&self, number: u64) -> Result<()> {
        for entry in std::fs::read_dir(&self.folder)? {
            let entry = entry?;
            if number_of(entry.file_name().as_ref()).is_some_and(|other| other != number) {
                let path = entry.path();
                std::fs::remove_dir_all(&path).with_context(|| format!("removing {}", path.display()))?;
            }
        }
        Ok(())
    }
}

fn number_of(name: &Path) -> Option<u64> {
    name.to_str()?.strip_prefix(PREFIX)?.parse().ok()
}
