//! The write end of the log. One thread appends frames, and any thread may sync them.

use std::fs::{File, OpenOptions};
use std::io::{self, IoSlice, Write as _};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use rustix::fs::{FallocateFlags, fallocate};
use tidelog_types::DirectoryId;
use tidelog_types::advice::Explanation;
use tidelog_types::crash::point;

use super::super::waits::DiskWaits;
use super::Position;
use super::headers::{ALIGNMENT, FileHeader, FrameHeader, Section};
use super::ledger::Ledger;
use super::zeroing::ZeroAhead;

/// Minimum and maximum size by which a log file is preallocated at a time. Within these bounds,
/// each step doubles the file. A sync is faster if the file length is unchanged, but recovery must
/// read all preallocated space.
const GROWTH_BYTES: std::ops::RangeInclusive<u64> = 256 * 1024..=32 * 1024 * 1024;

/// Appends frames. After an error it must not be used again: nothing may follow a torn frame.
pub(crate) struct Appender {
    folder: PathBuf,
    /// Size at which a log file is full and the next file is started, in bytes.
    file_bytes: u64,
    header: FileHeader,
    file: Arc<File>,
    next: Position,
    allocated_bytes: u64,
    zeroing: ZeroAhead,
    syncer: Arc<Syncer>,
    ledger: Arc<Ledger>,
}

/// Makes appended frames durable.
pub(crate) struct Syncer {
    /// The last file, and the end of its last complete frame.
    written: Mutex<(Arc<File>, Position)>,
    /// The end of the durable frames.
    synced: Mutex<Position>,
    /// Locked during a sync, because the kernel reports a sync failure to only one of two
    /// concurrent callers. Holds the error of a failed sync. A failed sync is never retried,
    /// because the kernel may have dropped the dirty pages.
    failure: Mutex<Option<String>>,
    waits: Arc<DiskWaits>,
}

impl Appender {
    /// Durably creates the log file in which the frame at `next` will be written. All earlier
    /// frames must be durable.
    pub(crate) fn create(
        folder: &Path,
        directory: DirectoryId,
        next: Position,
        file_bytes: u64,
        waits: Arc<DiskWaits>,
    ) -> io::Result<Self> {
        let (file, header) = create_file(folder, directory, next)?;
        let syncer = Arc::new(Syncer {
            written: Mutex::new((Arc::clone(&file), next)),
            synced: Mutex::new(next),
            failure: Mutex::default(),
            waits,
        });
        Ok(Self {
            folder: folder.to_owned(),
            file_bytes,
            header,
            file,
            next,
            allocated_bytes: 0,
            zeroing: ZeroAhead::default(),
            syncer,
            ledger: Arc::new(Ledger::of(folder)?),
        })
    }

    pub(crate) fn syncer(&self) -> Arc<Syncer> {
        Arc::clone(&self.syncer)
    }

    pub(crate) fn ledger(&self) -> Arc<Ledger> {
        Arc::clone(&self.ledger)
    }

    /// Returns the position of the next frame. Rolls to a new file if the current file is full.
    /// Fails if another program has deleted, replaced or cut the current file.
    pub(crate) fn prepare(&mut self) -> io::Result<Position> {
        {
            let _waiting = self.syncer.waits.write();
            self.ledger.check(self.next.file)?;
        }
        if u64::from(self.next.offset) >= self.file_bytes {
            self.roll()?;
        }
        Ok(self.next)
    }

    /// Syncs the current file and continues in a new file.
    pub(crate) fn roll(&mut self) -> io::Result<()> {
        self.syncer.sync_to(self.next.frame - 1)?;
        let _waiting = self.syncer.waits.write();
        let next = Position::first_in(self.next.file + 1, self.next.frame);
        (self.file, self.header) = create_file(&self.folder, self.header.directory, next)?;
        self.ledger.add(next.file)?;
        (self.next, self.allocated_bytes, self.zeroing) = (next, 0, ZeroAhead::default());
        *self.syncer.written.lock() = (Arc::clone(&self.file), next);
        Ok(())
    }

