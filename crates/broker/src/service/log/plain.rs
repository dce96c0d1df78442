//! Plain records, which are individual records outside a batch. The broker builds and decodes
//! batches on behalf of clients that do not implement the batch format.

#[cfg(any(test, feature = "fuzzing"))]
pub(crate) mod fuzz;

use bytes::Bytes;
use tidelog_record::{
    Batch, BatchBuilder, Compression, CompressionError, DEFAULT_OPENED_BYTES, HeaderRef, NewRecord,
    OpenError, Record, copied_name,
};
use tidelog_types::advice::Explanation;
use tidelog_types::{ErrorCode, Offset, ProducerStamp, Refusal, message_id};

/// Maximum number of decoded records and headers in one response. Each takes up to fifty times its
/// stored size in memory.
pub(super) const MAX_ITEMS: usize = 500_000;

/// Records to append to a partition, in one batch.
#[derive(Debug, Clone, Default)]
pub struct PlainRecords {
    pub records: Vec<PlainRecord>,
    /// If set, the produce is idempotent.
    pub producer: Option<ProducerStamp>,
}

impl PlainRecords {
    /// True if a record has a message id that a topic with a window would check.
    pub(super) fn has_ids(&self) -> bool {
        let has_id = |record: &PlainRecord| {
            let headers = record.headers.iter();
            message_id(headers.map(|(name, value)| (name.as_bytes(), value.as_deref()))).is_some()
        };
        self.records.iter().any(has_id)
    }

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
        let text = "the produce request has no records";
        return Err(Refusal::new(ErrorCode::InvalidRecord, text).with_advice("send at least one"));
    }
    let mut builder = BatchBuilder::new(Compression::None);
    for record in &plain.records {
        let new = NewRecord::new(
            record.timestamp_ms.unwrap_or(now_ms),
            record.key.as_deref(),
            record.value.as_deref(),
        )
        .with_headers(record.headers.iter().map(|(key, value)| HeaderRef {
            key: copied_name(key.as_bytes(), value.as_deref()).unwrap_or(key),
            value: value.as_deref(),
        }));
        if !builder.would_fit(&new, max_bytes as usize) {
            let text = match plain.records.len() {
                1 => Explanation::new(
                    format!(
                        "the record exceeds max.message.bytes ({max_bytes} bytes, including the batch header)"
                    ),
                    "raise the limit, or send a smaller record",
                ),
                count => Explanation::new(
                    format!("the batch of {count} records exceeds max.message.bytes ({max_bytes} bytes)"),
                    "send fewer records per request, or raise the limit",
                ),
            };
            return Err(Refusal::explained(ErrorCode::MessageTooLarge, text));
        }
        builder.append(new)?;
    }
    let batch = builder.build(plain.producer)?;
    // Apply the same checks as for a client's batch.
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
    /// Size of the decompressed records before the requested offset. They share a buffer with the
    /// returned records, and so stay in memory with them.
    pub(super) skipped_bytes: usize,
    /// Number of records and headers.
    pub(super) items: usize,
}

/// The size limit and record encoding of a response.
#[derive(Debug)]
pub(super) struct Room<R> {
    /// Maximum size of the records, in bytes.
    pub(super) max_bytes: usize,
    /// Maximum number of records and headers.
    pub(super) max_items: usize,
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
    let mut opened = DecodedRecords::at(from);
    for bytes in batches {
        let room = Room {
            max_bytes: room.max_bytes.saturating_sub(opened.size_bytes),
            max_items: room.max_items.saturating_sub(opened.items),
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
                "cannot decode the batch at offset {}: {error}",
                batch.info().base_offset
            );
            return Err(Refusal::new(error.code(), text));
        }
    };
    let is_unpacked = payload.payload().len() > batch.bytes().len();
    let payload_bytes = payload.payload().len();
    let mut own = DecodedRecords::at(opened.next);
    let (mut fit, mut skips) = (Fit::Whole, false);
    for record in payload {
        let record = record?;
        if record.offset < opened.next {
            skips = true;
            continue;
        }
        let (offset, items) = (record.offset, 1 + record.headers.len());
        if items > MAX_ITEMS {
            let text = format!("the record at offset {offset} has too many headers for the broker to decode");
            return Err(Refusal::new(ErrorCode::MessageTooLarge, text)
                .with_advice("fetch it as a raw batch, with plain_records=false"));
        }
        let (record, record_bytes) = (room.encode)(record);
        let is_full = own.size_bytes + record_bytes > room.max_bytes || own.items + items > room.max_items;
        if is_full && !room.at_least_one {
            return Ok(Fit::Not);
        }
        if is_full && !own.records.is_empty() {
            fit = Fit::Cut;
            break;
        }
        own.size_bytes += record_bytes;
        own.items += items;
        own.next = offset.next();
        own.records.push(record);
    }
    if matches!(fit, Fit::Whole) {
        own.next = own.next.max(batch.info().end_offset());
    }
    if skips && is_unpacked && !own.records.is_empty() {
        own.skipped_bytes = payload_bytes.saturating_sub(own.size_bytes);
    }
    opened.add(own);
    Ok(fit)
}

impl<R> DecodedRecords<R> {
    const fn at(next: Offset) -> Self {
        Self {
            records: Vec::new(),
            next,
            size_bytes: 0,
            skipped_bytes: 0,
            items: 0,
        }
    }

    fn add(&mut self, mut more: Self) {
        self.records.append(&mut more.records);
        self.next = more.next;
        self.size_bytes += more.size_bytes;
        self.skipped_bytes += more.skipped_bytes;
        self.items += more.items;
    }
}

#[cfg(test)]
mod tests;
