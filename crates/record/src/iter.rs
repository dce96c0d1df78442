//! Iterates over a batch's records, either borrowed or owned. Owned records share the batch's
//! buffer.

use std::borrow::Cow;
use std::iter::FusedIterator;

use bytes::Bytes;
use tidelog_types::Offset;

use crate::varint::{put_nullable, take_i32, take_i64};
use crate::{BatchHeader, RecordError};

/// Minimum size of a record header: two length bytes.
const MIN_HEADER_BYTES: usize = 2;

/// The readable records of one batch: its header and its uncompressed payload.
#[derive(Debug, Clone)]
pub struct Records {
    header: BatchHeader,
    payload: Bytes,
}

impl Records {
    pub(crate) fn new(header: BatchHeader, payload: Bytes) -> Self {
        Self { header, payload }
    }

    /// Returns the record count from the batch header.
    pub const fn record_count(&self) -> u32 {
        self.header.record_count
    }

    /// Returns the uncompressed payload. For an uncompressed batch this is a slice of the batch's
    /// buffer.
    pub const fn payload(&self) -> &Bytes {
        &self.payload
    }

    /// Iterates over borrowed records.
    pub fn iter(&self) -> RecordIter<'_> {
        RecordIter::new(&self.header, &self.payload)
    }
}

impl<'a> IntoIterator for &'a Records {
    type Item = Result<RecordView<'a>, RecordError>;
    type IntoIter = RecordIter<'a>;

    fn into_iter(self) -> RecordIter<'a> {
        self.iter()
    }
}

impl IntoIterator for Records {
    type Item = Result<Record, RecordError>;
    type IntoIter = IntoRecords;

    /// Iterates over owned records. Their keys and values are slices of the payload, not copies.
    fn into_iter(self) -> IntoRecords {
        IntoRecords {
            cursor: Cursor::new(&self.header),
            position: 0,
            payload: self.payload,
        }
    }
}

/// A record borrowed from its batch. A consumer that starts in the middle of a batch must skip the
/// records below its position.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RecordView<'a> {
    /// The record's offset. It counts from 0 until a leader assigns offsets to the batch.
    pub offset: Offset,
    /// Milliseconds since 1970, or -1 for none. If the broker sets the timestamp, it is the same
    /// for the whole batch.
    pub timestamp_ms: i64,
    /// The key, if it has one.
    pub key: Option<&'a [u8]>,
    /// The value; `None` is a tombstone in a compacted topic.
    pub value: Option<&'a [u8]>,
    headers: HeaderIter<'a>,
}

impl<'a> RecordView<'a> {
    /// The headers, in order; a key may occur more than once.
    pub fn headers(&self) -> HeaderIter<'a> {
        self.headers
    }
}

/// An owned record that shares its batch's buffer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Record {
    /// The record's offset. It counts from 0 until a leader assigns offsets to the batch.
    pub offset: Offset,
    /// Milliseconds since 1970, or -1 for none. If the broker sets the timestamp, it is the same
    /// for the whole batch.
    pub timestamp_ms: i64,
    /// The key, if it has one.
    pub key: Option<Bytes>,
    /// The value; `None` is a tombstone in a compacted topic.
    pub value: Option<Bytes>,
    pub headers: Headers,
}

/// A record's headers, kept in their encoded form.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Headers {
    raw: Bytes,
    count: u32,
}

impl Headers {
    /// The headers, in order; a key may occur more than once.
    pub fn iter(&self) -> HeaderIter<'_> {
        HeaderIter {
            raw: &self.raw,
            left: self.count,
        }
    }

    /// Returns the number of headers.
    pub const fn len(&self) -> usize {
        self.count as usize
    }

    /// True if there are no headers.
    pub const fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Returns the value of the last header with this key, like Kafka's `lastHeader`. The result is
    /// `None` if there is no such header, and `Some(None)` if its value is null.
    pub fn last(&self, key: &str) -> Option<Option<&[u8]>> {
        self.iter()
            .filter(|header| header.key == key.as_bytes())
            .last()
            .map(|header| header.value)
    }

    /// Returns a header's value as `Bytes` that share the batch's buffer.
    pub fn share(&self, header: HeaderView<'_>) -> Option<Bytes> {
        header.value.map(|value| self.raw.slice_ref(value))
    }
}

