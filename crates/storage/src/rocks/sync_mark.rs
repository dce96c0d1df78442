//! The sync mark, a file that records how far a database was synced, so that a lost WAL tail is
//! detected.
//!
//! RocksDB silently drops everything after the first damaged record of its WAL. So the last synced
//! sequence number is stored in a small separate file. That file has two checksummed slots that are
//! written alternately, so a torn write leaves the other slot intact. The file is preallocated, and
//! an update is one block write and one fdatasync.
//!
//! 1. The sync mark is created before the database, at sequence 0.
//! 2. While the database runs, the sync mark lags behind the syncs by at most about a second. After
//!    a clean stop it is exact.
//! 3. Before the database is reopened for writing, it is opened read-only to check that it has
//!    reached the sequence number in the sync mark.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use tidelog_types::advice::Explanation;
use tidelog_types::crash::point;

/// Distance between the slots, in bytes. Each slot has its own block.
const SLOT_SPACING: u64 = 4096;
const SLOT_BYTES: usize = 32;
const SLOT_COUNT: u64 = 2;
/// Identifies the format and its version.
const MAGIC: [u8; 8] = *b"tidemrk1";

/// An open mark file.
#[derive(Debug)]
pub struct SyncMark {
    path: PathBuf,
    file: File,
    counter: u64,
    sequence: u64,
}

impl SyncMark {
    /// Opens the mark at `path`, or durably creates it at sequence 0.
    ///
    /// Fails with [`io::ErrorKind::InvalidData`] if no slot is intact.
    pub fn open(path: &Path) -> io::Result<Self> {
        match OpenOptions::new().read(true).write(true).open(path) {
            Ok(file) => Self::read(path, file),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Self::create(path, 0),
            Err(error) => Err(error),
        }
    }

    /// Reads the sequence number from a sync mark without modifying the file, which another process
    /// may have open.
    pub fn peek(path: &Path) -> io::Result<u64> {
        Ok(Self::read(path, File::open(path)?)?.sequence)
    }

    /// Returns the last recorded sequence, or 0 if there is none.
    pub fn sequence(&self) -> u64 {
        self.sequence
    }

    /// Durably records that the database is synced up to `sequence`. Call this only after that sync
    /// has returned.
    pub fn record(&mut self, sequence: u64) -> io::Result<()> {
        assert!(
            sequence >= self.sequence,
            "the sync mark must not move backwards, to {sequence} from {}",
            self.sequence
        );
        // A hard-linked copy of the data directory shares the file, and must keep its own state.
        // Without any link, another program has deleted the file.
        if self.file.metadata()?.nlink() != 1 {
            *self = Self::create(&self.path, self.sequence)?;
        }
        let counter = self.counter + 1;
        self.file
            .write_all_at(&encode(counter, sequence), counter % SLOT_COUNT * SLOT_SPACING)?;
        point("crash:storage/mark/written");
        self.file.sync_data()?;
        point("crash:storage/mark/synced");
        self.counter = counter;
        self.sequence = sequence;
        Ok(())
    }

    fn create(path: &Path, sequence: u64) -> io::Result<Self> {
        // Write a temporary file and rename it, so that a crash leaves no partial mark.
        let aside = path.with_extension("new");
        let file = OpenOptions::new()
            .read(true)
            .write(true)
            .create(true)
            .truncate(true)
            .open(&aside)?;
        file.write_all_at(&vec![0; (SLOT_COUNT * SLOT_SPACING) as usize], 0)?;
        file.write_all_at(&encode(0, sequence), 0)?;
        file.sync_all()?;
        std::fs::rename(&aside, path)?;
        if let Some(parent) = path.parent() {
            File::open(parent)?.sync_all()?;
        }
        Ok(Self {
            path: path.to_owned(),
            file,
            counter: 0,
            sequence,
        })
    }

    fn read(path: &Path, file: File) -> io::Result<Self> {
        let mut newest = None;
        for slot in 0..SLOT_COUNT {
            let mut bytes = [0; SLOT_BYTES];
            match file.read_exact_at(&mut bytes, slot * SLOT_SPACING) {
                Ok(()) => newest = newest.max(decode(&bytes)),
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {}
                Err(error) => return Err(error),
            }
        }
        let Some((counter, sequence)) = newest else {
            return Err(io::Error::new(
                io::ErrorKind::InvalidData,
                Explanation::new(
                    "the file that records how much data was synced to disk is damaged",
                    "check the disk, then replace the data directory (steps in docs/operating/troubleshooting.md)",
                ),
            ));
        };
        Ok(Self {
            path: path.to_owned(),
            file,
            counter,
            sequence,
        })
    }
}

fn encode(counter: u64, sequence: u64) -> [u8; SLOT_BYTES] {
    let mut bytes = [0; SLOT_BYTES];
    bytes[..8].copy_from_slice(&MAGIC);
    bytes[8..16].copy_from_slice(&counter.to_be_bytes());
    bytes[16..24].copy_from_slice(&sequence.to_be_bytes());
    let checksum = crc32c::crc32c(&bytes[..24]);
    bytes[24..28].copy_from_slice(&checksum.to_be_bytes());
    bytes
}

fn decode(bytes: &[u8; SLOT_BYTES]) -> Option<(u64, u64)> {
    let (covered, checksum) = bytes.split_at(24);
    let intact = crc32c::crc32c(covered).to_be_bytes() == checksum[..4] && covered[..8] == MAGIC;
    let number = |at: usize| u64::from_be_bytes(covered[at..at + 8].try_into().expect("eight bytes"));
    intact.then(|| (number(8), number(16)))
}

/// Decodes arbitrary bytes as a slot, for the crate's fuzz target.
#[cfg(any(test, feature = "fuzzing"))]
pub(super) fn fuzz(data: &[u8]) {
    if let Some(slot) = data.first_chunk()
        && let Some((counter, sequence)) = decode(slot)
    {
        assert_eq!(encode(counter, sequence)[..24], slot[..24]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_intact_slot_counts() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("mark");
        let mut mark = SyncMark::open(&path).unwrap();
        assert_eq!(mark.sequence(), 0);
        mark.record(10).unwrap();
        mark.record(25).unwrap();
        drop(mark);
        let mark = SyncMark::open(&path).unwrap();
        assert_eq!((mark.counter, mark.sequence()), (2, 25));

        // If the newest slot is torn, the previous slot is used.
        mark.file.write_all_at(&[0xff; 9], 16).unwrap();
        assert_eq!(SyncMark::open(&path).unwrap().sequence(), 10);
        mark.file.write_all_at(&[0xff; 9], SLOT_SPACING).unwrap();
        assert_eq!(
            SyncMark::open(&path).unwrap_err().kind(),
            io::ErrorKind::InvalidData
        );
    }

    #[test]
    fn slot_bytes_are_as_released() {
        let slot = encode(1, 0x0203);
        assert_eq!(slot[..24], *b"tidemrk1\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\x02\x03");
        assert_eq!(decode(&slot), Some((1, 0x0203)));
    }
}
