//! Batch errors. Each maps to the error code that is sent to the client.

use thiserror::Error;
use tidelog_types::advice::{Explanation, HasAdvice};
use tidelog_types::{ErrorCode, Offset, Refusal};

use crate::Compression;

/// Maximum number of invalid records reported to the producer of a refused batch.
pub const MAX_REPORTED_RECORDS: usize = 1_000;

/// The reason why bytes are not a valid or acceptable batch.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum BatchError {
    /// Too short to hold a batch header.
    #[error(
        "record batch is truncated: it has {actual} bytes, but the header alone needs 61; {advice}",
        advice = self.advice()
    )]
    HeaderTruncated {
        /// Number of bytes present.
        actual: usize,
    },
    #[error(
        "record batch has unsupported magic {magic}, but only RecordBatch v2 (magic 2) is supported; \
         {advice}",
        advice = self.advice()
    )]
    Magic {
        /// The magic byte found in the batch.
        magic: u8,
    },
    /// The length field is invalid.
    #[error("record batch is corrupt: its length field is {declared}, but the minimum is 49")]
    Length {
        /// The field's value.
        declared: i32,
    },
    /// The batch is shorter than its header declares.
    #[error("record batch is truncated: expected {declared} bytes, got {actual}")]
    Truncated {
        /// Size that the header declares, in bytes, including the header.
        declared: usize,
        /// Number of bytes present.
        actual: usize,
    },
    /// Extra bytes follow the batch.
    #[error(
        "record batch has {declared} bytes, but {actual} bytes were sent for the partition; {advice}",
        advice = self.advice()
    )]
    Trailing {
        /// Size that the header declares, in bytes, including the header.
        declared: usize,
        /// Number of bytes present.
        actual: usize,
    },
    /// A count or offset field is negative.
    #[error("record batch is corrupt: its {field} is negative ({value})")]
    Negative { field: &'static str, value: i64 },
    /// The batch's offsets exceed the maximum offset.
    #[error(
        "record batch is corrupt: base offset {base_offset} plus last offset delta {last_offset_delta} \
         exceeds the maximum offset"
    )]
    OffsetOverflow {
        /// The batch's base offset.
        base_offset: Offset,
        /// The batch's last offset delta.
        last_offset_delta: u32,
    },
    /// The record count does not match the offset range.
    #[error(
        "record batch has {record_count} records but spans {offsets} offsets; {advice}",
        advice = self.advice()
    )]
    CountDiffers {
        /// Record count in the header.
        record_count: u32,
        /// Number of offsets that the batch covers.
        offsets: u64,
    },
    /// The record count is more than the payload can hold.
    #[error("record batch is corrupt: {record_count} records cannot fit in {payload_bytes} bytes")]
    CountTooLarge {
        /// Record count in the header.
        record_count: u32,
        /// Payload size in bytes.
        payload_bytes: usize,
    },
    /// The checksum is wrong.
    #[error(
        "record batch is corrupt: its CRC-32C is {computed:#010x}, but its header says {stored:#010x}; \
         {advice}",
        advice = self.advice()
    )]
    Crc {
        /// The checksum in the header.
        stored: u32,
        /// The checksum computed from the bytes.
        computed: u32,
    },
    /// The batch exceeds the topic's size limit.
    #[error(
        "record batch of {size_bytes} bytes exceeds max.message.bytes ({max_bytes}); {advice}",
        advice = self.advice()
    )]
    TooLarge {
        /// Batch size in bytes, including the header.
        size_bytes: usize,
        /// The topic's limit.
        max_bytes: u32,
    },
    /// A produced batch has a non-zero base offset.
    #[error("record batch has base offset {base_offset}; {advice}", advice = self.advice())]
    BaseOffset {
        /// The base offset found.
        base_offset: Offset,
    },
    /// The compression number is not defined by Kafka.
    #[error("record batch has unknown compression type {number}; {advice}", advice = self.advice())]
    Compression {
        /// The number found.
        number: u8,
    },
    /// Undefined attribute bits are set.
    #[error("record batch has unknown attribute bits {bits:#06x}; {advice}", advice = self.advice())]
    Attributes { bits: u16 },
    /// The batch uses a feature that is reserved for brokers.
    #[error("the producer uses {what}, which Tidelog does not accept; {advice}", advice = self.advice())]
    NotForProducers { what: &'static str },
    /// The first timestamp is before the year 1.
    #[error("record batch has invalid first timestamp {first_ms}; {advice}", advice = self.advice())]
    FirstTimestamp { first_ms: i64 },
    /// The producer fields are inconsistent.
    #[error(
        "record batch has producer id {id}, epoch {epoch} and sequence {base_sequence}; {advice}",
        advice = self.advice()
    )]
    Producer {
        /// The id field.
        id: i64,
        /// The epoch field.
        epoch: i16,
        /// The sequence field.
        base_sequence: i32,
    },
    /// A stored batch has no leader epoch.
    #[error("record batch at offset {base_offset} has no leader epoch")]
    NoLeaderEpoch {
        /// The batch's base offset.
        base_offset: Offset,
    },
}

