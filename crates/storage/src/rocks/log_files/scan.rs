//! Recovery scan of the log files: finds the intact frames, and decides whether the log ends in a
//! torn write or in corruption.
//!
//! 1. The scan starts at the last frame that the RocksDB index contains. It checks each frame's
//!    header and index changes, and stops at the first frame that is not intact.
//! 2. A frame is known to have been durable if the sync mark, a later frame's header or a later
//!    file proves that. If the scan stops at such a frame, the log is damaged.
//! 3. For frames that are not proven durable, the batches are checked too. The log ends before the
//!    first such frame that fails. A damaged batch in a durable frame is detected later, when the
//!    batch is read.

use std::fs::{File, OpenOptions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use tidelog_types::DirectoryId;
use tidelog_types::mutant::{self, Mutant};

use super::headers::{ALIGNMENT, FILE_HEADER_BYTES, FRAME_HEADER_BYTES, FileHeader, FrameHeader, Section};
use super::{Extent, Position, file_name};

/// Chunk size for reading through a range of a file, in bytes.
const CHUNK_BYTES: usize = 1024 * 1024;

/// The result of scanning a log from a given frame. Scanning modifies nothing.
#[derive(Debug)]
pub(crate) struct Scan {
    folder: PathBuf,
    /// The intact frames. Starts with the requested frame, unless the log is damaged there.
    frames: Vec<Frame>,
    /// The end of the last intact frame.
    end: Position,
    /// The newest frame that is known to have been durable.
    durable: u64,
    damage: Option<String>,
}

#[derive(Debug, Clone, Copy)]
struct Frame {
    at: Position,
    header: FrameHeader,
}

struct LogFile {
    file: File,
    length: u64,
    header: FileHeader,
}

/// Result of opening a log file.
enum OpenResult {
    File(LogFile),
    /// The file does not exist, or its creation was interrupted.
    Nothing,
    Damage(String),
}

impl Scan {
    /// Scans the log starting at `from`, which must be a frame that was durable. `marked` is the
    /// frame number in the sync mark.
    pub(crate) fn of(folder: &Path, directory: DirectoryId, from: Position, marked: u64) -> io::Result<Self> {
        let mut scan = Self {
            folder: folder.to_owned(),
            frames: Vec::new(),
            end: from,
            durable: marked.max(from.frame),
            damage: None,
        };
        scan.damage = match LogFile::open(folder, directory, from.file)? {
            OpenResult::File(file) => scan.walk(file)?,
            OpenResult::Nothing => Some(format!("{} is missing", file_name(from.file))),
            OpenResult::Damage(what) => Some(what),
        };
        Ok(scan)
    }

    /// Describes the damage, if durable frames are missing after the intact frames.
    pub(crate) fn damage(&self) -> Option<&str> {
        self.damage.as_deref()
    }

    /// Returns the end of the last intact frame.
    pub(crate) fn end(&self) -> Position {
        self.end
    }

    /// True if the log stops before the end of `frame`.
    pub(crate) fn lacks(&self, frame: u64) -> bool {
        self.end.frame <= frame
    }

    /// Returns the intact frames, each with the extent of its index changes.
    pub(crate) fn frames(&self) -> impl Iterator<Item = (Position, Extent)> {
        self.frames.iter().map(|frame| (frame.at, frame.changes()))
    }

    /// Like `frames`, without the frame at which the scan started.
    pub(crate) fn later_frames(&self) -> impl Iterator<Item = (Position, Extent)> {
        self.frames().skip(1)
    }

    /// Returns the total size of the intact frames after the frame at which the scan started, in
    /// bytes.
    pub(crate) fn later_bytes(&self) -> u64 {
        let later = self.frames.iter().skip(1);
        later.map(|frame| frame.header.used_bytes()).sum()
    }

    /// Truncates a torn end, and makes all intact frames durable. Returns the position at which the
    /// log continues, in a file that does not exist yet.
    pub(crate) fn repair(&self) -> io::Result<Position> {
        assert!(self.damage.is_none(), "a damaged log must not be repaired");
        let path = super::path(&self.folder, self.end.file);
        let file = OpenOptions::new().read(true).write(true).open(path)?;
        // Rewrite the frames that are not known to be durable. After a failed sync, the kernel
        // never writes their cached pages unless they are dirtied again.
        if let Some(unproven) = self.frames.iter().find(|frame| frame.at.frame > self.durable) {
            let stretch = u64::from(unproven.at.offset)..self.end.offset.into();
            for_chunks(&file, stretch, 0, |at, chunk| file.write_all_at(chunk, at))?;
        }
        if !mutant::is_on(Mutant::KeepTornFrames) {
            file.set_len(self.end.offset.into())?;
        }
        file.sync_all()?;
        let next = Position::first_in(self.end.file + 1, self.end.frame);
        match std::fs::remove_file(super::path(&self.folder, next.file)) {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
            _ => Ok(next),
        }
    }

    /// Scans `file` and all later files. Returns a description of the damage, if any.
    fn walk(&mut self, mut file: LogFile) -> io::Result<Option<String>> {
        loop {
            while let Some((frame, next)) = file.frame(self.end)? {
                self.durable = self.durable.max(frame.header.synced);
                self.frames.push(frame);
                self.end = next;
            }
            match LogFile::open(&self.folder, file.header.directory, self.end.file + 1)? {
                OpenResult::File(next)
                    if next.header.first_frame == self.end.frame && !self.frames.is_empty() =>
                {
                    self.durable = self.durable.max(self.end.frame - 1);
                    self.end = Position::first_in(next.header.file, self.end.frame);
                    file = next;
                }
                OpenResult::File(next) => return Ok(Some(self.stops_before(next.header.first_frame))),
                OpenResult::Damage(what) => return Ok(Some(what)),
                OpenResult::Nothing => return self.judge_end(&file),
            }
        }
    }

    fn judge_end(&mut self, last: &LogFile) -> io::Result<Option<String>> {
        let missing = self.end.file + 1;
        if super::list(&self.folder)?.last() > Some(&missing) {
            return Ok(Some(format!("{} is missing", file_name(missing))));
        }
        self.durable = self.durable.max(last.synced_after(self.end.offset)?);
        if self.end.frame <= self.durable {
            return Ok(Some(self.stops_before(self.durable + 1)));
        }
        let proven = self
            .frames
            .partition_point(|frame| frame.at.frame <= self.durable);
        for index in proven..self.frames.len() {
            let Frame { at, header } = self.frames[index];
            if !last.holds(at.batches_offset(), header.batches)? {
                self.frames.truncate(index);
                self.end = at;
                break;
            }
        }
        Ok(None)
    }

    fn stops_before(&self, expected: u64) -> String {
        let Position { frame, file, offset } = self.end;
        format!(
            "{} is intact only up to byte {offset}. The last intact write is number {}, but writes up to \
             number {} were synced to disk",
            file_name(file),
            frame - 1,
            expected.saturating_sub(1)
        )
    }
}

/// Returns the extents of the index changes of all frames in a closed file, or `None` if the file
/// is missing or a frame is damaged.
pub(crate) fn changes_in(
    folder: &Path,
    directory: DirectoryId,
    file: u32,
) -> io::Result<Option<Vec<Extent>>> {
    let OpenResult::File(opened) = LogFile::open(folder, directory, file)? else {
        return Ok(None);
    };
    let (mut at, mut extents) = (Position::first_in(file, opened.header.first_frame), Vec::new());
    while let Some((frame, next)) = opened.frame(at)? {
        extents.push(frame.changes());
        at = next;
    }
    let mut is_end = true;
    for_chunks(&opened.file, at.offset.into()..opened.length, 0, |_, chunk| {
        is_end &= is_zero(chunk);
        Ok(())
    })?;
    Ok(is_end.then_some(extents))
}

impl Frame {
    fn changes(&self) -> Extent {
        Extent {
            file: self.at.file,
            offset: self.at.batches_offset() + self.header.batches.bytes,
            bytes: self.header.changes.bytes,
        }
    }
}

impl LogFile {
    fn open(folder: &Path, directory: DirectoryId, number: u32) -> io::Result<OpenResult> {
        let file = match File::open(super::path(folder, number)) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(OpenResult::Nothing),
            file => file?,
        };
        let length = file.metadata()?.len();
        let header = read_array(&file, 0)?.and_then(|bytes| FileHeader::decode(&bytes));
        let name = file_name(number);
        Ok(match header {
            Some(header) if (header.file, header.directory) == (number, directory) => {
                OpenResult::File(Self { file, length, header })
            }
            Some(_) => OpenResult::Damage(format!(
                "the file {name} was renamed, or copied from another data directory"
            )),
            None if length <= FILE_HEADER_BYTES as u64 => OpenResult::Nothing,
            None => OpenResult::Damage(format!("the header of {name} is damaged")),
        })
    }

    /// Returns the frame at `at` and the position after it, if its header and changes are intact.
    fn frame(&self, at: Position) -> io::Result<Option<(Frame, Position)>> {
        let header = read_array(&self.file, at.offset.into())?
            .and_then(|bytes| FrameHeader::decode(&bytes, self.header.salt, at.offset))
            .filter(|header| header.frame == at.frame);
        let Some((header, next)) = header.and_then(|header| Some((header, header.next(at)?))) else {
            return Ok(None);
        };
        let frame = Frame { at, header };
        let is_whole = self.holds(frame.changes().offset, header.changes)?;
        Ok(is_whole.then_some((frame, next)))
    }

    fn holds(&self, offset: u32, section: Section) -> io::Result<bool> {
        let stretch = u64::from(offset)..u64::from(offset) + u64::from(section.bytes);
        if stretch.end > self.length {
            return Ok(false);
        }
        let mut crc = 0;
        for_chunks(&self.file, stretch, 0, |_, chunk| {
            crc = crc32c::crc32c_append(crc, chunk);
            Ok(())
        })?;
        Ok(crc == section.crc)
    }

    /// Searches the file from `offset` on for frame headers, and returns the highest frame number
    /// that any of them records as synced. Returns 0 if no header is found.
    fn synced_after(&self, offset: u32) -> io::Result<u64> {
        let mut synced = 0;
        let stretch = u64::from(offset)..self.length.min(u32::MAX.into());
        for_chunks(&self.file, stretch, FRAME_HEADER_BYTES, |at, chunk| {
            // Fast path for preallocated zeros, which are most of this range.
            if is_zero(chunk) {
                return Ok(());
            }
            for skip in (0..chunk.len()).step_by(ALIGNMENT) {
                let offset = (at + skip as u64) as u32;
                let header = chunk[skip..]
                    .first_chunk()
                    .and_then(|bytes| FrameHeader::decode(bytes, self.header.salt, offset));
                synced = synced.max(header.map_or(0, |header| header.synced));
            }
            Ok(())
        })?;
        Ok(synced)
    }
}

