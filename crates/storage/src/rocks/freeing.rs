//! Frees the space of deleted files in small steps.
//!
//! A filesystem frees all blocks of a deleted file at once, and syncs wait for that. If the
//! filesystem discards the blocks (ext4 with `discard`), this takes one millisecond per MiB. Data
//! files have 64 MiB or more, and one trim may delete many of them. So every data file gets an
//! extra hard link in a folder next to the database. Once only that link is left, the file has been
//! deleted, and this module truncates it step by step.
//!
//! If another program deletes a file, the link is its last copy. Nothing is freed before the store
//! has confirmed that it lacks no file, and the next start puts log files back (`integrity.rs`).
//!
//! When space is low, no links are kept, and files are freed immediately. A read-only store may
//! have deleted files open, so no file is truncated while a read-only store is open.

use std::collections::{BTreeSet, HashMap, HashSet, VecDeque};
use std::ffi::OsString;
use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirEntryExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime};

use rustix::fs::{FlockOperation, Mode, OFlags, flock};

use super::directory::Layout;
use super::disk_space::filesystem;
use super::links;
use super::stop_signal::StopSignal;

/// Range of the number of bytes freed in one truncation step. A sync may have to wait for one step.
/// Steps grow towards the upper bound if they are slow, so that fewer steps keep up the same rate.
const STEP_BYTES: std::ops::RangeInclusive<u64> = 2 * MIB..=16 * MIB;
/// The target rate per second is the size of the deleted files that are not yet freed, divided by
/// this value.
const PART: u64 = 4;
/// Usual limit on the rate at which deleted data files are freed, in bytes per second. It smooths
/// out bursts in which many files are deleted at once.
const MAX_PACE_BYTES: u64 = 56 * MIB;
/// Time window over which the rate of file deletions is measured. Freeing may exceed
/// `MAX_PACE_BYTES` to keep up with that rate.
const RATE_WINDOW: Duration = Duration::from_mins(1);
/// Freeing may exceed `MAX_PACE_BYTES` so that the backlog of deleted files takes at most this many
/// seconds to free.
const MAX_BACKLOG_SECONDS: u64 = 300;
/// Hard limit on the bytes freed per second.
const HARD_LIMIT_BYTES: u64 = 400 * MIB;
/// Interval between scans for deleted files. `RETRY` is the delay after an error.
const TICK: Duration = Duration::from_secs(1);
const RETRY: Duration = Duration::from_mins(1);
/// Free space below which files are freed immediately, in bytes.
const MIN_ROOM_BYTES: u64 = 4 * 1024 * MIB;
const MIB: u64 = 1024 * 1024;

/// Manages the extra hard links to a database's files. Each link is named after the file's inode
/// number, so that in a copy of the data directory, old links are not mistaken for links to the
/// copied files.
pub(crate) struct GradualDeleter {
    dir: PathBuf,
    database: PathBuf,
    log_files: PathBuf,
    names: PathBuf,
    min_room_bytes: u64,
    /// Latest modification time of the database and log file folders at the last scan. `None` if
    /// that scan may have missed a change.
    seen: Option<SystemTime>,
    /// Deleted files that are kept alive only by their extra hard link, with their sizes, oldest
    /// first.
    deleted: VecDeque<(OsString, u64)>,
    /// Deletion times and sizes of the data files deleted in the last minute.
    flow: VecDeque<(Instant, u64)>,
}

impl GradualDeleter {
    /// Creates the folder of links. It may contain links from an earlier process.
    pub(crate) fn new(layout: &Layout) -> Self {
        let names = layout.deleted();
        if let Err(error) = std::fs::create_dir_all(&names) {
            tracing::warn!(
                error = error.to_string(),
                "cannot create the folder `deleted` in the data directory, so deleting old log files is \
                 not throttled and may delay writes; check the disk and the permissions"
            );
        }
        Self {
            dir: layout.dir.clone(),
            database: layout.database(),
            log_files: layout.log_files(),
            names,
            min_room_bytes: MIN_ROOM_BYTES,
            seen: None,
            deleted: VecDeque::new(),
            flow: VecDeque::new(),
        }
    }

