//! Builds batches. Records are appended to a single buffer that reserves room for the header.

use std::fmt;

use tidelog_types::{Marker, Offset, ProducerStamp};

use crate::compress::compress;
use crate::compression::Compression;
use crate::header::{ID_EXPIRY_MARK, seal};
use crate::validate::{MIN_TIMESTAMP, NO_TIMESTAMP};
use crate::varint::{len_i64, put_i64, put_nullable};
use crate::{
    Attributes, Batch, BatchHeader, BuildError, HEADER_BYTES, MAX_OPENED_BYTES, MAX_RECORDS_PER_BATCH, marker,
};

/// A borrowed record to append. The headers can be any cloneable iterator, such as a slice's
/// `iter().copied()` or a `map` over the caller's own collection, so no list has to be allocated.
#[derive(Debug, Clone, Copy)]
pub struct NewRecord<'a, H = [HeaderRef<'a>; 0]> {
    /// Milliseconds since 1970, or -1 for none.
    pub timestamp_ms: i64,
    /// The key, if it has one.
    pub key: Option<&'a [u8]>,
    /// The value; `None` is a tombstone in a compacted topic.
    pub value: Option<&'a [u8]>,
    pub headers: H,
}

/// A header of a record to append.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HeaderRef<'a> {
    pub key: &'a str,
    /// The value; may be null.
    pub value: Option<&'a [u8]>,
}

impl<'a> NewRecord<'a> {
    /// A record without headers.
    pub const fn new(timestamp_ms: i64, key: Option<&'a [u8]>, value: Option<&'a [u8]>) -> Self {
        Self {
            timestamp_ms,
            key,
            value,
            headers: [],
        }
    }

    /// Returns this record with the given headers.
    pub fn with_headers<H>(self, headers: H) -> NewRecord<'a, H>
    where
        H: IntoIterator<Item = HeaderRef<'a>> + Clone,
    {
        NewRecord {
            timestamp_ms: self.timestamp_ms,
            key: self.key,
            value: self.value,
            headers,
        }
    }
}

impl<'a, H> NewRecord<'a, H>
where
    H: IntoIterator<Item = HeaderRef<'a>> + Clone,
{
    /// Returns an upper bound on the record's encoded size in bytes, at any position in a batch.
    /// Used for accounting before a batch exists.
    pub fn max_size(&self) -> usize {
        let fields = self.fields();
        framed(1 + crate::varint::MAX_I64_BYTES + crate::varint::MAX_I32_BYTES + fields.bytes)
    }

    /// Measures the fields whose size does not depend on the record's position in a batch.
    fn fields(&self) -> Fields {
        let mut header_count = 0;
        let mut bytes = nullable_len(self.key) + nullable_len(self.value);
        for header in self.headers.clone() {
            header_count += 1;
            bytes += nullable_len(Some(header.key.as_bytes())) + nullable_len(header.value);
        }
        Fields {
            header_count,
            bytes: bytes + len_i64(header_count as i64),
        }
    }
}

struct Fields {
    header_count: usize,
    bytes: usize,
}

/// Builds one batch, with base offset 0 and no leader epoch. The broker fills in both.
#[derive(Clone)]
pub struct BatchBuilder {
    compression: Compression,
    /// Room for the header, then the records so far.
    buffer: Vec<u8>,
    record_count: u32,
    first_timestamp_ms: i64,
    max_timestamp_ms: i64,
    /// True if `first_timestamp_ms` is the expiry of the message ids, not a record's timestamp.
    has_id_expiry: bool,
}

impl BatchBuilder {
    /// Creates an empty builder. It allocates when the first record is appended.
    pub const fn new(compression: Compression) -> Self {
        Self {
            compression,
            buffer: Vec::new(),
            record_count: 0,
            first_timestamp_ms: NO_TIMESTAMP,
            max_timestamp_ms: NO_TIMESTAMP,
            has_id_expiry: false,
        }
    }

