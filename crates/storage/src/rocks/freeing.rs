//! Deleted files give their room back in small steps.
//!
//! A filesystem frees all blocks of a deleted file at once, and syncs wait for that: one
//! millisecond for each MiB where it tells the disk of them (ext4 with `discard`). Data files
//! have 64 MiB and more, and a trim may end many of them. So each of them has a second name,
//! in a folder beside the database. A file that is left with only that one was deleted, and is cut
//! shorter step by step.
//!
//! Where there is little room no second names are kept: files go at once there. Who looks into the
//! directory without a broker may have deleted files open: meanwhile no file is cut.

use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};
use std::ffi::OsString;
use std::fs::{File, OpenOptions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirEntryExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime};

use rustix::fs::{FlockOperation, flock};

use super::room::filesystem;
use super::upkeep::Upkeep;

/// How much is freed at once, bytes: what a sync may have to wait for. The second is the most,
/// where steps take long and so cannot be many.
const STEP_BYTES: std::ops::RangeInclusive<u64> = 2 * MIB..=16 * MIB;
/// A second frees this part of what there is,
const PART: u64 = 4;
/// but of data files no more than that, bytes: many may go at once,
const MAX_PACE_BYTES: u64 = 56 * MIB;
/// unless they are deleted faster, over this long,
const MEMORY: Duration = Duration::from_mins(1);
/// or would take longer than that, seconds,
const MOST_SECONDS: u64 = 300;
/// and never more than that, bytes.
const MOST_BYTES: u64 = 400 * MIB;
/// How often deleted files are looked for, and how long after an error.
const TICK: Duration = Duration::from_secs(1);
const RETRY: Duration = Duration::from_mins(1);
/// Files are freed at once where less than this is free, bytes.
const MIN_ROOM_BYTES: u64 = 4 * 1024 * MIB;
const MIB: u64 = 1024 * 1024;

/// The second names of a database's files. Each is the file's inode, so that a copy of the folder
/// takes none for another.
pub(crate) struct Freeing {
    database: PathBuf,
    log_files: PathBuf,
    names: PathBuf,
    min_room_bytes: u64,
    /// When either folder last changed, if all was seen that there was then.
    seen: Option<SystemTime>,
    /// Files without another name, and how large they are.
    deleted: BTreeMap<OsString, u64>,
    /// When data files were deleted, and how large they were: the last minute's.
    flow: VecDeque<(Instant, u64)>,
}

impl Freeing {
    /// Makes the folder of second names. An earlier process may have left some.
    pub(crate) fn new(database: PathBuf, log_files: PathBuf, names: PathBuf) -> Self {
        if let Err(error) = std::fs::create_dir_all(&names) {
            tracing::warn!(%error, "deleted files are freed at once");
        }
        Self {
            database,
            log_files,
            names,
            min_room_bytes: MIN_ROOM_BYTES,
            seen: None,
            deleted: BTreeMap::new(),
            flow: VecDeque::new(),
        }
    }

    /// Where there is little room, removes all second names: of living files first, and then
    /// deleted ones, until there is enough. Returns whether there was too little.
    pub(crate) fn make_room(&mut self) -> bool {
        let is_short = || {
            let disk = filesystem(&self.database);
            disk.is_ok_and(|disk| disk.free_bytes < self.min_room_bytes)
        };
        if !is_short() {
            return false;
        }
        self.remove(|file| file.nlink() > 1);
        self.remove(|_| is_short());
        self.forget();
        true
    }

    /// Runs until it is stopped.
    pub(crate) fn run(mut self, upkeep: &Upkeep) {
        // While there is something to free, that takes its time.
        let mut pause = TICK;
        while !upkeep.wait(pause) {
            if self.make_room() {
                pause = TICK;
                continue;
            }
            pause = match self.look().and_then(|()| self.free(upkeep)) {
                Ok(()) if self.deleted.is_empty() => TICK,
                Ok(()) => Duration::ZERO,
                Err(error) => {
                    tracing::warn!(%error, "deleted files are freed at once, for a minute");
                    self.remove(|_| true);
                    self.forget();
                    RETRY
                }
            };
        }
        // What was deleted stays for the next start, so that this end takes no time.
        self.remove(|file| file.nlink() > 1);
    }