    /// Writes a frame at the position returned by [`Appender::prepare`]. Returns its length in
    /// bytes.
    pub(crate) fn append(&mut self, batches: &[Bytes], changes: &[u8]) -> io::Result<u32> {
        let too_long = || {
            io::Error::other(Explanation::new(
                "a single write exceeds the maximum size of a log file",
                "please report this bug",
            ))
        };
        let batches = || batches.iter().map(|batch| &batch[..]);
        let header = FrameHeader {
            frame: self.next.frame,
            synced: self.syncer.synced(),
            batches: Section::of(batches()).ok_or_else(too_long)?,
            changes: Section::of([changes]).ok_or_else(too_long)?,
        };
        let end = header.next(self.next).ok_or_else(too_long)?;
        let length = end.offset - self.next.offset;
        let encoded = header.encode(self.header.salt, self.next.offset);
        let zeros = &[0; ALIGNMENT][..(u64::from(length) - header.used_bytes()) as usize];
        let parts = [&encoded[..]].into_iter().chain(batches());
        let mut parts: Vec<_> = parts.chain([changes, zeros]).map(IoSlice::new).collect();

        let syncer = Arc::clone(&self.syncer);
        let _waiting = syncer.waits.write();
        self.allocate(end.offset.into());
        #[cfg(feature = "failpoints")]
        let mut parts = {
            let half = parts.len() / 2;
            write_all(&self.file, &mut parts[..half])?;
            point("crash:storage/frame/half-written");
            parts.split_off(half)
        };
        write_all(&self.file, &mut parts)?;
        self.zero_ahead(length, end.offset.into());
        self.next = end;
        self.ledger.grow(end.file, end.offset.into());
        syncer.written.lock().1 = end;
        Ok(length)
    }

    fn zero_ahead(&mut self, frame_bytes: u32, end: u64) {
        if let Some(range) = self.zeroing.after_frame(frame_bytes, end, self.allocated_bytes) {
            // The range already reads as zeros, so a failure changes nothing.
            let zeros = vec![0; (range.end - range.start) as usize];
            let _ = self.file.write_all_at(&zeros, range.start);
        }
    }

    fn allocate(&mut self, needed_bytes: u64) {
        if needed_bytes <= self.allocated_bytes {
            return;
        }
        let growth = needed_bytes.clamp(*GROWTH_BYTES.start(), *GROWTH_BYTES.end());
        let length = (needed_bytes + growth).min(self.file_bytes).max(needed_bytes);
        let from = self.allocated_bytes;
        // Not every filesystem supports `fallocate`. If the disk is full, the write fails anyway.
        if fallocate(&*self.file, FallocateFlags::empty(), from, length - from).is_ok() {
            self.ledger.grow(self.next.file, length);
        }
        self.allocated_bytes = length;
    }
}

impl Syncer {
    /// Returns the end of the last complete frame.
    pub(crate) fn end(&self) -> Position {
        self.written.lock().1
    }

    /// The end of the last durable frame.
    pub(crate) fn durable_end(&self) -> Position {
        *self.synced.lock()
    }

    /// The number of the last durable frame.
    pub(crate) fn synced(&self) -> u64 {
        self.durable_end().frame - 1
    }

    /// Blocks all syncs while the returned guard is held.
    #[cfg(all(test, feature = "failpoints"))]
    pub(crate) fn freeze(&self) -> impl Sized {
        self.failure.lock()
    }

    /// Makes all appended frames durable.
    pub(crate) fn sync(&self) -> io::Result<()> {
        self.sync_to(self.end().frame - 1)
    }

    /// Returns once the appended frame `frame` is durable, through this call's sync or another
    /// caller's.
    pub(crate) fn sync_to(&self, frame: u64) -> io::Result<()> {
        if self.synced() >= frame {
            return Ok(());
        }
        let mut failure = self.failure.lock();
        if self.synced() >= frame {
            return Ok(());
        }
        if let Some(failure) = &*failure {
            return Err(io::Error::other(failure.clone()));
        }
        // Read the end before the sync, which does not cover frames written meanwhile.
        let (file, end) = self.written.lock().clone();
        let _waiting = self.waits.sync();
        file.sync_data()
            .inspect_err(|error| *failure = Some(error.to_string()))?;
        *self.synced.lock() = end;
        Ok(())
    }
}

/// Creates a log file. Its header and directory entry are durable before the first frame is
/// written. So if recovery finds data after a damaged header, the cause is corruption and not an
/// interrupted creation.
fn create_file(folder: &Path, directory: DirectoryId, at: Position) -> io::Result<(Arc<File>, FileHeader)> {
    let header = FileHeader {
        file: at.file,
        salt: uuid::Uuid::new_v4().as_u128() as u32,
        first_frame: at.frame,
        directory,
    };
    let path = super::path(folder, at.file);
    let mut file = OpenOptions::new().write(true).create_new(true).open(path)?;
    point("crash:storage/log-file/created");
    file.write_all(&header.encode())?;
    file.sync_all()?;
    File::open(folder)?.sync_all()?;
    point("crash:storage/log-file/synced");
    Ok((Arc::new(file), header))
}

fn write_all(mut file: &File, mut parts: &mut [IoSlice<'_>]) -> io::Result<()> {
    // Skip leading empty parts.
    IoSlice::advance_slices(&mut parts, 0);
    while !parts.is_empty() {
        match file.write_vectored(parts) {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Ok(written) => IoSlice::advance_slices(&mut parts, written),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}