/// Copies the headers into a buffer of their own.
impl<'a> FromIterator<HeaderView<'a>> for Headers {
    fn from_iter<I: IntoIterator<Item = HeaderView<'a>>>(headers: I) -> Self {
        let (mut raw, mut count) = (Vec::new(), 0);
        for header in headers {
            put_nullable(&mut raw, Some(header.key));
            put_nullable(&mut raw, header.value);
            count += 1;
        }
        Self {
            raw: raw.into(),
            count,
        }
    }
}

impl<'a> IntoIterator for &'a Headers {
    type Item = HeaderView<'a>;
    type IntoIter = HeaderIter<'a>;

    fn into_iter(self) -> HeaderIter<'a> {
        self.iter()
    }
}

/// One header of a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HeaderView<'a> {
    /// The key. The format requires UTF-8, but only consumers check that, so a faulty producer may
    /// send any bytes.
    pub key: &'a [u8],
    /// The value; may be null.
    pub value: Option<&'a [u8]>,
}

impl<'a> HeaderView<'a> {
    /// Returns the key as text. Invalid UTF-8 is replaced, as in Kafka's Java client.
    pub fn key_text(&self) -> Cow<'a, str> {
        String::from_utf8_lossy(self.key)
    }
}

/// The headers of one record. They were checked when the record was read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HeaderIter<'a> {
    raw: &'a [u8],
    left: u32,
}

#[expect(
    clippy::copy_iterator,
    reason = "a record's view is Copy, its place among the headers with it"
)]
impl<'a> Iterator for HeaderIter<'a> {
    type Item = HeaderView<'a>;

    fn next(&mut self) -> Option<HeaderView<'a>> {
        self.left = self.left.checked_sub(1)?;
        take_header(&mut self.raw)
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.left as usize, Some(self.left as usize))
    }
}

impl ExactSizeIterator for HeaderIter<'_> {}
impl FusedIterator for HeaderIter<'_> {}

/// Iterator over a batch's records. It ends after the declared record count or after the first
/// error. Bytes after the last record are an error.
#[derive(Debug, Clone)]
pub struct RecordIter<'a> {
    cursor: Cursor,
    rest: &'a [u8],
}

impl<'a> RecordIter<'a> {
    pub(crate) fn new(header: &BatchHeader, payload: &'a [u8]) -> Self {
        Self {
            cursor: Cursor::new(header),
            rest: payload,
        }
    }
}

impl<'a> Iterator for RecordIter<'a> {
    type Item = Result<RecordView<'a>, RecordError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.cursor.advance(&mut self.rest)
    }
}

impl FusedIterator for RecordIter<'_> {}

/// Like [`RecordIter`], but owned: keys and values of its records are slices of the payload, not
/// copies.
#[derive(Debug, Clone)]
pub struct IntoRecords {
    cursor: Cursor,
    position: usize,
    payload: Bytes,
}

impl Iterator for IntoRecords {
    type Item = Result<Record, RecordError>;

    fn next(&mut self) -> Option<Self::Item> {
        let mut rest = &self.payload[self.position..];
        let view = self.cursor.advance(&mut rest)?;
        self.position = self.payload.len() - rest.len();
        let share = |slice: &[u8]| self.payload.slice_ref(slice);
        Some(view.map(|view| Record {
            offset: view.offset,
            timestamp_ms: view.timestamp_ms,
            key: view.key.map(share),
            value: view.value.map(share),
            headers: Headers {
                raw: share(view.headers.raw),
                count: view.headers.left,
            },
        }))
    }
}

impl FusedIterator for IntoRecords {}

/// A reader's position in a batch. Every code path that parses records uses this parser.
#[derive(Debug, Clone)]
pub(crate) struct Cursor {
    base_offset: Offset,
    last_offset_delta: u32,
    first_timestamp_ms: i64,
    /// The timestamp of every record, if the broker set it.
    append_time_ms: Option<i64>,
    record_count: u32,
    index: u32,
    next_delta: u32,
    done: bool,
}

