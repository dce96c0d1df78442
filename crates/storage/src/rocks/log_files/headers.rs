//! The headers of files and frames. All numbers are big-endian.
//!
//! ```text
//! file    magic 8 ‖ number u32 ‖ salt u32 ‖ first frame u64 ‖ directory id 16 ‖ zero u32 ‖ CRC u32
//! frame   magic 4 ‖ CRC u32 ‖ number u64 ‖ synced u64 ‖ batches: length, CRC ‖ changes: length, CRC
//! ```
//!
//! After a damaged frame header, recovery searches the rest of the file for further headers. A
//! frame's CRC-32C is therefore seeded with the file's random salt and the frame's offset, so that
//! record data cannot be mistaken for a header.

use tidelog_types::DirectoryId;

use super::Position;

pub(super) const FILE_HEADER_BYTES: usize = 48;
pub(super) const FRAME_HEADER_BYTES: usize = 40;
/// Alignment of frames, in bytes.
pub(super) const ALIGNMENT: usize = 8;
/// Identifies the format and its version.
const FILE_MAGIC: [u8; 8] = *b"tidelog1";
const FRAME_MAGIC: [u8; 4] = *b"tfrm";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct FileHeader {
    pub(super) file: u32,
    pub(super) salt: u32,
    /// Number of the file's first frame. All earlier frames were durable when the file was created.
    pub(super) first_frame: u64,
    pub(super) directory: DirectoryId,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct FrameHeader {
    pub(super) frame: u64,
    /// Number of the newest frame that was known to be durable when this frame was written.
    pub(super) synced: u64,
    pub(super) batches: Section,
    pub(super) changes: Section,
}

/// The length and the CRC-32C of one part of a frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Section {
    pub(super) bytes: u32,
    pub(super) crc: u32,
}

impl FileHeader {
    pub(super) fn encode(&self) -> [u8; FILE_HEADER_BYTES] {
        let mut bytes = [0; FILE_HEADER_BYTES];
        bytes[..8].copy_from_slice(&FILE_MAGIC);
        bytes[8..12].copy_from_slice(&self.file.to_be_bytes());
        bytes[12..16].copy_from_slice(&self.salt.to_be_bytes());
        bytes[16..24].copy_from_slice(&self.first_frame.to_be_bytes());
        bytes[24..40].copy_from_slice(self.directory.as_bytes());
        let crc = crc32c::crc32c(&bytes[..44]);
        bytes[44..].copy_from_slice(&crc.to_be_bytes());
        bytes
    }

    pub(super) fn decode(bytes: &[u8; FILE_HEADER_BYTES]) -> Option<Self> {
        if bytes[..8] != FILE_MAGIC || crc32c::crc32c(&bytes[..44]) != u32_at(bytes, 44) {
            return None;
        }
        Some(Self {
            file: u32_at(bytes, 8),
            salt: u32_at(bytes, 12),
            first_frame: u64_at(bytes, 16),
            directory: DirectoryId::from_slice(&bytes[24..40])?,
        })
    }
}

impl FrameHeader {
    pub(super) fn encode(&self, salt: u32, offset: u32) -> [u8; FRAME_HEADER_BYTES] {
        let mut bytes = [0; FRAME_HEADER_BYTES];
        bytes[..4].copy_from_slice(&FRAME_MAGIC);
        bytes[8..16].copy_from_slice(&self.frame.to_be_bytes());
        bytes[16..24].copy_from_slice(&self.synced.to_be_bytes());
        for (at, section) in [(24, self.batches), (32, self.changes)] {
            bytes[at..at + 4].copy_from_slice(&section.bytes.to_be_bytes());
            bytes[at + 4..at + 8].copy_from_slice(&section.crc.to_be_bytes());
        }
        let crc = crc32c::crc32c_append(salt ^ offset, &bytes[8..]);
        bytes[4..8].copy_from_slice(&crc.to_be_bytes());
        bytes
    }

    pub(super) fn decode(bytes: &[u8; FRAME_HEADER_BYTES], salt: u32, offset: u32) -> Option<Self> {
        let is_whole = bytes[..4] == FRAME_MAGIC
            && crc32c::crc32c_append(salt ^ offset, &bytes[8..]) == u32_at(bytes, 4);
        let section = |at| Section {
            bytes: u32_at(bytes, at),
            crc: u32_at(bytes, at + 4),
        };
        is_whole.then(|| Self {
            frame: u64_at(bytes, 8),
            synced: u64_at(bytes, 16),
            batches: section(24),
            changes: section(32),
        })
    }

    /// Returns the frame's length without its padding, in bytes.
    pub(super) fn used_bytes(&self) -> u64 {
        FRAME_HEADER_BYTES as u64 + u64::from(self.batches.bytes) + u64::from(self.changes.bytes)
    }

    /// Returns the position of the next frame, or `None` if it exceeds the maximum file size.
    pub(super) fn next(&self, at: Position) -> Option<Position> {
        let end = u64::from(at.offset) + self.used_bytes().next_multiple_of(ALIGNMENT as u64);
        Some(Position {
            frame: at.frame.checked_add(1)?,
            file: at.file,
            offset: i32::try_from(end).ok()?.cast_unsigned(),
        })
    }
}

impl Section {
    /// Describes the concatenation of `parts`. Returns `None` if it is too long for a frame.
    pub(super) fn of<'a>(parts: impl IntoIterator<Item = &'a [u8]>) -> Option<Self> {
        let (mut bytes, mut crc) = (0, 0);
        for part in parts {
            bytes += part.len();
            crc = crc32c::crc32c_append(crc, part);
        }
        let bytes = u32::try_from(bytes).ok()?;
        Some(Self { bytes, crc })
    }
}

fn u32_at(bytes: &[u8], at: usize) -> u32 {
    u32::from_be_bytes(bytes[at..at + 4].try_into().expect("four bytes"))
}

fn u64_at(bytes: &[u8], at: usize) -> u64 {
    u64::from_be_bytes(bytes[at..at + 8].try_into().expect("eight bytes"))
}

/// Decodes arbitrary bytes as headers, for the crate's fuzz target.
#[cfg(any(test, feature = "fuzzing"))]
pub(crate) fn fuzz(data: &[u8]) {
    let _ = data.first_chunk().and_then(FileHeader::decode);
    if let Some(header) = data
        .first_chunk()
        .and_then(|bytes| FrameHeader::decode(bytes, 0, 0))
    {
        let _ = header.next(Position::first_in(1, header.frame));
    }
}
