//! Decodes the 61-byte batch header, and makes the checks that every reader needs.

use tidelog_types::{BatchInfo, BatchKind, LeaderEpoch, Offset, ProducerStamp};

use crate::compression::MAX_OPENED_BYTES;
use crate::{BatchError, Compression};

/// Size of the header, in bytes.
pub const HEADER_BYTES: usize = 61;
/// The magic number of RecordBatch v2.
pub const MAGIC: u8 = 2;
/// Minimum size of an uncompressed record: seven one-byte fields, with no key, value or headers.
pub const MIN_RECORD_BYTES: usize = 7;
/// Maximum record count of a batch: the number of minimal records that fit in the largest
/// decompressed payload.
pub const MAX_RECORDS_PER_BATCH: u32 = (MAX_OPENED_BYTES / MIN_RECORD_BYTES) as u32;

/// Byte offset of each header field.
pub(crate) mod at {
    pub(crate) const BASE_OFFSET: usize = 0;
    pub(crate) const LENGTH: usize = 8;
    pub(crate) const LEADER_EPOCH: usize = 12;
    pub(crate) const MAGIC: usize = 16;
    pub(crate) const CRC: usize = 17;
    pub(crate) const ATTRIBUTES: usize = 21;
    pub(crate) const LAST_OFFSET_DELTA: usize = 23;
    pub(crate) const FIRST_TIMESTAMP: usize = 27;
    pub(crate) const MAX_TIMESTAMP: usize = 35;
    pub(crate) const PRODUCER_ID: usize = 43;
    pub(crate) const PRODUCER_EPOCH: usize = 51;
    pub(crate) const BASE_SEQUENCE: usize = 53;
    pub(crate) const RECORD_COUNT: usize = 57;
}

/// Bytes that the length field does not count: the base offset and the length field itself.
pub(crate) const BEFORE_LENGTH: usize = at::LEADER_EPOCH;

const _: () = assert!(at::RECORD_COUNT + 4 == HEADER_BYTES);

/// A batch's attribute bits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Attributes(pub u16);

impl Attributes {
    const COMPRESSION: u16 = 0b111;
    const LOG_APPEND_TIME: u16 = 1 << 3;
    const TRANSACTIONAL: u16 = 1 << 4;
    const CONTROL: u16 = 1 << 5;
    const DELETE_HORIZON: u16 = 1 << 6;
    const KNOWN: u16 = 0b111_1111;
    pub(crate) const MARKER: Self = Self(Self::TRANSACTIONAL | Self::CONTROL);

    /// Returns the compression codec, or `None` for a number that Kafka has not assigned.
    pub fn compression(self) -> Option<Compression> {
        Compression::from_number(self.compression_number())
    }

    /// Returns the raw compression number, which may be unknown.
    pub(crate) const fn compression_number(self) -> u8 {
        (self.0 & Self::COMPRESSION) as u8
    }

    /// True if the broker set the batch's max timestamp and it applies to every record.
    pub const fn is_log_append_time(self) -> bool {
        self.0 & Self::LOG_APPEND_TIME != 0
    }

    pub(crate) const fn with_log_append_time(self) -> Self {
        Self(self.0 | Self::LOG_APPEND_TIME)
    }

    /// Returns the codec and the type of the timestamps, without any other flag.
    pub(crate) const fn plain(self) -> Self {
        Self(self.0 & (Self::COMPRESSION | Self::LOG_APPEND_TIME))
    }

    /// Whether the batch belongs to a transaction.
    pub const fn is_transactional(self) -> bool {
        self.0 & Self::TRANSACTIONAL != 0
    }

    /// Returns these attributes with the transactional bit set or cleared.
    pub(crate) const fn with_transactional(self, is_set: bool) -> Self {
        Self(self.0 & !Self::TRANSACTIONAL | if is_set { Self::TRANSACTIONAL } else { 0 })
    }

    /// True if the records are control markers, meant for client libraries and not for
    /// applications.
    pub const fn is_control(self) -> bool {
        self.0 & Self::CONTROL != 0
    }

    /// Whether compaction put its delete horizon in the first-timestamp field (KIP-534).
    pub const fn has_delete_horizon(self) -> bool {
        self.0 & Self::DELETE_HORIZON != 0
    }

    /// The bits that have no meaning in RecordBatch v2.
    pub const fn unknown_bits(self) -> u16 {
        self.0 & !Self::KNOWN
    }
}

/// Base sequence of a batch whose first timestamp is the expiry of its message ids. Readers ignore
/// the sequence of a batch without a producer, whereas older ones refuse unknown attribute bits.
pub(crate) const ID_EXPIRY_MARK: i32 = -0x746c_6964;