impl HasAdvice for BatchError {
    fn advice(&self) -> &str {
        match self {
            Self::HeaderTruncated { .. } => "send complete batches",
            Self::Magic { .. } => "use a client for Kafka 0.11 or later",
            Self::Trailing { .. } => "send exactly one batch per partition",
            Self::CountDiffers { .. } => "a produced batch must have one record per offset",
            Self::Crc { .. } => "send the batch again",
            Self::TooLarge { .. } => "raise the limit, or send smaller records or batches",
            Self::BaseOffset { .. } => "producers must set it to 0, because the broker assigns offsets",
            Self::Compression { .. } => "use none, gzip, snappy, lz4 or zstd (0 to 4)",
            Self::Attributes { .. } => "the producer is too new or faulty",
            Self::NotForProducers { .. } => "turn that feature off in the producer",
            Self::FirstTimestamp { .. } => "use milliseconds since 1970, or -1 for none",
            Self::Producer { .. } => "set all three, or set the producer id to -1",
            Self::Length { .. }
            | Self::Truncated { .. }
            | Self::Negative { .. }
            | Self::OffsetOverflow { .. }
            | Self::CountTooLarge { .. }
            | Self::NoLeaderEpoch { .. } => "",
        }
    }
}

impl BatchError {
    /// Returns the error code to send to the client.
    pub const fn code(&self) -> ErrorCode {
        match self {
            Self::HeaderTruncated { .. }
            | Self::Magic { .. }
            | Self::Length { .. }
            | Self::Truncated { .. }
            | Self::Negative { .. }
            | Self::OffsetOverflow { .. }
            | Self::CountDiffers { .. }
            | Self::CountTooLarge { .. }
            | Self::Crc { .. }
            | Self::NoLeaderEpoch { .. } => ErrorCode::CorruptMessage,
            Self::TooLarge { .. } => ErrorCode::MessageTooLarge,
            Self::Trailing { .. }
            | Self::BaseOffset { .. }
            | Self::Compression { .. }
            | Self::Attributes { .. }
            | Self::NotForProducers { .. }
            | Self::FirstTimestamp { .. }
            | Self::Producer { .. } => ErrorCode::InvalidRecord,
        }
    }
}

/// An error while compressing or decompressing a payload.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum CompressionError {
    /// The payload is not valid for its codec.
    #[error("batch payload is not valid {codec}: {what}; {advice}", advice = self.advice())]
    Malformed {
        /// The codec that the batch names.
        codec: Compression,
        /// Description of the defect.
        what: String,
    },
    /// The payload decompresses to more than the limit. It may be a decompression bomb.
    #[error(
        "{codec} payload exceeds the limit of {limit_bytes} bytes when decompressed; {advice}",
        advice = self.advice()
    )]
    TooLarge {
        codec: Compression,
        /// The limit in bytes.
        limit_bytes: usize,
    },
    /// This program was built without the codec.
    #[error("{codec} is not built into this program: build it with the cargo feature `{codec}`")]
    NotBuiltIn { codec: Compression },
    /// The codec failed to compress the payload.
    #[error("compressing with {codec} failed: {what}; {advice}", advice = self.advice())]
    Failed {
        codec: Compression,
        /// The codec's error message.
        what: String,
    },
}

impl HasAdvice for CompressionError {
    fn advice(&self) -> &str {
        match self {
            Self::Malformed { .. } => "check the producer",
            Self::TooLarge { .. } => "send smaller batches, or raise the limit",
            Self::Failed { .. } => "use another compression type",
            Self::NotBuiltIn { .. } => "",
        }
    }
}

