//! The LZ4 frame format as Kafka writes it: independent 64 KiB blocks, and no checksum except in
//! the header.

use std::io::{self, Read, Write};

use lz4_flex::frame::{BlockMode, BlockSize, FrameDecoder, FrameEncoder, FrameInfo};
use tidelog_types::plural;

use super::malformed;
use crate::{Compression, CompressionError};

const FRAME_MAGIC: [u8; 4] = 0x184d_2204_u32.to_le_bytes();
/// Frame flag bits that mark optional fields.
const BLOCK_CHECKSUM: u8 = 1 << 4;
const CONTENT_SIZE: u8 = 1 << 3;
const CONTENT_CHECKSUM: u8 = 1 << 2;
const DICTIONARY_ID: u8 = 1;
/// The bit in a block's length that marks the block as uncompressed.
const UNCOMPRESSED_BLOCK: u32 = 1 << 31;

pub(super) fn compress(payload: &[u8], out: &mut Vec<u8>) -> io::Result<()> {
    let info = FrameInfo::new()
        .block_size(BlockSize::Max64KB)
        .block_mode(BlockMode::Independent);
    let mut encoder = FrameEncoder::with_frame_info(info, out);
    encoder.write_all(payload)?;
    encoder.finish()?;
    Ok(())
}

/// Returns a decoder for an LZ4 frame. It does not detect a payload that is cut off between two
/// blocks, or trailing bytes: see [`check_whole`]. The legacy format is refused, because Kafka
/// never wrote it and it needs 8 MiB blocks.
pub(super) fn reader<R: Read>(magic: &[u8], payload: R) -> Result<impl Read + use<R>, CompressionError> {
    if magic.starts_with(&FRAME_MAGIC) {
        Ok(FrameDecoder::new(payload))
    } else {
        Err(malformed(
            Compression::Lz4,
            "the LZ4 frame magic number is missing",
        ))
    }
}

/// Checks that `payload` is exactly one LZ4 frame, including its end mark. This matters because
/// other LZ4 implementations ignore bytes after the frame, or fail if the end mark is missing.
/// Skips over the blocks without decompressing them.
pub(super) fn check_whole(payload: &[u8]) -> Result<(), CompressionError> {
    let cut = || malformed(Compression::Lz4, "the frame is truncated");
    let mut rest = payload;
    rest.split_off(..FRAME_MAGIC.len()).ok_or_else(cut)?;
    let flags = *rest.first().ok_or_else(cut)?;
    let length_of = |flag: u8, bytes: usize| if flags & flag == 0 { 0 } else { bytes };
    // Flags, block size, optional content size, optional dictionary id, and a one-byte checksum.
    let header_bytes = 2 + length_of(CONTENT_SIZE, 8) + length_of(DICTIONARY_ID, 4) + 1;
    rest.split_off(..header_bytes).ok_or_else(cut)?;
    loop {
        let (length, blocks) = rest.split_first_chunk().ok_or_else(cut)?;
        rest = blocks;
        let length = u32::from_le_bytes(*length) & !UNCOMPRESSED_BLOCK;
        if length == 0 {
            break;
        }
        let block_bytes = (length as usize).saturating_add(length_of(BLOCK_CHECKSUM, 4));
        rest.split_off(..block_bytes).ok_or_else(cut)?;
    }
    rest.split_off(..length_of(CONTENT_CHECKSUM, 4)).ok_or_else(cut)?;
    if rest.is_empty() {
        Ok(())
    } else {
        let what = format!("the frame is followed by {}", plural(rest.len(), "extra byte"));
        Err(malformed(Compression::Lz4, what))
    }
}
