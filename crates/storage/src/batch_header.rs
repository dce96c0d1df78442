//! The few header fields of a stored RecordBatch v2 that the storage engine reads.

use tidelog_types::{LeaderEpoch, Offset};

/// Size of a batch without records, in bytes.
const HEADER_BYTES: usize = 61;
/// Bytes that the length field does not count: the base offset and the field itself.
const LENGTH_EXCLUDES_BYTES: usize = 12;
const CRC_AT: usize = 17;
/// Position of the first byte that the checksum covers.
pub(crate) const CHECKED_FROM: usize = 21;

/// The header fields that the storage engine needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct BatchHeader {
    pub(crate) base_offset: Offset,
    pub(crate) last_offset: Offset,
    pub(crate) leader_epoch: LeaderEpoch,
    pub(crate) max_timestamp_ms: i64,
}

impl BatchHeader {
    /// Parses a stored batch and verifies its length, its base offset against the key, and its
    /// checksum, which covers everything from the attributes on. The error describes the mismatch.
    pub(crate) fn verify(bytes: &[u8], base_offset: Offset) -> Result<Self, String> {
        if bytes.len() < HEADER_BYTES {
            return Err(format!(
                "the batch is too short ({} bytes) to hold a batch header",
                bytes.len()
            ));
        }
        let length = i32::from_be_bytes(field(bytes, 8));
        if usize::try_from(length) != Ok(bytes.len() - LENGTH_EXCLUDES_BYTES) {
            return Err(format!(
                "the batch's length field declares {length} bytes, but {} are stored",
                bytes.len() - 12
            ));
        }
        let found = u64::from_be_bytes(field(bytes, 0));
        if found != base_offset.0 {
            return Err(format!("the batch header has unexpected base offset {found}"));
        }
        let expected = u32::from_be_bytes(field(bytes, CRC_AT));
        let actual = crc32c::crc32c(&bytes[CHECKED_FROM..]);
        if expected != actual {
            return Err(format!(
                "the batch's checksum is {actual:#010x}, expected {expected:#010x}"
            ));
        }
        let last_delta = u32::try_from(i32::from_be_bytes(field(bytes, 23)))
            .map_err(|_| "the batch's last offset delta is negative".to_owned())?;
        let last_offset = base_offset
            .0
            .checked_add(last_delta.into())
            .filter(|last| *last < Offset::MAX.0)
            .ok_or("the batch's last offset exceeds the maximum offset")?;
        Ok(Self {
            base_offset,
            last_offset: Offset(last_offset),
            leader_epoch: LeaderEpoch(u32::from_be_bytes(field(bytes, 12))),
            max_timestamp_ms: i64::from_be_bytes(field(bytes, 35)),
        })
    }

    /// Returns the offset after the batch's last record.
    pub(crate) const fn end_offset(&self) -> Offset {
        self.last_offset.next()
    }
}

fn field<const N: usize>(bytes: &[u8], at: usize) -> [u8; N] {
    bytes[at..at + N]
        .try_into()
        .expect("the slice has the array's length")
}