    /// If disk space is low, removes the extra hard links of live files, and then the links of
    /// deleted files until there is enough space.
    pub(crate) fn make_room(&mut self) {
        if self.is_short() {
            self.remove(|file| file.nlink() > 1);
            self.remove(|_| self.is_short());
            self.forget();
        }
    }

    /// Runs until stopped, or until `is_whole` reports that the store has failed or lacks a file.
    /// In that case all links stay.
    pub(crate) fn run(mut self, upkeep: &StopSignal, is_whole: impl Fn() -> bool) {
        let mut pause = TICK;
        while !upkeep.wait(pause) {
            links::remove_abandoned(&self.dir);
            match self.tick(upkeep, &is_whole) {
                Some(next) => pause = next,
                None => return,
            }
        }
        // Remove only the links of live files. The next start frees the deleted files, so that
        // shutdown is fast.
        if is_whole() {
            self.remove(|file| file.nlink() > 1);
        }
    }

    /// Works for about a second. Returns the pause until the next call, or `None` if `is_whole`
    /// forbids freeing.
    fn tick(&mut self, upkeep: &StopSignal, is_whole: impl Fn() -> bool) -> Option<Duration> {
        if self.is_short() {
            if files(&self.names).is_ok_and(|mut links| links.next().is_some()) {
                is_whole().then(|| self.make_room())?;
            }
            return Some(TICK);
        }
        let known = self.deleted.len();
        let scanned = self.scan();
        if self.deleted.len() > known && !is_whole() {
            return None;
        }
        match scanned.and_then(|()| self.free(upkeep)) {
            Ok(()) if self.deleted.is_empty() => Some(TICK),
            // There is no pause while deleted files remain, because `free` limits its own rate.
            Ok(()) => Some(Duration::ZERO),
            Err(error) => is_whole().then(|| {
                tracing::warn!(
                    error = error.to_string(),
                    "throttled deletion of old files failed, so deletion runs unthrottled for one minute \
                     and may delay writes; if this repeats, check the disk"
                );
                self.remove(|_| true);
                self.forget();
                RETRY
            }),
        }
    }

    fn is_short(&self) -> bool {
        filesystem(&self.dir).is_ok_and(|disk| disk.free_bytes < self.min_room_bytes)
    }

