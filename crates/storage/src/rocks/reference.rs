//! The value stored in `records` for a batch that is in a log file.
//!
//! ```text
//! version u8 ‖ file u32 ‖ offset u32 ‖ length u32 ‖ last offset delta u32 ‖ CRC of the head u32
//! ```
//!
//! A batch has at least 61 bytes, so a value's length distinguishes a reference from a batch.

use super::log_files::Extent;
use crate::batch_header::CHECKED_FROM;

const VERSION: u8 = 1;
pub(crate) const REFERENCE_BYTES: usize = 21;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Reference {
    pub(crate) extent: Extent,
    /// The batch's last offset minus its base offset.
    pub(crate) last_delta: u32,
    /// Checksum of the fields that the batch's own checksum omits, such as its leader epoch.
    head_crc: u32,
}

impl Reference {
    /// Creates a reference to a batch written to `file` at `offset`.
    pub(crate) fn new(file: u32, offset: u32, batch: &[u8], last_delta: u32) -> Self {
        let bytes = batch.len() as u32;
        Self {
            extent: Extent { file, offset, bytes },
            last_delta,
            head_crc: head_crc(batch),
        }
    }

    /// True if the first bytes of `batch`, which its own CRC does not cover, match the checksum
    /// stored in this reference.
    pub(crate) fn matches(&self, batch: &[u8]) -> bool {
        head_crc(batch) == self.head_crc
    }

    pub(crate) fn encode(&self) -> [u8; REFERENCE_BYTES] {
        let Extent { file, offset, bytes } = self.extent;
        let mut value = [VERSION; REFERENCE_BYTES];
        let numbers = [file, offset, bytes, self.last_delta, self.head_crc];
        for (field, number) in value[1..].as_chunks_mut().0.iter_mut().zip(numbers) {
            *field = number.to_be_bytes();
        }
        value
    }

    /// Decodes a reference, or returns `None` if the value is not a reference.
    pub(crate) fn decode(value: &[u8]) -> Option<Self> {
        let [VERSION, fields @ ..] = <&[u8; REFERENCE_BYTES]>::try_from(value).ok()? else {
            return None;
        };
        let (fields, _) = fields.as_chunks();
        let [file, offset, bytes, last_delta, head_crc] =
            std::array::from_fn(|index| u32::from_be_bytes(fields[index]));
        Some(Self {
            extent: Extent { file, offset, bytes },
            last_delta,
            head_crc,
        })
    }
}

fn head_crc(batch: &[u8]) -> u32 {
    crc32c::crc32c(&batch[..CHECKED_FROM.min(batch.len())])
}