impl CompressionError {
    /// Returns the error code to send to the client.
    pub const fn code(&self) -> ErrorCode {
        match self {
            Self::Malformed { .. } => ErrorCode::CorruptMessage,
            Self::TooLarge { .. } => ErrorCode::MessageTooLarge,
            Self::NotBuiltIn { .. } => ErrorCode::InvalidRecord,
            Self::Failed { .. } => ErrorCode::UnknownServerError,
        }
    }
}

/// An error in one record of a payload. `index` is the record's position in the batch, counted from
/// 0.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum RecordError {
    /// A field is unterminated, out of range, or extends past the record.
    #[error("record {index} of the batch has a malformed {field}; {advice}", advice = self.advice())]
    Malformed { index: u32, field: &'static str },
    /// A record's length goes past the payload, or the payload ends before the last record.
    #[error(
        "record {index} of the batch is truncated: only {remaining} bytes remain in the payload; {advice}",
        advice = self.advice()
    )]
    PastEnd { index: u32, remaining: usize },
    /// Bytes follow the fields of a record.
    #[error("record {index} of the batch has {extra} trailing bytes; {advice}", advice = self.advice())]
    Oversized { index: u32, extra: usize },
    /// An offset does not increase, or lies outside the batch.
    #[error(
        "record {index} of the batch has invalid offset delta {delta}; {advice}",
        advice = self.advice()
    )]
    OffsetDelta { index: u32, delta: i32 },
    /// Bytes follow the last record.
    #[error("the batch has {extra} trailing bytes after its last record; {advice}", advice = self.advice())]
    Trailing { extra: usize },
    #[error(
        "record {index} of the batch has invalid timestamp {timestamp_ms}; {advice}",
        advice = self.advice()
    )]
    Timestamp { index: u32, timestamp_ms: i64 },
    /// Records for a compacted topic have no key. Holds their indices in the batch: at least one
    /// and at most [`MAX_REPORTED_RECORDS`].
    #[error(
        "record {} of the batch has no key{}; {advice}",
        indices[0],
        and_more(indices),
        advice = self.advice()
    )]
    NoKey { indices: Vec<u32> },
}

impl HasAdvice for RecordError {
    fn advice(&self) -> &str {
        match self {
            Self::Malformed { .. }
            | Self::PastEnd { .. }
            | Self::Oversized { .. }
            | Self::Trailing { .. } => "check the producer",
            Self::OffsetDelta { .. } => "deltas must increase and stay within the batch",
            Self::Timestamp { .. } => "use milliseconds since 1970, or -1 for none",
            Self::NoKey { .. } => "a compacted topic requires a key in every record",
        }
    }
}

impl RecordError {
    /// Returns the error code to send to the client.
    pub const fn code(&self) -> ErrorCode {
        match self {
            Self::NoKey { .. } | Self::Timestamp { .. } => ErrorCode::InvalidRecord,
            _ => ErrorCode::CorruptMessage,
        }
    }

    /// Returns the indices of the invalid records, if removing those records would make the batch
    /// acceptable.
    fn records(&self) -> &[u32] {
        match self {
            Self::NoKey { indices } => indices,
            Self::Timestamp { index, .. } => std::slice::from_ref(index),
            _ => &[],
        }
    }
}

fn and_more(indices: &[u32]) -> String {
    match indices.len() {
        0 | 1 => String::new(),
        MAX_REPORTED_RECORDS.. => " (nor do many more)".to_owned(),
        count => format!(" (nor do {} more)", count - 1),
    }
}

