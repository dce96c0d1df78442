//! Validates the records of a produced batch before it is stored, so that every reader can read all
//! of them.
//!
//! The checksum only proves that the bytes arrived unchanged. An unreadable stored batch would
//! block every reader of the partition permanently, so the broker checks the records first, like
//! Kafka's `LogValidator`.
//!
//! Like Kafka, the broker corrects a header whose max timestamp does not match the records, because
//! some producers do not set that field (IBM/sarama #3108). Kafka also rewrites wrong offsets.
//! Tidelog instead refuses invalid batches, and stores everything except the max timestamp byte for
//! byte.
//!
//! 1. Uncompressed records are checked in place, without copying or allocation.
//! 2. Compressed records are decompressed chunk by chunk, into a window that holds the current
//!    record and the latest chunk. The total is limited to [`DEFAULT_OPENED_BYTES`], the same limit
//!    that readers use.
//! 3. The check uses the same parser as the record iterator ([`Cursor`]), so any batch that passes
//!    can be read.
//! 4. The check runs in steps, so that the broker can do other work in between.
//!
//! As in Kafka, header keys are not checked for UTF-8, and record attributes are ignored.

use bytes::Bytes;
use tidelog_types::message_id;

use crate::compress::Decompressor;
use crate::header::BatchHeader;
use crate::iter::Cursor;
use crate::iter::Records;
use crate::origin::copied_name;
use crate::validate::{MIN_TIMESTAMP, NO_TIMESTAMP};
use crate::varint::{MAX_I32_BYTES, take_i32};
use crate::{
    Batch, BatchError, Compression, DEFAULT_OPENED_BYTES, HEADER_BYTES, MAX_REPORTED_RECORDS, ProducedError,
    RecordError, RecordView,
};

/// The progress of a [`RecordCheck`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[must_use = "the batch is not validated until the check is finished"]
pub enum CheckProgress {
    /// All records were checked and are valid.
    All,
    /// Some records remain to be checked.
    Part,
}

/// An incremental check of the records in one produced batch.
pub struct RecordCheck {
    cursor: Cursor,
    /// The largest timestamp so far.
    max_timestamp_ms: i64,
    needs_keys: bool,
    allows_holes: bool,
    /// Indices of the records that lack a required key.
    keyless: Vec<u32>,
    claims_origin: bool,
    has_ids: bool,
    source: Source,
}

enum Source {
    /// An uncompressed payload, checked up to `at`.
    Plain {
        payload: Bytes,
        at: usize,
    },
    Compressed(Window),
}

/// The bytes of a compressed payload that are decompressed but not yet checked.
struct Window {
    decompressor: Decompressor,
    buffer: Vec<u8>,
    /// Start of the unchecked bytes in `buffer`.
    start: usize,
    end: usize,
    /// True once the payload is fully decompressed.
    ended: bool,
}

impl Batch {
    /// True if the [check of its records](Self::record_check) found a message id.
    pub const fn has_ids(&self) -> bool {
        self.has_ids
    }

    /// Starts checking the records of a batch that [`Batch::from_producer`] accepted.
    pub fn record_check(&self) -> Result<RecordCheck, ProducedError> {
        let header = *self.header();
        let compression = header.attributes.compression().ok_or(BatchError::Compression {
            number: header.attributes.compression_number(),
        })?;
        let payload = self.bytes().slice(HEADER_BYTES..);
        let source = match compression {
            Compression::None => Source::Plain { payload, at: 0 },
            codec => Source::Compressed(Window {
                decompressor: Decompressor::new(codec, payload, DEFAULT_OPENED_BYTES)?,
                buffer: Vec::new(),
                start: 0,
                end: 0,
                ended: false,
            }),
        };
        Ok(RecordCheck::new(&header, source))
    }

    /// Like [`Self::record_check`], for a batch that was opened already, so that it is not
    /// decompressed again.
    pub fn record_check_of(&self, opened: &Records) -> RecordCheck {
        let payload = opened.payload().clone();
        RecordCheck::new(self.header(), Source::Plain { payload, at: 0 })
    }

    /// Checks all records in one call, and returns the batch to store. This can take tens of
    /// milliseconds for a batch that decompresses to [`DEFAULT_OPENED_BYTES`].
    pub fn checked(self) -> Result<Self, ProducedError> {
        let mut check = self.record_check()?;
        while check.step(usize::MAX)? == CheckProgress::Part {}
        Ok(check.corrected(self))
    }
}

