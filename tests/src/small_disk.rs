//! Small filesystems of a few hundred megabytes, for full-disk tests.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

/// Size of each allocation while filling a disk. It is smaller than the space left for other
/// writers, so that their concurrent writes do not hit a full disk.
const STEP_BYTES: u64 = 32 * 1024 * 1024;

/// An in-memory filesystem, mounted at a folder until this is dropped. Mounting requires root.
#[derive(Debug)]
pub struct SmallDisk {
    at: PathBuf,
    is_kept: bool,
}

impl SmallDisk {
    /// Mounts a filesystem of this size at a folder, which it creates.
    ///
    /// Fails if mounting is not possible, because full-disk behaviour would otherwise go untested.
    pub fn mount(at: &Path, size_mib: u32) -> Result<Self> {
        Self::mount_with(at, &format!("size={size_mib}m"))
    }

    /// Like `mount`, but the filesystem holds at most `files` files.
    pub fn mount_for_files(at: &Path, size_mib: u32, files: u32) -> Result<Self> {
        Self::mount_with(at, &format!("size={size_mib}m,nr_inodes={files}"))
    }

    fn mount_with(at: &Path, options: &str) -> Result<Self> {
        std::fs::create_dir_all(at).with_context(|| format!("making {}", at.display()))?;
        let output = Command::new("mount")
            .args(["-t", "tmpfs", "-o", options, "tidelog-test"])
            .arg(at)
            .output()
            .context("running mount")?;
        ensure!(
            output.status.success(),
            "a FULL DISK CANNOT BE TESTED here: this test mounts a small filesystem, which needs root (CAP_SYS_ADMIN); run the tests as \
             root. mount said: {}",
            String::from_utf8_lossy(&output.stderr).trim()
        );
        Ok(Self {
            at: at.to_owned(),
            is_kept: false,
        })
    }

    /// Fills the disk until at most `leave_bytes` are free. [`Self::make_room`] undoes it.
    ///
    /// Other writers see the free space shrink step by step, and never below `leave_bytes`.
    pub fn fill(&self, leave_bytes: u64) -> Result<()> {
        let file = std::fs::File::create(self.filler()).context("making the file that fills it")?;
        let mut taken = 0;
        loop {
            let step = self.free_bytes()?.saturating_sub(leave_bytes).min(STEP_BYTES);
            if step == 0 {
                return Ok(());
            }
            rustix::fs::fallocate(&file, rustix::fs::FallocateFlags::empty(), taken, step)
                .context("filling a disk")?;
            taken += step;
        }
    }

    /// Makes the filesystem smaller, so that about this many bytes are free. Unlike
    /// [`Self::fill`], this takes no memory.
    pub fn shrink_to_leave(&self, leave_bytes: u64) -> Result<()> {
        let space = rustix::fs::statvfs(&self.at)?;
        let size = (space.f_blocks - space.f_bfree) * space.f_frsize + leave_bytes;
        let mut mount = Command::new("mount");
        mount.args(["-o", &format!("remount,size={size}")]).arg(&self.at);
        ensure!(mount.status()?.success(), "the filesystem was not made smaller");
        Ok(())
    }

    /// Creates empty files until the disk has room for at most `leave_files` more.
    /// [`Self::make_room`] undoes it.
    pub fn fill_with_files(&self, leave_files: u64) -> Result<()> {
        let folder = self.filler().with_extension("files");
        std::fs::create_dir_all(&folder).context("making a folder of files")?;
        let first = std::fs::read_dir(&folder)?.count();
        for number in first.. {
            if rustix::fs::statvfs(&self.at)?.f_favail <= leave_files {
                break;
            }
            std::fs::File::create(folder.join(number.to_string())).context("filling a disk with files")?;
        }
        Ok(())
    }

    /// Frees what [`Self::fill`] and [`Self::fill_with_files`] took.
    pub fn make_room(&self) -> Result<()> {
        let removed = [
            std::fs::remove_file(self.filler()),
            std::fs::remove_dir_all(self.filler().with_extension("files")),
        ];
        for result in removed {
            match result {
                Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                    return Err(error).context("making room");
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Keeps the filesystem mounted when this is dropped.
    pub fn keep(&mut self) {
        self.is_kept = true;
    }

    fn filler(&self) -> PathBuf {
        self.at.join("of-another-program")
    }

    /// Returns the free space, in bytes.
    pub fn free_bytes(&self) -> Result<u64> {
        let space = rustix::fs::statvfs(&self.at)?;
        Ok(space.f_bavail * space.f_frsize)
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        if self.is_kept {
            return;
        }
        // Unmount lazily, because running or just-killed brokers may still have files open there.
        let unmounted = Command::new("umount").arg("--lazy").arg(&self.at).status();
        if !unmounted.is_ok_and(|status| status.success()) {
            eprintln!("{} stays mounted", self.at.display());
        }
    }
}
