//! Filesystem usage, and how much garbage the store tolerates at the current usage.

use std::io;
use std::path::Path;

use super::directory::Layout;

/// Space is low when the free space is below a tenth of the filesystem or 2 GiB, whichever is
/// smaller. A configured reserve may raise this threshold.
const SHORT_PART_OF_DISK: u64 = 10;
const MAX_SHORT_BYTES: u64 = 2 * 1024 * 1024 * 1024;
/// Minimum amount of garbage worth collecting, in bytes.
const MIN_GARBAGE_BYTES: u64 = 8 * 1024 * 1024;
/// Percentage of garbage at which blob files and log files are collected. The files then take at
/// most 1.7 times the size of their live data, and a collection rewrites at most 1.5 times as much
/// as it frees.
const GARBAGE_PERCENT: u64 = 40;
/// Percentage of garbage at which files are collected while disk space is low. Freeing space then
/// matters more than avoiding extra writes.
const SHORT_GARBAGE_PERCENT: u64 = 10;

/// Size and usage of a filesystem.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Space {
    /// Space available to an unprivileged process, in bytes.
    pub free_bytes: u64,
    /// Space used by files, in bytes. Together with `free_bytes` it is less than the total if the
    /// filesystem reserves blocks for the administrator.
    pub used_bytes: u64,
    /// Number of files that an unprivileged process may still create, or `None` if there is no
    /// limit.
    pub free_files: Option<u64>,
    /// Disk space that the store may still need for data that it has already accepted, in bytes.
    /// This covers unflushed memtables, queued data that may be written twice, and preallocation of
    /// the log.
    pub owed_bytes: u64,
    /// Total size, in bytes.
    pub total_bytes: u64,
}

/// The filesystems of a data directory. Its large folders may be on disks of their own.
pub(crate) struct DataDisk {
    pub(crate) layout: Layout,
    /// See [`super::RocksOptions::reserve_bytes`].
    pub(crate) reserve_bytes: u64,
}

/// The share of garbage at which files are rewritten.
#[derive(Debug, Clone, Copy)]
pub(crate) struct GarbageLimit {
    percent: u64,
}

impl DataDisk {
    /// Returns the usage of the filesystem with the least free space, and the least number of free
    /// inodes on any of them.
    pub(crate) fn disk(&self) -> io::Result<Space> {
        let mut fullest = filesystem(&self.layout.dir)?;
        let folders = [self.layout.database(), self.layout.log_files()];
        for other in folders.iter().filter_map(|folder| filesystem(folder).ok()) {
            let free_files = fullest.free_files.into_iter().chain(other.free_files).min();
            if other.free_bytes < fullest.free_bytes {
                fullest = other;
            }
            fullest.free_files = free_files;
        }
        Ok(fullest)
    }

    /// True if the filesystem is so full that space must be reclaimed immediately.
    pub(crate) fn is_short(&self) -> bool {
        self.disk().is_ok_and(|disk| self.spare_bytes(disk) == 0)
    }

    /// Returns the bytes that can be used before space is low.
    pub(crate) fn spare_bytes(&self, disk: Space) -> u64 {
        let usual = (disk.total_bytes / SHORT_PART_OF_DISK).min(MAX_SHORT_BYTES);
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

/// Returns a filesystem's usage as the operating system reports it, with `owed_bytes` set to 0.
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
    fn garbage_limit_is_lower_near_reserve() {
        let dir = tempfile::tempdir().unwrap();
        let room = |reserve_bytes| DataDisk {
            layout: Layout::new(dir.path()),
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