fn is_zero(chunk: &[u8]) -> bool {
    chunk[0] == 0 && chunk[1..] == chunk[..chunk.len() - 1]
}

/// Reads `N` bytes at `at`. Returns `None` if the file is too short.
fn read_array<const N: usize>(file: &File, at: u64) -> io::Result<Option<[u8; N]>> {
    let mut bytes = [0; N];
    match file.read_exact_at(&mut bytes, at) {
        Err(error) if error.kind() == ErrorKind::UnexpectedEof => Ok(None),
        read => read.map(|()| Some(bytes)),
    }
}

/// Reads a range of a file chunk by chunk. Each chunk extends `overlap` bytes into the next.
fn for_chunks(
    file: &File,
    stretch: std::ops::Range<u64>,
    overlap: usize,
    mut take: impl FnMut(u64, &[u8]) -> io::Result<()>,
) -> io::Result<()> {
    let mut chunk = Vec::new();
    for at in stretch.clone().step_by(CHUNK_BYTES) {
        let length = (stretch.end - at).min((CHUNK_BYTES + overlap) as u64) as usize;
        if chunk.len() != length {
            chunk = vec![0; length];
        }
        file.read_exact_at(&mut chunk, at)?;
        take(at, &chunk)?;
    }
    Ok(())
}