    /// Gives new files a second name, and looks which were deleted.
    fn look(&mut self) -> io::Result<()> {
        let mut changed = std::fs::metadata(&self.database)?.modified()?;
        let has_log_files = self.log_files.exists();
        if has_log_files {
            changed = changed.max(std::fs::metadata(&self.log_files)?.modified()?);
        }
        if self.seen == Some(changed) {
            return Ok(());
        }
        let mut living: HashMap<_, _> = files(&self.database)?
            .map(|(inode, name)| (second_name(inode, &name), self.database.join(name)))
            .collect();
        if has_log_files {
            // Their own ending is that of WALs, which go at another pace.
            let second = |inode| OsString::from(format!("{inode}.data"));
            let log_files = files(&self.log_files)?;
            living.extend(log_files.map(|(inode, name)| (second(inode), self.log_files.join(name))));
        }
        let named: HashSet<_> = files(&self.names)?.map(|(_, name)| name).collect();
        for (second, path) in living.iter().filter(|(second, _)| !named.contains(*second)) {
            match std::fs::hard_link(path, self.names.join(second)) {
                // It was deleted just now.
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                linked => linked?,
            }
        }
        for name in named.into_iter().filter(|name| !living.contains_key(name)) {
            if !self.deleted.contains_key(&name) {
                let bytes = std::fs::metadata(self.names.join(&name))?.len();
                if !is_wal(&name) {
                    self.flow.push_back((Instant::now(), bytes));
                }
                self.deleted.insert(name, bytes);
            }
        }
        // Clocks of filesystems are coarse: more may happen within the same tick.
        let is_old = changed.elapsed().is_ok_and(|age| age >= TICK);
        self.seen = is_old.then_some(changed);
        Ok(())
    }

    /// Frees part of what was deleted, for about a second.
    fn free(&mut self, upkeep: &Upkeep) -> io::Result<()> {
        while self.flow.front().is_some_and(|(at, _)| at.elapsed() > MEMORY) {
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
            // The disk is others' for half of the time at least.
            let rest = Duration::from_secs_f64(freed as f64 / pace).saturating_sub(took);
            if upkeep.wait(rest.max(took)) {
                break;
            }
            bytes = (pace * step.elapsed().as_secs_f64()) as u64;
            bytes = bytes.clamp(*STEP_BYTES.start(), *STEP_BYTES.end());
        }
        Ok(())
    }

    /// Cuts one file shorter by about so much, or removes what is left of it. How much that freed,
    /// bytes.
    fn step(&mut self, bytes: u64) -> io::Result<u64> {
        let Some(mut file) = self.deleted.first_entry() else {
            return Ok(0);
        };
        let path = self.names.join(file.key());
        let folder = File::open(&self.names)?;
        let is_read = flock(&folder, FlockOperation::NonBlockingLockExclusive).is_err();
        let open = OpenOptions::new().write(true).open(&path)?;
        // Somebody else's name is one more reason: a copy of the folder by links keeps all files.
        if is_read || *file.get() <= bytes || open.metadata()?.nlink() > 1 {
            std::fs::remove_file(path)?;
            return Ok(file.remove());
        }
        // Whole blocks: part of one would have to be written anew.
        let left = (*file.get() - bytes) / MIB * MIB;
        open.set_len(left)?;
        Ok(file.insert(left) - left)
    }

    fn forget(&mut self) {
        self.seen = None;
        self.deleted.clear();
    }

    /// Removes the second names of some files. One without another name is freed at once.
    fn remove(&self, which: impl Fn(&std::fs::Metadata) -> bool) {
        for (_, name) in files(&self.names).into_iter().flatten() {
            let path = self.names.join(name);
            let removed = std::fs::metadata(&path)
                .ok()
                .filter(&which)
                .map(|_| std::fs::remove_file(&path));
            if let Some(Err(error)) = removed {
                tracing::warn!(%error, path = %path.display(), "a deleted file takes room");
            }
        }
    }
}

/// Keeps deleted files whole until it is dropped, for who has them open.
pub(crate) fn hold(names: &Path) -> Option<File> {
    // Without the folder there is nobody who would cut them.
    let folder = File::open(names).ok()?;
    flock(&folder, FlockOperation::LockShared).ok()?;
    Some(folder)
}

/// The files of a folder that may be large, with their inodes.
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