    /// Creates an empty builder for records whose message ids count until `expiry_ms`, in
    /// milliseconds since 1970. Build it without a producer.
    ///
    /// That time becomes the base of the timestamp deltas, as Kafka's delete horizon does
    /// (KIP-534). So every replica has it, and readers see unchanged records.
    pub fn with_id_expiry(expiry_ms: i64) -> Self {
        Self {
            first_timestamp_ms: expiry_ms.max(0),
            has_id_expiry: true,
            ..Self::new(Compression::None)
        }
    }

    /// Creates an empty builder with a buffer of `capacity_bytes`, including the header. A batch
    /// that fits needs only this one allocation.
    pub fn with_capacity(compression: Compression, capacity_bytes: usize) -> Self {
        Self {
            buffer: Vec::with_capacity(capacity_bytes.min(MAX_OPENED_BYTES)),
            ..Self::new(compression)
        }
    }

    /// Appends a record and returns its offset delta, counted from 0. On error the batch is
    /// unchanged.
    pub fn append<'a, H>(&mut self, record: NewRecord<'a, H>) -> Result<u32, BuildError>
    where
        H: IntoIterator<Item = HeaderRef<'a>> + Clone,
    {
        let delta = self.record_count;
        if delta == MAX_RECORDS_PER_BATCH {
            return Err(BuildError::TooManyRecords {
                max: MAX_RECORDS_PER_BATCH,
            });
        }
        if !self.takes_time(record.timestamp_ms) {
            return Err(BuildError::Timestamp {
                timestamp_ms: record.timestamp_ms,
            });
        }
        let fields = record.fields();
        let body_bytes = self.body_bytes(&record, &fields);
        let end = self.size_estimate().saturating_add(framed(body_bytes));
        if end > MAX_OPENED_BYTES {
            return Err(BuildError::TooLarge {
                size_bytes: end,
                max_bytes: MAX_OPENED_BYTES,
            });
        }
        let timestamp_delta = self.timestamp_delta(record.timestamp_ms);
        if delta == 0 {
            self.first_timestamp_ms = record.timestamp_ms - timestamp_delta;
            self.buffer.resize(HEADER_BYTES, 0);
        }
        self.max_timestamp_ms = self.max_timestamp_ms.max(record.timestamp_ms);
        self.record_count += 1;

        let out = &mut self.buffer;
        out.reserve(end - out.len());
        put_i64(out, body_bytes as i64);
        out.push(0);
        put_i64(out, timestamp_delta);
        put_i64(out, i64::from(delta));
        put_nullable(out, record.key);
        put_nullable(out, record.value);
        put_i64(out, fields.header_count as i64);
        for header in record.headers {
            put_nullable(out, Some(header.key.as_bytes()));
            put_nullable(out, header.value);
        }
        debug_assert_eq!(out.len(), end);
        Ok(delta)
    }

    /// True if the uncompressed batch would stay within `limit_bytes` with this record. As in
    /// Kafka, this is always true for an empty batch. An oversized record thus gets a batch of its
    /// own and fails the size check later, instead of waiting forever for a batch that fits.
    pub fn would_fit<'a, H>(&self, record: &NewRecord<'a, H>, limit_bytes: usize) -> bool
    where
        H: IntoIterator<Item = HeaderRef<'a>> + Clone,
    {
        if self.is_empty() {
            return true;
        }
        if !self.takes_time(record.timestamp_ms) {
            return true;
        }
        let body_bytes = self.body_bytes(record, &record.fields());
        self.record_count < MAX_RECORDS_PER_BATCH
            && self.size_estimate().saturating_add(framed(body_bytes)) <= limit_bytes.min(MAX_OPENED_BYTES)
    }

    /// Returns the current uncompressed size of the batch. It is exact without compression, and an
    /// upper bound with it.
    pub fn size_estimate(&self) -> usize {
        self.buffer.len().max(HEADER_BYTES)
    }

    /// Returns the number of records.
    pub const fn record_count(&self) -> u32 {
        self.record_count
    }

    /// True if the batch has no records.
    pub const fn is_empty(&self) -> bool {
        self.record_count == 0
    }

    /// Returns the largest timestamp so far in milliseconds since 1970, or -1 if there is none.
    pub const fn max_timestamp_ms(&self) -> i64 {
        self.max_timestamp_ms
    }

    /// Finishes the batch: compresses the records and writes the header and the CRC. Records stay
    /// uncompressed if compression would not shrink them. A producer that assigns sequences at send
    /// time passes `None` and [stamps](Batch::stamped) the batch later.
    pub fn build(self, producer: Option<ProducerStamp>) -> Result<Batch, BuildError> {
        if self.is_empty() {
            return Err(BuildError::Empty);
        }
        let (compression, mut buffer) = match self.compression {
            Compression::None => (Compression::None, self.buffer),
            codec => {
                let compressed = compress(codec, &self.buffer[HEADER_BYTES..])?;
                if compressed.len() < self.buffer.len() {
                    (codec, compressed)
                } else {
                    (Compression::None, self.buffer)
                }
            }
        };
        let mut header = BatchHeader {
            base_offset: Offset::ZERO,
            size_bytes: buffer.len() as u32,
            leader_epoch: None,
            crc: 0,
            attributes: Attributes(compression as u16),
            last_offset_delta: self.record_count - 1,
            first_timestamp_ms: self.first_timestamp_ms,
            max_timestamp_ms: self.max_timestamp_ms,
            producer_id: -1,
            producer_epoch: -1,
            base_sequence: -1,
            record_count: self.record_count,
        }
        .with_producer(producer);
        if self.has_id_expiry && producer.is_none() {
            header.base_sequence = ID_EXPIRY_MARK;
        }
        let header = seal(&mut buffer, header);
        Ok(Batch::sealed(header, buffer.into()))
    }

    fn body_bytes<H>(&self, record: &NewRecord<'_, H>, fields: &Fields) -> usize {
        let timestamp_delta = self.timestamp_delta(record.timestamp_ms);
        1 + len_i64(timestamp_delta) + len_i64(i64::from(self.record_count)) + fields.bytes
    }

    fn takes_time(&self, timestamp_ms: i64) -> bool {
        (MIN_TIMESTAMP..i64::MAX).contains(&timestamp_ms)
            && timestamp_ms.checked_sub(self.first_timestamp_ms).is_some()
    }

    /// Returns the timestamp relative to the batch's first timestamp.
    fn timestamp_delta(&self, timestamp_ms: i64) -> i64 {
        if self.is_empty() && !self.has_id_expiry {
            0
        } else {
            timestamp_ms - self.first_timestamp_ms
        }
    }
}