    /// Links new files, and detects deleted files.
    fn scan(&mut self) -> io::Result<()> {
        let mut changed = std::fs::metadata(&self.database)?.modified()?;
        let has_log_files = self.log_files.exists();
        if has_log_files {
            changed = changed.max(std::fs::metadata(&self.log_files)?.modified()?);
        }
        if self.seen == Some(changed) {
            return Ok(());
        }
        let mut living: HashMap<_, _> = files(&self.database)?
            .map(|(inode, name)| (link_name(inode, &name), self.database.join(name)))
            .collect();
        if has_log_files {
            // Give the links to log files the extension `.data`. Log files and WALs both end in
            // `.log`, but are freed at different rates.
            let second = |inode| OsString::from(format!("{inode}.data"));
            let log_files = files(&self.log_files)?;
            living.extend(log_files.map(|(inode, name)| (second(inode), self.log_files.join(name))));
        }
        let named: HashSet<_> = files(&self.names)?.map(|(_, name)| name).collect();
        let unlinked = living.iter().filter(|(second, _)| !named.contains(*second));
        for (second, path) in unlinked.filter(|(_, path)| !path.is_symlink()) {
            match std::fs::hard_link(path, self.names.join(second)) {
                // The file was deleted just now, or its folder is on a disk of its own.
                Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::CrossesDevices) => {}
                linked => linked?,
            }
        }
        let known: HashSet<_> = self.deleted.iter().map(|(name, _)| name.clone()).collect();
        for name in named
            .difference(&known)
            .filter(|name| !living.contains_key(*name))
        {
            let bytes = std::fs::symlink_metadata(self.names.join(name))?.len();
            if !is_wal(name) {
                self.flow.push_back((Instant::now(), bytes));
            }
            self.deleted.push_back((name.clone(), bytes));
        }
        // Trust the modification time only if it is old enough. Filesystem timestamps are coarse,
        // so a later change could get the same timestamp.
        let is_old = changed.elapsed().is_ok_and(|age| age >= TICK);
        self.seen = is_old.then_some(changed);
        Ok(())
    }

    /// Frees space from deleted files for about one second.
    fn free(&mut self, upkeep: &StopSignal) -> io::Result<()> {
        while self
            .flow
            .front()
            .is_some_and(|(at, _)| at.elapsed() > RATE_WINDOW)
        {
            self.flow.pop_front();
        }
        let left = |wals: bool| {
            let files = self.deleted.iter().filter(|(name, _)| is_wal(name) == wals);
            files.map(|(_, bytes)| bytes).sum()
        };
        let flow_bytes = self.flow.iter().map(|(_, bytes)| bytes).sum();
        let pace = pace(left(true), left(false), flow_bytes) as f64;
        let began = Instant::now();
        let mut bytes = *STEP_BYTES.start();
        while !self.deleted.is_empty() && began.elapsed() < TICK {
            let step = Instant::now();
            let freed = self.step(bytes)?;
            let took = step.elapsed();
            // Sleep at least as long as the step took, so that other work has the disk at least
            // half of the time.
            let rest = Duration::from_secs_f64(freed as f64 / pace).saturating_sub(took);
            if upkeep.wait(rest.max(took)) {
                break;
            }
            bytes = (pace * step.elapsed().as_secs_f64()) as u64;
            bytes = bytes.clamp(*STEP_BYTES.start(), *STEP_BYTES.end());
        }
        Ok(())
    }

    /// Truncates one file by about `bytes`, or removes its remainder. Returns the number of bytes
    /// freed.
    fn step(&mut self, bytes: u64) -> io::Result<u64> {
        let Some((name, size)) = self.deleted.front_mut() else {
            return Ok(0);
        };
        let path = self.names.join(name);
        let folder = File::open(&self.names)?;
        let is_read = flock(&folder, FlockOperation::NonBlockingLockExclusive).is_err();
        let found = std::fs::symlink_metadata(&path)?;
        // Never truncate a file that has another link. A hard-linked copy of the folder must keep
        // its files intact. Older Tidelog versions also linked symbolic links, whose targets may be
        // live.
        if is_read || *size <= bytes || found.nlink() > 1 || !found.is_file() {
            std::fs::remove_file(path)?;
            return Ok(self.deleted.pop_front().map_or(0, |(_, size)| size));
        }
        let flags = OFlags::WRONLY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let open = File::from(rustix::fs::open(&path, flags, Mode::empty())?);
        // Truncate at a block boundary. A partial block would have to be rewritten.
        let left = (*size - bytes) / MIB * MIB;
        open.set_len(left)?;
        Ok(std::mem::replace(size, left) - left)
    }

    fn forget(&mut self) {
        self.seen = None;
        self.deleted.clear();
    }

    /// Removes the links of the files that match `which`. A file without another link is freed
    /// immediately.
    fn remove(&self, which: impl Fn(&std::fs::Metadata) -> bool) {
        for (_, name) in files(&self.names).into_iter().flatten() {
            let path = self.names.join(name);
            let removed = std::fs::symlink_metadata(&path)
                .ok()
                .filter(&which)
                .map(|_| std::fs::remove_file(&path));
            if let Some(Err(error)) = removed {
                tracing::warn!(
                    path = %path.display(),
                    error = error.to_string(),
                    "cannot remove an obsolete file, so the file still uses disk space; check the disk \
                     and the permissions"
                );
            }
        }
    }
}

/// Keeps deleted files from being truncated until the returned lock file is dropped. Used by
/// readers that may have such files open.
pub(crate) fn hold(names: &Path) -> Option<File> {
    // If the folder does not exist, no process truncates files.
    let folder = File::open(names).ok()?;
    flock(&folder, FlockOperation::LockShared).ok()?;
    Some(folder)
}

/// Returns the names of the links in the folder `names` whose files are deleted, but not freed yet.
pub(crate) fn unfreed(names: &Path) -> io::Result<BTreeSet<String>> {
    if !names.exists() {
        return Ok(BTreeSet::new());
    }
    let is_last = |name: &OsString| {
        names
            .join(name)
            .symlink_metadata()
            .is_ok_and(|file| file.nlink() == 1)
    };
    let unfreed = files(names)?.map(|(_, name)| name).filter(is_last);
    Ok(unfreed.map(|name| name.to_string_lossy().into_owned()).collect())
}