/// A decoded batch header. Decoding checks the framing, so its offsets and sizes are always
/// consistent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BatchHeader {
    /// Offset of the first record. It is 0 until a leader assigns offsets.
    pub base_offset: Offset,
    /// Size of the whole batch in bytes, including the header. At least [`HEADER_BYTES`].
    pub size_bytes: u32,
    /// Epoch of the leader that appended the batch, or `None` (-1) if it has not been appended.
    /// Some clients write 0 instead.
    pub leader_epoch: Option<LeaderEpoch>,
    /// The stored CRC-32C, which covers everything from the attributes on.
    pub crc: u32,
    /// Compression and flags.
    pub attributes: Attributes,
    /// Last offset - base offset. Base offset plus this is at most [`Offset::MAX`].
    pub last_offset_delta: u32,
    /// Base for the records' timestamp deltas, in milliseconds since 1970, or -1 for none.
    pub first_timestamp_ms: i64,
    /// The largest timestamp, in milliseconds since 1970, or -1 for none.
    pub max_timestamp_ms: i64,
    /// The idempotent producer's id; -1 if there is none.
    pub producer_id: i64,
    /// The producer epoch. Meaningless without a producer id.
    pub producer_epoch: i16,
    /// Sequence of the first record. Meaningless without a producer id.
    pub base_sequence: i32,
    /// Number of records in the payload. It is less than the number of offsets only in a compacted
    /// or emptied batch.
    pub record_count: u32,
}

impl BatchHeader {
    /// Decodes the header at the start of `bytes`, which may hold less or more than the whole
    /// batch.
    ///
    /// Checks the magic byte, that length, offsets and counts are not negative, that no offset
    /// overflows, and that there are no more records than offsets. Does not check the CRC or that
    /// the payload is present.
    pub fn read(bytes: &[u8]) -> Result<Self, BatchError> {
        let Some(raw) = bytes.first_chunk::<HEADER_BYTES>() else {
            return Err(BatchError::HeaderTruncated { actual: bytes.len() });
        };
        let magic = raw[at::MAGIC];
        if magic != MAGIC {
            return Err(BatchError::Magic { magic });
        }
        let declared = i32::from_be_bytes(field(raw, at::LENGTH));
        let size_bytes = u32::try_from(declared)
            .ok()
            .map(|length| length + BEFORE_LENGTH as u32)
            .filter(|size| *size as usize >= HEADER_BYTES)
            .ok_or(BatchError::Length { declared })?;
        let header = Self {
            base_offset: not_negative("base offset", i64::from_be_bytes(field(raw, at::BASE_OFFSET)))
                .map(Offset)?,
            size_bytes,
            leader_epoch: u32::try_from(i32::from_be_bytes(field(raw, at::LEADER_EPOCH)))
                .ok()
                .map(LeaderEpoch),
            crc: u32::from_be_bytes(field(raw, at::CRC)),
            attributes: Attributes(u16::from_be_bytes(field(raw, at::ATTRIBUTES))),
            last_offset_delta: count("last offset delta", field(raw, at::LAST_OFFSET_DELTA))?,
            first_timestamp_ms: i64::from_be_bytes(field(raw, at::FIRST_TIMESTAMP)),
            max_timestamp_ms: i64::from_be_bytes(field(raw, at::MAX_TIMESTAMP)),
            producer_id: i64::from_be_bytes(field(raw, at::PRODUCER_ID)),
            producer_epoch: i16::from_be_bytes(field(raw, at::PRODUCER_EPOCH)),
            base_sequence: i32::from_be_bytes(field(raw, at::BASE_SEQUENCE)),
            record_count: count("record count", field(raw, at::RECORD_COUNT))?,
        };
        header.check_counts()?;
        Ok(header)
    }

    fn check_counts(&self) -> Result<(), BatchError> {
        let (base_offset, offsets) = (self.base_offset, u64::from(self.last_offset_delta) + 1);
        if base_offset.0 + (offsets - 1) > Offset::MAX.0 - 1 {
            return Err(BatchError::OffsetOverflow {
                base_offset,
                last_offset_delta: self.last_offset_delta,
            });
        }
        if u64::from(self.record_count) > offsets {
            return Err(BatchError::CountDiffers {
                record_count: self.record_count,
                offsets,
            });
        }
        let payload_bytes = self.size_bytes as usize - HEADER_BYTES;
        let max = match self.attributes.compression() {
            Some(Compression::None) => payload_bytes / MIN_RECORD_BYTES,
            _ if payload_bytes == 0 => 0,
            _ => MAX_RECORDS_PER_BATCH as usize,
        };
        if self.record_count as usize > max {
            return Err(BatchError::CountTooLarge {
                record_count: self.record_count,
                payload_bytes,
            });
        }
        Ok(())
    }

    /// Offset of the last record: base offset + last offset delta.
    pub fn last_offset(&self) -> Offset {
        self.base_offset + u64::from(self.last_offset_delta)
    }