impl RecordCheck {
    fn new(header: &BatchHeader, source: Source) -> Self {
        Self {
            cursor: Cursor::new(header),
            max_timestamp_ms: NO_TIMESTAMP,
            needs_keys: false,
            allows_holes: false,
            keyless: Vec::new(),
            claims_origin: false,
            has_ids: false,
            source,
        }
    }

    /// Also requires every record to have a key, as a compacted topic does.
    #[must_use]
    pub fn demanding_keys(self) -> Self {
        Self {
            needs_keys: true,
            ..self
        }
    }

    /// Takes any offsets that rise, as those of a batch from [`Batch::from_mirror`] do.
    #[must_use]
    pub fn allowing_holes(self) -> Self {
        Self {
            allows_holes: true,
            ..self
        }
    }

    /// Checks about `budget_bytes` of uncompressed records, but at least one record or one
    /// decompressed chunk.
    pub fn step(&mut self, budget_bytes: usize) -> Result<CheckProgress, ProducedError> {
        let mut walk = Walk {
            cursor: &mut self.cursor,
            max_timestamp_ms: &mut self.max_timestamp_ms,
            needs_keys: self.needs_keys,
            allows_holes: self.allows_holes,
            keyless: &mut self.keyless,
            claims_origin: &mut self.claims_origin,
            has_ids: &mut self.has_ids,
        };
        let done = match &mut self.source {
            Source::Plain { payload, at } => {
                let mut rest = &payload[*at..];
                let enough = rest.len().saturating_sub(budget_bytes);
                let mut done = false;
                while !done {
                    done = walk.next(&mut rest)?;
                    if rest.len() <= enough && !rest.is_empty() {
                        break;
                    }
                }
                *at = payload.len() - rest.len();
                done
            }
            Source::Compressed(window) => {
                let enough = window.decompressor.opened_bytes().saturating_add(budget_bytes);
                let mut done = false;
                while !done && window.decompressor.opened_bytes() <= enough {
                    done = window.walk_piece(&mut walk)?;
                }
                done
            }
        };
        if !done {
            return Ok(CheckProgress::Part);
        }
        if self.keyless.is_empty() {
            return Ok(CheckProgress::All);
        }
        let indices = std::mem::take(&mut self.keyless);
        Err(RecordError::NoKey { indices }.into())
    }

    /// Returns the batch to store, after all its records were checked. Its header gets the records'
    /// actual max timestamp, which offset lookups by time rely on.
    #[must_use]
    pub fn corrected(self, mut batch: Batch) -> Batch {
        let (max_timestamp_ms, claims_origin, has_ids) =
            (self.max_timestamp_ms, self.claims_origin, self.has_ids);
        // The check shares the batch's buffer. Dropping it allows the batch to be patched in place.
        drop(self);
        if batch.header().max_timestamp_ms != max_timestamp_ms {
            batch = batch.with_max_timestamp(max_timestamp_ms);
        }
        (batch.claims_origin, batch.has_ids) = (claims_origin, has_ids);
        batch
    }
}

/// The record cursor, and the facts collected from the records that it reads.
struct Walk<'a> {
    cursor: &'a mut Cursor,
    max_timestamp_ms: &'a mut i64,
    needs_keys: bool,
    allows_holes: bool,
    keyless: &'a mut Vec<u32>,
    claims_origin: &'a mut bool,
    has_ids: &'a mut bool,
}

impl Walk<'_> {
    /// Reads one record. Returns true if no record is left and no bytes follow.
    fn next(&mut self, rest: &mut &[u8]) -> Result<bool, RecordError> {
        match self.cursor.advance(rest) {
            Some(record) => self.note(&record?).map(|()| false),
            None => Ok(true),
        }
    }

    fn note(&mut self, record: &RecordView<'_>) -> Result<(), RecordError> {
        let (index, timestamp_ms) = (self.cursor.index() - 1, record.timestamp_ms);
        // A produced batch must start at offset 0 and have no gaps. The cursor itself allows gaps,
        // because compaction leaves them.
        if record.offset.0 != u64::from(index) && !self.allows_holes {
            let delta = record.offset.0 as i32;
            return Err(RecordError::OffsetDelta { index, delta });
        }
        if timestamp_ms < MIN_TIMESTAMP {
            return Err(RecordError::Timestamp { index, timestamp_ms });
        }
        if self.needs_keys && record.key.is_none() && self.keyless.len() < MAX_REPORTED_RECORDS {
            self.keyless.push(index);
        }
        for header in record.headers() {
            *self.claims_origin |= copied_name(header.key, header.value).is_some();
            *self.has_ids |= message_id([(header.key, header.value)]).is_some();
        }
        *self.max_timestamp_ms = timestamp_ms.max(*self.max_timestamp_ms);
        Ok(())
    }
}