impl Cursor {
    pub(crate) fn new(header: &BatchHeader) -> Self {
        Self {
            base_offset: header.base_offset,
            last_offset_delta: header.last_offset_delta,
            first_timestamp_ms: header.first_timestamp_ms,
            append_time_ms: header
                .attributes
                .is_log_append_time()
                .then_some(header.max_timestamp_ms),
            record_count: header.record_count,
            index: 0,
            next_delta: 0,
            done: false,
        }
    }

    /// Returns the number of records read so far.
    pub(crate) const fn index(&self) -> u32 {
        self.index
    }

    /// True once the declared number of records has been read.
    pub(crate) const fn is_at_end(&self) -> bool {
        self.index == self.record_count
    }

    /// Reads the next record from the front of `rest`. `rest` must contain that whole record, or
    /// extend to the end of the payload.
    pub(crate) fn advance<'a>(&mut self, rest: &mut &'a [u8]) -> Option<Result<RecordView<'a>, RecordError>> {
        if self.done {
            return None;
        }
        if self.index == self.record_count {
            self.done = true;
            return (!rest.is_empty()).then_some(Err(RecordError::Trailing { extra: rest.len() }));
        }
        let record = self.read(rest);
        self.index += 1;
        self.done = record.is_err();
        Some(record)
    }

    fn read<'a>(&mut self, rest: &mut &'a [u8]) -> Result<RecordView<'a>, RecordError> {
        let index = self.index;
        let malformed = |field| RecordError::Malformed { index, field };
        let past_end = RecordError::PastEnd {
            index,
            remaining: rest.len(),
        };
        if rest.is_empty() {
            return Err(past_end);
        }
        let length = take_i32(rest).ok_or(malformed("length"))?;
        let length = usize::try_from(length).map_err(|_| malformed("length"))?;
        let mut fields = rest.split_off(..length).ok_or(past_end)?;

        let fields = &mut fields;
        fields.split_off_first().ok_or(malformed("attributes"))?;
        let timestamp_delta = take_i64(fields).ok_or(malformed("timestamp"))?;
        let delta = take_i32(fields).ok_or(malformed("offset"))?;
        let delta = self.check_delta(delta)?;
        let timestamp_ms = match self.append_time_ms {
            Some(timestamp_ms) => timestamp_ms,
            None => self
                .first_timestamp_ms
                .checked_add(timestamp_delta)
                .ok_or(malformed("timestamp"))?,
        };
        let key = take_nullable(fields).ok_or(malformed("key"))?;
        let value = take_nullable(fields).ok_or(malformed("value"))?;
        let headers = take_headers(fields).ok_or(malformed("headers"))?;
        if !fields.is_empty() {
            return Err(RecordError::Oversized {
                index,
                extra: fields.len(),
            });
        }
        Ok(RecordView {
            offset: self.base_offset + u64::from(delta),
            timestamp_ms,
            key,
            value,
            headers,
        })
    }

    fn check_delta(&mut self, delta: i32) -> Result<u32, RecordError> {
        let checked = u32::try_from(delta)
            .ok()
            .filter(|delta| (self.next_delta..=self.last_offset_delta).contains(delta))
            .ok_or(RecordError::OffsetDelta {
                index: self.index,
                delta,
            })?;
        self.next_delta = checked + 1;
        Ok(checked)
    }
}

fn take_headers<'a>(fields: &mut &'a [u8]) -> Option<HeaderIter<'a>> {
    let count = u32::try_from(take_i32(fields)?).ok()?;
    if count as usize > fields.len() / MIN_HEADER_BYTES {
        return None;
    }
    let all = *fields;
    for _ in 0..count {
        take_header(fields)?;
    }
    Some(HeaderIter {
        raw: &all[..all.len() - fields.len()],
        left: count,
    })
}

fn take_header<'a>(fields: &mut &'a [u8]) -> Option<HeaderView<'a>> {
    let key = take_nullable(fields)??;
    let value = take_nullable(fields)?;
    Some(HeaderView { key, value })
}

/// Reads length-prefixed bytes, where length -1 means null. The outer `None` means malformed input.
#[expect(clippy::option_option, reason = "malformed is not null")]
fn take_nullable<'a>(fields: &mut &'a [u8]) -> Option<Option<&'a [u8]>> {
    match take_i32(fields)? {
        -1 => Some(None),
        length => fields.split_off(..usize::try_from(length).ok()?).map(Some),
    }
}
