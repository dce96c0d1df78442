//! Rebuilds a folder as a power loss would leave it, from the state that shim.c recorded.

use std::collections::HashMap;
use std::fs::{self, File};
use std::io::Write as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

/// Number of bytes that a disk writes atomically.
const PAGE_BYTES: usize = 4096;

/// A deterministic random number generator.
#[derive(Debug)]
pub(crate) struct SeededRng(u64);

impl SeededRng {
    pub(crate) fn new(seed: u64) -> Self {
        Self(seed)
    }

    pub(crate) fn below(&mut self, end: usize) -> usize {
        self.0 = self
            .0
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) as usize % end.max(1)
    }

    fn coin(&mut self) -> bool {
        self.below(2) == 0
    }
}

/// The amount of unsynced data that still reached the disk.
#[derive(Debug)]
pub(crate) enum UnsyncedData {
    Lost,
    /// Part of the data survives. Each file keeps any of its overwritten pages, and a prefix of its
    /// appended bytes. Each folder keeps either its synced entries or its latest entries.
    ///
    /// No file is longer than the data written to it: ext4 (in its default ordered mode) and XFS
    /// write the bytes before the length. RocksDB relies on that, and treats a MANIFEST that ends
    /// in zeros as corrupt.
    Partly(SeededRng),
}

/// A folder that the shim watched, whose process was killed.
pub(crate) struct PowerLoss<'a> {
    state: &'a Path,
    unsynced: UnsyncedData,
    /// The files at the time of the kill, by inode, including unlinked ones.
    last: HashMap<u64, PathBuf>,
    /// The number of bytes that were written and are lost.
    lost_bytes: u64,
}

impl<'a> PowerLoss<'a> {
    /// Replaces the folder with what a power loss would leave of it, and clears the shim's state.
    /// Returns the number of bytes lost.
    pub(crate) fn apply(root: &Path, state: &'a Path, unsynced: UnsyncedData) -> Result<u64> {
        let mut loss = Self {
            state,
            unsynced,
            last: HashMap::new(),
            lost_bytes: 0,
        };
        loss.find(root)?;
        loss.find(&state.join("trash"))?;
        let rebuilt = root.with_extension("anew");
        fs::create_dir(&rebuilt)?;
        loss.make_folder(fs::metadata(root)?.ino(), Some(root), &rebuilt)?;
        fs::remove_dir_all(root)?;
        fs::rename(&rebuilt, root)?;
        fs::remove_dir_all(state)?;
        fs::create_dir(state)?;
        Ok(loss.lost_bytes)
    }

    fn find(&mut self, folder: &Path) -> Result<()> {
        for entry in fs::read_dir(folder).with_context(|| format!("reading {}", folder.display()))? {
            let entry = entry?;
            if entry.file_type()?.is_dir() {
                self.find(&entry.path())?;
            } else {
                self.last.insert(entry.metadata()?.ino(), entry.path());
            }
        }
        Ok(())
    }

    fn make_folder(&mut self, inode: u64, last: Option<&Path>, to: &Path) -> Result<()> {
        let keeps_last = match &mut self.unsynced {
            UnsyncedData::Lost => false,
            UnsyncedData::Partly(rng) => rng.coin(),
        };
        let names = match last {
            Some(last) if keeps_last => names_now(last)?,
            _ => self.names_synced(inode)?,
        };
        for (name, inode, is_folder) in names {
            let to = to.join(&name);
            if is_folder {
                fs::create_dir(&to)?;
                let last = last.map(|last| last.join(&name)).filter(|last| last.is_dir());
                self.make_folder(inode, last.as_deref(), &to)?;
            } else {
                let bytes = self.content(inode)?;
                File::create(&to)?.write_all(&bytes)?;
            }
        }
        Ok(())
    }

    fn names_synced(&self, inode: u64) -> Result<Vec<(String, u64, bool)>> {
        // A folder that was never synced has no entries.
        let lines = fs::read_to_string(self.state.join(format!("folder-{inode}"))).unwrap_or_default();
        let parse = |line: &str| {
            let mut parts = line.splitn(3, ' ');
            let is_folder = parts.next()? == "d";
            let inode = parts.next()?.parse().ok()?;
            Some((parts.next()?.to_owned(), inode, is_folder))
        };
        lines
            .lines()
            .map(|line| parse(line).with_context(|| format!("the shim wrote {line:?}")))
            .collect()
    }

    fn content(&mut self, inode: u64) -> Result<Vec<u8>> {
        let synced = fs::read(self.state.join(format!("file-{inode}"))).unwrap_or_default();
        let last = match self.last.get(&inode) {
            Some(path) => fs::read(path).with_context(|| format!("reading {}", path.display()))?,
            None => synced.clone(),
        };
        let left = match &mut self.unsynced {
            UnsyncedData::Lost => synced,
            UnsyncedData::Partly(rng) => mix(synced, &last, rng),
        };
        // Whole pages first: files are allocated ahead, and a debug build compares bytes slowly.
        let pages = left.chunks(PAGE_BYTES).zip(last.chunks(PAGE_BYTES));
        let same_bytes = |(left, last): (&[u8], &[u8])| {
            if left == last {
                return left.len();
            }
            left.iter().zip(last).filter(|(left, last)| left == last).count()
        };
        let same: usize = pages.map(same_bytes).sum();
        self.lost_bytes += (last.len() - same) as u64;
        Ok(left)
    }
}

fn names_now(folder: &Path) -> Result<Vec<(String, u64, bool)>> {
    fs::read_dir(folder)?
        .map(|entry| {
            let entry = entry?;
            let name = entry.file_name().to_string_lossy().into_owned();
            Ok((name, entry.metadata()?.ino(), entry.file_type()?.is_dir()))
        })
        .collect()
}

/// Returns file contents somewhere between the synced state and the last written state.
fn mix(synced: Vec<u8>, last: &[u8], rng: &mut SeededRng) -> Vec<u8> {
    let mut left = synced;
    if last.len() < left.len() && rng.coin() {
        left.truncate(last.len());
    }
    for (page, written) in left.chunks_mut(PAGE_BYTES).zip(last.chunks(PAGE_BYTES)) {
        let common = page.len().min(written.len());
        if page[..common] != written[..common] && rng.coin() {
            page[..common].copy_from_slice(&written[..common]);
        }
    }
    if let Some(appended) = last.get(left.len()..) {
        left.extend_from_slice(&appended[..rng.below(appended.len() + 1)]);
    }
    left
}
