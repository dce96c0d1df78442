//! The batches that a mirror copies from another cluster. They keep their offsets, with the holes
//! that compaction has left, and belong to no producer or transaction.

use bytes::Bytes;
use tidelog_types::limits::MAX_MAX_MESSAGE_BYTES;
use tidelog_types::{LeaderEpoch, Offset};

use crate::compress::{Decompressor, decompress};
use crate::iter::Cursor;
use crate::validate::NO_TIMESTAMP;
use crate::varint::{put_i64, take_i64};
use crate::view::BatchView;
use crate::{
    Batch, BatchError, BatchHeader, CheckProgress, DEFAULT_OPENED_BYTES, EmptiedRange, HEADER_BYTES,
    OpenError, ProducedError,
};

impl Batch {
    /// Validates the untrusted bytes of one copied batch. [`Batch::record_check`] checks its
    /// records, with [`RecordCheck::allowing_holes`](crate::RecordCheck::allowing_holes).
    pub fn from_mirror(bytes: Bytes) -> Result<Self, BatchError> {
        if bytes.len() > MAX_MAX_MESSAGE_BYTES as usize {
            return Err(BatchError::TooLarge {
                size_bytes: bytes.len(),
                max_bytes: MAX_MAX_MESSAGE_BYTES,
            });
        }
        let view = BatchView::new(&bytes)?;
        let header = *view.header();
        if header.attributes != header.attributes.plain() || header.producer_id != -1 {
            let what = "copies with a producer, or with the flags of transactions or compaction";
            return Err(BatchError::NotForProducers { what });
        }
        view.check_crc()?;
        Ok(Self::sealed(header, bytes))
    }

    /// Returns a batch of another cluster as a mirror appends it. Its producer's id would collide
    /// with those of this cluster.
    #[must_use]
    pub fn as_copy(self) -> Self {
        let mut header = *self.header();
        // Without a producer, the sequence may mark the expiry of message ids.
        if header.producer_id != -1 {
            header = header.with_producer(None);
        }
        header.attributes = header.attributes.plain();
        if header == *self.header() {
            return self;
        }
        self.with_header(header)
    }

    /// Returns a batch of another cluster whose records pass the check. Kafka stores two flaws,
    /// which are mended: bytes behind a compressed stream, and offset deltas that do not rise.
    pub fn repaired(self) -> Result<Self, ProducedError> {
        let Err(flaw) = self.check_with_holes() else {
            return Ok(self);
        };
        let readable = |batch: &Self| batch.check_with_holes().is_ok();
        let payload = self.readable_payload();
        let kept = payload.iter().cloned();
        let is_dense = self.header().record_count == self.header().last_offset_delta + 1;
        let renumbered = payload
            .iter()
            .filter(|_| is_dense)
            .filter_map(|payload| renumbered(payload));
        let sealed = |records| self.with_records(records, self.header().record_count).ok();
        kept.chain(renumbered)
            .filter_map(sealed)
            .find(readable)
            .ok_or(flaw)
    }

    fn check_with_holes(&self) -> Result<(), ProducedError> {
        let mut check = self.record_check()?.allowing_holes();
        while check.step(usize::MAX)? == CheckProgress::Part {}
        Ok(())
    }

    /// Returns room for a header, and the records up to where their stream can no longer be read.
    fn readable_payload(&self) -> Option<Vec<u8>> {
        let (codec, payload) = (
            self.header().attributes.compression()?,
            self.bytes().slice(HEADER_BYTES..),
        );
        let mut all = vec![0; HEADER_BYTES];
        if let Ok(whole) = decompress(codec, &payload, DEFAULT_OPENED_BYTES) {
            all.extend(whole);
            return Some(all);
        }
        let (mut stream, mut end) = (
            Decompressor::new(codec, payload, DEFAULT_OPENED_BYTES).ok()?,
            HEADER_BYTES,
        );
        while let Ok(read @ 1..) = stream.read(&mut all, end) {
            end += read;
        }
        all.truncate(end);
        Some(all)
    }

    /// Returns batches without records that cover these offsets.
    pub fn fillers(first: Offset, end: Offset) -> impl Iterator<Item = Self> {
        const MOST: u64 = i32::MAX as u64;
        (first.0..end.0).step_by(MOST as usize).filter_map(move |base| {
            let range = EmptiedRange {
                base_offset: Offset(base),
                last_offset: Offset(end.0.min(base + MOST) - 1),
                leader_epoch: LeaderEpoch(0),
                max_timestamp_ms: NO_TIMESTAMP,
                producer: None,
            };
            Self::header_only(range).ok()
        })
    }

    /// Returns the part that begins at `first`, which lies within this batch. Returns `None` if
    /// that part has no records.
    pub fn beginning_at(&self, first: Offset) -> Result<Option<Self>, OpenError> {
        let (records, shift) = (
            self.open(DEFAULT_OPENED_BYTES)?,
            first.distance_from(self.header().base_offset),
        );
        let (mut cursor, mut rest) = (Cursor::new(self.header()), &records.payload()[..]);
        let (mut kept, mut count) = (vec![0; HEADER_BYTES], 0);
        loop {
            let mut own = rest;
            let Some(record) = cursor.advance(&mut rest) else {
                break;
            };
            let offset = record?.offset;
            if offset < first {
                continue;
            }
            move_record(&mut own, offset.distance_from(first), &mut kept);
            count += 1;
        }
        if count == 0 {
            return Ok(None);
        }
        let rest = self.with_records(kept, count)?;
        let header = BatchHeader {
            base_offset: first,
            last_offset_delta: rest.header().last_offset_delta - shift as u32,
            ..*rest.header()
        };
        Ok(Some(rest.with_header(header)))
    }
}

/// Takes a record from the front of `rest`, and appends it with this offset delta. Returns `None`
/// if it is malformed.
fn move_record(rest: &mut &[u8], delta: u64, to: &mut Vec<u8>) -> Option<()> {
    let length = usize::try_from(take_i64(rest)?).ok()?;
    let mut own = rest.split_off(..length)?;
    // These come first: attributes, timestamp delta and offset delta.
    let mut fields = vec![*own.split_off_first()?];
    put_i64(&mut fields, take_i64(&mut own)?);
    take_i64(&mut own)?;
    put_i64(&mut fields, delta.cast_signed());
    put_i64(to, (fields.len() + own.len()) as i64);
    to.extend_from_slice(&fields);
    to.extend_from_slice(own);
    Some(())
}

/// Gives each record its position as its offset delta. Both sides begin with room for a header.
fn renumbered(records: &[u8]) -> Option<Vec<u8>> {
    let (mut rest, mut all, mut delta) = (&records[HEADER_BYTES..], vec![0; HEADER_BYTES], 0);
    while !rest.is_empty() {
        move_record(&mut rest, delta, &mut all)?;
        delta += 1;
    }
    Some(all)
}
