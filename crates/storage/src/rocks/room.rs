//! How full the filesystem is, and how much garbage it can therefore bear.

use std::io;
use std::path::{Path, PathBuf};

/// Room is short when less is free than a tenth of the filesystem, or than 2 GiB if that is
/// smaller. A configured reserve may raise that mark.
const SHORT_PART_OF_DISK: u64 = 10;
const MOST_SHORT_BYTES: u64 = 2 * 1024 * 1024 * 1024;
/// Garbage below this is left alone, bytes.
const MIN_GARBAGE_BYTES: u64 = 8 * 1024 * 1024;
/// Garbage is collected once it is this part of what files hold, per cent. So they take at most 1.7
/// times what lives, and at most one and a half times what is freed is rewritten.
const GARBAGE_PERCENT: u64 = 40;
/// The same while room is short: then space counts for more than writes.
const SHORT_GARBAGE_PERCENT: u64 = 10;

/// A filesystem's size, and what is left of it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Space {
    /// What an unprivileged process may still fill, bytes.
    pub free_bytes: u64,
    /// What files take, bytes. With `free_bytes` it is less than the whole where the filesystem
    /// keeps room for the administrator.
    pub used_bytes: u64,
    /// How many files an unprivileged process may still create; `None` where there is no such
    /// limit.
    pub free_files: Option<u64>,
    /// What the store may yet take of it for what it has accepted, bytes: memtables are still to be
    /// flushed, what is queued may be written twice, and the log is allocated ahead.
    pub owed_bytes: u64,
    /// All of it, bytes.
    pub total_bytes: u64,
}

/// The filesystem of a data directory.
pub(crate) struct Room {
    pub(crate) dir: PathBuf,
    /// See [`super::RocksOptions::reserve_bytes`].
    pub(crate) reserve_bytes: u64,
}

/// From which part of garbage on files are rewritten.
#[derive(Debug, Clone, Copy)]
pub(crate) struct GarbageLimit {
    percent: u64,
}

impl Room {
    pub(crate) fn disk(&self) -> io::Result<Space> {
        filesystem(&self.dir)
    }

    /// Whether the filesystem is so full that what can be freed is freed at once.
    pub(crate) fn is_short(&self) -> bool {
        self.disk().is_ok_and(|disk| self.spare_bytes(disk) == 0)
    }

    /// How much may be taken before room is short.
    pub(crate) fn spare_bytes(&self, disk: Space) -> u64 {
        let usual = (disk.total_bytes / SHORT_PART_OF_DISK).min(MOST_SHORT_BYTES);
        let near_reserve = self.reserve_bytes.saturating_add(self.reserve_bytes / 4);
        disk.free_bytes.saturating_sub(usual.max(near_reserve))
    }

    pub(crate) fn garbage_limit(&self) -> GarbageLimit {
        if self.is_short() {
            GarbageLimit::SHORT
        } else {
            GarbageLimit::USUAL
        }
    }
}

impl GarbageLimit {
    pub(crate) const USUAL: Self = Self {
        percent: GARBAGE_PERCENT,
    };
    const SHORT: Self = Self {
        percent: SHORT_GARBAGE_PERCENT,
    };

    pub(crate) fn is_reached(self, garbage_bytes: u64, total_bytes: u64) -> bool {
        garbage_bytes >= MIN_GARBAGE_BYTES && garbage_bytes * 100 >= total_bytes * self.percent
    }
}

/// A filesystem as the operating system has it: nothing is owed.
pub(crate) fn filesystem(path: &Path) -> io::Result<Space> {
    Ok(space_of(&rustix::fs::statvfs(path)?))
}

pub(crate) fn space_of(found: &rustix::fs::StatVfs) -> Space {
    Space {
        free_bytes: found.f_bavail * found.f_frsize,
        used_bytes: found.f_blocks.saturating_sub(found.f_bfree) * found.f_frsize,
        free_files: (found.f_files > 0).then_some(found.f_favail),
        owed_bytes: 0,
        total_bytes: found.f_blocks * found.f_frsize,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn near_the_reserve_less_garbage_is_borne_and_nothing_is_spare() {
        let dir = tempfile::tempdir().unwrap();
        let room = |reserve_bytes| Room {
            dir: dir.path().to_owned(),
            reserve_bytes,
        };
        let disk = Space {
            free_bytes: 300,
            total_bytes: 800,
            ..room(0).disk().unwrap()
        };
        assert_eq!(
            [0, 200, 240].map(|reserve| room(reserve).spare_bytes(disk)),
            [220, 50, 0]
        );
        let (garbage, total) = (MIN_GARBAGE_BYTES, 5 * MIN_GARBAGE_BYTES);
        assert!(room(u64::MAX).garbage_limit().is_reached(garbage, total));
        assert!(!GarbageLimit::USUAL.is_reached(garbage, total));
    }
}