/// Lists the potentially large files of a folder, with their inodes.
fn files(folder: &Path) -> io::Result<impl Iterator<Item = (u64, OsString)>> {
    let entries: Vec<_> = std::fs::read_dir(folder)?.collect::<io::Result<_>>()?;
    let files = entries.into_iter().map(|entry| (entry.ino(), entry.file_name()));
    Ok(files.filter(|(_, name)| {
        let end = Path::new(name).extension();
        ["blob", "data", "log", "sst"]
            .iter()
            .any(|large| end == Some(large.as_ref()))
    }))
}

fn link_name(inode: u64, name: &OsString) -> OsString {
    let mut second = OsString::from(inode.to_string());
    if let Some(end) = Path::new(name).extension() {
        second.push(".");
        second.push(end);
    }
    second
}

fn is_wal(name: &OsString) -> bool {
    Path::new(name).extension() == Some("log".as_ref())
}

/// Returns the rate at which to free deleted files, in bytes per second. `wal_bytes` and
/// `data_bytes` are the sizes of the deleted WALs and data files that are not yet freed.
/// `flow_bytes` is the size of the data files deleted in the last minute.
fn pace(wal_bytes: u64, data_bytes: u64, flow_bytes: u64) -> u64 {
    let usual = (data_bytes / PART).min(MAX_PACE_BYTES);
    // Free 25% faster than files are being deleted, so that the backlog shrinks.
    let keeps_up = flow_bytes * 5 / 4 / RATE_WINDOW.as_secs();
    let data = usual.max(keeps_up).max(data_bytes / MAX_BACKLOG_SECONDS);
    (wal_bytes / PART + data).clamp(MIB, HARD_LIMIT_BYTES)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Creates a database folder with two linked files of 5 MiB.
    fn two_files() -> (tempfile::TempDir, GradualDeleter) {
        let dir = tempfile::tempdir().unwrap();
        let database = dir.path().join("db");
        std::fs::create_dir(&database).unwrap();
        for name in ["000001.blob", "000002.log", "CURRENT"] {
            std::fs::write(database.join(name), vec![7; 5 * MIB as usize]).unwrap();
        }
        let mut deleter = of(&dir);
        deleter.scan().unwrap();
        assert!(deleter.deleted.is_empty());
        assert_eq!(deleter.ends(), ["blob", "log"]);
        (dir, deleter)
    }

    /// Creates a deleter that works however little free space the test machine has.
    fn of(dir: &tempfile::TempDir) -> GradualDeleter {
        GradualDeleter {
            min_room_bytes: 0,
            ..GradualDeleter::new(&Layout::new(dir.path()))
        }
    }

    impl GradualDeleter {
        /// Returns the extensions of the links.
        fn ends(&self) -> Vec<String> {
            let names = files(&self.names).unwrap().map(|(_, name)| name);
            let end = |name: OsString| name.to_string_lossy().rsplit('.').next().unwrap().to_owned();
            let mut ends: Vec<_> = names.map(end).collect();
            ends.sort();
            ends
        }

        /// Deletes a file as RocksDB does, and returns the path of its remaining link.
        fn delete(&mut self, name: &str) -> PathBuf {
            let path = self.database.join(name);
            let inode = std::fs::metadata(&path).unwrap().ino();
            std::fs::remove_file(path).unwrap();
            self.scan().unwrap();
            self.names.join(link_name(inode, &name.into()))
        }
    }

    #[test]
    fn only_deleted_file_is_freed_in_steps() {
        let (_dir, mut deleter) = two_files();
        let deleted = deleter.delete("000001.blob");
        let mut sizes = Vec::new();
        while !deleter.deleted.is_empty() {
            deleter.step(2 * MIB).unwrap();
            sizes.push(std::fs::metadata(&deleted).map_or(0, |file| file.len() / MIB));
        }
        assert_eq!(sizes, [3, 1, 0]);
        let living = std::fs::metadata(deleter.database.join("000002.log")).unwrap();
        assert_eq!(living.len(), 5 * MIB);
        assert_eq!(deleter.ends(), ["log"]);
    }

    #[test]
    fn log_file_is_freed_like_data_file() {
        let (_dir, mut deleter) = two_files();
        let file = deleter.log_files.join("00000001.log");
        std::fs::create_dir(&deleter.log_files).unwrap();
        std::fs::write(&file, [7; 100]).unwrap();
        deleter.forget();
        deleter.scan().unwrap();
        std::fs::remove_file(file).unwrap();
        deleter.scan().unwrap();
        assert_eq!(deleter.ends(), ["blob", "data", "log"]);
        assert_eq!(deleter.flow.iter().map(|(_, bytes)| bytes).sum::<u64>(), 100);
    }

    #[test]
    fn open_or_linked_file_is_not_truncated() {
        let (dir, mut deleter) = two_files();
        let reading = hold(&deleter.names).unwrap();
        let mut open = File::open(deleter.database.join("000001.blob")).unwrap();
        let copy = dir.path().join("copy");
        std::fs::hard_link(deleter.database.join("000002.log"), &copy).unwrap();
        let deleted = deleter.delete("000001.blob");
        deleter.step(2 * MIB).unwrap();
        assert!(!deleted.exists(), "as if it had no second name");
        let mut bytes = Vec::new();
        io::Read::read_to_end(&mut open, &mut bytes).unwrap();
        assert_eq!(bytes.len() as u64, 5 * MIB);
        drop(reading);

        deleter.delete("000002.log");
        deleter.step(2 * MIB).unwrap();
        assert_eq!(std::fs::metadata(copy).unwrap().len(), 5 * MIB);
        assert_eq!(deleter.ends(), [""; 0]);
    }

    #[test]
    fn target_of_symbolic_link_is_never_cut() {
        let (dir, mut deleter) = two_files();
        let target = dir.path().join("elsewhere");
        std::fs::write(&target, vec![7; 5 * MIB as usize]).unwrap();
        for link in [deleter.database.join("000003.sst"), deleter.names.join("1.data")] {
            std::os::unix::fs::symlink(&target, link).unwrap();
        }
        deleter.forget();
        deleter.scan().unwrap();
        deleter.step(2 * MIB).unwrap();
        assert_eq!(deleter.ends(), ["blob", "log"]);
        assert_eq!(std::fs::metadata(target).unwrap().len(), 5 * MIB);
    }

    #[test]
    fn nothing_is_freed_while_store_lacks_a_file() {
        for min_room_bytes in [0, u64::MAX] {
            let (_dir, mut deleter) = two_files();
            deleter.min_room_bytes = min_room_bytes;
            std::fs::remove_file(deleter.database.join("000001.blob")).unwrap();
            deleter.forget();
            assert_eq!(deleter.tick(&StopSignal::default(), || false), None);
            assert_eq!(deleter.ends(), ["blob", "log"]);
        }
    }

    #[test]
    fn deleted_files_are_left_to_next_process() {
        let (dir, mut deleter) = two_files();
        deleter.delete("000001.blob");
        let upkeep = StopSignal::default();
        upkeep.stop();
        deleter.run(&upkeep, || true);
        let mut next = of(&dir);
        assert_eq!(next.ends(), ["blob"], "living files have one name again");
        next.scan().unwrap();
        assert_eq!(next.deleted.len(), 1);
    }

    #[test]
    fn low_space_removes_all_links() {
        let (_dir, mut deleter) = two_files();
        deleter.delete("000001.blob");
        deleter.make_room();
        assert_eq!(deleter.ends(), ["blob", "log"]);
        deleter.min_room_bytes = u64::MAX;
        deleter.make_room();
        assert_eq!(deleter.ends(), [""; 0]);
        let living = std::fs::metadata(deleter.database.join("000002.log")).unwrap();
        assert_eq!(living.len(), 5 * MIB);
    }

    #[test]
    fn freeing_keeps_up_with_deleting() {
        let mib = |wals, data, flow| pace(wals * MIB, data * MIB, flow * MIB) / MIB;
        assert_eq!(mib(0, 80, 80), 20);
        assert_eq!(mib(0, 3_000, 2_000), 56, "a burst has time");
        assert_eq!(mib(0, 10, 12_000), 250);
        assert_eq!(mib(400, 3_000, 2_000), 156, "WALs come all the time");
        assert_eq!(mib(0, 60_000, 0), 200, "also if that was long ago");
        assert_eq!(mib(0, 1_000_000, 1_000_000), 400);
        assert_eq!(mib(0, 0, 0), 1);
    }
}