/// An error while opening a batch to read its records.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum OpenError {
    /// The batch header is invalid.
    #[error(transparent)]
    Batch(#[from] BatchError),
    #[error(transparent)]
    Compression(#[from] CompressionError),
    /// A record is invalid.
    #[error(transparent)]
    Record(#[from] RecordError),
}

impl HasAdvice for OpenError {
    fn advice(&self) -> &str {
        match self {
            Self::Batch(error) => error.advice(),
            Self::Compression(error) => error.advice(),
            Self::Record(error) => error.advice(),
        }
    }
}

impl OpenError {
    /// Returns the error code to send to the client.
    pub const fn code(&self) -> ErrorCode {
        match self {
            Self::Batch(error) => error.code(),
            Self::Compression(error) => error.code(),
            Self::Record(error) => error.code(),
        }
    }
}

/// The reason why the records of a produced batch are refused. The batch's checksum is valid, so
/// the defect comes from the producer and not from damage in transit.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum ProducedError {
    /// The batch header is invalid.
    #[error(transparent)]
    Batch(#[from] BatchError),
    /// The payload cannot be decompressed.
    #[error("{0}")]
    Compression(#[from] CompressionError),
    /// A record is unreadable or not allowed.
    #[error("{0}")]
    Record(#[from] RecordError),
}

impl HasAdvice for ProducedError {
    fn advice(&self) -> &str {
        match self {
            Self::Batch(error) => error.advice(),
            Self::Compression(error) => error.advice(),
            Self::Record(error) => error.advice(),
        }
    }
}

impl From<OpenError> for ProducedError {
    fn from(error: OpenError) -> Self {
        match error {
            OpenError::Batch(error) => error.into(),
            OpenError::Compression(error) => error.into(),
            OpenError::Record(error) => error.into(),
        }
    }
}

impl ProducedError {
    /// Returns the error code to send to the client. A payload with a valid checksum was not
    /// damaged in transit, so its errors are not CORRUPT_MESSAGE.
    pub const fn code(&self) -> ErrorCode {
        match self {
            Self::Batch(error) => error.code(),
            Self::Compression(CompressionError::TooLarge { .. }) => ErrorCode::MessageTooLarge,
            Self::Compression(_) | Self::Record(_) => ErrorCode::InvalidRecord,
        }
    }
}

/// An error while building a batch.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum BuildError {
    /// A batch needs at least one record.
    #[error("cannot build an empty batch; {advice}", advice = self.advice())]
    Empty,
    /// The batch or a record exceeds the maximum size.
    #[error(
        "batch size of {size_bytes} bytes exceeds the maximum of {max_bytes}; {advice}",
        advice = self.advice()
    )]
    TooLarge {
        /// The required size in bytes.
        size_bytes: usize,
        /// The maximum size in bytes.
        max_bytes: usize,
    },
    /// More records than a batch may hold.
    #[error("a batch holds at most {max} records; {advice}", advice = self.advice())]
    TooManyRecords { max: u32 },
    /// A record's timestamp is out of range.
    #[error("record has invalid timestamp {timestamp_ms}; {advice}", advice = self.advice())]
    Timestamp { timestamp_ms: i64 },
    /// The offset range cannot be covered by one batch.
    #[error(
        "invalid batch offset range {base_offset} to {last_offset}: the last offset is before the \
         first, or more than 2147483647 after it"
    )]
    Range {
        base_offset: Offset,
        last_offset: Offset,
    },
    #[error(transparent)]
    Compression(#[from] CompressionError),
}

impl HasAdvice for BuildError {
    fn advice(&self) -> &str {
        match self {
            Self::Empty => "append a record first",
            Self::TooLarge { .. } => "use smaller records or batches",
            Self::TooManyRecords { .. } => "start a new batch",
            Self::Timestamp { .. } => "use milliseconds since 1970, or -1 for none",
            Self::Compression(error) => error.advice(),
            Self::Range { .. } => "",
        }
    }
}

impl BuildError {
    /// Returns the error code to send to a client when the broker builds the batch on that client's
    /// behalf.
    pub const fn code(&self) -> ErrorCode {
        match self {
            Self::TooLarge { .. } | Self::TooManyRecords { .. } => ErrorCode::MessageTooLarge,
            Self::Empty | Self::Timestamp { .. } => ErrorCode::InvalidRecord,
            Self::Range { .. } => ErrorCode::UnknownServerError,
            Self::Compression(error) => error.code(),
        }
    }
}

macro_rules! into_partition_error {
    ($($error:ty),*) => {
        $(impl From<$error> for Refusal {
            fn from(error: $error) -> Self {
                Self::explained(error.code(), Explanation::of(&error))
            }
        })*
    };
}

into_partition_error!(BatchError, CompressionError, RecordError, OpenError, BuildError);

impl From<ProducedError> for Refusal {
    fn from(error: ProducedError) -> Self {
        let records = match &error {
            ProducedError::Record(error) => error.records().to_vec(),
            ProducedError::Batch(_) | ProducedError::Compression(_) => Vec::new(),
        };
        Self::explained(error.code(), Explanation::of(&error)).with_records(records)
    }
}