fn second_name(inode: u64, name: &OsString) -> OsString {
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

/// How much is freed within a second, bytes, while so much is left of WALs and of data files, and
/// so much of the latter was deleted within the last minute.
fn pace(wal_bytes: u64, data_bytes: u64, flow_bytes: u64) -> u64 {
    let usual = (data_bytes / PART).min(MAX_PACE_BYTES);
    // A quarter more, so that less and less is left.
    let keeps_up = flow_bytes * 5 / 4 / MEMORY.as_secs();
    let data = usual.max(keeps_up).max(data_bytes / MOST_SECONDS);
    (wal_bytes / PART + data).clamp(MIB, MOST_BYTES)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A database's folder with two files of 5 MiB, which have their second names.
    fn two_files() -> (tempfile::TempDir, Freeing) {
        let dir = tempfile::tempdir().unwrap();
        let database = dir.path().join("db");
        std::fs::create_dir(&database).unwrap();
        for name in ["000001.blob", "000002.log", "CURRENT"] {
            std::fs::write(database.join(name), vec![7; 5 * MIB as usize]).unwrap();
        }
        let mut freeing = of(&dir);
        freeing.look().unwrap();
        assert!(freeing.deleted.is_empty());
        assert_eq!(freeing.ends(), ["blob", "log"]);
        (dir, freeing)
    }

    /// However little room there is where tests run.
    fn of(dir: &tempfile::TempDir) -> Freeing {
        Freeing {
            min_room_bytes: 0,
            ..Freeing::new(
                dir.path().join("db"),
                dir.path().join("batches"),
                dir.path().join("deleted"),
            )
        }
    }

    impl Freeing {
        /// What the second names end with.
        fn ends(&self) -> Vec<String> {
            let names = files(&self.names).unwrap().map(|(_, name)| name);
            let end = |name: OsString| name.to_string_lossy().rsplit('.').next().unwrap().to_owned();
            let mut ends: Vec<_> = names.map(end).collect();
            ends.sort();
            ends
        }

        /// Deletes a file as RocksDB does. Where its blocks are now.
        fn delete(&mut self, name: &str) -> PathBuf {
            let path = self.database.join(name);
            let inode = std::fs::metadata(&path).unwrap().ino();
            std::fs::remove_file(path).unwrap();
            self.look().unwrap();
            self.names.join(second_name(inode, &name.into()))
        }
    }

    #[test]
    fn a_deleted_file_is_freed_step_by_step_and_no_other_one() {
        let (_dir, mut freeing) = two_files();
        let deleted = freeing.delete("000001.blob");
        let mut sizes = Vec::new();
        while !freeing.deleted.is_empty() {
            freeing.step(2 * MIB).unwrap();
            sizes.push(std::fs::metadata(&deleted).map_or(0, |file| file.len() / MIB));
        }
        assert_eq!(sizes, [3, 1, 0]);
        let living = std::fs::metadata(freeing.database.join("000002.log")).unwrap();
        assert_eq!(living.len(), 5 * MIB);
        assert_eq!(freeing.ends(), ["log"]);
    }

    #[test]
    fn a_deleted_log_file_is_freed_like_a_data_file() {
        let (_dir, mut freeing) = two_files();
        let file = freeing.log_files.join("00000001.log");
        std::fs::create_dir(&freeing.log_files).unwrap();
        std::fs::write(&file, [7; 100]).unwrap();
        freeing.forget();
        freeing.look().unwrap();
        std::fs::remove_file(file).unwrap();
        freeing.look().unwrap();
        assert_eq!(freeing.ends(), ["blob", "data", "log"]);
        assert_eq!(freeing.flow.iter().map(|(_, bytes)| bytes).sum::<u64>(), 100);
    }

    #[test]
    fn who_has_a_deleted_file_open_or_linked_keeps_all_of_it() {
        let (dir, mut freeing) = two_files();
        let reading = hold(&freeing.names).unwrap();
        let mut open = File::open(freeing.database.join("000001.blob")).unwrap();
        let copy = dir.path().join("copy");
        std::fs::hard_link(freeing.database.join("000002.log"), &copy).unwrap();
        let deleted = freeing.delete("000001.blob");
        freeing.step(2 * MIB).unwrap();
        assert!(!deleted.exists(), "as if it had no second name");
        let mut bytes = Vec::new();
        io::Read::read_to_end(&mut open, &mut bytes).unwrap();
        assert_eq!(bytes.len() as u64, 5 * MIB);
        drop(reading);

        freeing.delete("000002.log");
        freeing.step(2 * MIB).unwrap();
        assert_eq!(std::fs::metadata(copy).unwrap().len(), 5 * MIB);
        assert_eq!(freeing.ends(), [""; 0]);
    }

    #[test]
    fn an_ended_process_leaves_what_was_deleted_to_the_next_one() {
        let (dir, mut freeing) = two_files();
        freeing.delete("000001.blob");
        let upkeep = Upkeep::default();
        upkeep.stop();
        freeing.run(&upkeep);
        let mut next = of(&dir);
        assert_eq!(next.ends(), ["blob"], "living files have one name again");
        next.look().unwrap();
        assert_eq!(next.deleted.len(), 1);
    }

    #[test]
    fn without_room_nothing_is_kept() {
        let (_dir, mut freeing) = two_files();
        freeing.delete("000001.blob");
        assert!(!freeing.make_room());
        freeing.min_room_bytes = u64::MAX;
        assert!(freeing.make_room());
        assert_eq!(freeing.ends(), [""; 0]);
        let living = std::fs::metadata(freeing.database.join("000002.log")).unwrap();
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
