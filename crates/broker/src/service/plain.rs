//! Plain records, which are individual records outside a batch. The broker builds and decodes
//! batches on behalf of clients that do not implement the batch format.

#[cfg(any(test, feature = "fuzzing"))]
pub(crate) mod fuzz;

use bytes::Bytes;
use tidelog_record::{
    Batch, BatchBuilder, Compression, CompressionError, DEFAULT_OPENED_BYTES, HeaderRef, NewRecord,
    OpenError, Record,
};
use tidelog_types::{ErrorCode, Offset, ProducerStamp, Refusal};

/// Records to append to a partition, in one batch.
#[derive(Debug, Clone, Default)]
pub struct PlainRecords {
    pub records: Vec<PlainRecord>,
    /// If set, the produce is idempotent.
    pub producer: Option<ProducerStamp>,
}

impl PlainRecords {
    /// Returns the approximate size of the batch that these records make.
    pub(super) fn size_bytes(&self) -> usize {
        /// Smallest size of the lengths and deltas around a record in a batch.
        const RECORD_OVERHEAD_BYTES: usize = 7;
        /// Smallest size of the lengths around a header.
        const HEADER_OVERHEAD_BYTES: usize = 2;
        let len = |bytes: &Option<Bytes>| bytes.as_ref().map_or(0, Bytes::len);
        let records = self.records.iter().map(|record| {
            let headers = record.headers.iter();
            let headers = headers.map(|(key, value)| HEADER_OVERHEAD_BYTES + key.len() + len(value));
            RECORD_OVERHEAD_BYTES + len(&record.key) + len(&record.value) + headers.sum::<usize>()
        });
        tidelog_record::HEADER_BYTES + records.sum::<usize>()
    }
}

/// One record to append.
#[derive(Debug, Clone, Default)]
pub struct PlainRecord {
    /// The record key. `None` is a null key, which differs from an empty key.
    pub key: Option<Bytes>,
    /// The record value. `None` is a null value, which in a compacted topic is a tombstone.
    pub value: Option<Bytes>,
    /// The record headers. The same header key may occur more than once.
    pub headers: Vec<(String, Option<Bytes>)>,
    /// Milliseconds since the Unix epoch. `None` means the broker's current time.
    pub timestamp_ms: Option<i64>,
}

/// Builds one batch of at most `max_bytes` from plain records. Records without a timestamp get
/// `now_ms`.
pub(super) fn build(plain: &PlainRecords, max_bytes: u32, now_ms: i64) -> Result<Batch, Refusal> {
    if plain.records.is_empty() {
        let text = "a produce of no records: send at least one";
        return Err(Refusal::new(ErrorCode::InvalidRecord, text));
    }
    let mut builder = BatchBuilder::new(Compression::None);
    for record in &plain.records {
        let new = NewRecord::new(
            record.timestamp_ms.unwrap_or(now_ms),
            record.key.as_deref(),
            record.value.as_deref(),
        )
        .with_headers(record.headers.iter().map(|(key, value)| HeaderRef {
            key,
            value: value.as_deref(),
        }));
        if !builder.would_fit(&new, max_bytes as usize) {
            let text = match plain.records.len() {
                1 => format!(
                    "the record makes a batch of more than {max_bytes} bytes (max.message.bytes): raise it, or send a smaller one"
                ),
                count => format!(
                    "{count} records make a batch of more than {max_bytes} bytes (max.message.bytes): send fewer at a time, or raise it"
                ),
            };
            return Err(Refusal::new(ErrorCode::MessageTooLarge, text));
        }
        builder.append(new)?;
    }
    let batch = builder.build(plain.producer)?;
    // Apply the same checks as for a client's batch. For example, a timestamp before 1970 is
    // refused here too.
    Ok(Batch::from_producer(batch.into_bytes(), max_bytes)?)
}

/// Records decoded from batches.
#[derive(Debug)]
pub(super) struct DecodedRecords<R> {
    /// The records from the requested offset on.
    pub(super) records: Vec<R>,
    /// Offset for the next read.
    pub(super) next: Offset,
    /// Size of the records in a response, in bytes.
    pub(super) size_bytes: usize,
}

/// The size limit and record encoding of a response.
#[derive(Debug)]
pub(super) struct Room<R> {
    /// Maximum size of the records, in bytes.
    pub(super) max_bytes: usize,
    /// True if one record is returned even if it exceeds the limit.
    pub(super) at_least_one: bool,
    /// Converts a record for the response, and returns its size there in bytes.
    pub(super) encode: fn(Record) -> (R, usize),
}

/// Decodes the records of stored batches, starting at offset `from`, until the size limit in `room`
/// is reached. Normally only whole batches are returned. If `room.at_least_one` is set and the
/// first batch is too large, a part of it is returned, and `next` points into that batch.
///
/// If the first batch cannot be decoded, returns an error. If a later batch cannot be decoded, the
/// result ends before it. May be slow, so do not call it on a tokio thread.
pub(super) fn open<R>(
    batches: Vec<Bytes>,
    from: Offset,
    room: &Room<R>,
) -> Result<DecodedRecords<R>, Refusal> {
    let mut opened = DecodedRecords {
        records: Vec::new(),
        next: from,
        size_bytes: 0,
    };
    for bytes in batches {
        let room = Room {
            max_bytes: room.max_bytes.saturating_sub(opened.size_bytes),
            at_least_one: room.at_least_one && opened.records.is_empty(),
            encode: room.encode,
        };
        match open_one(bytes, &room, &mut opened) {
            Ok(Fit::Whole) => {}
            Ok(Fit::Cut | Fit::Not) => break,
            Err(_) if opened.next > from => break,
            Err(error) => return Err(error),
        }
    }
    Ok(opened)
}

enum Fit {
    Whole,
    Cut,
    Not,
}

fn open_one<R>(bytes: Bytes, room: &Room<R>, opened: &mut DecodedRecords<R>) -> Result<Fit, Refusal> {
    let batch = Batch::framed(bytes)?;
    let limit = if room.at_least_one {
        DEFAULT_OPENED_BYTES
    } else {
        room.max_bytes.min(DEFAULT_OPENED_BYTES)
    };
    let payload = match batch.open(limit) {
        Ok(payload) => payload,
        Err(OpenError::Compression(CompressionError::TooLarge { .. })) if limit < DEFAULT_OPENED_BYTES => {
            return Ok(Fit::Not);
        }
        Err(error) => {
            let text = format!(
                "the batch at offset {} is not opened: {error}",
                batch.info().base_offset
            );
            return Err(Refusal::new(error.code(), text));
        }
    };
    let (mut records, mut size_bytes, mut next) = (Vec::new(), 0, opened.next);
    for record in payload {
        let record = record?;
        if record.offset < opened.next {
            continue;
        }
        let offset = record.offset;
        let (record, record_bytes) = (room.encode)(record);
        let is_full = size_bytes + record_bytes > room.max_bytes;
        if is_full && !room.at_least_one {
            return Ok(Fit::Not);
        }
        if is_full && !records.is_empty() {
            opened.add(records, next, size_bytes);
            return Ok(Fit::Cut);
        }
        size_bytes += record_bytes;
        next = offset.next();
        records.push(record);
    }
    opened.add(records, batch.info().end_offset(), size_bytes);
    Ok(Fit::Whole)
}

impl<R> DecodedRecords<R> {
    fn add(&mut self, mut records: Vec<R>, next: Offset, size_bytes: usize) {
        self.records.append(&mut records);
        self.next = self.next.max(next);
        self.size_bytes += size_bytes;
    }
}

#[cfg(test)]
mod tests;