    /// Returns the producer stamp, if the batch is idempotent and its producer fields are valid.
    pub fn producer(&self) -> Option<ProducerStamp> {
        ProducerStamp::from_wire(self.producer_id, self.producer_epoch, self.base_sequence)
    }

    /// If a leader checked this batch's message ids, returns the time until which they count, in
    /// milliseconds since 1970. See [`BatchBuilder::with_id_expiry`](crate::BatchBuilder).
    pub fn id_expiry_ms(&self) -> Option<i64> {
        let is_marked = (self.producer_id, self.base_sequence) == (-1, ID_EXPIRY_MARK)
            && self.attributes.compression() == Some(Compression::None);
        is_marked.then_some(self.first_timestamp_ms)
    }

    /// Converts the header to `BatchInfo`, the summary that other crates use. A batch without a
    /// leader epoch gets epoch 0. A marker's fields are in its payload, so only
    /// [`BatchView::info`](crate::BatchView::info) recognises one.
    pub fn info(&self) -> BatchInfo {
        let producer = self.producer();
        let kind = match producer {
            Some(_) if self.attributes.is_transactional() => BatchKind::Transactional,
            _ => BatchKind::Plain,
        };
        BatchInfo {
            base_offset: self.base_offset,
            last_offset: self.last_offset(),
            leader_epoch: self.leader_epoch.unwrap_or_default(),
            max_timestamp_ms: self.max_timestamp_ms,
            size_bytes: self.size_bytes,
            producer,
            kind,
        }
    }

    /// Encodes the header into the [`HEADER_BYTES`] of `out`, without recomputing the CRC.
    pub(crate) fn write(&self, out: &mut [u8; HEADER_BYTES]) {
        let leader_epoch = self.leader_epoch.map_or(-1, |epoch| epoch.0 as i32);
        put(out, at::BASE_OFFSET, self.base_offset.0.to_be_bytes());
        put(
            out,
            at::LENGTH,
            (self.size_bytes - BEFORE_LENGTH as u32).to_be_bytes(),
        );
        put(out, at::LEADER_EPOCH, leader_epoch.to_be_bytes());
        out[at::MAGIC] = MAGIC;
        put(out, at::CRC, self.crc.to_be_bytes());
        put(out, at::ATTRIBUTES, self.attributes.0.to_be_bytes());
        put(out, at::LAST_OFFSET_DELTA, self.last_offset_delta.to_be_bytes());
        put(out, at::FIRST_TIMESTAMP, self.first_timestamp_ms.to_be_bytes());
        put(out, at::MAX_TIMESTAMP, self.max_timestamp_ms.to_be_bytes());
        put(out, at::PRODUCER_ID, self.producer_id.to_be_bytes());
        put(out, at::PRODUCER_EPOCH, self.producer_epoch.to_be_bytes());
        put(out, at::BASE_SEQUENCE, self.base_sequence.to_be_bytes());
        put(out, at::RECORD_COUNT, self.record_count.to_be_bytes());
    }

    /// Returns the header with the producer fields replaced or cleared.
    ///
    /// # Panics
    /// If the producer id or epoch does not fit into its header field. Such a value would be read
    /// back as "no producer" or as a different epoch.
    pub(crate) fn with_producer(mut self, producer: Option<ProducerStamp>) -> Self {
        (self.producer_id, self.producer_epoch, self.base_sequence) = match producer {
            Some(stamp) => stamp.to_wire().expect("ids and epochs are validated on input"),
            None => (-1, -1, -1),
        };
        self
    }
}

/// Computes the CRC-32C of a complete batch.
pub(crate) fn checksum(batch: &[u8]) -> u32 {
    crc32c::crc32c(&batch[at::ATTRIBUTES..])
}

/// Writes `header` at the start of a complete batch, then computes and stores the CRC.
pub(crate) fn seal(batch: &mut [u8], mut header: BatchHeader) -> BatchHeader {
    let room = batch
        .first_chunk_mut::<HEADER_BYTES>()
        .expect("the batch buffer has room for the header");
    header.write(room);
    header.crc = checksum(batch);
    batch[at::CRC..at::ATTRIBUTES].copy_from_slice(&header.crc.to_be_bytes());
    header
}

fn field<const N: usize>(raw: &[u8; HEADER_BYTES], start: usize) -> [u8; N] {
    let mut out = [0; N];
    out.copy_from_slice(&raw[start..start + N]);
    out
}

fn put<const N: usize>(raw: &mut [u8; HEADER_BYTES], start: usize, value: [u8; N]) {
    raw[start..start + N].copy_from_slice(&value);
}

fn not_negative(field: &'static str, value: i64) -> Result<u64, BatchError> {
    u64::try_from(value).map_err(|_| BatchError::Negative { field, value })
}

fn count(field: &'static str, raw: [u8; 4]) -> Result<u32, BatchError> {
    not_negative(field, i64::from(i32::from_be_bytes(raw))).map(|value| value as u32)
}