impl Window {
    /// Checks the complete records in the window, then decompresses another chunk. Returns true if
    /// all records were checked and no bytes follow.
    fn walk_piece(&mut self, walk: &mut Walk<'_>) -> Result<bool, ProducedError> {
        let mut rest = &self.buffer[self.start..self.end];
        loop {
            let is_readable = if walk.cursor.is_at_end() {
                !rest.is_empty()
            } else {
                is_whole(rest)
            };
            if !is_readable && !self.ended {
                break;
            }
            if walk.next(&mut rest)? {
                return Ok(true);
            }
        }
        self.start = self.end - rest.len();
        self.open_piece()?;
        Ok(false)
    }

    fn open_piece(&mut self) -> Result<(), ProducedError> {
        if self.start > 0 {
            self.buffer.copy_within(self.start..self.end, 0);
            self.end -= self.start;
            self.start = 0;
        }
        let read = self.decompressor.read(&mut self.buffer, self.end)?;
        self.end += read;
        self.ended = read == 0;
        Ok(())
    }
}

/// True if the next record in `rest` can be parsed without more input: either the record is
/// complete, or its length prefix is invalid regardless of the bytes that follow.
fn is_whole(rest: &[u8]) -> bool {
    let mut fields = rest;
    match take_i32(&mut fields) {
        Some(length) => usize::try_from(length).map_or(true, |length| length <= fields.len()),
        None => rest.len() >= MAX_I32_BYTES,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{BatchBuilder, NewRecord};

    fn compressed(codec: Compression, values: &[usize]) -> Batch {
        let mut builder = BatchBuilder::new(codec);
        for (index, size) in values.iter().enumerate() {
            let value: Vec<u8> = (0..*size).map(|at| (at / 50 + index) as u8).collect();
            builder.append(NewRecord::new(7, None, Some(&value))).unwrap();
        }
        builder.build(None).unwrap()
    }

    fn codecs() -> impl Iterator<Item = Compression> {
        Compression::ALL
            .into_iter()
            .filter(|codec| codec.is_built_in() && *codec != Compression::None)
    }

    /// Checks a batch in small steps. Returns the number of steps and the peak window size.
    fn window_of(batch: &Batch) -> (usize, usize) {
        let mut check = batch.record_check().unwrap();
        let (mut steps, mut peak) = (1, 0);
        loop {
            let checked = check.step(100_000).unwrap();
            if let Source::Compressed(window) = &check.source {
                peak = peak.max(window.buffer.len());
            }
            if checked == CheckProgress::All {
                return (steps, peak);
            }
            steps += 1;
        }
    }

    #[test]
    fn many_records_are_walked_in_a_small_window() {
        for codec in codecs() {
            let (steps, peak) = window_of(&compressed(codec, &vec![1000; 20_000]));
            assert!(steps > 100, "{codec}: {steps} steps");
            assert!(peak <= 256 * 1024, "{codec}: {peak} bytes for 20 MB of records");
        }
    }

    #[test]
    fn large_record_is_buffered_once() {
        const LARGE: usize = 5_000_000;
        for codec in codecs() {
            let (_, peak) = window_of(&compressed(codec, &[1000, LARGE, 1000]));
            assert!(peak < 2 * LARGE + 256 * 1024, "{codec}: {peak} bytes");
        }
    }

    #[test]
    fn one_byte_steps_give_same_result() {
        for codec in Compression::ALL.into_iter().filter(|codec| codec.is_built_in()) {
            let batch = compressed(codec, &[0, 1, 300, 100_000, 2]);
            let mut check = batch.record_check().unwrap();
            let mut steps = 1;
            while check.step(1).unwrap() == CheckProgress::Part {
                steps += 1;
                assert!(steps < 1000, "{codec} does not get on");
            }
            assert!(steps > 1, "{codec} took one step");
        }
    }
}