impl Batch {
    /// Builds a marker. `timestamp_ms` is in milliseconds since 1970.
    pub fn marker(marker: Marker, timestamp_ms: i64) -> Result<Self, BuildError> {
        let (key, value) = (marker::key(marker), marker::value(marker));
        let mut builder = BatchBuilder::new(Compression::None);
        builder.append(NewRecord::new(timestamp_ms, Some(&key), Some(&value)))?;
        let batch = builder.build(None)?;
        let header = BatchHeader {
            attributes: Attributes::MARKER,
            producer_id: marker.producer.id.0.cast_signed(),
            producer_epoch: marker.producer.epoch.0.cast_signed(),
            ..*batch.header()
        };
        Ok(batch.with_header(header))
    }
}

impl fmt::Debug for BatchBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BatchBuilder")
            .field("compression", &self.compression)
            .field("record_count", &self.record_count)
            .field("size_estimate", &self.size_estimate())
            .finish_non_exhaustive()
    }
}

/// Returns the size of a record including its length prefix.
fn framed(body_bytes: usize) -> usize {
    len_i64(body_bytes as i64) + body_bytes
}

fn nullable_len(bytes: Option<&[u8]>) -> usize {
    bytes.map_or(1, |bytes| len_i64(bytes.len() as i64) + bytes.len())
}
