//! Append-only files of frames. They are the store's write-ahead log, and the permanent storage of
//! most batches.
//!
//! ```text
//! batches/00000042.log   file header ‖ frame ‖ frame ‖ … ‖ zeros that were allocated ahead
//! frame              header ‖ record batches ‖ changes of the index ‖ zeros to a multiple of 8
//! ```
//!
//! Frames are numbered across all files. A file is synced before the next is created, so only the
//! last file can have a torn end. This module treats batches and index changes as opaque bytes.

mod appender;
mod headers;
mod ledger;
mod reader;
mod scan;
#[cfg(test)]
mod tests;
mod zeroing;

use std::fs::File;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

use rustix::io::Errno;
use tidelog_types::DirectoryId;

pub(crate) use self::appender::{Appender, Syncer};
#[cfg(any(test, feature = "fuzzing"))]
pub(crate) use self::headers::fuzz;
pub(crate) use self::ledger::Ledger;
#[cfg(test)]
pub(crate) use self::reader::BAD_FILES;
pub(crate) use self::reader::{Extent, FileReader, Pin};
pub(crate) use self::scan::{Scan, changes_in};

/// The start position of an existing or future frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Position {
    /// The frame's number, starting at 1.
    pub(crate) frame: u64,
    pub(crate) file: u32,
    /// Offset within the file, in bytes.
    pub(crate) offset: u32,
}

impl Position {
    /// Returns the position of a file's first frame.
    pub(crate) const fn first_in(file: u32, frame: u64) -> Self {
        Self {
            frame,
            file,
            offset: headers::FILE_HEADER_BYTES as u32,
        }
    }

    /// Returns the file offset of the frame's batches.
    pub(crate) const fn batches_offset(self) -> u32 {
        self.offset + headers::FRAME_HEADER_BYTES as u32
    }
}

pub(crate) fn file_name(file: u32) -> String {
    format!("{file:08}.log")
}

pub(crate) fn path(folder: &Path, file: u32) -> PathBuf {
    folder.join(file_name(file))
}

/// Returns the number in a file's header, if the file is a log file of `directory`.
pub(crate) fn number_of(path: &Path, directory: DirectoryId) -> Option<u32> {
    let (owner, first) = identify(path)?;
    (owner == directory).then_some(first.file)
}

/// Returns the data directory that a log file's header names, and the place of its first frame.
pub(crate) fn identify(path: &Path) -> Option<(DirectoryId, Position)> {
    let mut bytes = [0; headers::FILE_HEADER_BYTES];
    File::open(path).ok()?.read_exact(&mut bytes).ok()?;
    let header = headers::FileHeader::decode(&bytes)?;
    Some((
        header.directory,
        Position::first_in(header.file, header.first_frame),
    ))
}

/// True if a failed access means that the file is unusable. Only a shortage of descriptors or
/// memory passes by itself. Filesystems with checksums report every flipped bit as an I/O error.
pub(crate) fn is_damage(error: &io::Error) -> bool {
    !matches!(
        Errno::from_io_error(error),
        Some(Errno::MFILE | Errno::NFILE | Errno::NOMEM | Errno::NOBUFS | Errno::AGAIN | Errno::INTR)
    )
}

/// Returns the numbers of a folder's log files, ascending. A missing folder counts as empty.
pub(crate) fn list(folder: &Path) -> io::Result<Vec<u32>> {
    let entries = match std::fs::read_dir(folder) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let mut files = Vec::new();
    for entry in entries {
        let name = entry?.file_name();
        let number = name.to_str().and_then(|name| name.strip_suffix(".log"));
        files.extend(number.and_then(|number| number.parse::<u32>().ok()));
    }
    files.sort_unstable();
    Ok(files)
}

/// Returns the total size of a folder's log files, in bytes. A file whose size cannot be read
/// counts as empty.
pub(crate) fn total_bytes(folder: &Path) -> u64 {
    let files = list(folder).unwrap_or_default().into_iter();
    let sizes = files.filter_map(|file| std::fs::metadata(path(folder, file)).ok());
    sizes.map(|file| file.len()).sum()
}
